//! Measures the *turns* of connections. A turn is one poll of a connection's task.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use revd_mvcc::internal::work;

static LONGEST: AtomicU64 = AtomicU64::new(0);

/// Runs the task of a connection.
pub(crate) async fn take_turns(connection: impl Future<Output = ()>) {
    let mut connection = pin!(connection);
    poll_fn(|cx| {
        let before = work::done();
        let polled = connection.as_mut().poll(cx);
        let units = work::done() - before;
        if units > LONGEST.load(Relaxed) {
            LONGEST.fetch_max(units, Relaxed);
        }
        polled
    })
    .await;
}

/// The work of the longest turn in this process.
pub(crate) fn longest() -> u64 {
    LONGEST.load(Relaxed)
}
