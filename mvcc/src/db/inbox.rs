//! The writes for which no thread blocks: asynchronous ones, and the revocation of expired leases.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::task::Waker;
use std::thread::{self, JoinHandle, ThreadId};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use parking_lot::{Condvar, Mutex};

use super::copy;
use super::error::{Error, Result};
use super::pending::{Pending, Slot, Unobserved};
use super::shared::Shared;
use super::writer::Writer;
use crate::index::PREFETCH_KEYS;
use crate::{LeaseId, Put};

const QUEUE_WRITES_MAX: usize = 1 << 16;
const QUEUE_BYTES_MAX: usize = 256 << 20;

/// These bound the time for which one group holds up other writes.
const GROUP_WRITES_MAX: usize = 1024;
const GROUP_BYTES_MAX: usize = 2 << 20;
const GROUP_TIME_MAX: Duration = Duration::from_millis(10);

/// The delay before a revocation that has failed is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Small keys and values share buffers of this size, which saves two allocations per put.
const BUFFER_BYTES: usize = 32 << 10;

/// An empty queue keeps the memory for this many writes.
const KEPT_WRITES: usize = 1024;

/// A write. The most frequent one needs no boxes.
enum Job {
    Put(Put, Arc<Slot<i64>>),
    Other(Box<dyn FnOnce(&mut Writer) -> Completion + Send>),
}

/// What to do after the commit of a write.
enum Completion {
    Put(Result<i64>, Arc<Slot<i64>>),
    Other(Box<dyn FnOnce(Result<()>) -> Option<Waker>>),
}

#[derive(Default)]
pub(super) struct Inbox {
    state: Mutex<State>,
    changed: Condvar,
    taken: Condvar,
    pub(super) unobserved: Arc<Unobserved>,
}

#[derive(Default)]
struct State {
    /// The writes, each with its size.
    jobs: VecDeque<(usize, Job)>,
    bytes: usize,
    buffer: BytesMut,
    /// The TTL and the deadline of each lease that has not expired.
    leases: BTreeMap<LeaseId, (Duration, Instant)>,
    deadlines: BTreeSet<(Instant, LeaseId)>,
    /// The leases whose deadline is stored, so that a renewal must be written.
    with_deadline: BTreeSet<LeaseId>,
    /// The next group may revoke this many more leases, so that grants cannot outrun expiry.
    recent_grants: usize,
    /// The number of writes that have ever left `jobs`.
    taken: u64,
    thread: Option<ThreadId>,
    is_closed: bool,
    /// The other threads, if this one has dropped the last handle, and so must wait for them.
    others: Option<Vec<JoinHandle<()>>>,
}

impl Inbox {
    /// Waits until the writer's lock was taken for all writes that are queued now.
    pub(super) fn wait_for_earlier(&self) {
        let mut state = self.state.lock();
        let end = state.taken + state.jobs.len() as u64;
        // A waker may make a blocking call on the inbox's own thread.
        self.taken.wait_while(&mut state, |it| {
            it.taken < end && it.thread != Some(thread::current().id())
        });
    }

    /// Queues a write of about `bytes`.
    pub(super) fn submit<T: Send + 'static>(
        &self,
        bytes: usize,
        apply: impl FnOnce(&mut Writer) -> Result<T> + Send + 'static,
    ) -> Pending<T> {
        self.push(bytes, |slot, _| {
            Job::Other(Box::new(move |writer| {
                let result = apply(writer);
                slot.announce(&result);
                Completion::Other(Box::new(move |committed| slot.fill(committed.and(result))))
            }))
        })
    }

    pub(super) fn submit_put(&self, key: &[u8], value: &[u8], lease: LeaseId) -> Pending<i64> {
        let (bytes, put) =
            (key.len() + value.len(), |key, value| Put { lease: lease.0, ..Put::new(key, value) });
        if bytes > BUFFER_BYTES / 8 {
            let put = put(copy(key), copy(value));
            return self.push(bytes, |slot, _| Job::Put(put, slot));
        }
        self.push(bytes, |slot, buffer| {
            if buffer.capacity() < bytes {
                *buffer = BytesMut::with_capacity(BUFFER_BYTES);
            }
            let [key, value] = [key, value].map(|part| {
                buffer.extend_from_slice(part);
                buffer.split().freeze()
            });
            Job::Put(put(key, value), slot)
        })
    }

    fn push<T>(
        &self,
        bytes: usize,
        job: impl FnOnce(Arc<Slot<T>>, &mut BytesMut) -> Job,
    ) -> Pending<T> {
        let (pending, slot) = Pending::new(&self.unobserved);
        let mut state = self.state.lock();
        if state.is_closed || state.jobs.len() == QUEUE_WRITES_MAX || state.bytes >= QUEUE_BYTES_MAX
        {
            let error = if state.is_closed { Error::Closed } else { Error::QueueFull };
            // Dropping `job` runs the application's code.
            drop(state);
            slot.fill(Err(error));
            return pending;
        }
        let job = job(slot, &mut state.buffer);
        state.jobs.push_back((bytes, job));
        state.bytes += bytes;
        self.changed.notify_one();
        pending
    }

    pub(super) fn start_lease(&self, id: LeaseId, ttl: Duration, left: Duration) {
        self.state.lock().schedule(id, ttl, left);
        self.changed.notify_one();
    }

    /// Makes a lease known whose grant is not committed yet. Its timer starts with the commit.
    pub(super) fn add_lease(&self, id: LeaseId, ttl: Duration) {
        let mut state = self.state.lock();
        state.suspend(id, ttl);
        state.recent_grants += 1;
    }

    /// Keeps a lease from expiring while its renewal waits for other writes.
    pub(super) fn begin_renewal(self: &Arc<Self>, id: LeaseId) -> Result<Renewal> {
        let mut state = self.state.lock();
        let ttl = state.unschedule(id).ok_or(Error::LeaseNotFound(id))?;
        state.suspend(id, ttl);
        Ok(Renewal { inbox: Arc::clone(self), id })
    }

    /// Restarts a lease's timer. Returns its TTL if the renewal must be written.
    pub(super) fn renew_lease(&self, id: LeaseId) -> Result<Option<Duration>> {
        let mut state = self.state.lock();
        let ttl = state.unschedule(id).ok_or(Error::LeaseNotFound(id))?;
        state.schedule(id, ttl, ttl);
        Ok(state.with_deadline.contains(&id).then_some(ttl))
    }

    pub(super) fn set_has_deadline(&self, id: LeaseId, has_deadline: bool) {
        let leases = &mut self.state.lock().with_deadline;
        _ = if has_deadline { leases.insert(id) } else { leases.remove(&id) };
    }

    /// The time that is left of each lease without a stored deadline. The caller must store them.
    pub(super) fn take_missing_deadlines(&self) -> Vec<(LeaseId, Duration)> {
        let (State { leases, with_deadline, .. }, now) = (&mut *self.state.lock(), Instant::now());
        let missing = leases.iter().filter(|(id, _)| with_deadline.insert(**id));
        missing.map(|(id, (_, deadline))| (*id, *deadline - now)).collect()
    }

    pub(super) fn time_left(&self, id: LeaseId) -> Result<Duration> {
        let (_, deadline) = *self.state.lock().leases.get(&id).ok_or(Error::LeaseNotFound(id))?;
        Ok(deadline - Instant::now())
    }

    pub(super) fn end_lease(&self, id: LeaseId) {
        let mut state = self.state.lock();
        state.unschedule(id);
        state.with_deadline.remove(&id);
    }

    pub(super) fn close(&self, others: Option<Vec<JoinHandle<()>>>) {
        let mut state = self.state.lock();
        (state.is_closed, state.others) = (true, others);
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

/// Dropping it restarts the lease at its full TTL.
pub(super) struct Renewal {
    inbox: Arc<Inbox>,
    pub(super) id: LeaseId,
}

impl Drop for Renewal {
    fn drop(&mut self) {
        // The lease may have been revoked meanwhile.
        let _ = self.inbox.renew_lease(self.id);
        self.inbox.changed.notify_one();
    }
}

impl State {
    /// Records a lease without a timer.
    fn suspend(&mut self, id: LeaseId, ttl: Duration) {
        self.leases.insert(id, (ttl, Instant::now() + ttl));
    }

    fn schedule(&mut self, id: LeaseId, ttl: Duration, left: Duration) {
        self.unschedule(id);
        let deadline = Instant::now() + left;
        self.leases.insert(id, (ttl, deadline));
        self.deadlines.insert((deadline, id));
    }

    /// Returns the lease's TTL.
    fn unschedule(&mut self, id: LeaseId) -> Option<Duration> {
        let (ttl, deadline) = self.leases.remove(&id)?;
        self.deadlines.remove(&(deadline, id));
        Some(ttl)
    }

    /// Takes up to `count` jobs, and subtracts their size from `bytes_left`. Only the size of a put
    /// is known beforehand, so any other job is the last.
    fn take_jobs(&mut self, count: usize, bytes_left: &mut usize) -> Vec<Job> {
        let mut jobs = Vec::with_capacity(count.min(self.jobs.len()));
        while jobs.len() < count
            && *bytes_left > 0
            && !matches!(jobs.last(), Some(Job::Other(_)))
            && let Some((bytes, job)) = self.jobs.pop_front()
        {
            (self.bytes, *bytes_left) = (self.bytes - bytes, bytes_left.saturating_sub(bytes));
            jobs.push(job);
            self.taken += 1;
        }
        if self.jobs.is_empty() {
            self.jobs.shrink_to(KEPT_WRITES);
        }
        jobs
    }

    fn take_expired(&mut self) -> Vec<LeaseId> {
        let (mut expired, now) = (Vec::new(), Instant::now());
        let count_max = GROUP_WRITES_MAX + std::mem::take(&mut self.recent_grants);
        while expired.len() < count_max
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
pub(super) fn run(shared: Arc<Shared>) {
    shared.inbox.state.lock().thread = Some(thread::current().id());
    let mut last_groups = Vec::new();
    while let Some(mut expired) = shared.inbox.wait() {
        let (mut completions, mut bytes_left) = (Vec::new(), GROUP_BYTES_MAX);
        let committed = shared.write_now(|writer| {
            expired.retain(|id| matches!(writer.revoke(*id), Err(Error::DiskFull(_))));
            // Writes that arrive meanwhile share the sync.
            let start = Instant::now();
            while completions.is_empty() || start.elapsed() < GROUP_TIME_MAX {
                let count = GROUP_WRITES_MAX - completions.len();
                let jobs = shared.inbox.state.lock().take_jobs(count, &mut bytes_left);
                if jobs.is_empty() {
                    break;
                }
                shared.inbox.taken.notify_all();
                let before = writer.store.unpublished().len();
                let is_unknown = matches!(jobs.last(), Some(Job::Other(_)));
                apply(jobs, writer, &mut completions);
                let added = writer.store.unpublished().get(before..).filter(|_| is_unknown);
                let bytes =
                    added.into_iter().flatten().map(|it| it.kv.key.len() + it.kv.value.len());
                bytes_left = bytes_left.saturating_sub(bytes.sum());
            }
            Ok(())
        });
        let mut state = shared.inbox.state.lock();
        state.deadlines.extend(expired.into_iter().map(|id| (Instant::now() + RETRY_DELAY, id)));
        if state.others.is_some() {
            last_groups.push((completions, committed));
        } else {
            drop(state);
            complete(completions, &committed);
        }
    }
    // The caller of the write that had the last handle may open the store again at once.
    let others = shared.inbox.state.lock().others.take();
    others.into_iter().flatten().for_each(|thread| drop(thread.join()));
    drop(shared);
    last_groups.into_iter().for_each(|(completions, committed)| complete(completions, &committed));
}

fn apply(jobs: Vec<Job>, writer: &mut Writer, completions: &mut Vec<Completion>) {
    let mut jobs = jobs.into_iter();
    while jobs.len() > 0 {
        crate::store::write::prefetch_keys(
            &writer.store,
            jobs.as_slice().iter().map_while(|job| match job {
                Job::Put(put, _) => Some(&put.key[..]),
                Job::Other(_) => None,
            }),
        );
        completions.extend(jobs.by_ref().take(PREFETCH_KEYS).map(|job| match job {
            Job::Put(put, slot) => {
                let result = writer.put(put);
                slot.announce(&result);
                Completion::Put(result, slot)
            }
            Job::Other(job) => job(writer),
        }));
    }
}

/// A caller with many writes is woken once, and then finds all their results.
fn complete(completions: Vec<Completion>, committed: &Result<()>) {
    let fill = |completion| match completion {
        Completion::Put(result, slot) => slot.fill(committed.clone().and(result)),
        Completion::Other(complete) => contain_panic(|| complete(committed.clone()))?,
    };
    for waker in Vec::from_iter(completions.into_iter().filter_map(fill)) {
        contain_panic(|| waker.wake());
    }
}

/// A waker and the destructor of a result are the application's code. They must not end the thread
/// on which all later writes depend.
fn contain_panic<T>(call: impl FnOnce() -> T) -> Option<T> {
    catch_unwind(AssertUnwindSafe(call)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_group_revokes_more_leases_than_were_granted_since_the_last_one() {
        let (inbox, ttl) = (Inbox::default(), Duration::from_secs(1));
        (1..=10_000).for_each(|id| inbox.start_lease(LeaseId(id), ttl, Duration::ZERO));
        (10_001..=14_000).for_each(|id| inbox.add_lease(LeaseId(id), ttl));
        let groups = [(); 2].map(|()| inbox.wait().unwrap().len());
        assert_eq!(groups, [4_000 + GROUP_WRITES_MAX, GROUP_WRITES_MAX]);
    }
}
