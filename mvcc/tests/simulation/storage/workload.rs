//! A random workload that is applied to both a store and the model, and tolerates storage errors.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Disk;
use revd_mvcc::store::{
    Checkpoint, Fatal, ImageJob, ImageTime, OpenError, OpenReport, Rejected, StoreOptions, SweepJob,
};
use revd_mvcc::{LeaseId, Put, Store};

use crate::support::model::{Granted, Mark, Model};
use crate::support::random::{ROWS, Random, TABLES, row};
use crate::support::verify;

pub(crate) const TREE: &str = "/data/tree";

pub(crate) fn options() -> StoreOptions {
    let mut options = StoreOptions::new([5; 16]);
    options.map_bytes = 1 << 26;
    options.reserve_bytes = 1 << 20;
    options.sweep_bytes = 16 * 1024;
    options.sweep_keys = 7;
    options.allows_fallback = true;
    options.tests_images = true;
    options
}

pub(crate) fn create(disk: Arc<dyn Disk>) -> Result<Store, OpenError> {
    Store::create(disk, Path::new(TREE), options(), &0u64.to_le_bytes())
}

pub(crate) fn open(disk: Arc<dyn Disk>) -> Result<(Store, OpenReport), OpenError> {
    Store::open(disk, Path::new(TREE), options())
}

/// The number in the metadata of the last checkpoint.
pub(crate) fn metadata(store: &Store) -> u64 {
    u64::from_le_bytes(store.checkpoint_metadata().try_into().unwrap())
}

/// The state of a checkpoint, with the number in its metadata.
pub(crate) type Durable = (u64, Mark);

/// A store with its model.
pub(crate) struct Workload {
    pub(crate) random: Random,
    pub(crate) store: Store,
    pub(crate) model: Model,
    /// The last acknowledged checkpoint.
    pub(crate) durable: Durable,
    /// The checkpoint that is being written.
    pub(crate) in_flight: Option<Durable>,
    checkpoint_number: u64,
    sweep: Option<SweepJob>,
}

/// The kind of step that was executed, or the storage error that it failed with.
pub(crate) type Step = Result<&'static str, Fatal>;

impl Workload {
    /// Starts a workload on a new store.
    pub(crate) fn new(store: Store, seed: u64) -> Self {
        let model = Model::new();
        let durable = (0, model.now.clone());
        Self::resume(store, model, durable, seed)
    }

    /// Resumes the workload on a reopened store, whose state must be `durable`.
    pub(crate) fn resume(store: Store, mut model: Model, durable: Durable, seed: u64) -> Self {
        model.back_to(&durable.1);
        let (random, checkpoint_number) = (Random::new(seed), durable.0);
        Self { random, store, model, durable, in_flight: None, checkpoint_number, sweep: None }
    }

    /// Makes one random change, which touches the disk only to grow the file.
    pub(crate) fn work(&mut self) -> Step {
        match self.random.below(20) {
            0..=8 => self.put(),
            9..=11 => self.delete(),
            12..=15 => self.txn(),
            16 => self.lease(),
            17 => self.record(),
            18 => self.compact(),
            _ => self.sweep(),
        }
    }

    pub(crate) fn put(&mut self) -> Step {
        let put = self.random.put();
        let done = self.store.put(&put)?;
        assert_eq!(done.is_ok(), self.model.put(&put).is_ok(), "{put:?}");
        Ok("put")
    }

    /// A put that makes the file grow.
    pub(crate) fn put_large(&mut self) -> Step {
        let value = vec![b'x'; 20_000].into();
        let put = Put { key: self.random.key(), value, ..Put::default() };
        self.store.put(&put)?.unwrap();
        self.model.put(&put).unwrap();
        Ok("large put")
    }

    fn delete(&mut self) -> Step {
        let delete = self.random.delete();
        let done = self.store.delete_range(&delete)?.unwrap();
        let prev = self.model.delete_range(&delete.interval());
        assert_eq!(done.deleted, prev.len() as i64);
        Ok("delete")
    }

    fn txn(&mut self) -> Step {
        let txn = self.random.txn(self.model.now.revision, 1);
        if txn.check(128).is_ok() {
            let done = self.store.txn(&txn)?;
            assert_eq!(done.err(), self.model.txn(&txn).err(), "{txn:?}");
        }
        Ok("txn")
    }

    fn lease(&mut self) -> Step {
        let id = self.random.lease();
        if self.model.now.leases.contains_key(&id) {
            self.store.revoke(LeaseId(id))?.unwrap();
            self.model.revoke(id).unwrap();
            return Ok("revoke");
        }
        if self.store.grant(LeaseId(id), 9)? != Err(Rejected::LeaseNotFound) {
            self.model.now.leases.insert(id, Granted { ttl: 9, remaining: 0 });
        }
        Ok("grant")
    }

    fn record(&mut self) -> Step {
        let (table, number) = (TABLES[self.random.below(2) as usize], self.random.below(ROWS));
        let value = vec![self.random.below(256) as u8; self.random.below(300) as usize];
        self.store.put_row(table, row(number), &value)?;
        self.model.now.rows.insert((table.0, number), value);
        Ok("row")
    }

    pub(crate) fn compact(&mut self) -> Step {
        let revision = self.random.revision(self.model.now.revision);
        if self.store.compact(revision)?.is_ok() {
            self.model.now.floor = revision;
        }
        Ok("compact")
    }

    /// Starts a sweep job, or completes the pending one.
    pub(crate) fn sweep(&mut self) -> Step {
        match self.sweep.take() {
            Some(job) => {
                let done = job.run()?;
                self.store.apply_sweep(done)?;
            }
            None => {
                self.store.publish();
                if !self.store.is_compacting() {
                    self.store.repack(0);
                }
                self.sweep = self.store.plan_sweep();
            }
        }
        Ok("sweep")
    }

    /// Writes an image of the index, if one is due.
    pub(crate) fn image(&mut self) -> Step {
        self.store.publish();
        let token = || self.random.below(1 << 31);
        drop(self.store.plan_image(ImageTime::Running, u64::MAX, token)?.map(ImageJob::run));
        Ok("image")
    }

    /// Starts a checkpoint of the current state; `None` if nothing has changed.
    pub(crate) fn begin_checkpoint(&mut self) -> Result<Option<Checkpoint>, Fatal> {
        self.checkpoint_number += 1;
        let checkpoint = self.store.checkpoint(&self.checkpoint_number.to_le_bytes())?;
        if checkpoint.is_some() {
            self.in_flight = Some((self.checkpoint_number, self.model.now.clone()));
        }
        Ok(checkpoint)
    }

    /// Writes a checkpoint and passes the result to the store.
    pub(crate) fn checkpoint(&mut self) -> Step {
        if let Some(checkpoint) = self.begin_checkpoint()? {
            let written = checkpoint.write()?;
            self.durable = self.in_flight.take().unwrap();
            self.store.finish_checkpoint(written);
        }
        Ok("checkpoint")
    }

    /// Compares everything that readers can see with the model.
    pub(crate) fn compare(&mut self) {
        self.store.publish();
        let some = [0; 4].map(|_| self.random.revision(self.model.now.revision));
        verify::compare(&self.store, &self.model, &self.model.now, some);
    }
}
