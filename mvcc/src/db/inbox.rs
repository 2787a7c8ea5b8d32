//! The writes for which no thread blocks: asynchronous ones, and the revocation of expired leases.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::task::Waker;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex};

use super::error::{Error, Result};
use super::pending::Pending;
use super::shared::Shared;
use super::writer::Writer;
use crate::{Lease, LeaseId};

const QUEUE_WRITES_MAX: usize = 1 << 16;
const QUEUE_BYTES_MAX: usize = 256 << 20;

/// These bound the time for which one group holds up other writes.
const GROUP_WRITES_MAX: usize = 1024;
const GROUP_BYTES_MAX: usize = 2 << 20;

/// The delay before a revocation that has failed is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Applies a write, and returns what to do after its commit.
type Job = Box<dyn FnOnce(&mut Writer) -> Completion + Send>;
type Completion = Box<dyn FnOnce(Result<()>) -> Option<Waker>>;

pub(super) struct Inbox {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// The writes, each with its size.
    jobs: VecDeque<(usize, Job)>,
    bytes: usize,
    /// The TTL and the deadline of each lease that has not expired.
    leases: BTreeMap<LeaseId, (Duration, Instant)>,
    deadlines: BTreeSet<(Instant, LeaseId)>,
    is_closed: bool,
}

impl Inbox {
    pub(super) fn new(leases: impl Iterator<Item = (LeaseId, Lease)>) -> Self {
        let inbox = Self { state: Mutex::default(), changed: Condvar::new() };
        for (id, lease) in leases {
            inbox.start_lease(id, Duration::from_secs(lease.ttl.unsigned_abs()));
        }
        inbox
    }

    /// Queues a write of about `bytes`.
    pub(super) fn submit<T: Send + 'static>(
        &self,
        bytes: usize,
        apply: impl FnOnce(&mut Writer) -> Result<T> + Send + 'static,
    ) -> Pending<T> {
        let (pending, slot) = Pending::new();
        let mut state = self.state.lock();
        if state.jobs.len() == QUEUE_WRITES_MAX || state.bytes >= QUEUE_BYTES_MAX {
            slot.fill(Err(Error::QueueFull));
            return pending;
        }
        let job = move |writer: &mut Writer| -> Completion {
            let result = apply(writer);
            Box::new(move |committed| slot.fill(committed.and(result)))
        };
        state.jobs.push_back((bytes, Box::new(job)));
        state.bytes += bytes;
        self.changed.notify_one();
        pending
    }

    pub(super) fn start_lease(&self, id: LeaseId, ttl: Duration) {
        self.state.lock().schedule(id, ttl);
        self.changed.notify_one();
    }

    pub(super) fn renew_lease(&self, id: LeaseId) -> Result<()> {
        let mut state = self.state.lock();
        let ttl = state.unschedule(id).ok_or(Error::LeaseNotFound(id))?;
        state.schedule(id, ttl);
        Ok(())
    }

    pub(super) fn end_lease(&self, id: LeaseId) {
        self.state.lock().unschedule(id);
    }

    pub(super) fn close(&self) {
        self.state.lock().is_closed = true;
        self.changed.notify_one();
    }

    /// Waits for writes or expired leases, and returns the latter. `None` once the inbox is closed
    /// and empty.
    fn wait(&self) -> Option<Vec<LeaseId>> {
        let mut state = self.state.lock();
        loop {
            let expired = state.take_expired();
            if !(state.jobs.is_empty() && expired.is_empty()) {
                return Some(expired);
            }
            match state.deadlines.first().copied() {
                _ if state.is_closed => return None,
                Some((deadline, _)) => drop(self.changed.wait_until(&mut state, deadline)),
                None => self.changed.wait(&mut state),
            }
        }
    }
}

impl State {
    fn schedule(&mut self, id: LeaseId, ttl: Duration) {
        let deadline = Instant::now() + ttl;
        self.leases.insert(id, (ttl, deadline));
        self.deadlines.insert((deadline, id));
    }

    /// Returns the lease's TTL.
    fn unschedule(&mut self, id: LeaseId) -> Option<Duration> {
        let (ttl, deadline) = self.leases.remove(&id)?;
        self.deadlines.remove(&(deadline, id));
        Some(ttl)
    }

    /// Takes up to `count` jobs, and subtracts their size from `bytes_left`.
    fn take_jobs(&mut self, count: usize, bytes_left: &mut usize) -> Vec<Job> {
        let mut jobs = Vec::new();
        while jobs.len() < count
            && *bytes_left > 0
            && let Some((bytes, job)) = self.jobs.pop_front()
        {
            (self.bytes, *bytes_left) = (self.bytes - bytes, bytes_left.saturating_sub(bytes));
            jobs.push(job);
        }
        jobs
    }

    fn take_expired(&mut self) -> Vec<LeaseId> {
        let (mut expired, now) = (Vec::new(), Instant::now());
        while expired.len() < GROUP_WRITES_MAX
            && let Some(&(deadline, id)) = self.deadlines.first()
            && deadline <= now
        {
            self.deadlines.pop_first();
            self.leases.remove(&id);
            expired.push(id);
        }
        expired
    }
}

/// The thread that runs these writes.
pub(super) fn run(shared: &Shared) {
    while let Some(mut expired) = shared.inbox.wait() {
        let (mut completions, mut bytes_left) = (Vec::new(), GROUP_BYTES_MAX);
        let committed = shared.write(|writer| {
            expired.retain(|id| matches!(writer.revoke(*id), Err(Error::DiskFull(_))));
            // Writes that arrive meanwhile share the sync.
            loop {
                let count = GROUP_WRITES_MAX - completions.len();
                let jobs = shared.inbox.state.lock().take_jobs(count, &mut bytes_left);
                if jobs.is_empty() {
                    return Ok(());
                }
                completions.extend(jobs.into_iter().map(|job| job(writer)));
            }
        });
        // A caller with many writes is woken once, and then finds all their results.
        let wakers = completions.into_iter().filter_map(|complete| complete(committed.clone()));
        Vec::from_iter(wakers).into_iter().for_each(Waker::wake);
        let retries = expired.into_iter().map(|id| (Instant::now() + RETRY_DELAY, id));
        shared.inbox.state.lock().deadlines.extend(retries);
    }
}
