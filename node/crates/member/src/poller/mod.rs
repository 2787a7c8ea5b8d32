//! What the threads of the event loop wait for: peer sockets, a timer, and notifications.

#[cfg(all(target_os = "linux", not(revd_portable)))]
mod linux;
#[cfg(any(not(target_os = "linux"), revd_portable))]
mod portable;
#[cfg(test)]
mod tests;

use std::os::fd::AsFd;

#[cfg(all(target_os = "linux", not(revd_portable)))]
pub(crate) use linux::Poller;
#[cfg(any(not(target_os = "linux"), revd_portable))]
pub(crate) use portable::Poller;

/// A socket, and what to do with its bytes.
pub(crate) trait Source: AsFd + Send {
    /// Reads a bounded number of bytes, and returns whether more may be available. `is_closed`
    /// means that the stream may have ended or failed, for which no further event comes.
    fn read(&mut self, is_closed: bool) -> bool;
}
