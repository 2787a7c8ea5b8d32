//! systemd readiness notification (`sd_notify`): sends `READY=1` to the socket in `NOTIFY_SOCKET`.

use std::os::unix::net::{SocketAddr, UnixDatagram};

/// Sends `READY=1` if `NOTIFY_SOCKET` is set. A failure is only logged, because it must not stop a
/// working service.
pub fn notify() {
    let Some(address) = std::env::var_os("NOTIFY_SOCKET").filter(|name| !name.is_empty()) else {
        return;
    };
    tracing::info!("notifying init daemon");
    match address.to_str().ok_or_else(not_utf8).and_then(send) {
        Ok(()) => tracing::info!("successfully notified init daemon"),
        Err(error) => tracing::error!(error = %error, "failed to notify systemd for readiness"),
    }
}

fn not_utf8() -> std::io::Error {
    std::io::Error::other("NOTIFY_SOCKET is not valid UTF-8")
}

/// Sends `READY=1` to a Unix socket. A name that starts with `@` is in the abstract namespace.
fn send(name: &str) -> std::io::Result<()> {
    let address = match name.strip_prefix('@') {
        Some(name) => abstract_address(name)?,
        None => SocketAddr::from_pathname(name)?,
    };
    UnixDatagram::unbound()?.send_to_addr(b"READY=1", &address).map(drop)
}

#[cfg(target_os = "linux")]
fn abstract_address(name: &str) -> std::io::Result<SocketAddr> {
    use std::os::linux::net::SocketAddrExt as _;
    SocketAddr::from_abstract_name(name)
}

#[cfg(not(target_os = "linux"))]
fn abstract_address(_: &str) -> std::io::Result<SocketAddr> {
    Err(std::io::Error::other("abstract sockets are supported only on Linux"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs Linux: abstract sockets")]
    fn pathname_and_abstract_sockets_are_notified() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let path = dir.path().join("notify");
        let abstract_name = format!("revd-test-{}", std::process::id());
        let abstract_socket = UnixDatagram::bind_addr(&abstract_address(&abstract_name).unwrap());
        for (socket, name) in [
            (UnixDatagram::bind(&path).unwrap(), path.to_str().unwrap().to_owned()),
            (abstract_socket.unwrap(), format!("@{abstract_name}")),
        ] {
            send(&name).unwrap();
            let mut message = [0; 16];
            let length = socket.recv(&mut message).unwrap();
            assert_eq!(&message[..length], b"READY=1", "{name}");
        }
    }
}
