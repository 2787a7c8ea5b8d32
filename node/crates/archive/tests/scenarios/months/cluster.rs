//! Three members that apply the same commands, and share a store and a wall clock.

use std::sync::Arc;
use std::time::Duration;

use revd_archive::{Archive, Archiver, Error, Event, Job, Keys, Now, Options};
use revd_replica::Command;

use super::store::Bucket;
use crate::member::{Replica, START_MS};

pub(super) const STEP_SECONDS: u64 = 2;
pub(super) const KEYS: i64 = 7;

struct View(Now, bool, u32);

impl revd_archive::Cluster for View {
    fn id(&self) -> u64 {
        7
    }

    fn now(&self) -> Now {
        self.0
    }

    fn is_leader(&self) -> bool {
        self.1
    }

    fn rank(&self) -> (u32, u32) {
        (self.2, 3)
    }

    fn catch_up(&self) -> bool {
        true
    }
}

struct Member {
    replica: Replica,
    archiver: Archiver,
    job: Option<Job>,
}

pub(super) struct Cluster {
    members: Vec<Member>,
    options: Options,
    pub(super) bucket: Arc<Bucket>,
    pub(super) archive: Archive,
    pub(super) leader: usize,
    pub(super) seconds: u64,
    /// By how much the wall clock is wrong.
    pub(super) offset_ms: i64,
    /// The write of revision `n` sets the key `n % KEYS` to `n`.
    pub(super) revision: i64,
    /// The most memory that a job has needed.
    pub(super) job_bytes_max: u64,
}

impl Cluster {
    pub(super) fn start(seed: u64, retention: Duration) -> Self {
        let (mut options, bucket) = (Options::default(), Arc::new(Bucket::new(seed)));
        options.retention = retention;
        let rng = parking_lot::Mutex::new(revd_sim::Chance::new(seed));
        let archive = Archive::new(bucket.clone(), Keys::default())
            .with_random(move |bytes| bytes.fill_with(|| rng.lock().next() as u8));
        let member = |_| {
            let replica = Replica::start();
            let archiver = Archiver::new(archive.clone(), replica.journal.clone(), options);
            Member { replica, archiver, job: None }
        };
        let (members, (leader, seconds, offset_ms, job_bytes_max)) =
            ((0..3).map(member).collect(), Default::default());
        Self {
            members,
            options,
            bucket,
            archive,
            leader,
            seconds,
            offset_ms,
            revision: 1,
            job_bytes_max,
        }
    }

    pub(super) fn unix_ms(&self) -> u64 {
        (START_MS + self.seconds * 1_000).strict_add_signed(self.offset_ms)
    }

    pub(super) fn restart_archiver(&mut self, number: usize) {
        let Member { replica, archiver, job } = &mut self.members[number];
        *archiver = Archiver::new(self.archive.clone(), replica.journal.clone(), self.options);
        *job = None;
    }

    pub(super) fn put(&mut self) {
        self.revision += 1;
        let (revision, unix_ms) = (self.revision, self.unix_ms() + 1);
        for Member { replica, .. } in &mut self.members {
            let [key, value] = [revision % KEYS, revision].map(|it| it.to_string().into());
            let put = revd_mvcc::Put { key, value, ..Default::default() };
            replica.apply(Command::Put(put), unix_ms);
            if revision % 2_000 == 0 {
                replica.apply(Command::Compact { revision, physical: false }, unix_ms);
                replica.maintain();
            }
        }
    }

    /// A job runs in the first step in which `runs_job` is true.
    pub(super) fn step(&mut self, mut runs_job: impl FnMut() -> bool) {
        self.seconds += STEP_SECONDS;
        self.bucket.0.lock().deliver();
        let now = Now::new(Duration::from_secs(self.seconds), self.unix_ms());
        for (number, Member { archiver, job, .. }) in self.members.iter_mut().enumerate() {
            let view = View(now, number == self.leader, number as u32);
            let mut events = archiver.step(&view);
            if let Some(due) = job.take_if(|_| runs_job()) {
                let mut done = None;
                let memory = allocation_counter::measure(|| done = Some(due.run()));
                self.job_bytes_max = self.job_bytes_max.max(memory.bytes_max);
                events.extend(archiver.finish(done.unwrap(), &view));
            }
            *job = job.take().or_else(|| archiver.take_job(&view));
            for event in events {
                let is_expected = match &event {
                    Event::Failed(error) => matches!(error, Error::Store { .. }),
                    event => !matches!(event, Event::Gap(..) | Event::Lost(_) | Event::Left(_)),
                };
                assert!(is_expected, "member {number} after {} s: {event:?}", self.seconds);
            }
        }
    }
}
