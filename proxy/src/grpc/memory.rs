//! Limits the memory that the requests of one client connection take in the proxy.
//!
//! Flow control does not: header fields are compressed, and a message that the proxy reads itself
//! has left the window before it is complete.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tonic::Status;

/// The memory for the header fields and the buffered messages of one connection. It has space for
/// the largest message in a buffer that has just doubled.
pub(super) const CONNECTION_BYTES_MAX: usize = 160 << 20;

/// The bytes that the requests of a connection hold. All clones count together.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionMemory(Arc<AtomicUsize>);

/// A part of a connection's memory, until this is dropped.
#[derive(Debug, Default)]
pub(super) struct Reservation {
    memory: ConnectionMemory,
    bytes: usize,
}

impl ConnectionMemory {
    /// An empty reservation.
    pub(super) fn reservation(&self) -> Reservation {
        Reservation { memory: self.clone(), bytes: 0 }
    }
}

impl Reservation {
    /// Reserves `bytes` in total. After an error, the reservation has its old size.
    pub(super) fn resize(&mut self, bytes: usize) -> Result<(), Status> {
        let resized = |held: usize| {
            (held - self.bytes).checked_add(bytes).filter(|held| *held <= CONNECTION_BYTES_MAX)
        };
        if self.memory.0.fetch_update(Relaxed, Relaxed, resized).is_err() {
            return Err(Status::resource_exhausted(format!(
                "the requests of this connection take more than {} MiB in the proxy; wait for \
                 responses, and try again",
                CONNECTION_BYTES_MAX >> 20
            )));
        }
        self.bytes = bytes;
        Ok(())
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.memory.0.fetch_sub(self.bytes, Relaxed);
    }
}
