//! What the handles and the threads of a [`Db`](super::Db) share, and group commit.
//!
//! Each writer locks the [`Writer`], and applies its write on its own thread. If another thread is
//! waiting for the lock, it leaves the commit to that one. So the last of the threads that have
//! arrived during one sync commits for all, and a lone thread never waits for another.
//!
//! A large group is [appended](super::append) without the lock, and so needs no followers.
//!
//! Passing the lock on takes a context switch per thread. So writes that any thread can apply are
//! queued, and only the first of their threads takes the lock.

use std::path::Path;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::thread::{self, JoinHandle};

use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};

use super::append::{Append, AppendSlot, Committed};
use super::error::{Error, FileError, Result};
use super::inbox::{self, Inbox};
use super::maintenance::{self, Debt, Maintenance};
use super::options::Options;
use super::writer::{CheckpointSlot, SweepSlot, Writer};
use crate::{Hub, Quota, View};

/// Bounds the time for which the first write of a group waits for later ones.
const GROUP_WRITES_MAX: usize = 256;

/// Identifies this thread among those that are running. It is not 0.
fn this_thread() -> usize {
    thread_local!(static ANCHOR: u8 = const { 0 });
    ANCHOR.with(|anchor| std::ptr::from_ref(anchor).addr())
}

pub(super) struct Shared {
    /// `None` once the store is closed.
    writer: Mutex<Option<(Writer, Followers)>>,
    queue: Mutex<Queue>,
    /// The writes that wait for `writer`. Each will commit, or leave that to a later one.
    waiting: AtomicUsize,
    /// The thread that has locked `writer`, or 0.
    holder: AtomicUsize,
    append: AppendSlot,
    /// The thread that has locked `append`, or 0.
    appender: AtomicUsize,
    pub(super) view: View,
    pub(super) hub: Hub,
    pub(super) inbox: Arc<Inbox>,
    pub(super) maintenance: Maintenance,
    pub(super) checkpoint: CheckpointSlot,
    pub(super) sweep: SweepSlot,
    pub(super) bytes_in_use: AtomicU64,
    pub(super) failure: Arc<OnceLock<Error>>,
    pub(super) tree_path: Arc<Path>,
    pub(super) options: Options,
    pub(super) quota: Quota,
    /// See [`Settings::watchable`](super::settings::Settings::watchable).
    pub(super) watchable: i64,
}

/// The result of the next commit, if any thread waits for it. Each of these holds a reference.
type Followers = Option<Committed>;

/// The writes of blocked threads, one each, and their results in the same order.
#[derive(Default)]
struct Queue {
    writes: Vec<QueuedWrite>,
    results: Arc<OnceLock<Result<Vec<Result<i64>>>>>,
}

type QueuedWrite = Box<dyn FnOnce(&mut Writer) -> Result<i64> + Send>;

impl Shared {
    pub(super) fn new(writer: Writer, options: Options) -> Self {
        Self {
            queue: Mutex::default(),
            waiting: AtomicUsize::new(0),
            holder: AtomicUsize::new(0),
            append: Arc::clone(&writer.append),
            appender: AtomicUsize::new(0),
            view: writer.store.view(),
            hub: writer.store.hub(),
            inbox: Arc::clone(&writer.inbox),
            maintenance: Maintenance::default(),
            checkpoint: Arc::clone(&writer.checkpoint),
            sweep: Arc::clone(&writer.sweep),
            bytes_in_use: AtomicU64::new(writer.store.bytes_in_use()),
            failure: Arc::clone(&writer.failure),
            tree_path: Arc::clone(&writer.path),
            options,
            quota: writer.quota,
            watchable: writer.settings.watchable,
            writer: Mutex::new(Some((writer, None))),
        }
    }

    /// Orders a blocking call after the asynchronous ones that were made before it.
    pub(super) fn wait_for_earlier(&self) -> Result<()> {
        self.check_unlocked().map(|()| self.inbox.wait_for_earlier())
    }

    pub(super) fn write<T>(&self, apply: impl FnOnce(&mut Writer) -> Result<T>) -> Result<T> {
        self.wait_for_earlier()?;
        self.write_now(|writer| self.inbox.unobserved.report().and_then(|()| apply(writer)))
    }

    /// Applies a write, and waits for its commit. So does a write that has failed or changed
    /// nothing, because its result may depend on earlier writes of its group.
    pub(super) fn write_now<T>(&self, apply: impl FnOnce(&mut Writer) -> Result<T>) -> Result<T> {
        self.check_unlocked()?;
        self.waiting.fetch_add(1, Relaxed);
        let locked = self.lock();
        self.waiting.fetch_sub(1, Relaxed);
        let mut locked = locked?;
        let resumed = self.resume(&mut locked);
        let (writer, followers) = &mut *locked.guard;
        // It takes its writes from their queue, even if the writer rejects them.
        let (result, debt) = Debt::of(writer, apply);
        resumed?;
        let has_room = followers.as_ref().map_or(0, Arc::strong_count) < GROUP_WRITES_MAX;
        let may_overlap = writer.may_overlap();
        let is_due = !has_room || (may_overlap && !self.append.is_locked());
        if !is_due && writer.has_uncommitted() && self.waiting.load(Relaxed) > 0 {
            let committed = Arc::clone(followers.get_or_insert_default());
            drop(locked);
            committed.wait().clone()?;
        } else {
            match may_overlap.then(|| writer.begin_append()).flatten() {
                Some(append) => self.append(locked, append)?,
                None => self.commit(&mut { locked })?,
            }
            self.maintenance.wake();
        }
        if self.options.maintains_in_background {
            // The write has succeeded, and the next one reports a failure.
            let _ = debt.pay(self);
        }
        result
    }

    /// Unlocks the writer, and completes the commit.
    fn append(&self, mut locked: Locked<'_>, append: Append) -> Result<()> {
        let (writer, followers) = &mut *locked.guard;
        self.bytes_in_use.store(writer.store.bytes_in_use(), Relaxed);
        let (committed, mut slot) = (followers.take().unwrap_or_default(), self.append.lock());
        drop(locked);
        self.appender.store(this_thread(), Relaxed);
        let is_done = append.run(&mut slot, &committed);
        self.appender.store(0, Relaxed);
        drop(slot);
        if !is_done {
            // Whichever thread commits or closes first sets the result.
            let _ = self.lock().and_then(|mut locked| self.commit(&mut locked));
        }
        committed.wait().clone()
    }

    /// As [`Shared::write`], but another thread may apply the write.
    pub(super) fn write_queued(
        &self,
        apply: impl FnOnce(&mut Writer) -> Result<i64> + Send + 'static,
    ) -> Result<i64> {
        self.wait_for_earlier()?;
        let apply =
            |writer: &mut Writer| writer.inbox.unobserved.report().and_then(|()| apply(writer));
        let (apply, mut queue) = (Box::new(apply), self.queue.lock());
        if queue.writes.len() == GROUP_WRITES_MAX {
            drop(queue);
            return self.write_now(apply);
        }
        let (position, results) = (queue.writes.len(), Arc::clone(&queue.results));
        queue.writes.push(apply);
        drop(queue);
        if position == 0 {
            let all = self.write_now(|writer| {
                let Queue { writes, .. } = std::mem::take(&mut *self.queue.lock());
                Ok(writes.into_iter().map(|apply| apply(writer)).collect())
            });
            results.get_or_init(|| all);
        }
        results.wait().as_ref().map_err(Error::clone)?[position].clone()
    }

    /// Runs `work` while all writes are committed.
    pub(super) fn between_writes<T>(
        &self,
        work: impl FnOnce(&mut Writer) -> Result<T>,
    ) -> Result<T> {
        self.check_unlocked()?;
        let mut locked = self.lock()?;
        self.resume(&mut locked)?;
        let has_followers = locked.guard.1.is_some();
        self.commit(&mut locked)?;
        if has_followers {
            self.maintenance.wake();
        }
        let result = work(&mut locked.guard.0);
        self.commit(&mut locked).and(result)
    }

    /// Runs `work`, which neither writes nor publishes, without waiting for a sync.
    pub(super) fn beside_writes<T>(
        &self,
        work: impl FnOnce(&mut Writer) -> Result<T>,
    ) -> Result<T> {
        self.check_unlocked()?;
        let mut locked = self.lock()?;
        self.resume(&mut locked)?;
        let result = work(&mut locked.guard.0);
        self.bytes_in_use.store(locked.guard.0.store.bytes_in_use(), Relaxed);
        result
    }

    /// Commits a stalled group. Until that succeeds, no other write is applied.
    fn resume(&self, locked: &mut Locked<'_>) -> Result<()> {
        if locked.guard.0.stalled.is_none() {
            return Ok(());
        }
        self.commit(locked).map_err(|error| locked.guard.0.stalled.clone().unwrap_or(error))
    }

    fn commit(&self, locked: &mut Locked<'_>) -> Result<()> {
        let (writer, followers) = &mut *locked.guard;
        let result = writer.commit();
        self.bytes_in_use.store(writer.store.bytes_in_use(), Relaxed);
        if let Some(followers) = followers.take() {
            followers.get_or_init(|| result.clone());
        }
        result
    }

    /// Fails in the body of a transaction or of a waker, where waiting would be a deadlock.
    fn check_unlocked(&self) -> Result<()> {
        let is_in_body =
            [&self.holder, &self.appender].iter().any(|it| it.load(Relaxed) == this_thread());
        if is_in_body { Err(Error::in_transaction()) } else { Ok(()) }
    }

    fn lock(&self) -> Result<Locked<'_>> {
        let guard = MutexGuard::try_map(self.writer.lock(), Option::as_mut);
        let guard = guard.map_err(|_| Error::Closed)?;
        self.holder.store(this_thread(), Relaxed);
        Ok(Locked { guard, holder: &self.holder })
    }

    /// Releases the files. The threads must have ended, or be about to.
    pub(super) fn close(&self) -> Result<()> {
        let mut locked = self.writer.lock();
        let Some((mut writer, followers)) = locked.take() else { return Ok(()) };
        let committed = writer.commit();
        followers.inspect(|followers| _ = followers.get_or_init(|| committed.clone()));
        committed.and_then(|()| writer.close())
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let _ = self.close();
    }
}

struct Locked<'a> {
    guard: MappedMutexGuard<'a, (Writer, Followers)>,
    holder: &'a AtomicUsize,
}

impl Drop for Locked<'_> {
    fn drop(&mut self) {
        self.holder.store(0, Relaxed);
    }
}

/// The threads of a store. Dropping this finishes the queued writes, and closes the store.
pub(super) struct Threads {
    shared: Arc<Shared>,
    threads: Mutex<Vec<JoinHandle<()>>>,
}

impl Threads {
    pub(super) fn start(shared: &Arc<Shared>) -> Result<Self> {
        let mut threads = Self { shared: Arc::clone(shared), threads: Mutex::default() };
        threads.spawn("revd-db-writes", inbox::run)?;
        if shared.options.maintains_in_background {
            threads.spawn("revd-db-maint", |shared| maintenance::run(&shared))?;
        }
        Ok(threads)
    }

    fn spawn(&mut self, name: &str, run: fn(Arc<Shared>)) -> Result<()> {
        let shared = Arc::clone(&self.shared);
        let thread = thread::Builder::new().name(name.to_owned()).spawn(move || run(shared));
        let failed = |error| {
            let path = &self.shared.tree_path;
            let text = format!("cannot start the thread {name} for {}: {error}", path.display());
            let error = FileError::new(path, text).caused_by(error);
            Error::Io(error.with_advice("raise the limits on threads and memory, and retry"))
        };
        self.threads.get_mut().push(thread.map_err(failed)?);
        Ok(())
    }

    /// Finishes the queued writes.
    pub(super) fn stop(&self) {
        let mut threads = std::mem::take(&mut *self.threads.lock());
        if threads.is_empty() {
            return;
        }
        self.shared.maintenance.close();
        // The body of an asynchronous transaction may own the last handle.
        let current = thread::current().id();
        let own = threads.extract_if(.., |it| it.thread().id() == current).next();
        self.shared.inbox.close(own.map(|_| std::mem::take(&mut threads)));
        threads.into_iter().for_each(|thread| drop(thread.join()));
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        self.stop();
    }
}
