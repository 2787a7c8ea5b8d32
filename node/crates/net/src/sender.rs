//! [`Sender`]: the sending side of a connection, which any thread can write without waiting.

use std::io::{self, ErrorKind, IoSlice, Read, Write};

use parking_lot::Mutex;

use crate::socket::Socket;
use crate::tls::RevocationCheck;

/// A connection on which the remote side sends no data. A thread that has a short message writes it
/// with [`Sender::try_write`], which is cheaper than waking a task, and leaves any remainder to
/// one. The two must not write concurrently. See
/// [`Connection::into_sender`](crate::connection::Connection::into_sender).
#[derive(Debug)]
pub struct Sender {
    socket: Socket,
    tls: Option<Mutex<rustls::Connection>>,
    revocation: RevocationCheck,
}

impl Sender {
    pub(crate) fn new(
        socket: Socket,
        tls: Option<rustls::Connection>,
        revocation: RevocationCheck,
    ) -> Self {
        Self { socket, tls: tls.map(Mutex::new), revocation }
    }

    /// Writes as much as possible without waiting, and returns how many bytes it has taken. With
    /// TLS, up to 64 KiB of them may stay buffered; see [`Sender::is_flushed`].
    ///
    /// # Errors
    /// An I/O error. A full send buffer is none.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut socket = Nonblocking(&self.socket);
        let Some(tls) = &self.tls else { return zero_if_blocked(socket.write(bytes)) };
        let mut tls = tls.lock();
        let taken = tls.writer().write(bytes)?;
        while tls.wants_write() && zero_if_blocked(tls.write_tls(&mut socket))? > 0 {}
        Ok(taken)
    }

    /// Whether the kernel has all bytes that were taken. If not, [`Sender::write`] must follow,
    /// even without further bytes.
    #[must_use]
    pub fn is_flushed(&self) -> bool {
        self.tls.as_ref().is_none_or(|tls| !tls.lock().wants_write())
    }

    /// Like [`Sender::try_write`], but first waits for space in the send buffer. Cancel safe.
    ///
    /// # Errors
    /// An I/O error.
    pub async fn write(&self, bytes: &[u8]) -> io::Result<usize> {
        self.socket.writable().await?;
        self.revocation.pass()?;
        self.try_write(bytes)
    }

    /// Waits until the connection has ended, or the remote side has sent data or its certificate is
    /// revoked, which [`Sender::try_write`] does not check. Cancel safe.
    pub async fn failure(&self) -> io::Error {
        tokio::select! {
            error = self.read_failure() => error,
            error = self.revocation.failure() => error,
        }
    }

    async fn read_failure(&self) -> io::Error {
        loop {
            match self.socket.readable().await.and_then(|()| self.try_read()) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return crate::tls::explained(error),
                Ok(_) => return ErrorKind::ConnectionAborted.into(),
            }
        }
    }

    /// TLS has messages of its own, such as session tickets.
    fn try_read(&self) -> io::Result<usize> {
        let mut socket = Nonblocking(&self.socket);
        let Some(tls) = &self.tls else { return socket.read(&mut [0]) };
        let mut tls = tls.lock();
        tls.read_tls(&mut socket)?;
        tls.process_new_packets().map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        tls.reader().read(&mut [0])
    }
}

fn zero_if_blocked(written: io::Result<usize>) -> io::Result<usize> {
    match written {
        Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
        written => written,
    }
}

/// Fails with `WouldBlock` instead of waiting.
struct Nonblocking<'a>(&'a Socket);

impl Read for Nonblocking<'_> {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        self.0.try_read(bytes)
    }
}

impl Write for Nonblocking<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.try_write(bytes)
    }

    fn write_vectored(&mut self, buffers: &[IoSlice<'_>]) -> io::Result<usize> {
        match buffers {
            // `send` takes a shorter path through the kernel than `writev`.
            [bytes] => self.write(bytes),
            _ => self.0.try_write_vectored(buffers),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
