//! The API of earlier releases.

#![allow(deprecated, reason = "the adapters use each other")]

use std::io;
use std::os::fd::{AsFd, OwnedFd};

use crate::connection::Connection;

/// A handle for writing to a connection's socket from another thread. The handle and the connection
/// must not write concurrently.
#[derive(Debug)]
#[deprecated = "use `Sender`, which also works with TLS"]
pub struct Direct(OwnedFd);

impl Direct {
    /// Writes as much as possible without waiting.
    ///
    /// # Errors
    /// An I/O error, or `WouldBlock` if the send buffer is full.
    pub fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        Ok(rustix::net::send(&self.0, bytes, crate::system::SEND_FLAGS)?)
    }
}

impl Connection {
    /// A handle with which another thread can write to the socket directly. `None` with TLS, or if
    /// no file descriptor is available.
    #[must_use]
    #[doc(hidden)]
    #[deprecated = "use `into_sender`, which also works with TLS"]
    pub fn direct(&self) -> Option<Direct> {
        let socket = (!self.is_secure()).then(|| self.socket())?;
        socket.as_fd().try_clone_to_owned().ok().map(Direct)
    }
}
