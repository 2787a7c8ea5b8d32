//! What macOS and other platforms do without Linux's socket options and thread priorities.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::SendFlags;

pub(super) const HAS_PROC: bool = false;

/// In place of `MSG_NOSIGNAL`, macOS has `SO_NOSIGPIPE`, which tokio sets. Rust programs also
/// ignore the signal.
pub(crate) const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT;

/// There is no `TCP_USER_TIMEOUT`, so TCP's own retransmission limit applies.
pub(crate) fn set_delivery_limit(_socket: impl AsFd, _limit: Duration) -> io::Result<()> {
    Ok(())
}

/// `nice` would slow down the whole process.
pub(super) fn lower_thread_priority(_increment: i32) {}
