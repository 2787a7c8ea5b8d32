//! What macOS and other platforms do without Linux's socket options and thread priorities.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

pub(super) const HAS_PROC: bool = false;

/// There is no `TCP_USER_TIMEOUT`, so TCP's own retransmission limit applies.
pub(crate) fn set_delivery_limit(_socket: impl AsFd, _limit: Duration) -> io::Result<()> {
    Ok(())
}

/// `nice` would slow down the whole process.
pub(super) fn lower_thread_priority(_increment: i32) {}
