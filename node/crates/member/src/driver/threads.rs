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
use revd_replica::Fatal;
use revd_replica::event_loop::{Ended, StandIn, Step};
use revd_replica::job::PersistJob;

use super::stand_in::Loan;
use super::{Core, jobs};
use crate::handle::{Request, Shared};

pub(super) const THREAD_NAME: &str = "revd-core";

/// Most messages postpone the deadline a little. The timer is left to fire up to this much too
/// early, which saves a system call per message.
const TIMER_ADVANCE_MAX: Duration = Duration::from_millis(20);

/// The WAL write that the next free thread performs.
pub(super) type NextWrite = Arc<Mutex<Option<PersistJob>>>;

struct Threads {
    shared: Arc<Shared>,
    /// Only the thread that has claimed the inbox takes this lock.
    state: Mutex<State>,
    next_write: NextWrite,
    loan: Loan,
    has_ended: AtomicBool,
}

struct State {
    core: Core,
    batch: Vec<Request>,
    timer: Option<Instant>,
}

/// Runs the event loop on the calling thread and one more. Returns why the member stopped.
pub(super) fn run(core: Core) -> Result<Ended, String> {
    let threads = Threads {
        shared: Arc::clone(&core.cx.host.shared),
        next_write: Arc::clone(&core.cx.host.next_write),
        loan: Loan::default(),
        state: Mutex::new(State { core, batch: Vec::new(), timer: None }),
        has_ended: AtomicBool::new(false),
    };
    std::thread::scope(|scope| {
        let _end = EndOnDrop(&threads);
        let builder = std::thread::Builder::new().name(THREAD_NAME.into());
        let second = builder.spawn_scoped(scope, || threads.work());
        let second = second.map_err(|error| format!("cannot spawn a thread: {error}"))?;
        threads.push(Request::Timer);
        let ended = threads.work().or(second.join().ok().flatten());
        ended.unwrap_or_else(|| Err("the core thread has panicked".to_owned()))
    })
}

impl Threads {
    /// The body of both threads. The one that stops the member returns the reason.
    fn work(&self) -> Option<Result<Ended, String>> {
        let _end = EndOnDrop(self);
        let Shared { inbox, poller, .. } = &*self.shared;
        while !self.has_ended.load(SeqCst) {
            let mut timeout = None;
            if inbox.claim() {
                if let Some(ended) = self.state.lock().iterate(&self.shared, &self.loan) {
                    return Some(ended);
                }
                timeout = inbox.release().then_some(Duration::ZERO);
            } else if inbox.is_claimed() {
                self.loan.stand_in(&self.shared);
                timeout = Some(StandIn::INTERVAL);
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
    fn iterate(&mut self, shared: &Shared, loan: &Loan) -> Option<Result<Ended, String>> {
        let Self { core, batch, timer } = self;
        shared.inbox.take(batch);
        if timer.is_some() && !core.cx.consensus.is_lone() {
            // If this iteration takes long, the timer must wake the other thread to stand in.
            let now = Instant::now();
            if timer.take_if(|at| *at <= now).is_some() {
                *timer = Some(now + StandIn::INTERVAL);
                shared.poller.set_timer(*timer);
            }
        }
        if let Some(ended) = run_iteration(core, batch, loan).transpose() {
            return Some(super::finish(core, ended));
        }
        let deadline = core.deadline().map(|at| shared.clock.instant(at));
        let is_set = match (*timer, deadline) {
            (Some(set), Some(due)) => {
                Instant::now() < set && (set..=set + TIMER_ADVANCE_MAX).contains(&due)
            }
            (set, due) => set == due,
        };
        if !is_set {
            *timer = deadline;
            shared.poller.set_timer(deadline);
        }
        if let Some(time) = core.linger_duration() {
            core.cx.host.delegate_write();
            shared.inbox.linger(time);
        }
        None
    }
}

fn run_iteration(
    core: &mut Core,
    batch: &mut Vec<Request>,
    loan: &Loan,
) -> Result<Option<Ended>, Fatal> {
    let mut step = core.begin(batch)?;
    loop {
        match step {
            Step::Apply => loan.apply(core),
            Step::Wait => return Ok(None),
            Step::End(ended) => return Ok(Some(ended)),
        }
        step = core.advance()?;
    }
}

/// Ends both threads when one of them returns or panics.
struct EndOnDrop<'a>(&'a Threads);

impl Drop for EndOnDrop<'_> {
    fn drop(&mut self) {
        self.0.has_ended.store(true, SeqCst);
        // Dropping the queued requests makes their calls fail with `CallError::Stopped`.
        drop(self.0.shared.inbox.close());
        self.0.shared.poller.notify();
    }
}
