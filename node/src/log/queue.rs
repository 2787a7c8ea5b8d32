//! Writes log lines on a thread of their own, so that an output that hangs does not stop the
//! member. The log is often on the disk that has failed.
//!
//! The logging thread still waits a moment for its line. Normally, a line is therefore written
//! before what it describes becomes visible, and a killed process loses none.

use std::collections::VecDeque;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::Level;

const THREAD_NAME: &str = "revd-log";

/// Logging threads wait until the oldest unwritten line has this age.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// For how long a process that exits waits for the unwritten lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The limit on the size of the unwritten lines. Further lines are dropped and counted.
const BYTES_MAX: usize = 4 << 20;

/// An encoded line, with what the journal needs to know about it.
#[derive(Debug)]
pub(super) struct Line {
    pub(super) level: Level,
    pub(super) caller: String,
    pub(super) text: Vec<u8>,
}

/// The lines that wait to be written.
#[derive(Debug, Default)]
pub(crate) struct Queue {
    state: Mutex<State>,
    pushed: Condvar,
    written: Condvar,
}

// `Log` is unwind safe. A panic can at worst lose a line.
impl std::panic::RefUnwindSafe for Queue {}

#[derive(Debug, Default)]
struct State {
    /// Each line, and when it was logged. The first one may be in the middle of being written.
    lines: VecDeque<(Arc<Line>, Instant)>,
    bytes: usize,
    written: u64,
    dropped: u64,
}

impl Queue {
    /// Starts a thread that passes each line to `write`, for as long as the process runs.
    pub(super) fn start(write: impl FnMut(&Line) + Send + 'static) -> std::io::Result<Arc<Self>> {
        let queue = Arc::new(Self::default());
        let own = Arc::clone(&queue);
        thread::Builder::new().name(THREAD_NAME.into()).spawn(move || own.run(write))?;
        Ok(queue)
    }

    pub(super) fn push(&self, line: Line) {
        let mut state = self.state.lock();
        if state.bytes + line.text.len() > BYTES_MAX {
            state.dropped += 1;
            return;
        }
        state.bytes += line.text.len();
        state.lines.push_back((Arc::new(line), Instant::now()));
        self.pushed.notify_one();
        if thread::current().name() != Some(THREAD_NAME) {
            let deadline = state.lines[0].1 + WAIT_MAX;
            self.wait(state, deadline);
        }
    }

    /// Waits a few seconds at most until all lines are written. Call it before the process exits.
    pub(crate) fn flush(&self) {
        self.wait(self.state.lock(), Instant::now() + FLUSH_TIMEOUT);
    }

    fn wait(&self, mut state: MutexGuard<'_, State>, deadline: Instant) {
        let all = state.written + state.lines.len() as u64;
        self.written.wait_while_until(&mut state, |state| state.written < all, deadline);
    }

    fn run(&self, mut write: impl FnMut(&Line)) {
        let mut state = self.state.lock();
        loop {
            self.pushed.wait_while(&mut state, |state| state.lines.is_empty());
            let line = Arc::clone(&state.lines[0].0);
            MutexGuard::unlocked(&mut state, || write(&line));
            state.lines.pop_front();
            state.bytes -= line.text.len();
            state.written += 1;
            self.written.notify_all();
            if state.dropped > 0 && state.bytes <= BYTES_MAX / 2 {
                let lines = std::mem::take(&mut state.dropped);
                MutexGuard::unlocked(&mut state, || {
                    tracing::warn!(
                        lines,
                        "dropped log lines because a log output was blocked; check its disk or \
                         its reader"
                    );
                });
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[test]
    fn a_blocked_output_blocks_no_caller_and_later_gets_the_lines_that_fit() {
        const LINE_BYTES: usize = BYTES_MAX / 100;
        let (output, lines) = mpsc::sync_channel(0);
        let queue = Queue::start(move |line| output.send(line.text[0]).unwrap()).unwrap();
        let push = |number| {
            let text = vec![number; LINE_BYTES];
            queue.push(Line { level: Level::Info, caller: String::new(), text });
        };
        (0..130).for_each(push);
        assert_eq!(queue.state.lock().dropped, 30);

        assert!(lines.iter().take(100).eq(0..100));
        push(200);
        assert_eq!(lines.recv(), Ok(200));
        assert_eq!(queue.state.lock().dropped, 0);
    }
}
