//! The two threads of the event loop, both named `revd-core`.
//!
//! Both wait for the same events. The thread that an event wakes reads the peer sockets, claims the
//! inbox, and runs one iteration of [`Core`]; for that time it is *the core thread*. If the
//! iteration yields a WAL write, the same thread releases the inbox, performs the write, and
//! processes its result. A follower thus receives, persists and acknowledges an entry without
//! waking a second thread.
//!
//! At most one WAL write is in flight. So the other thread remains to handle events, and a hanging
//! disk stops no heartbeat. Neither does a long apply ([`super::stand_in`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_replica::job::PersistJob;

use super::core::{Core, Ended};
use super::jobs;
use super::stand_in::{self, StandIn};
use crate::handle::{Request, Shared};

pub(super) const THREAD_NAME: &str = "revd-core";

/// Most messages postpone the deadline a little. The timer is left to fire up to this much too
/// early, which saves a system call per message.
const TIMER_ADVANCE_MAX: Duration = Duration::from_millis(20);

/// The WAL write that the next free thread performs.
pub(super) type NextWrite = Arc<Mutex<Option<PersistJob>>>;

struct EventLoop {
    shared: Arc<Shared>,
    /// Only the thread that has claimed the inbox takes this lock.
    state: Mutex<State>,
    next_write: NextWrite,
    stand_in: Arc<StandIn>,
    has_ended: AtomicBool,
}

struct State {
    core: Core,
    batch: Vec<Request>,
    timer: Option<Instant>,
}

/// Runs the event loop on the calling thread and one more. Returns why the member stopped.
pub(super) fn run(core: Core) -> Result<Ended, String> {
    let event_loop = EventLoop {
        shared: Arc::clone(&core.shared),
        next_write: Arc::clone(&core.next_write),
        stand_in: Arc::clone(&core.stand_in),
        state: Mutex::new(State { core, batch: Vec::new(), timer: None }),
        has_ended: AtomicBool::new(false),
    };
    std::thread::scope(|scope| {
        let _end = EndOnDrop(&event_loop);
        let builder = std::thread::Builder::new().name(THREAD_NAME.into());
        let second = builder.spawn_scoped(scope, || event_loop.work());
        let second = second.map_err(|error| format!("cannot spawn a thread: {error}"))?;
        event_loop.push(Request::Timer);
        let ended = event_loop.work().or(second.join().ok().flatten());
        ended.unwrap_or_else(|| Err("the core thread has panicked".to_owned()))
    })
}

impl EventLoop {
    /// The body of both threads. The one that stops the member returns the reason.
    fn work(&self) -> Option<Result<Ended, String>> {
        let _end = EndOnDrop(self);
        let Shared { inbox, poller, .. } = &*self.shared;
        while !self.has_ended.load(SeqCst) {
            let mut timeout = None;
            if inbox.claim() {
                if let Some(ended) = self.state.lock().iterate() {
                    return Some(ended);
                }
                timeout = inbox.release().then_some(Duration::ZERO);
            } else if inbox.is_claimed() {
                self.stand_in.step(&self.shared);
                timeout = Some(stand_in::INTERVAL);
            }
            let write = self.next_write.lock().take();
            if let Some(job) = write {
                if timeout == Some(Duration::ZERO) {
                    poller.notify();
                }
                self.push(Request::Persisted(jobs::write(job)));
            } else if poller.poll(timeout) {
                self.push(Request::Timer);
            }
        }
        None
    }

    fn push(&self, request: Request) {
        // Fails only after the member has stopped.
        let _ = self.shared.inbox.push_local_urgent(request);
    }
}

impl State {
    /// Processes the queued requests. Returns the reason if the member has stopped.
    fn iterate(&mut self) -> Option<Result<Ended, String>> {
        let Self { core, batch, timer } = self;
        core.shared.inbox.take(batch);
        if timer.is_some() && !core.consensus.is_lone() {
            // If this iteration takes long, the timer must wake the other thread to stand in.
            let now = Instant::now();
            if timer.take_if(|at| *at <= now).is_some() {
                *timer = Some(now + stand_in::INTERVAL);
                core.shared.poller.set_timer(*timer);
            }
        }
        if let Some(ended) = core.iterate(batch).transpose() {
            return Some(core.finish(ended));
        }
        let deadline = core.deadline();
        core.wake_at = deadline.map(|at| at.max(Instant::now()));
        let is_set = match (*timer, deadline) {
            (Some(set), Some(due)) => {
                Instant::now() < set && (set..=set + TIMER_ADVANCE_MAX).contains(&due)
            }
            (set, due) => set == due,
        };
        if !is_set {
            *timer = deadline;
            core.shared.poller.set_timer(deadline);
        }
        if let Some(time) = core.linger_duration() {
            core.delegate_write();
            core.shared.inbox.linger(time);
        }
        None
    }
}

impl Core {
    /// Wakes the other thread for the next WAL write, because this one will be busy for a while.
    pub(super) fn delegate_write(&self) {
        if self.next_write.lock().is_some() {
            self.shared.poller.notify();
        }
    }
}

/// Ends both threads when one of them returns or panics.
struct EndOnDrop<'a>(&'a EventLoop);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.has_ended.store(true, SeqCst);
        // Dropping the queued requests makes their calls fail with `CallError::Stopped`.
        drop(self.0.shared.inbox.close());
        self.0.shared.poller.notify();
    }
}
