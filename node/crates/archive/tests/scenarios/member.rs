//! A single member with an archiver, a store in memory, and a clock that the test advances.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use revd_archive::{Archive, Archiver, Cluster, Error, Event, Keys, Now, Options, Store};
use revd_archive::{Target, Timeline};
use revd_replica::journal::Journal;
use revd_replica::v2::Moment;
use revd_replica::{Caller, Command};

use crate::support::{self, Outbox, Process};

pub(crate) const START_MS: u64 = 1_800_000_000_000;

#[derive(Default)]
pub(crate) struct Memory(pub(crate) Mutex<BTreeMap<String, Bytes>>);

impl Store for Memory {
    fn url(&self) -> String {
        "memory".to_owned()
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        assert!(self.0.lock().insert(name.to_owned(), bytes).is_none(), "files are immutable");
        Ok(())
    }

    fn get(&self, name: &str) -> io::Result<Option<Bytes>> {
        Ok(self.0.lock().get(name).cloned())
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.0.lock().remove(name);
        Ok(())
    }

    fn directories(&self) -> io::Result<Vec<String>> {
        let first = |name: &String| name.split('/').next().unwrap().to_owned();
        let mut all: Vec<_> = self.0.lock().keys().map(first).collect();
        all.dedup();
        Ok(all)
    }

    fn list(&self, dir: &str, after: &str, visit: &mut dyn FnMut(&str)) -> io::Result<()> {
        let files = self.0.lock();
        let names = files.keys().map(String::as_str);
        names.filter(|name| name.starts_with(dir) && *name > after).for_each(visit);
        Ok(())
    }
}

/// The milliseconds since the start.
struct Clock(u64);

impl Cluster for Clock {
    fn id(&self) -> u64 {
        7
    }

    fn now(&self) -> Now {
        Now::new(Duration::from_millis(self.0), START_MS + self.0)
    }

    fn is_leader(&self) -> bool {
        true
    }

    fn rank(&self) -> (u32, u32) {
        (0, 1)
    }

    fn catch_up(&self) -> bool {
        true
    }
}

/// A cluster of one member, without an archiver.
pub(crate) struct Replica {
    pub(crate) process: Process,
    pub(crate) journal: Journal,
}

impl Replica {
    pub(crate) fn start() -> Self {
        let (mut settings, mut config) = (support::settings(1, 1), support::config());
        (settings.log.segment_bytes, settings.retention.entries) = (1 << 20, 10);
        config.journal = true;
        let mut process = Process::open(&revd_disk::Sim::new(1), settings, config);
        process.host.moment = Moment(START_MS * 1_000_000);
        process.settle().unwrap();
        let mut replica = Self { journal: process.journal.clone().unwrap(), process };
        replica.maintain();
        replica
    }

    pub(crate) fn apply(&mut self, command: Command, unix_ms: u64) {
        self.process.host.moment = Moment(unix_ms * 1_000_000);
        // The archive must also cope with the commands that are rejected.
        let _ = self.process.execute(&Caller::Internal, command);
        self.process.host.out = Outbox::default();
    }

    /// Sweeps and checkpoints everything.
    pub(crate) fn maintain(&mut self) {
        self.process.checkpoint().unwrap();
    }
}

pub(crate) struct Member {
    pub(crate) replica: Replica,
    pub(crate) store: Arc<Memory>,
    pub(crate) archive: Archive,
    archiver: Archiver,
    clock: Clock,
}

impl Member {
    pub(crate) fn start(keys: Keys, options: Options) -> Self {
        let (store, count) = (Arc::new(Memory::default()), AtomicU64::new(0));
        let archive = Archive::new(store.clone(), keys).with_random(move |bytes| {
            bytes[..4].copy_from_slice(&count.fetch_add(1, Relaxed).to_le_bytes()[..4]);
        });
        Self { store, ..Self::on(archive, options) }
    }

    /// Uses another store than `self.store`.
    pub(crate) fn on(archive: Archive, options: Options) -> Self {
        let replica = Replica::start();
        let archiver = Archiver::new(archive.clone(), replica.journal.clone(), options);
        Self { replica, store: Arc::default(), archive, archiver, clock: Clock(0) }
    }

    pub(crate) fn restart_archiver(&mut self, archive: Archive) {
        let journal = self.replica.journal.clone();
        self.archiver = Archiver::new(archive.clone(), journal, Options::default());
        self.archive = archive;
    }

    pub(crate) fn apply(&mut self, command: Command) {
        self.replica.apply(command, START_MS + self.clock.0);
        self.replica.maintain();
    }

    /// Lets time pass in which the archiver does not run, as if the store were unreachable.
    pub(crate) fn skip(&mut self, seconds: u64) {
        self.clock.0 += seconds * 1_000;
    }

    pub(crate) fn put(&mut self, key: &'static str, value: &str, lease: i64) {
        let (key, value) = (key.into(), value.to_owned().into());
        self.apply(Command::Put(revd_mvcc::Put { key, value, lease, ..Default::default() }));
    }

    /// Runs the archiver once per second.
    pub(crate) fn pass(&mut self, seconds: u64) -> Vec<Event> {
        let mut events = Vec::new();
        for _ in 0..seconds {
            self.clock.0 += 1_000;
            events.extend(self.archiver.step(&self.clock));
            if let Some(job) = self.archiver.take_job(&self.clock) {
                events.extend(self.archiver.finish(job.run(), &self.clock));
            }
        }
        events
    }

    /// Sets `a` to the new revision once per segment, and asserts that nothing fails.
    pub(crate) fn write_segments(&mut self, count: u64) {
        for _ in 0..count {
            let value = (self.replica.journal.progress().end.revision + 1).to_string().into();
            let put = revd_mvcc::Put { key: "a".into(), value, ..Default::default() };
            self.replica.apply(Command::Put(put), START_MS + self.clock.0 + 1);
            assert_eq!(failures(&self.pass(4)), "");
        }
    }
}

/// The texts of the errors among the events.
pub(crate) fn failures(events: &[Event]) -> String {
    let text =
        |it: &Event| if let Event::Failed(error) = it { Some(error.to_string()) } else { None };
    events.iter().filter_map(text).collect()
}

/// Options with which a base follows this many small segments.
pub(crate) fn with_base_after(segments: u64) -> Options {
    Options { segment_bytes: segments * (64 << 10), ..Options::default() }
}

pub(crate) fn timeline(archive: &Archive) -> Timeline {
    Timeline::choose(archive.timelines().unwrap(), None, None).unwrap()
}

/// The keys, leases and users at the target, as text.
pub(crate) fn state(archive: &Archive, target: Target) -> Result<String, Error> {
    timeline(archive).avoiding_damage(|timeline| {
        let mut items = Vec::new();
        let tables = timeline.read_state(&timeline.resolve(target)?, &|_| true, &mut |it| {
            items.push(format!("{}={}", it.kv.key.escape_ascii(), it.kv.value.escape_ascii()));
            Ok(())
        })?;
        items.extend(tables.leases().iter().map(|(id, ttl)| format!("lease {id}:{ttl}")));
        let users = tables.accounts().unwrap_or_default().users;
        items.extend(users.iter().map(|user| format!("user {}", user.name.escape_ascii())));
        Ok(items.join(", "))
    })
}
