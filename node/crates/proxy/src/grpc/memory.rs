//! The memory budget for the requests of one client connection.
//!
//! HTTP/2 flow control does not bound this memory: headers are compressed, and when the proxy
//! buffers a message in order to decode it, it returns the flow-control credit before the whole
//! message has arrived.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

use tonic::Status;

/// The budget for the headers and buffered messages of one connection. It fits the largest message
/// in a buffer whose capacity has just doubled.
pub(super) const CONNECTION_BYTES_MAX: usize = 160 << 20;

/// The bytes reserved by the requests of a connection. Clones share the counter.
#[derive(Clone, Debug, Default)]
pub(super) struct ConnectionMemory(Arc<AtomicUsize>);

/// A share of a connection's memory budget, released on drop.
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
                "the requests of this connection exceed the proxy's limit of {} MiB; wait for \
                 responses, then retry",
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
