//! Fault injection: a disk wrapper that can block a member's core thread (which runs Raft and
//! applies entries) at its next disk write, or any thread at its next read.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex};
use revd_disk::{Operation, Sim};
use revd_sim::disk::HookedDisk;
use tokio::sync::watch;

/// Blocks threads while it is closed.
#[derive(Debug)]
pub struct Gate {
    is_closed: Mutex<bool>,
    opened: Condvar,
    /// Whether a thread waits at the gate.
    is_reached: watch::Sender<bool>,
}

impl Gate {
    pub fn new() -> Arc<Self> {
        let is_reached = watch::Sender::new(false);
        Arc::new(Self { is_closed: Mutex::new(false), opened: Condvar::new(), is_reached })
    }

    pub fn close(&self) {
        *self.is_closed.lock() = true;
    }

    pub fn open(&self) {
        *self.is_closed.lock() = false;
        self.opened.notify_all();
    }

    /// Returns when a thread waits at the closed gate.
    pub async fn reached(&self) {
        self.is_reached.subscribe().wait_for(|is_reached| *is_reached).await.unwrap();
    }

    fn pass(&self) {
        let mut is_closed = self.is_closed.lock();
        while *is_closed {
            self.is_reached.send_replace(true);
            let waited = self.opened.wait_for(&mut is_closed, Duration::from_secs(120));
            assert!(!waited.timed_out(), "the gate has blocked a thread that the test needs");
        }
        self.is_reached.send_replace(false);
    }
}

/// Wraps `disk` with one [`Gate`] for the core thread's writes, and one for all reads.
pub fn gated(disk: Sim, writes: Arc<Gate>, reads: Arc<Gate>) -> HookedDisk {
    HookedDisk::before(disk, move |call| {
        match call.operation {
            Operation::Write if std::thread::current().name() == Some("revd-core") => writes.pass(),
            Operation::Read => reads.pass(),
            _ => {}
        }
        Ok(())
    })
}
