//! Finds unused ports.

use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::atomic::{AtomicU32, Ordering};

use rustix::io::Errno;
use rustix::net::{self, AddressFamily, SocketFlags, SocketType};

const FIRST_PORT: u32 = 12_000;
const PORT_COUNT: u32 = 20_000;

/// Returns an unused port. It is below the ephemeral port range, and no other caller in this
/// process gets it, so it stays free before the server starts and while the server is down.
///
/// # Errors
/// If loopback has no free port.
pub fn free_port() -> Result<u16, String> {
    static TAKEN: AtomicU32 = AtomicU32::new(0);
    // Concurrent processes start at ports that are far apart.
    let start = std::process::id().wrapping_mul(7919);
    for _ in 0..PORT_COUNT {
        let turn = TAKEN.fetch_add(1, Ordering::Relaxed);
        let port = FIRST_PORT + start.wrapping_add(turn) % PORT_COUNT;
        let port = u16::try_from(port).expect("the range ends below 65,536");
        if can_bind(port).map_err(|e| format!("cannot create a socket: {e}"))? {
            return Ok(port);
        }
    }
    Err(format!("loopback has no free port from {FIRST_PORT} on"))
}

/// Binds without listening. A child process that another thread starts has a copy of the socket
/// until its exec, and a listening copy would accept a client and fail the server's bind.
fn can_bind(port: u16) -> Result<bool, Errno> {
    #[cfg(target_os = "linux")]
    let flags = SocketFlags::CLOEXEC;
    // macOS can set it only afterwards.
    #[cfg(not(target_os = "linux"))]
    let flags = SocketFlags::empty();
    let socket = net::socket_with(AddressFamily::INET, SocketType::STREAM, flags, None)?;
    rustix::io::fcntl_setfd(&socket, rustix::io::FdFlags::CLOEXEC)?;
    net::sockopt::set_socket_reuseaddr(&socket, true)?;
    Ok(net::bind(&socket, &SocketAddrV4::new(Ipv4Addr::LOCALHOST, port)).is_ok())
}
