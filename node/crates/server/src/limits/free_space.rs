//! The free space of file systems, without waiting for one that hangs.
//!
//! On a network or FUSE mount, the query blocks while the server of the mount does not respond. The
//! callers run on the thread that also accepts connections and serves the health checks.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use parking_lot::Mutex;

const TIMEOUT: Duration = Duration::from_millis(250);

/// Runs one query at a time, on a thread of its own. Clones share their state.
#[derive(Clone, Debug, Default)]
pub(crate) struct FreeSpace(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    latest: Option<u64>,
    overdue: Option<Receiver<Option<u64>>>,
}

impl FreeSpace {
    /// The least free space of these directories. While a query hangs, the previous result.
    pub(crate) fn least_bytes(&self, dirs: Vec<PathBuf>) -> Option<u64> {
        self.query(TIMEOUT, move || dirs.iter().filter_map(|dir| revd_disk::free_bytes(dir)).min())
    }

    fn query(
        &self,
        timeout: Duration,
        query: impl FnOnce() -> Option<u64> + Send + 'static,
    ) -> Option<u64> {
        let mut state = self.0.lock();
        if let Some(result) = state.overdue.take() {
            match result.try_recv() {
                Ok(bytes) => state.latest = bytes,
                Err(_) => {
                    state.overdue = Some(result);
                    return state.latest;
                }
            }
        }
        let (sender, result) = channel();
        let thread = std::thread::Builder::new().name("revd-space".into());
        if thread.spawn(move || sender.send(query())).is_ok() {
            match result.recv_timeout(timeout) {
                Ok(bytes) => state.latest = bytes,
                Err(_) => state.overdue = Some(result),
            }
        }
        state.latest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hanging_query_is_neither_awaited_nor_repeated() {
        let (space, long) = (FreeSpace::default(), Duration::from_secs(60));
        assert_eq!(space.query(long, || Some(1)), Some(1));
        let (resume, hang) = channel();
        assert_eq!(space.query(Duration::ZERO, move || hang.recv().ok()), Some(1));
        assert_eq!(space.query(long, || Some(3)), Some(1));
        resume.send(2).unwrap();
        let start = std::time::Instant::now();
        while space.query(long, || Some(3)) != Some(3) {
            assert!(start.elapsed() < long, "no query has followed the one that hung");
        }
    }
}
