//! The simulated system: a store, its disk, its watchers and the model, advanced in random steps.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::store::{
    Checkpoint, ImageJob, ImageTime, OpResponse, RangeResponse, ReadError, Rejected, ScrubJob,
    ScrubPosition, StoreOptions, SweepJob, TxnResponse,
};
use revd_mvcc::{LeaseId, Store, View};

use crate::model::snapshot_copy::SnapshotCopy;
use crate::model::watch_client::{Counts, WatchClient};
use crate::support::model::{Found, Granted, Mark, Model, OpResult};
use crate::support::random::{ROWS, Random, TABLES, row};
use crate::support::verify;
use crate::support::wire;

const TREE: &str = "tree";
/// The maximum number of open watch streams.
const STREAMS: usize = 5;

pub(crate) fn options() -> StoreOptions {
    let mut options = StoreOptions::new([5; 16]);
    options.map_bytes = 1 << 30;
    options.reserve_bytes = 1 << 20;
    options.sweep_bytes = 16 * 1024;
    options.sweep_keys = 7;
    options.tests_images = true;
    options
}

/// A checkpoint that is being written: its metadata and its state.
struct InFlight {
    checkpoint: Checkpoint,
    metadata: u64,
    mark: Mark,
}

pub(crate) struct World {
    random: Random,
    disk: Sim,
    /// `None` only while the store is reopened.
    store: Option<Store>,
    model: Model,
    /// The last published state.
    published: Mark,
    /// The last acknowledged checkpoint.
    durable: (u64, Mark),
    in_flight: Option<InFlight>,
    checkpoint_number: u64,
    /// For each compaction since the store was opened, the previous floor.
    floors: BTreeMap<i64, i64>,
    /// A sweep job whose result has not been passed to the store yet.
    sweep: Option<SweepJob>,
    /// A scrub job that was not run yet.
    scrub: Option<ScrubJob>,
    scrub_at: ScrubPosition,
    /// A snapshot that is being copied into another store.
    snapshot_copy: Option<SnapshotCopy>,
    streams: Vec<WatchClient>,
    /// The number of steps and of responses of each kind.
    pub(crate) counts: Counts,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        let disk = Sim::new(seed);
        let files = Arc::new(disk.clone());
        let metadata = 0u64.to_le_bytes();
        let store = Store::create(files, Path::new(TREE), options(), &metadata).unwrap();
        let model = Model::new();
        Self {
            random: Random::new(seed),
            disk,
            store: Some(store),
            published: model.now.clone(),
            durable: (0, model.now.clone()),
            model,
            in_flight: None,
            checkpoint_number: 0,
            floors: BTreeMap::new(),
            sweep: None,
            scrub: None,
            scrub_at: ScrubPosition::default(),
            snapshot_copy: None,
            streams: Vec::new(),
            counts: BTreeMap::new(),
        }
    }

    fn store(&mut self) -> &mut Store {
        self.store.as_mut().unwrap()
    }

    pub(crate) fn step(&mut self) {
        let kind = match self.random.below(200) {
            0..=43 => self.put(),
            44..=57 => self.delete(),
            58..=87 => self.txn(),
            88..=123 => self.read(),
            124..=130 => self.leases(),
            131..=133 => self.compact(),
            134..=145 => self.sweep(),
            146..=153 => self.checkpoint(),
            154 if self.random.one_in(8) => self.crash(),
            155 if self.random.one_in(8) => self.reopen(),
            154..=157 => self.record(),
            158..=181 => self.watch(),
            182..=183 => self.scrub(),
            184..=186 => self.snapshot(),
            187 => self.hash(),
            _ => self.publish(),
        };
        *self.counts.entry(kind).or_default() += 1;
        assert_eq!(self.store().revision().0, self.model.now.revision, "after {kind}");
    }

    fn put(&mut self) -> &'static str {
        let put = self.random.put();
        put.check().unwrap();
        let done = self
            .store()
            .put(&put)
            .unwrap()
            .map(|done| OpResult::Put { revision: done.revision.0, prev: done.prev_kv });
        assert_eq!(done, self.model.put(&put), "{put:?}");
        if done.is_ok() { "put" } else { "put rejected" }
    }

    fn delete(&mut self) -> &'static str {
        let delete = self.random.delete();
        let done = self.store().delete_range(&delete).unwrap().unwrap();
        let prev = self.model.delete_range(&delete.interval());
        assert_eq!(done.revision.0, self.model.now.revision);
        assert_eq!(done.deleted, prev.len() as i64, "{delete:?}");
        assert_eq!(done.prev_kvs, if delete.prev_kv { prev } else { Vec::new() });
        if done.deleted > 0 { "delete" } else { "delete of nothing" }
    }

    fn txn(&mut self) -> &'static str {
        let newest = self.model.now.revision;
        let txn = self.random.txn(newest, 2);
        if txn.check(128).is_err() {
            return "txn that is invalid";
        }
        let done = self.store().txn(&txn).unwrap();
        match (done, self.model.txn(&txn)) {
            (Ok(done), Ok((revision, succeeded, did))) => {
                assert_eq!((done.revision.0, done.succeeded), (revision, succeeded), "{txn:?}");
                assert_eq!(responses(&done), did, "{txn:?}");
                let is_nested = did.iter().any(|did| matches!(did, OpResult::Txn { .. }));
                if is_nested { "txn that nests" } else { "txn" }
            }
            (done, expected) => {
                assert_eq!(done.err(), expected.err(), "{txn:?}");
                "txn rejected"
            }
        }
    }

    fn read(&mut self) -> &'static str {
        let view = self.store().view();
        assert_eq!(view.revision().0, self.published.revision);
        if self.random.one_in(10) {
            return self.read_txn(&view);
        }
        let range = self.random.range(self.published.revision);
        let done = view.range(&range).map(|ranged| found(&ranged)).map_err(rejection);
        assert_eq!(done, self.model.range(&self.published, &range), "{range:?}");
        match done {
            Ok(_) if range.revision > 0 => "range of the past",
            Ok(_) => "range",
            Err(_) => "range rejected",
        }
    }

    fn read_txn(&mut self, view: &View) -> &'static str {
        let mut txn = self.random.txn(self.published.revision, 0);
        for ops in [&mut txn.success, &mut txn.failure] {
            ops.retain(|op| matches!(op, revd_mvcc::store::Op::Range(_)));
        }
        txn.check(128).unwrap();
        let done = view.txn(&txn).map_err(rejection);
        match (done, self.model.read_txn(&self.published, &txn)) {
            (Ok(done), Ok((succeeded, did))) => {
                assert_eq!(done.succeeded, succeeded, "{txn:?}");
                assert_eq!(responses(&done), did, "{txn:?}");
            }
            (done, expected) => assert_eq!(done.err(), expected.err(), "{txn:?}"),
        }
        "txn that reads"
    }

    fn leases(&mut self) -> &'static str {
        let id = self.random.lease();
        let seconds = self.random.below(1_000) as i64;
        let is_there = self.model.now.leases.contains_key(&id);
        match self.random.below(3) {
            0 => {
                let done = self.store().revoke(LeaseId(id)).unwrap().map(|revision| revision.0);
                assert_eq!(done, self.model.revoke(id), "revoke {id}");
                if done.is_ok() { "revoke" } else { "revoke rejected" }
            }
            1 => {
                let done = self.store().set_remaining_ttl(LeaseId(id), seconds).unwrap();
                assert_eq!(done.is_ok(), is_there, "remaining {id}");
                let granted = self.model.now.leases.get_mut(&id);
                granted.into_iter().for_each(|granted| granted.remaining = seconds);
                if is_there { "remaining time" } else { "remaining time rejected" }
            }
            _ => {
                let expected = match id {
                    0 => Err(Rejected::LeaseNotFound),
                    _ if is_there => Err(Rejected::LeaseExists),
                    _ => Ok(()),
                };
                assert_eq!(self.store().grant(LeaseId(id), seconds).unwrap(), expected, "{id}");
                if expected.is_err() {
                    return "grant rejected";
                }
                self.model.now.leases.insert(id, Granted { ttl: seconds, remaining: 0 });
                "grant"
            }
        }
    }

    /// Writes or deletes a row in an application table. It becomes durable with the next
    /// checkpoint.
    fn record(&mut self) -> &'static str {
        let table = TABLES[self.random.below(2) as usize];
        let number = self.random.below(ROWS);
        let at = (table.0, number);
        if self.random.one_in(3) {
            let was_there = self.store().delete_row(table, row(number)).unwrap();
            assert_eq!(was_there, self.model.now.rows.remove(&at).is_some());
            return "row deleted";
        }
        let value = vec![number as u8; self.random.below(300) as usize];
        self.store().put_row(table, row(number), &value).unwrap();
        assert_eq!(self.store().row(table, row(number)).unwrap().as_ref(), Some(&value));
        self.model.now.rows.insert(at, value);
        "row"
    }

    fn compact(&mut self) -> &'static str {
        // Without this, nearly every compaction would overtake the one before.
        if self.random.one_in(2) {
            assert!((0..100_000).any(|_| self.sweep() == "nothing to sweep"), "sweeps never end");
        }
        let now = &mut self.model.now;
        let revision = self.random.revision(now.revision);
        let expected = if revision <= now.floor {
            Err(Rejected::Compacted)
        } else if revision > now.revision {
            Err(Rejected::FutureRevision)
        } else {
            if revision > 0 {
                self.floors.insert(revision, now.floor);
            }
            now.floor = revision;
            Ok(now.revision)
        };
        let done = self.store().compact(revision).unwrap().map(|revision| revision.0);
        assert_eq!(done, expected, "compact {revision}");
        if done.is_ok() { "compact" } else { "compact rejected" }
    }

    fn sweep(&mut self) -> &'static str {
        if let Some(job) = self.sweep.take() {
            self.store().apply_sweep(job.run().unwrap()).unwrap();
            return "swept";
        }
        let may_postpone = !self.random.one_in(8);
        self.store().postpone_sweeps(may_postpone);
        self.store().repack(if may_postpone { u64::MAX } else { 0 });
        self.sweep = self.store().plan_sweep();
        if self.sweep.is_some() { "sweep" } else { "nothing to sweep" }
    }

    /// Plans a scrub step, or runs the planned one. The disk is never corrupt here.
    fn scrub(&mut self) -> &'static str {
        let Some(job) = self.scrub.take() else {
            let max_bytes = self.random.below(100_000);
            self.scrub = Some(ScrubJob::new(self.store().view(), self.scrub_at, max_bytes));
            return "scrub";
        };
        let next = job.run().unwrap().next;
        self.scrub_at = next.unwrap_or_default();
        if next.is_some() { "scrubbed" } else { "scrubbed to the end" }
    }

    /// Starts a snapshot, or copies some chunks of the current one.
    fn snapshot(&mut self) -> &'static str {
        let Some(mut snapshot_copy) = self.snapshot_copy.take() else {
            if !self.random.one_in(6) {
                return "no snapshot";
            }
            self.publish();
            let (disk, mark) = (self.disk.clone(), self.model.now.clone());
            self.snapshot_copy =
                Some(SnapshotCopy::begin(self.store.as_mut().unwrap(), disk, mark));
            return "snapshot";
        };
        if self.random.one_in(8) {
            self.snapshot_copy = snapshot_copy.interrupt();
            return if self.snapshot_copy.is_some() {
                "snapshot resumed"
            } else {
                "snapshot abandoned"
            };
        }
        let chunks = 1 + self.random.below(3);
        if (0..chunks).all(|_| snapshot_copy.take(self.random.below(20_000) as usize)) {
            self.snapshot_copy = Some(snapshot_copy);
            return "snapshot chunks";
        }
        let newest = self.published.revision;
        let some: Vec<i64> = (0..5).map(|_| self.random.revision(newest)).collect();
        snapshot_copy.compare(&self.model, some);
        "snapshot installed"
    }

    fn watch(&mut self) -> &'static str {
        if self.streams.len() < STREAMS {
            let hub = self.store().hub();
            self.streams.push(WatchClient::begin(&mut self.random, &hub));
        }
        let at = self.random.below(self.streams.len() as u64) as usize;
        match self.random.below(30) {
            0 => {
                self.streams.swap_remove(at);
                "stream dropped"
            }
            1..=7 => self.streams[at].request(&mut self.random, &self.published),
            // The first streams are slow consumers. The last ones are always drained.
            some => {
                let at_most = if at > 2 { usize::MAX } else { 1 + some as usize % 4 };
                let stream = &mut self.streams[at];
                stream.read(&self.model, &self.published, at_most, &mut self.counts);
                "watch read"
            }
        }
    }

    fn hash(&mut self) -> &'static str {
        if self.random.one_in(3) {
            return self.remembered_hash();
        }
        let published = self.published.clone();
        let revision = self.random.revision(published.revision).min(published.revision);
        if revision <= published.floor || revision < 1 {
            return "nothing to hash";
        }
        let done = self.store().view().hash_kv(revision).unwrap();
        assert_eq!(done.compact_revision, published.floor, "no compaction was at {revision}");
        let expected = verify::hash(&self.model, published.floor, revision);
        assert_eq!(done.hash, expected, "at {revision}");
        "hash"
    }

    /// Checks the hash of a compaction, if the store has cached it.
    fn remembered_hash(&mut self) -> &'static str {
        let back = self.random.below(12) as usize;
        let Some((&revision, &floor)) = self.floors.iter().rev().nth(back) else {
            return "nothing to hash";
        };
        match self.store().view().hash_kv(revision) {
            // Readers do not know of the compaction yet, so this is a hash like any other.
            Ok(found) if self.published.floor < revision => {
                assert_eq!(found.compact_revision, self.published.floor, "at {revision}");
                let expected = verify::hash(&self.model, self.published.floor, revision);
                assert_eq!(found.hash, expected, "at {revision}");
                "hash"
            }
            Ok(found) if found.compact_revision == floor => {
                let expected = verify::hash_of_compaction(&self.model, floor, revision);
                assert_eq!(found.hash, expected, "at {revision}, floor {floor} before");
                "hash remembered"
            }
            Ok(found) => {
                assert_eq!(found.compact_revision, self.published.floor, "at {revision}");
                "hash at the floor"
            }
            Err(error) => {
                let is_ahead = revision > self.published.revision;
                let expected =
                    if is_ahead { Rejected::FutureRevision } else { Rejected::Compacted };
                assert_eq!(rejection(error), expected, "at {revision}");
                "hash forgotten"
            }
        }
    }

    pub(crate) fn publish(&mut self) -> &'static str {
        self.store().publish();
        self.published = self.model.now.clone();
        "publish"
    }

    /// Starts a checkpoint, or finishes the current one.
    fn checkpoint(&mut self) -> &'static str {
        let Some(InFlight { checkpoint, metadata, mark }) = self.in_flight.take() else {
            return self.begin_checkpoint();
        };
        let is_cut = self.random.one_in(30);
        if is_cut {
            let point = self.disk.operations() + self.random.below(6);
            self.disk.crash_at(point);
        }
        match checkpoint.write() {
            Ok(written) => {
                self.durable = (metadata, mark);
                self.store().finish_checkpoint(written);
                if is_cut {
                    self.recover(None, true);
                    return "crash after a checkpoint";
                }
                "checkpoint"
            }
            Err(error) => {
                assert!(is_cut, "{error}");
                self.recover(Some((metadata, mark)), true);
                "crash in a checkpoint"
            }
        }
    }

    fn begin_checkpoint(&mut self) -> &'static str {
        self.checkpoint_number += 1;
        self.publish();
        let metadata = self.checkpoint_number;
        if metadata.is_multiple_of(8) {
            let job = self.store().plan_image(ImageTime::Running, u64::MAX, || metadata).unwrap();
            job.map(ImageJob::run).transpose().unwrap();
        }
        // The metadata is always new, so there is something to write.
        let checkpoint = self.store().checkpoint(&metadata.to_le_bytes()).unwrap().unwrap();
        self.in_flight = Some(InFlight { checkpoint, metadata, mark: self.model.now.clone() });
        "checkpoint begun"
    }

    fn end_checkpoint(&mut self) {
        let InFlight { checkpoint, metadata, mark } = self.in_flight.take().unwrap();
        let written = checkpoint.write().unwrap();
        self.store().finish_checkpoint(written);
        self.durable = (metadata, mark);
    }

    fn crash(&mut self) -> &'static str {
        let is_power_lost = self.random.one_in(2);
        self.in_flight = None;
        self.recover(None, is_power_lost);
        if is_power_lost { "crash" } else { "kill" }
    }

    /// Closes the store properly and reopens it. Nothing may be lost.
    fn reopen(&mut self) -> &'static str {
        if self.in_flight.is_some() {
            self.end_checkpoint();
        }
        self.begin_checkpoint();
        self.end_checkpoint();
        let now = self.model.now.clone();
        self.recover(None, self.checkpoint_number.is_multiple_of(2));
        assert_eq!(self.model.now.revision, now.revision);
        "reopen"
    }

    /// Reopens the store after a power loss or process crash. It must be at the last acknowledged
    /// checkpoint, or at the one that was being written.
    fn recover(&mut self, in_flight: Option<(u64, Mark)>, is_power_lost: bool) {
        (self.sweep, self.scrub, self.snapshot_copy, self.store) = (None, None, None, None);
        self.streams.clear();
        self.floors.clear();
        if is_power_lost {
            self.disk.crash(self.random.below(1 << 30));
        } else {
            self.disk.kill();
        }
        let files = Arc::new(self.disk.clone());
        let (store, report) = Store::open(files, Path::new(TREE), options()).unwrap();
        *self.counts.entry("image used").or_default() += u64::from(report.used_image);
        let found = u64::from_le_bytes(store.checkpoint_metadata().try_into().unwrap());
        self.store = Some(store);
        if let Some((metadata, mark)) = in_flight.filter(|(metadata, _)| *metadata == found) {
            self.durable = (metadata, mark);
        }
        assert_eq!(found, self.durable.0, "the metadata belongs to no possible checkpoint");
        self.model.back_to(&self.durable.1);
        self.published = self.model.now.clone();
        self.verify();
    }

    /// Compares everything that readers can see, at some of the readable revisions, and everything
    /// that watchers have received.
    pub(crate) fn verify(&mut self) {
        assert_eq!(self.published.revision, self.model.now.revision);
        let newest = self.published.revision;
        let some: Vec<i64> = (0..20).map(|_| self.random.revision(newest)).collect();
        let store = self.store.as_ref().unwrap();
        verify::compare(store, &self.model, &self.published, some);
        for stream in &mut self.streams {
            stream.read(&self.model, &self.published, usize::MAX, &mut self.counts);
        }
    }
}

fn found(ranged: &RangeResponse) -> Found {
    Found {
        kvs: wire::records(ranged),
        more: ranged.more,
        count: ranged.count,
        revision: ranged.revision.0,
    }
}

fn responses(done: &TxnResponse) -> Vec<OpResult> {
    let did = |op: &OpResponse| match op {
        OpResponse::Range(ranged) => OpResult::Range(found(ranged)),
        OpResponse::Put(put) => {
            OpResult::Put { revision: put.revision.0, prev: put.prev_kv.clone() }
        }
        OpResponse::Deleted(deleted) => {
            let mut prev = deleted.prev_kvs.clone();
            prev.resize(deleted.deleted as usize, revd_mvcc::KeyValue::default());
            OpResult::DeleteRange { revision: deleted.revision.0, prev }
        }
        OpResponse::Txn(txn) => OpResult::Txn { succeeded: txn.succeeded, did: responses(txn) },
    };
    done.responses.iter().map(did).collect()
}

fn rejection(error: ReadError) -> Rejected {
    match error {
        ReadError::Rejected(rejected) => rejected,
        other => panic!("{other:?}"),
    }
}
