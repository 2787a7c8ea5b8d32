//! Dials a host that has several addresses with staggered TCP attempts (RFC 8305, "Happy
//! Eyeballs").

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::net::{TcpSocket, TcpStream};
use tokio::task::JoinSet;

use crate::dns;

/// How long an attempt runs before the next one starts concurrently.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// All attempts start within this time, because peers are dialled with a timeout of 1 s.
const LAST_ATTEMPT_DELAY: Duration = Duration::from_millis(600);

/// Connects to the first address of `host` that accepts. `source` is the local address for
/// destinations of its family.
pub(crate) async fn connect(
    host: &str,
    port: u16,
    source: Option<IpAddr>,
) -> io::Result<TcpStream> {
    match dns::lookup(host, port).await?[..] {
        [only] => connect_to(only, source).await,
        ref all => race(order(all, RandomState::new().hash_one(port) as usize), source).await,
    }
}

/// Alternates between the address families, starting with the resolver's choice. Each family is
/// rotated by `offset`, so that a frozen server, which still accepts connections, does not get
/// every redial.
fn order(addresses: &[SocketAddr], offset: usize) -> Vec<SocketAddr> {
    let is_preferred = |address: &SocketAddr| address.is_ipv4() == addresses[0].is_ipv4();
    let (preferred, other): (Vec<_>, Vec<_>) = addresses.iter().copied().partition(is_preferred);
    let nth = |family: &[SocketAddr], n: usize| {
        (n < family.len()).then(|| family[(offset % family.len() + n) % family.len()])
    };
    (0..addresses.len()).flat_map(|n| [nth(&preferred, n), nth(&other, n)]).flatten().collect()
}

async fn race(addresses: Vec<SocketAddr>, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let gaps = u32::try_from(addresses.len().saturating_sub(1)).unwrap_or(u32::MAX);
    let delay = ATTEMPT_DELAY.min(LAST_ATTEMPT_DELAY / gaps.max(1));
    let (mut waiting, mut attempts) = (addresses.into_iter(), JoinSet::new());
    let (mut kind, mut failures) = (io::ErrorKind::Other, Vec::new());
    loop {
        if let Some(address) = waiting.next() {
            attempts.spawn(async move { (address, connect_to(address, source).await) });
        }
        let ended = tokio::select! {
            ended = attempts.join_next() => ended,
            () = tokio::time::sleep(delay), if waiting.len() > 0 => continue,
        };
        match ended.transpose()? {
            Some((_, Ok(stream))) => return Ok(stream),
            Some((address, Err(error))) => {
                kind = error.kind();
                failures.push(format!("{address}: {error}"));
            }
            None => return Err(io::Error::new(kind, failures.join("; "))),
        }
    }
}

async fn connect_to(address: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
    let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
    if let Some(source) = source.filter(|source| source.is_ipv4() == address.is_ipv4()) {
        socket.bind(SocketAddr::new(source, 0)).map_err(|error| {
            io::Error::new(error.kind(), format!("cannot bind to source address {source}: {error}"))
        })?;
    }
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    fn bound() -> (TcpSocket, SocketAddr) {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let address = socket.local_addr().unwrap();
        (socket, address)
    }

    /// An address that refuses connections while the sockets exist. It is the local one of a
    /// connection, because macOS does not respond for a socket that is only bound.
    async fn refusing() -> ((TcpListener, TcpStream), SocketAddr) {
        let (listener, (socket, address)) = (bound().0.listen(1).unwrap(), bound());
        let stream = socket.connect(listener.local_addr().unwrap()).await.unwrap();
        ((listener, stream), address)
    }

    #[tokio::test]
    async fn dead_addresses_do_not_hide_a_live_one() {
        // Linux drops further SYNs once the accept queue is full.
        let (socket, silent) = bound();
        let _full = (socket.listen(0).unwrap(), TcpStream::connect(silent).await.unwrap());
        let (_sockets, refusing) = refusing().await;
        let (socket, live) = bound();
        let _listener = socket.listen(1).unwrap();
        let connected = race(vec![silent, refusing, silent, live], None);
        let stream = tokio::time::timeout(Duration::from_secs(20), connected).await.unwrap();
        assert_eq!(stream.unwrap().peer_addr().unwrap(), live);
    }

    #[tokio::test]
    async fn the_error_names_every_address() {
        let ((_one, first), (_other, second)) = (refusing().await, refusing().await);
        let error = race(vec![first, second], None).await.unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::ConnectionRefused);
        let text = error.to_string();
        assert!(text.contains(&first.to_string()) && text.contains(&second.to_string()), "{text}");
    }

    #[test]
    fn families_alternate_and_each_address_comes_first_in_turn() {
        let all = ["127.0.0.1:1", "127.0.0.2:1", "127.0.0.3:1", "[::1]:1"];
        let all @ [a, b, c, v6] = all.map(|address| address.parse().unwrap());
        assert_eq!(order(&all, 0), [a, v6, b, c]);
        assert_eq!(order(&all, 5), [c, v6, a, b]);
    }

    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: the address 127.0.0.2")]
    #[tokio::test]
    async fn a_connection_comes_from_the_source_address() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (port, source) = (listener.local_addr().unwrap().port(), [127, 0, 0, 2].into());
        let _stream = connect("127.0.0.1", port, Some(source)).await.unwrap();
        assert_eq!(listener.accept().await.unwrap().1.ip(), source);
    }
}
