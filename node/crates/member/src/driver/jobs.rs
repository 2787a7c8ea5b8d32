//! The threads for background disk I/O, so that the event loop does not block on it.
//!
//! `revd-jobs` writes checkpoints (which make the database durable), removes compacted records,
//! scans the database for checksum errors, and preallocates or releases WAL segments. It runs one
//! job at a time, in FIFO order, and sends each result to the core thread. Record removal and
//! checksum scans are split into many jobs of limited size, so that other jobs can run in between.
//! WAL writes must not queue after a long checkpoint, so the event loop performs them itself.
//! For the same reason, `revd-fetch` reads the old entries that a follower lacks, and
//! `revd-prefetch` loads the pages that a committed entry waits for.
//!
//! At most one job of each kind is in flight, and one fetch per member, which bounds the queues.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;
use std::time::Instant;

use crossbeam::channel::{Receiver, Sender, bounded};
use revd_replica::event_loop::{Volumes, Written};
use revd_replica::job::PersistJob;
use revd_replica::run_prefetch;
use revd_replica::{Job, JobQueue, PrefetchJob};

use super::logging;
use super::volumes::VolumeMeter;
use crate::handle::{Request, Shared};

/// More jobs than can ever be queued. If a bug filled the queue, the sender would block.
const QUEUE_CAPACITY: usize = 64;

/// The worker threads and their queues. Dropping this stops and joins the threads.
pub(super) struct Jobs {
    maintenance: Option<Sender<Job>>,
    fetch: Option<Sender<Job>>,
    prefetch: Option<Sender<PrefetchJob>>,
    threads: Vec<JoinHandle<()>>,
    pub(super) volumes: Arc<VolumeMeter>,
}

impl Jobs {
    /// Starts the threads.
    pub(super) fn new(shared: &Arc<Shared>, volumes: Arc<VolumeMeter>) -> std::io::Result<Self> {
        let (prefetch, prefetches) = bounded(1);
        let mut jobs = Self {
            maintenance: None,
            fetch: None,
            prefetch: Some(prefetch),
            threads: Vec::new(),
            volumes,
        };
        jobs.maintenance = Some(jobs.spawn_queue("revd-jobs", shared)?);
        jobs.fetch = Some(jobs.spawn_queue("revd-fetch", shared)?);
        let core = Arc::clone(shared);
        jobs.spawn("revd-prefetch", move || {
            for job in prefetches {
                let start = Instant::now();
                let done = run_prefetch(job);
                logging::prefetched(start.elapsed(), core.config.options.warning_apply);
                // Fails only after the member has stopped.
                let _ = core.inbox.push_urgent(Request::Prefetched(done));
            }
        })?;
        Ok(jobs)
    }

    fn spawn_queue(&mut self, name: &str, shared: &Arc<Shared>) -> std::io::Result<Sender<Job>> {
        let ((sender, receiver), core) = (bounded(QUEUE_CAPACITY), Arc::clone(shared));
        let volumes = Arc::clone(&self.volumes);
        self.spawn(name, move || run(&receiver, &core, &volumes)).map(|()| sender)
    }

    fn spawn(&mut self, name: &str, work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
        self.threads.push(std::thread::Builder::new().name(name.into()).spawn(work)?);
        Ok(())
    }

    /// Runs slow work whose result is not needed on a new thread, which is joined at shutdown. If
    /// the thread cannot be spawned, `work` is dropped without running.
    pub(super) fn spawn_background(&mut self, work: impl FnOnce() + Send + 'static) {
        self.threads.retain(|thread| !thread.is_finished());
        drop(self.spawn("revd-aside", work));
    }

    /// Queues a job for its thread.
    pub(super) fn start(&self, job: Job) {
        let sender = match job.queue() {
            JobQueue::Fetch => &self.fetch,
            JobQueue::Maintenance => &self.maintenance,
        };
        let sender = sender.as_ref().expect("the sender is taken only on drop");
        // Fails only if the thread has panicked, which is logged when it is joined.
        let _ = sender.send(job);
    }

    pub(super) fn prefetch(&self, job: PrefetchJob) {
        let sender = self.prefetch.as_ref().expect("the sender is taken only on drop");
        sender.try_send(job).expect("the prefetch thread runs, and has no other job");
    }
}

/// Runs jobs until the queue is closed.
fn run(jobs: &Receiver<Job>, core: &Shared, volumes: &VolumeMeter) {
    for job in jobs {
        let is_checkpoint = matches!(job, Job::Checkpoint(_));
        let changes_space = Volumes::are_changed_by(&job);
        let start = Instant::now();
        let done = job.run();
        if is_checkpoint {
            core.meters.checkpoint.record(start.elapsed());
        }
        if changes_space {
            volumes.measure(core.db_in_use.load(Relaxed).unsigned_abs());
        }
        if core.inbox.push_urgent(Request::JobDone(done)).is_err() {
            return;
        }
    }
}

/// Runs a WAL write on the calling thread.
pub(super) fn write(job: PersistJob) -> Written {
    let start = Instant::now();
    let outcome = job.run();
    Written { job, outcome, took: start.elapsed() }
}

impl Drop for Jobs {
    fn drop(&mut self) {
        (self.maintenance, self.fetch, self.prefetch) = (None, None, None);
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a job thread has panicked");
            }
        }
    }
}
