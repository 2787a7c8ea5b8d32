//! Threads for work on the disk, so that the core need not wait for it.
//!
//! `revd-jobs` runs checkpoints and sweeps, and prepares or releases log segments. Each job is a
//! bounded step. Jobs run in the order in which they became due, and send their results to the
//! core. `revd-log` makes entries durable if there are other members, so that neither a slow disk
//! nor a long checkpoint delays a heartbeat. At most one job of each kind is under way, which
//! bounds the queues.

use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use crossbeam::channel::{Receiver, Sender, bounded};
use revd_replica::job::PersistJob;
use revd_replica::{Fatal, Job, LogDone};

use super::handle::{Request, Shared};
use super::inbox::Inbox;

/// More jobs than can ever wait. If a bug filled the queue, the sender would block.
const BOUND: usize = 64;

/// The sending sides of the two queues. The threads end when this is dropped.
pub(super) struct Jobs {
    upkeep: Option<Sender<Job>>,
    /// Not a channel, because a channel's receiver yields a few times before it sleeps. This thread
    /// sleeps twice for each batch of entries.
    log: Arc<Inbox<PersistJob>>,
    threads: Vec<JoinHandle<()>>,
}

/// The result of making entries durable.
pub(super) struct Persisted {
    /// The job, which is tried again if the disk was full.
    pub(super) job: PersistJob,
    pub(super) outcome: Result<LogDone, Fatal>,
    pub(super) took: Duration,
}

impl Jobs {
    /// Starts the threads.
    pub(super) fn new(shared: &Arc<Shared>) -> std::io::Result<Self> {
        let (sender, receiver) = bounded(BOUND);
        let log = Arc::new(Inbox::new(BOUND));
        let mut jobs = Self { upkeep: Some(sender), log: Arc::clone(&log), threads: Vec::new() };
        let core = Arc::clone(shared);
        jobs.spawn("revd-jobs", move || run(&receiver, &core))?;
        let core = Arc::clone(shared);
        jobs.spawn("revd-log", move || persist(&log, &core))?;
        Ok(jobs)
    }

    fn spawn(&mut self, name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        self.threads.push(std::thread::Builder::new().name(name.into()).spawn(work)?);
        Ok(())
    }

    /// Runs slow work whose result the core does not need, on a thread that ends before the member
    /// does. If the system refuses a thread, the work is dropped.
    pub(super) fn run_aside(&mut self, work: impl FnOnce() + Send + 'static) {
        self.threads.retain(|thread| !thread.is_finished());
        drop(self.spawn("revd-aside", work));
    }

    /// Runs a job after all jobs that were started before it.
    pub(super) fn start(&self, job: Job) {
        let sender = self.upkeep.as_ref().expect("taken only by drop");
        // Sending fails only if the thread has panicked, and joining the thread reports that.
        let _ = sender.send(job);
    }

    /// Makes entries durable on the log's thread. One such job is under way at a time.
    pub(super) fn persist(&self, job: PersistJob) {
        // Fails only as in `start`.
        let _ = self.log.push_always(job);
    }
}

/// Runs jobs until the queue is closed.
fn run(jobs: &Receiver<Job>, core: &Shared) {
    for job in jobs {
        let is_checkpoint = matches!(job, Job::Checkpoint(_));
        let start = Instant::now();
        let done = job.run();
        if is_checkpoint {
            core.meters.checkpoint.record(start.elapsed());
        }
        if core.inbox.push_always(Request::Done(done)).is_err() {
            return;
        }
    }
}

/// Makes entries durable until the inbox is closed.
fn persist(waiting: &Inbox<PersistJob>, core: &Shared) {
    let mut batch = Vec::new();
    while waiting.take_until(&mut batch, None) {
        for job in batch.drain(..) {
            if core.inbox.push_always(Request::Persisted(write(job))).is_err() {
                return;
            }
        }
    }
}

/// Makes entries durable on this thread.
pub(super) fn write(job: PersistJob) -> Persisted {
    let start = Instant::now();
    let outcome = job.run();
    Persisted { job, outcome, took: start.elapsed() }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        self.upkeep = None;
        drop(self.log.close());
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a job thread has panicked");
            }
        }
    }
}
