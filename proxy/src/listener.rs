//! A port, and how many connections it has at a time.

use std::future::poll_fn;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use revd_net::dns::{self, Retry};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;

/// So many file descriptors are kept for everything but clients.
const RESERVED: u64 = 150;

/// How many connections may wait to be accepted. The kernel may cap this at its own bound.
const BACKLOG: i32 = 4096;

/// How long a port waits after an error of the system's, such as a lack of file descriptors.
const PAUSE: Duration = Duration::from_millis(100);

/// Why it is impossible to listen on an address.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {address}: {source}; choose another address with {flag}")]
pub struct ListenError {
    /// The address as it was given.
    pub address: String,
    /// The flag that names it.
    pub flag: &'static str,
    /// The error of the system.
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

/// Starts listening on `host:port`, and waits for at most `dns_wait` for the host to resolve.
/// Without a host, that is every address of this machine. Returns the first address, with the port
/// that the system has chosen if it was 0.
pub(crate) async fn listen(
    address: &str,
    flag: &'static str,
    dns_wait: Duration,
) -> Result<(Listener, SocketAddr), ListenError> {
    let refused = |source| ListenError { address: address.to_owned(), flag, source };
    let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
    let (host, port) = parts.ok_or_else(|| refused(io::Error::other("it is not host:port")))?;
    let sockets = match host.trim_start_matches('[').trim_end_matches(']') {
        "" => {
            let all: [SocketAddr; 2] =
                [(Ipv6Addr::UNSPECIFIED, port).into(), (Ipv4Addr::UNSPECIFIED, port).into()];
            TcpListener::bind(&all[..]).await.map(|socket| vec![socket])
        }
        host => bind_all(host, port, Retry::new(dns_wait)).await,
    };
    let mut listener = Listener { sockets: sockets.map_err(refused)?, addresses: Vec::new() };
    for socket in &listener.sockets {
        // Thousands of clients may come back in the same moment.
        rustix::net::listen(socket, BACKLOG).map_err(|error| refused(error.into()))?;
        listener.addresses.push(socket.local_addr().map_err(refused)?);
    }
    let first = listener.addresses[0];
    Ok((listener, first))
}

/// Binds those addresses of a host that belong to this machine, at least one.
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

/// How many clients there may be at a time, each of which takes so many file descriptors.
pub(crate) fn most_clients(descriptors: u64) -> usize {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Nofile).current;
    let most = limit.unwrap_or(u64::MAX).saturating_sub(RESERVED) / descriptors;
    usize::try_from(most.max(1)).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS)
}

/// Serves each connection in a task of its own, at most `most` of them. Further clients wait until
/// one has gone. All connections end with this future.
pub(crate) async fn serve<F>(mut listener: Listener, most: usize, serve: impl Fn(TcpStream) -> F)
where
    F: Future<Output = ()> + Send + 'static,
{
    let places = Arc::new(Semaphore::new(most));
    let mut served = JoinSet::new();
    loop {
        let place = Arc::clone(&places).acquire_owned().await.expect("it is never closed");
        let stream = loop {
            tokio::select! {
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => break stream,
                    Err(error) => {
                        tracing::warn!(error = %error, "cannot accept a connection");
                        tokio::time::sleep(PAUSE).await;
                    }
                },
                Some(_) = served.join_next() => {}
            }
        };
        let answered = serve(stream);
        served.spawn(async move {
            answered.await;
            drop(place);
        });
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn clients_beyond_the_bound_wait_until_one_has_gone() {
        let (listener, address) =
            listen("127.0.0.1:0", "--listen-addr", Duration::ZERO).await.unwrap();
        let echo = |mut stream: TcpStream| async move {
            let (mut near, mut far) = stream.split();
            let _ = tokio::io::copy(&mut near, &mut far).await;
        };
        let serving = tokio::spawn(serve(listener, 1, echo));
        let mut answer = [0];
        let mut first = TcpStream::connect(address).await.unwrap();
        first.write_all(b"1").await.unwrap();
        first.read_exact(&mut answer).await.unwrap();

        let mut second = TcpStream::connect(address).await.unwrap();
        second.write_all(b"2").await.unwrap();
        let early = tokio::time::timeout(Duration::from_millis(20), second.read_exact(&mut answer));
        assert!(early.await.is_err(), "there is one place");
        drop(first);
        second.read_exact(&mut answer).await.unwrap();
        assert_eq!(&answer, b"2");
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
