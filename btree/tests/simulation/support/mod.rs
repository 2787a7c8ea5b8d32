//! Shared test code: an in-memory reference model of the B+tree file, and workloads that apply the
//! same changes to the file and to the model.

#![allow(missing_docs, unreachable_pub, reason = "no other crate uses the modules of a test")]

pub mod forge;
pub mod layout;
pub mod watch;

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use revd_btree::{
    Checkpoint, CheckpointResult, Error, Key, Options, Pin, Reader, Sweep, SweepResult, Table, Tree,
};
use revd_disk::Disk;
use revd_sim::Chance;

pub const PATH: &str = "/data/tree";
pub const TABLES: [Table; 3] = [Table(0), Table(1), Table(15)];

pub fn options() -> Options {
    let mut options = Options::new(*b"the store's name");
    options.map_bytes = 256 << 20;
    options.reserve_bytes = 64 << 10;
    options
}

pub fn random_bytes(rng: &mut Chance, len: usize) -> Arc<[u8]> {
    let seed = rng.next();
    (0..len).map(|i| (seed.rotate_left((i % 61) as u32) as u8) ^ (i / 61) as u8).collect()
}

type Bytes = Arc<[u8]>;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct Model {
    pub records: BTreeMap<Key, (Bytes, Bytes)>,
    pub rows: BTreeMap<(u8, Key), Bytes>,
    pub metadata: Vec<u8>,
}

impl Model {
    /// Compares a pinned state with the model, through every read method.
    pub fn check(&self, pin: &Pin<'_>, rng: &mut Chance) {
        let from = Key::new(rng.below(self.last_main() + 2), rng.below(3), 0);
        let mut cursor = pin.history(from);
        let mut wanted = self.records.range(from..);
        for record in cursor.by_ref() {
            let record = record.unwrap();
            let (key, (head, value)) = wanted.next().expect("no more records than in the model");
            assert_eq!(record.key, *key);
            assert_eq!(record.head, &**head);
            assert_eq!(record.value_len(), value.len());
            assert!(record.value().unwrap() == &**value, "value of {key}");
        }
        assert_eq!(wanted.next(), None);
        for (key, _) in self.records.iter().rev() {
            assert_eq!(cursor.prev().unwrap().unwrap().key, *key);
        }
        assert!(cursor.prev().is_none());
        for key in self.records.keys().filter(|_| rng.one_in(7)) {
            let record = pin.record(*key).unwrap().expect("it is in the model");
            assert_eq!(record.head, &*self.records[key].0);
            let missing = Key { kind: key.kind + 1, ..*key };
            assert!(pin.record(missing).unwrap().is_none());
        }
        let from = Key::new(rng.below(300), 0, 0);
        for table in TABLES {
            let rows = pin.rows(table, from).map(|row| row.unwrap());
            let wanted = self.rows.range((table.0, from)..=(table.0, Key::MAX));
            let wanted = wanted.map(|((_, key), value)| (*key, &**value));
            assert!(rows.eq(wanted), "rows of {table:?}");
        }
    }

    /// Reads everything until the first error. Panics if a result differs from the model.
    pub fn read_all(&self, reader: &Reader) -> Result<(), Error> {
        let pin = reader.pin();
        let mut wanted = self.records.iter();
        let mut cursor = pin.history(Key::MIN);
        for record in cursor.by_ref() {
            let record = record?;
            let (key, (head, value)) = wanted.next().expect("no more records than there were");
            assert_eq!((&record.key, record.head), (key, &**head));
            assert!(record.value()? == &**value, "value of {key}");
        }
        assert!(wanted.next().is_none(), "records are missing without an error");
        for wanted in self.records.keys().rev() {
            assert_eq!(cursor.prev().expect("no fewer records backwards")?.key, *wanted);
        }
        assert!(cursor.prev().is_none(), "more records backwards than forwards");
        for table in TABLES {
            let mut wanted = self.rows.range((table.0, Key::MIN)..=(table.0, Key::MAX));
            for row in pin.rows(table, Key::MIN) {
                let (key, value) = row?;
                let ((_, wanted), bytes) = wanted.next().expect("no more rows than there were");
                assert_eq!((key, value), (*wanted, &**bytes));
            }
            assert!(wanted.next().is_none(), "rows are missing without an error");
        }
        Ok(())
    }

    pub fn last_main(&self) -> u64 {
        self.records.keys().next_back().map_or(0, |key| key.main)
    }
}

/// A tree, its model, and its outstanding jobs.
pub struct Run {
    pub tree: Tree,
    pub rng: Chance,
    pub next: u64,
    pub live: Model,
    pub published: Model,
    /// The state of the last acknowledged checkpoint.
    pub durable: Model,
    /// The state of the checkpoint that is being written.
    pub in_flight: Option<Model>,
    frozen: Option<Checkpoint>,
    swept: Option<(SweepResult, Vec<Key>)>,
    /// True for larger batches of appends.
    pub big: bool,
    /// True if a sweep was applied since the last checkpoint began.
    pub adopted: bool,
    /// True if the pending checkpoint includes an applied sweep.
    pub sweep_in_flight: bool,
}

impl Run {
    pub fn new(tree: Tree, seed: u64) -> Run {
        Run {
            tree,
            rng: Chance::new(seed),
            next: 1,
            live: Model::default(),
            published: Model::default(),
            durable: Model::default(),
            in_flight: None,
            frozen: None,
            swept: None,
            big: seed.is_multiple_of(3),
            adopted: false,
            sweep_in_flight: false,
        }
    }

    /// Continues with an open tree that has the state of `model`.
    pub fn resume(tree: Tree, model: &Model, seed: u64) -> Run {
        let mut run = Run::new(tree, seed);
        run.next = run.tree.last_key().map_or(1, |key| key.main);
        (run.live, run.published, run.durable) = (model.clone(), model.clone(), model.clone());
        run
    }

    /// Runs one random step. Returns an error only if the disk fails.
    pub fn step(&mut self) -> Result<(), Error> {
        match self.rng.below(20) {
            0..7 => self.append(),
            7..10 => self.put(),
            10..12 => self.delete(),
            12..14 => {
                self.publish();
                Ok(())
            }
            14..16 => self.begin_checkpoint(),
            16..18 => self.end_checkpoint(),
            18 => {
                self.sweep();
                Ok(())
            }
            _ => self.apply_sweep(),
        }
    }

    pub fn append(&mut self) -> Result<(), Error> {
        for _ in 0..=self.rng.below(if self.big { 60 } else { 12 }) {
            let len = match self.rng.below(40) {
                0 => 5_000 + self.rng.below(30_000),
                1 => 4_000 + self.rng.below(200),
                2..5 => self.rng.below(3_000),
                _ => self.rng.below(300),
            };
            let head = match self.rng.below(200) {
                0 => self.rng.below(20_000),
                _ => self.rng.below(40),
            };
            if self.rng.one_in(50) {
                self.next += self.rng.below(1 << 33);
            }
            self.next += self.rng.below(3);
            let last = self.tree.last_key().unwrap_or_default();
            let sub = if last.main == self.next { last.sub + 1 } else { self.rng.below(2) };
            let key = Key::new(self.next, sub, (self.rng.below(2)) as u8);
            let (head, value) = (
                random_bytes(&mut self.rng, head as usize),
                random_bytes(&mut self.rng, len as usize),
            );
            self.tree.append(key, &head, &value)?;
            self.live.records.insert(key, (head, value));
        }
        Ok(())
    }

    pub fn put(&mut self) -> Result<(), Error> {
        for _ in 0..=self.rng.below(20) {
            let len = match self.rng.below(20) {
                0 => 1_000 + self.rng.below(12_000),
                _ => self.rng.below(200),
            };
            let (table, key) = self.row();
            let value = random_bytes(&mut self.rng, len as usize);
            self.tree.put_row(table, key, &value)?;
            self.live.rows.insert((table.0, key), value);
        }
        Ok(())
    }

    pub fn delete(&mut self) -> Result<(), Error> {
        let many = self.rng.one_in(8);
        for _ in 0..=self.rng.below(if many { 400 } else { 10 }) {
            let (table, key) = self.row();
            let removed = self.tree.delete_row(table, key)?;
            assert_eq!(removed, self.live.rows.remove(&(table.0, key)).is_some());
        }
        let (table, key) = self.row();
        let value = self.live.rows.get(&(table.0, key)).map(|value| value.to_vec());
        assert_eq!(self.tree.row(table, key)?, value);
        Ok(())
    }

    fn row(&mut self) -> (Table, Key) {
        let table = TABLES[self.rng.below(3) as usize];
        (table, Key::new(self.rng.below(300), self.rng.below(2), 0))
    }

    pub fn publish(&mut self) {
        self.tree.publish();
        self.published = self.live.clone();
    }

    pub fn begin_checkpoint(&mut self) -> Result<(), Error> {
        if self.frozen.is_some() {
            let rejected = self.tree.checkpoint(b"");
            assert!(matches!(rejected, Err(Error::CheckpointPending)));
            return Ok(());
        }
        let len = self.rng.below(60) as usize;
        // The metadata is unique, so that it identifies the checkpoint that was found.
        self.live.metadata =
            [&self.rng.next().to_le_bytes(), &*random_bytes(&mut self.rng, len)].concat();
        assert_ne!(self.live.metadata, self.durable.metadata, "the workload has repeated itself");
        // A checkpoint that has found the disk full is written before the next one.
        let unwritten = self.in_flight.clone();
        self.frozen = self.tree.checkpoint(&self.live.metadata)?;
        self.durable = unwritten.unwrap_or_else(|| self.durable.clone());
        self.published = self.live.clone();
        self.in_flight = self.frozen.is_some().then(|| self.live.clone());
        self.sweep_in_flight = std::mem::take(&mut self.adopted);
        Ok(())
    }

    /// Takes the pending checkpoint, to write it. Report the result to [`Run::written`].
    pub fn take_frozen(&mut self) -> Option<Checkpoint> {
        self.frozen.take()
    }

    pub fn end_checkpoint(&mut self) -> Result<(), Error> {
        if let Some(frozen) = self.frozen.take() {
            self.written(frozen.write()?);
        }
        Ok(())
    }

    pub fn written(&mut self, written: CheckpointResult) {
        self.tree.finish_checkpoint(written);
        self.durable = self.in_flight.take().expect("what was frozen");
        assert_eq!(self.tree.checkpoint_metadata(), self.durable.metadata);
    }

    pub fn plan(&mut self) -> Option<Sweep> {
        let from = Key::new(self.rng.below(self.live.last_main() + 2), 0, 0);
        let from = if self.rng.one_in(2) { Key::MIN } else { from };
        let bytes = 1 << (12 + self.rng.below(8));
        self.tree.plan_sweep(from, bytes)
    }

    pub fn sweep(&mut self) {
        if self.swept.is_some() {
            return;
        }
        let Some(sweep) = self.plan() else { return };
        let (start, end) = sweep.range();
        let (modulus, stay) = (1 + self.rng.below(6), self.rng.below(3));
        let keep = |key: Key| (key.main + key.sub) % modulus < stay;
        // These are two of the three combinations that keep every record.
        let repacks = stay == 2 && modulus <= 2;
        let swept = if repacks { sweep.repack() } else { sweep.run(&mut |key, _| keep(key)) };
        let Ok(swept) = swept else { return };
        let removed: Vec<Key> =
            self.live.records.range(start..end).map(|(k, _)| *k).filter(|k| !keep(*k)).collect();
        assert_eq!(swept.removed(), removed.len() as u64);
        self.swept = Some((swept, removed));
    }

    pub fn apply_sweep(&mut self) -> Result<(), Error> {
        let Some((swept, removed)) = self.swept.take() else { return Ok(()) };
        self.tree.apply_sweep(swept)?;
        self.adopted = true;
        for key in removed {
            self.live.records.remove(&key).expect("it is removed once");
        }
        Ok(())
    }

    pub fn check(&mut self) {
        let reader = self.tree.reader();
        let pin = reader.pin();
        self.published.check(&pin, &mut self.rng);
    }

    /// Compares the writer's state, published or not, with the model.
    pub fn check_live(&self) {
        for key in self.live.records.keys() {
            let record = self.tree.record(*key).unwrap().expect("a record that was appended");
            assert!(record.value().unwrap() == &*self.live.records[key].1, "value of {key}");
        }
        for ((table, key), value) in &self.live.rows {
            let found = self.tree.row(Table(*table), *key).unwrap();
            assert_eq!(found.as_deref(), Some(&**value));
        }
    }

    /// Drops the tree and its outstanding jobs, and opens the file again.
    pub fn reopen(self, disk: Arc<dyn Disk>) -> Run {
        self.reopen_with(disk, options())
    }

    pub fn reopen_with(self, disk: Arc<dyn Disk>, options: Options) -> Run {
        let Run { tree, rng, next, durable, big, frozen, .. } = self;
        drop((tree, frozen));
        let (tree, opened) = Tree::open(disk, Path::new(PATH), options).unwrap();
        assert!(!opened.fell_back);
        let next = next.max(tree.last_key().map_or(0, |key| key.main));
        let mut run = Run::new(tree, 0);
        (run.rng, run.next, run.big) = (rng, next, big);
        (run.live, run.published, run.durable) = (durable.clone(), durable.clone(), durable);
        assert_eq!(run.tree.checkpoint_metadata(), run.durable.metadata);
        run
    }
}
