//! [`Detached`]: the receiving side of a connection, for an event loop other than tokio's.

use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use bytes::Bytes;
use rustix::net::RecvFlags;

use crate::tls::RevocationCheck;

/// A connection that can only be read, and that no runtime polls. A read fails with `WouldBlock` if
/// no bytes are available. See [`Connection::detach`](crate::connection::Connection::detach).
#[derive(Debug)]
pub struct Detached {
    socket: Socket,
    tls: Option<Box<rustls::Connection>>,
    revocation: RevocationCheck,
    unread: Bytes,
}

#[derive(Debug)]
struct Socket {
    fd: OwnedFd,
    /// The last read returned fewer bytes than it could take.
    is_drained: bool,
}

impl Detached {
    pub(crate) fn new(
        fd: OwnedFd,
        tls: Option<rustls::Connection>,
        revocation: RevocationCheck,
        unread: Bytes,
    ) -> Self {
        Self {
            socket: Socket { fd, is_drained: false },
            tls: tls.map(Box::new),
            revocation,
            unread,
        }
    }

    /// Whether the last read is known to have returned all available bytes, which saves the read
    /// that would fail with `WouldBlock`. The end of the stream may still be unread.
    #[must_use]
    pub fn is_drained(&self) -> bool {
        self.socket.is_drained
    }

    /// Completes when the certificate of the remote side is revoked. The caller must then close the
    /// connection: reads do not check that, because it needs file I/O.
    pub fn revocation(&self) -> impl Future<Output = io::Error> + Send + use<> {
        let check = self.revocation.clone();
        async move { check.failure().await }
    }
}

impl AsFd for Detached {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.socket.fd.as_fd()
    }
}

impl Read for Socket {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        let (count, _) = rustix::net::recv(&self.fd, &mut *bytes, RecvFlags::DONTWAIT)?;
        self.is_drained = count < bytes.len();
        Ok(count)
    }
}

impl Read for Detached {
    fn read(&mut self, bytes: &mut [u8]) -> io::Result<usize> {
        // Bytes may have arrived since the socket was last read.
        self.socket.is_drained = false;
        if !self.unread.is_empty() {
            let count = self.unread.len().min(bytes.len());
            bytes[..count].copy_from_slice(&self.unread.split_to(count));
            return Ok(count);
        }
        let Some(tls) = &mut self.tls else { return self.socket.read(bytes) };
        loop {
            match tls.reader().read(bytes) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                result => {
                    // The session may hold more.
                    self.socket.is_drained &= result.as_ref().is_ok_and(|n| *n < bytes.len());
                    return result;
                }
            }
            tls.read_tls(&mut self.socket)?;
            tls.process_new_packets().map_err(|error| {
                crate::tls::explained(io::Error::new(ErrorKind::InvalidData, error))
            })?;
        }
    }
}
