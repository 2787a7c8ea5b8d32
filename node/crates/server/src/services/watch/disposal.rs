//! Drops a stream's watchers on a blocking thread if they are too many for one turn.

use revd_mvcc::internal::work;
use revd_net::task::spawn_blocking;
use tokio::runtime::Handle;

/// The most watchers that the calling thread drops itself.
const INLINE_WATCHERS_MAX: usize = 1_000;

/// Drops `state`, which holds this many watchers.
///
/// Outside a runtime, no other client waits for the calling thread. A runtime that is shutting down
/// drops the closure, and thus the state, without running it.
pub(super) fn dispose(watchers: usize, state: impl Send + 'static) {
    let release = move || {
        work::add(watchers);
        drop(state);
    };
    if watchers > INLINE_WATCHERS_MAX && Handle::try_current().is_ok() {
        drop(spawn_blocking(release));
    } else {
        release();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Receiver, Sender, channel};
    use std::thread::{self, ThreadId};

    use super::*;

    /// Reports the thread that drops it.
    struct State(Sender<ThreadId>);

    impl Drop for State {
        fn drop(&mut self) {
            self.0.send(thread::current().id()).unwrap();
        }
    }

    fn disposed(watchers: usize) -> Receiver<ThreadId> {
        let (sender, dropped) = channel();
        dispose(watchers, State(sender));
        dropped
    }

    #[test]
    fn only_many_watchers_in_a_running_runtime_are_dropped_on_another_thread() {
        let (here, many) = (thread::current().id(), INLINE_WATCHERS_MAX + 1);
        assert_eq!(disposed(many).try_recv(), Ok(here), "outside a runtime");

        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let handle = runtime.handle().clone();
        {
            let _entered = handle.enter();
            assert_eq!(disposed(INLINE_WATCHERS_MAX).try_recv(), Ok(here));
            assert_ne!(disposed(many).recv().unwrap(), here);
        }
        runtime.shutdown_background();
        let _entered = handle.enter();
        assert_eq!(disposed(many).try_recv(), Ok(here), "after the shutdown");
    }
}
