//! TCP listeners, and an accept loop that limits the number of concurrent connections.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use revd_net::dns::{self, Retry};
use revd_net::task::boxed;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// File descriptors reserved for everything other than client connections.
const RESERVED_DESCRIPTORS: u64 = 150;

/// The length of the accept queue. The kernel may cap it.
const BACKLOG: i32 = 4096;

/// The delay after a failed `accept`, for example when file descriptors are exhausted.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A failure to listen on an address.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}; choose another address with {flag}")]
pub struct ListenError {
    /// The address as configured.
    pub address: String,
    /// The flag that sets the address.
    pub flag: &'static str,
    /// The underlying I/O error.
    #[source]
    pub source: io::Error,
}

/// The sockets of one listen address: one for each local address of its host.
#[derive(Debug)]
pub(crate) struct Listener {
    sockets: Vec<TcpListener>,
    pub(crate) addresses: Vec<SocketAddr>,
}

impl Listener {
    async fn accept(&mut self) -> io::Result<(TcpStream, SocketAddr)> {
        // A busy socket must not starve the others.
        self.sockets.rotate_left(1);
        poll_fn(|cx| {
            let mut polls = self.sockets.iter().map(|socket| socket.poll_accept(cx));
            polls.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }
}

/// Listens on `host:port`, waiting up to `dns_wait` for the host to resolve. An empty host means
/// all local addresses. Also returns the first bound address, which has the assigned port if port 0
/// was requested.
pub(crate) async fn listen(
    address: &str,
    flag: &'static str,
    dns_wait: Duration,
) -> Result<(Listener, SocketAddr), ListenError> {
    let listen_error = |source| ListenError { address: address.to_owned(), flag, source };
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| listen_error(io::Error::other("expected host:port")))?;
    let sockets = match host.trim_start_matches('[').trim_end_matches(']') {
        "" => {
            let all: [SocketAddr; 2] =
                [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
            TcpListener::bind(&all[..]).await.map(|socket| vec![socket])
        }
        host => bind_all(host, port, Retry::new(dns_wait)).await,
    };
    let mut listener = Listener { sockets: sockets.map_err(listen_error)?, addresses: Vec::new() };
    for socket in &listener.sockets {
        // Enlarge the backlog: thousands of clients may reconnect at once.
        rustix::net::listen(socket, BACKLOG).map_err(|error| listen_error(error.into()))?;
        listener.addresses.push(socket.local_addr().map_err(listen_error)?);
    }
    let first = listener.addresses[0];
    Ok((listener, first))
}

/// Binds every local address that `host` resolves to. Fails if one is in use or none can be bound.
async fn bind_all(host: &str, mut port: u16, mut retry: Retry) -> io::Result<Vec<TcpListener>> {
    let addresses = loop {
        match dns::lookup(host, port).await {
            Err(error) if retry.wait_after(&error).await => {}
            found => break found?,
        }
    };
    let (mut sockets, mut last_error) = (Vec::new(), None);
    for mut address in addresses {
        address.set_port(port);
        match TcpListener::bind(address).await {
            Ok(socket) => {
                port = socket.local_addr()?.port();
                sockets.push(socket);
            }
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => return Err(error),
            Err(error) => last_error = Some(error),
        }
    }
    last_error.filter(|_| sockets.is_empty()).map_or(Ok(sockets), Err)
}

/// The connection limit that the file descriptor limit allows, at `descriptors` per connection.
pub(crate) fn connections_max(descriptors: u64) -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let count = limit.unwrap_or(u64::MAX).saturating_sub(RESERVED_DESCRIPTORS) / descriptors;
    usize::try_from(count.max(1)).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

/// Serves each connection in its own task, at most `limit` at a time. Further clients wait in the
/// accept queue. Dropping the future closes all connections.
pub(crate) async fn serve<F>(mut listener: Listener, limit: usize, serve: impl Fn(TcpStream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(limit));
    let mut tasks = JoinSet::new();
    loop {
        let permit =
            Arc::clone(&permits).acquire_owned().await.expect("the semaphore is never closed");
        let stream = loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => break stream,
                    Err(error) => {
                        tracing::warn!(error = %error, "cannot accept a connection");
                        tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
                Some(_) = tasks.join_next() => {}
            }
        };
        let connection = serve(stream);
        tasks.spawn(boxed(async move {
            connection.await;
            drop(permit);
        }));
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn connections_above_the_limit_wait_until_one_closes() {
        let (listener, address) =
            listen("127.0.0.1:0", "--listen-addr", Duration::ZERO).await.unwrap();
        let echo = |mut stream: TcpStream| async move {
            let (mut reader, mut writer) = stream.split();
            let _ = tokio::io::copy(&mut reader, &mut writer).await;
        };
        let serving = tokio::spawn(serve(listener, 1, echo));
        let mut reply = [0];
        let mut first = TcpStream::connect(address).await.unwrap();
        first.write_all(b"1").await.unwrap();
        first.read_exact(&mut reply).await.unwrap();

        let mut second = TcpStream::connect(address).await.unwrap();
        second.write_all(b"2").await.unwrap();
        let early = tokio::time::timeout(Duration::from_millis(20), second.read_exact(&mut reply));
        assert!(early.await.is_err(), "the limit is one connection");
        drop(first);
        second.read_exact(&mut reply).await.unwrap();
        assert_eq!(&reply, b"2");
        serving.abort();
    }

    #[tokio::test]
    async fn an_address_in_use_is_named_with_its_flag() {
        let (_first, address) =
            listen("127.0.0.1:0", "--listen-addr", Duration::ZERO).await.unwrap();
        let address = address.to_string();
        let error =
            listen(&address, "--listen-addr", Duration::ZERO).await.unwrap_err().to_string();
        assert!(error.contains(&address) && error.contains("--listen-addr"), "{error}");
        assert!(listen(":x", "--listen-addr", Duration::ZERO).await.is_err());
    }
}
