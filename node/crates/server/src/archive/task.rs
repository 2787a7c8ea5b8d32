//! The two threads that write a member's archive: one for changes, and one for slow jobs.
//!
//! A store can block for ever, so the threads are never joined. They write none of the member's
//! files, and end when the call in progress returns.

use std::os::unix::fs::MetadataExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use revd_archive::{Archive, Archiver, Cluster, Error, Event, Job, JobDone, Now, Options};
use revd_member::Handle;
use revd_replica::journal::Journal;
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;

use super::ArchiveStatus;
use super::v2::V2Copier;
use crate::config::Config;

const STEP_INTERVAL: Duration = Duration::from_millis(200);

/// How long a graceful shutdown waits for the store: for its next write, and in all. Kubernetes
/// kills a pod after 30 s by default.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Added to the nice value of the thread for jobs.
const NICE_INCREMENT: i32 = 10;

/// A request to flush and end. The thread drops it when it is done.
type FlushRequest = oneshot::Sender<()>;

/// Archives a member's changes until it is dropped.
pub(crate) struct ArchiveTask {
    journal: Journal,
    /// The bytes that the archiver has read and written.
    written: Arc<AtomicU64>,
    flush: SyncSender<FlushRequest>,
}

impl ArchiveTask {
    /// Starts archiving. The member must have a journal, and must have published itself.
    pub(crate) fn start(
        archive: Archive,
        config: Arc<Config>,
        member: Handle,
        status: &ArchiveStatus,
    ) -> Self {
        let journal = member.journal().expect("a member with an archive has a journal").clone();
        let settings = config.archive.clone().expect("the archive was opened with its settings");
        let options = Options { retention: settings.retention, ..Options::default() };
        let is_encrypted = settings.location.key_file.is_some();
        tracing::info!(url = ?archive, encrypted = is_encrypted, "continuous backup is enabled");
        let written = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&written);
        let archive = archive.with_progress(move |bytes| _ = count.fetch_add(bytes, Relaxed));
        let v2 = V2Copier::new(archive.clone());
        let archiver = Archiver::new(archive, journal.clone(), options);
        let (flush, requests) = sync_channel(1);
        let ((jobs, queued), (finished, results)) = (sync_channel::<Job>(1), sync_channel(1));
        spawn("revd-archive-bg", status, move |_| {
            if revd_disk::internal::can_change_scheduling() {
                revd_net::system::lower_thread_priority(NICE_INCREMENT);
            }
            let log = |bytes: u64| tracing::info!(bytes, "still writing a base to the archive");
            queued.iter().try_for_each(|job| finished.send(job.run_with_progress(log)).ok());
        });
        spawn("revd-archive", status, move |status| {
            if let Some(dir) = settings.location.directory() {
                warn_of_shared_file_system(&dir, &config.data_dir);
            }
            let member = LocalMember::new(member, config.placement().tag());
            Worker { archiver, v2, member, status, jobs, results, has_job: false }.run(&requests);
        });
        Self { journal, written, flush }
    }

    /// Archives the remaining changes, and waits for a base in progress. The member must still run.
    pub(crate) async fn flush(self) {
        let (end, (request, mut done)) = (self.journal.progress().end, oneshot::channel());
        // If the thread has ended, this drops the request.
        drop(self.flush.try_send(request));
        let (started, mut written) = (Instant::now(), self.written.load(Relaxed));
        let is_late = loop {
            let is_done = tokio::time::timeout(WRITE_TIMEOUT, &mut done).await.is_ok();
            let before = std::mem::replace(&mut written, self.written.load(Relaxed));
            if is_done || written == before || started.elapsed() >= FLUSH_TIMEOUT {
                break !is_done;
            }
        };
        let left = self.journal.progress();
        let is_pending = left.pending_since.is_some() && left.start.index < end.index;
        if is_late || (is_pending && !left.is_suspended) {
            tracing::warn!(
                "first-unarchived-revision" = is_pending.then_some(left.start.revision + 1),
                revision = end.revision,
                "stopping before the archive is complete; another member or the next start \
                 continues it"
            );
        }
    }
}

/// The archive never stops a member, so a thread that cannot start or panics is only reported.
fn spawn(
    name: &'static str,
    status: &ArchiveStatus,
    work: impl FnOnce(ArchiveStatus) + Send + 'static,
) {
    let own = status.clone();
    let spawned = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
        // Otherwise requests wait for the CPU while this thread compresses. A lower priority would
        // let a saturated member outrun its archive.
        let _ = revd_disk::request_default_time_slices();
        if catch_unwind(AssertUnwindSafe(|| work(own.clone()))).is_err() {
            own.record_lost_thread(name, "it has panicked");
        }
    });
    if let Err(error) = spawned {
        status.record_lost_thread(name, &error.to_string());
    }
}

fn warn_of_shared_file_system(archive: &Path, data_dir: &Path) {
    let device = |path: &Path| path.ancestors().find_map(|it| Some(it.metadata().ok()?.dev()));
    if device(archive).is_some_and(|it| Some(it) == device(data_dir)) {
        tracing::warn!(
            path = %archive.display(),
            "the archive is on the data directory's file system, so it can fill that disk and is \
             lost with it; use other storage, and check that it is mounted"
        );
    }
}

struct Worker {
    archiver: Archiver,
    v2: V2Copier,
    member: LocalMember,
    status: ArchiveStatus,
    jobs: SyncSender<Job>,
    results: Receiver<JobDone>,
    has_job: bool,
}

impl Worker {
    fn run(mut self, requests: &Receiver<FlushRequest>) {
        let request = loop {
            if let Ok(done) = self.results.try_recv() {
                self.finish_job(done);
            }
            self.advance(Archiver::step);
            self.copy_v2(false);
            match requests.recv_timeout(STEP_INTERVAL) {
                Ok(request) if !request.is_closed() => break request,
                Err(RecvTimeoutError::Timeout) => {}
                _ => return,
            }
        };
        // Only the store may recover in time.
        while self.advance(Archiver::flush) && !request.is_closed() {
            std::thread::sleep(STEP_INTERVAL);
        }
        self.copy_v2(true);
        while self.has_job && !request.is_closed() {
            let Ok(done) = self.results.recv_timeout(FLUSH_TIMEOUT) else { return };
            self.finish_job(done);
        }
    }

    fn finish_job(&mut self, done: JobDone) {
        self.has_job = false;
        self.advance(|archiver, member| archiver.finish(done, member));
    }

    /// Returns whether a request to the store has failed.
    fn advance(&mut self, call: impl FnOnce(&mut Archiver, &dyn Cluster) -> Vec<Event>) -> bool {
        let events = call(&mut self.archiver, &self.member);
        let has_failed = events.iter().any(|it| matches!(it, Event::Failed(Error::Store { .. })));
        if let Some(job) = self.archiver.take_job(&self.member) {
            self.has_job = self.jobs.send(job).is_ok();
        }
        self.record(events);
        has_failed
    }

    fn copy_v2(&mut self, is_last: bool) {
        if let Err(error) = self.v2.step(&self.member.handle, &self.archiver.status(), is_last) {
            self.record(vec![Event::Failed(error)]);
        }
    }

    fn record(&self, events: Vec<Event>) {
        let mut status = self.archiver.status();
        status.is_failing |= self.v2.is_failing;
        self.status.record(status, events);
    }
}

struct LocalMember {
    handle: Handle,
    /// Not the server's runtime, which may end first.
    runtime: Runtime,
    started: Instant,
    deployment: u16,
    history_start: u64,
}

impl LocalMember {
    fn new(handle: Handle, deployment: u16) -> Self {
        let runtime = Builder::new_current_thread().enable_time().build();
        let runtime = runtime.expect("a runtime without I/O needs no system resources");
        Self {
            history_start: handle.history_start(),
            handle,
            runtime,
            deployment,
            started: Instant::now(),
        }
    }
}

impl Cluster for LocalMember {
    fn id(&self) -> u64 {
        self.handle.status().cluster_id
    }

    fn now(&self) -> Now {
        Now::new(self.started.elapsed(), super::unix_ms())
    }

    fn is_leader(&self) -> bool {
        let status = self.handle.status();
        status.leader == status.member_id
    }

    fn rank(&self) -> (u32, u32) {
        let (members, own) = (self.handle.members(), self.handle.status().member_id);
        let lower = members.iter().filter(|member| member.id < own);
        (lower.count() as u32, members.iter().len() as u32)
    }

    /// Unlike `ensure_linearizable`, a barrier fails once a single member has stopped.
    fn catch_up(&self) -> bool {
        self.runtime.block_on(self.handle.barrier()).is_ok()
    }

    fn deployment(&self) -> u16 {
        self.deployment
    }

    fn history_start(&self) -> u64 {
        self.history_start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_panic_makes_the_archive_fail_even_if_the_other_thread_succeeds() {
        let (status, start) = (ArchiveStatus::default(), Instant::now());
        assert!(!status.is_failing());
        spawn("test", &status, |_| panic!("on purpose"));
        while !status.is_failing() {
            assert!(start.elapsed() < Duration::from_secs(60));
            std::thread::yield_now();
        }
        status.record(revd_archive::Status::default(), Vec::new());
        assert!(status.is_failing());
    }
}
