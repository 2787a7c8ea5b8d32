//! Linux's socket options and thread priorities.

use std::io;
use std::os::fd::AsFd;
use std::time::Duration;

use rustix::net::sockopt;

pub(super) const HAS_PROC: bool = true;

pub(crate) fn set_delivery_limit(socket: impl AsFd, limit: Duration) -> io::Result<()> {
    let limit = u32::try_from(limit.as_millis()).unwrap_or(u32::MAX);
    Ok(sockopt::set_tcp_user_timeout(socket, limit)?)
}

pub(super) fn lower_thread_priority(increment: i32) {
    // The work succeeds at any priority.
    let _ = rustix::process::nice(increment);
}
