//! Binds TCP and Unix listening sockets for the configured URLs.
//!
//! As in etcd, `0.0.0.0` and `[::]` are dual-stack: each accepts both IPv4 and IPv6. The exception
//! is when the server also listens on the same port with an address of the other family.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileTypeExt;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use revd_net::connection::Accepted;
use revd_net::tls::{Acceptor, TlsContext};
use rustix::io::Errno;
use rustix::net::sockopt;
use tokio::net::{TcpListener, TcpSocket, UnixListener, UnixSocket, UnixStream};

use crate::config::{Config, Url, Urls};

/// The length of the accept queue. The kernel may cap it.
const BACKLOG: u32 = 4096;

/// The file descriptors reserved for files and peer connections, as in etcd.
pub(crate) const RESERVED_DESCRIPTORS: u64 = 150;

/// The highest descriptors, which no incoming connection may keep, whatever its port.
const FILE_DESCRIPTORS: u64 = 32;

/// A failure to listen on a URL.
#[derive(Debug, thiserror::Error)]
#[error("cannot listen on {url}: {source}")]
pub struct ListenError {
    /// The URL.
    pub url: Url,
    /// The error of the operating system.
    #[source]
    pub source: io::Error,
}

/// A listening socket. The file of a Unix socket is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Listener {
    socket: Socket,
    /// One URL, or several that differ only in their scheme.
    urls: Vec<Url>,
    acceptor: Acceptor,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    /// The first URL of this listener. Port 0 is replaced by the port that the system chose.
    #[must_use]
    pub(crate) fn url(&self) -> &Url {
        &self.urls[0]
    }

    /// All URLs of this listener. One port can serve both TLS and cleartext.
    #[must_use]
    pub(crate) fn urls(&self) -> &[Url] {
        &self.urls
    }

    /// Enables TLS if one of the URLs requires it.
    #[must_use]
    pub(crate) fn secured(mut self, tls: &TlsContext) -> Self {
        if self.urls.iter().any(Url::is_secure) {
            self.acceptor = tls.acceptor(!self.urls.iter().all(Url::is_secure));
        }
        self
    }

    /// Also requires each client certificate to match the address that the client connects from.
    #[must_use]
    pub(crate) fn checking_address(mut self) -> Self {
        self.acceptor = std::mem::take(&mut self.acceptor).checking_address();
        self
    }

    /// Does not negotiate HTTP/2.
    pub(crate) fn without_http2(mut self) -> Self {
        self.acceptor = std::mem::take(&mut self.acceptor).without_http2();
        self
    }

    /// Prefers HTTP/1.1 to HTTP/2 while `flag` is set.
    pub(crate) fn preferring_http1(mut self, flag: Arc<AtomicBool>) -> Self {
        self.acceptor = std::mem::take(&mut self.acceptor).preferring_http1(flag);
        self
    }

    /// Turns accepted sockets into connections, with a TLS handshake if necessary.
    pub(crate) fn acceptor(&self) -> &Acceptor {
        &self.acceptor
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// The socket's errors.
    pub(crate) async fn accept(&self) -> io::Result<Accepted> {
        Ok(match &self.socket {
            Socket::Tcp(socket) => {
                Accepted::Tcp(unless_reserved(socket.accept().await?.0)?.into_std()?)
            }
            Socket::Unix(socket) => {
                Accepted::Unix(unless_reserved(socket.accept().await?.0)?.into_std()?)
            }
        })
    }
}

/// The system assigns the lowest free number, so a high one shows that few are left.
fn unless_reserved<S: AsRawFd>(socket: S) -> io::Result<S> {
    match descriptor_limit() {
        Some(limit) if socket.as_raw_fd() as u64 + FILE_DESCRIPTORS >= limit => {
            Err(Errno::MFILE.into())
        }
        _ => Ok(socket),
    }
}

impl From<TcpListener> for Listener {
    fn from(socket: TcpListener) -> Self {
        // A listening socket always has an address. If the query fails, it can still serve.
        let address = socket.local_addr().unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into());
        let urls = vec![Url::http(address.ip(), address.port())];
        Self { socket: Socket::Tcp(socket), urls, acceptor: Acceptor::default() }
    }
}

impl Drop for Listener {
    /// Removes the socket file before closing the socket, because afterwards another server may own
    /// the path.
    fn drop(&mut self) {
        if let Some(path) = self.url().socket()
            && let Err(error) = std::fs::remove_file(path)
        {
            tracing::debug!(path, error = %error, "cannot remove the file of a socket");
        }
    }
}

/// Creates the listening sockets of a server.
#[derive(Debug, Default)]
pub(crate) struct Sockets {
    reuse_port: bool,
    /// All TCP addresses on which the server listens.
    addresses: Vec<SocketAddr>,
}

impl Sockets {
    /// Takes the socket options and the listen addresses from `config`.
    #[must_use]
    pub(crate) fn of(config: &Config) -> Self {
        let urls = config.listen_urls().into_iter().flat_map(|(_, urls)| urls);
        let addresses = urls.filter_map(Url::listen_address).collect();
        Self { reuse_port: config.reuse_port, addresses }
    }

    /// Listens on each URL. URLs that differ only in their scheme share a listener. A listener does
    /// not use TLS until it is [secured](Listener::secured).
    ///
    /// # Errors
    /// [`ListenError`] for the first address that is in use or does not belong to this machine. The
    /// sockets that were already opened are closed.
    pub(crate) async fn listen(&self, urls: &Urls) -> Result<Vec<Listener>, ListenError> {
        let mut listeners: Vec<Listener> = Vec::new();
        for url in urls {
            let shares = |listener: &&mut Listener| listener.url().shares_place(url);
            if let Some(listener) = listeners.iter_mut().find(shares) {
                listener.urls.push(url.clone());
                continue;
            }
            let listener = self.listen_on(url).await;
            listeners.push(listener.map_err(|source| ListenError { url: url.clone(), source })?);
        }
        Ok(listeners)
    }

    async fn listen_on(&self, url: &Url) -> io::Result<Listener> {
        if let Some(path) = url.socket() {
            let (socket, urls) = (Socket::Unix(unix(path).await?), vec![url.clone()]);
            return Ok(Listener { socket, urls, acceptor: Acceptor::default() });
        }
        let no_address = || io::Error::other("the host is not an IP address");
        let address = url.listen_address().ok_or_else(no_address)?;
        let socket = self.tcp(address)?;
        let url = match url.port() {
            0 => url.at(address.ip(), socket.local_addr()?.port()),
            _ => url.clone(),
        };
        let socket = Socket::Tcp(socket);
        Ok(Listener { socket, urls: vec![url], acceptor: Acceptor::default() })
    }

    fn tcp(&self, address: SocketAddr) -> io::Result<TcpListener> {
        if !self.is_dual_stack(address) {
            return self.open(address, true);
        }
        match self.open((Ipv6Addr::UNSPECIFIED, address.port()).into(), false) {
            Err(error) if is_without_ipv6(&error) => {
                self.open((Ipv4Addr::UNSPECIFIED, address.port()).into(), true)
            }
            opened => opened,
        }
    }

    fn is_dual_stack(&self, address: SocketAddr) -> bool {
        let is_taken = |other: &SocketAddr| {
            other.port() == address.port() && other.is_ipv4() != address.is_ipv4()
        };
        // Each use of port 0 gets a different port, so it cannot conflict.
        let is_free = address.port() == 0 || !self.addresses.iter().any(is_taken);
        address.ip().is_unspecified() && is_free
    }

    pub(crate) fn open(&self, address: SocketAddr, is_v6_only: bool) -> io::Result<TcpListener> {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        if address.is_ipv6() {
            sockopt::set_ipv6_v6only(&socket, is_v6_only)?;
        }
        // A restarted server must not have to wait for old connections to leave TIME_WAIT.
        socket.set_reuseaddr(true)?;
        socket.set_reuseport(self.reuse_port)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    }
}

fn is_without_ipv6(error: &io::Error) -> bool {
    let is_unknown = error.raw_os_error() == Some(Errno::AFNOSUPPORT.raw_os_error());
    is_unknown || error.kind() == io::ErrorKind::AddrNotAvailable
}

/// Listens on a Unix socket. A stale socket file from a killed server is replaced.
async fn unix(path: &str) -> io::Result<UnixListener> {
    let open = || {
        let socket = UnixSocket::new_stream()?;
        socket.bind(path)?;
        socket.listen(BACKLOG)
    };
    match open() {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            if !std::fs::symlink_metadata(path)?.file_type().is_socket() {
                return Err(io::Error::other("the path exists and is not a socket"));
            }
            let probe = UnixStream::connect(path).await.map_err(|error| error.kind());
            if !matches!(probe, Err(io::ErrorKind::ConnectionRefused)) {
                return Err(error);
            }
            std::fs::remove_file(path)?;
            open()
        }
        opened => opened,
    }
}

/// The process's limit on open files, if there is one.
#[must_use]
pub(crate) fn descriptor_limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Nofile).current
}

/// The maximum number of client connections, or `None` if the file descriptor limit allows none.
#[must_use]
pub(crate) fn client_limit() -> Option<usize> {
    let limit = descriptor_limit().unwrap_or(u64::MAX);
    let clients = limit.checked_sub(RESERVED_DESCRIPTORS).filter(|clients| *clients > 0)?;
    let max = tokio::sync::Semaphore::MAX_PERMITS;
    Some(usize::try_from(clients).unwrap_or(max).min(max))
}

#[cfg(test)]
mod tests {
    use revd_requires::requires;

    use super::*;
    use revd_net::connection::Connection;
    use tokio::net::TcpStream;

    async fn listen(urls: &str) -> Result<Vec<Listener>, String> {
        let urls = Urls::parse(urls).unwrap();
        let config = Config { listen_client_urls: urls.clone(), ..Config::new("a", "a") };
        Sockets::of(&config).listen(&urls).await.map_err(|error| error.to_string())
    }

    #[tokio::test]
    async fn an_address_in_use_is_named() {
        let first = listen("http://127.0.0.1:0").await.unwrap();
        let url = first[0].url().to_string();
        let error = listen(&url).await.unwrap_err();
        let expected = format!("cannot listen on {url}: Address already in use");
        assert!(error.starts_with(&expected), "{error}");
    }

    #[tokio::test]
    async fn several_processes_may_share_a_port_that_is_to_be_reused() {
        let sockets = Sockets { reuse_port: true, addresses: Vec::new() };
        let first = sockets.listen(&Urls::parse("http://127.0.0.1:0").unwrap()).await.unwrap();
        let same = Urls::from(vec![first[0].url().clone()]);
        assert_eq!(sockets.listen(&same).await.unwrap()[0].url(), first[0].url());
    }

    #[requires(ipv6)]
    #[tokio::test]
    async fn wildcard_addresses_are_dual_stack() {
        for all in ["http://0.0.0.0:0", "http://[::]:0"] {
            let listeners = listen(all).await.unwrap();
            let port = listeners[0].url().port();
            assert_eq!(listeners[0].url().as_str(), all.replace(":0", &format!(":{port}")));
            for address in ["127.0.0.1", "::1"] {
                TcpStream::connect((address, port)).await.unwrap();
            }
        }
        // Next to an address of the other family, a wildcard address is single-stack.
        let port = listen("http://0.0.0.0:0").await.unwrap()[0].url().port();
        let both = listen(&format!("http://0.0.0.0:{port},http://[::1]:{port}")).await.unwrap();
        assert_eq!(both.len(), 2);
    }

    #[tokio::test]
    async fn a_stale_socket_file_is_replaced_but_a_live_one_is_not() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let path = dir.path().join("127.0.0.1:8002");
        let url = format!("unix://{}", path.display());
        // A stale socket file, as a killed server leaves it.
        drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
        assert!(path.exists());
        let first = listen(&url).await.unwrap();
        let (dialled, accepted) = tokio::join!(Connection::dial(&url), first[0].accept());
        assert!(dialled.is_ok() && accepted.is_ok());
        assert!(listen(&url).await.unwrap_err().contains("Address already in use"));
        drop(first);
        assert!(!path.exists());
        std::fs::write(&path, "text").unwrap();
        assert!(listen(&url).await.unwrap_err().contains("is not a socket"));
        assert!(path.exists());
    }
}
