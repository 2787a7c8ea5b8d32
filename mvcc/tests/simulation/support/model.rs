//! The reference model: a list of all versions ever written.
//!
//! The list is append-only, and a power loss truncates it. Every past state of the store can
//! therefore be described by a [`Mark`]: the length of the list, plus the small amount of state
//! that the list does not hold.

use std::collections::BTreeMap;

use bytes::Bytes;
use revd_mvcc::store::{Op, Operand, Rejected, SortOrder, SortTarget};
use revd_mvcc::{Compare, Interval, KeyValue, Put, Range, Txn};

/// One version. `kv` is `None` in a deletion.
#[derive(Clone, Debug)]
pub(crate) struct KeyVersion {
    pub(crate) main: i64,
    pub(crate) key: Bytes,
    pub(crate) kv: Option<KeyValue>,
}

/// A lease: its granted TTL and its last stored remaining TTL, in seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Granted {
    pub(crate) ttl: i64,
    pub(crate) remaining: i64,
}

/// A state of the store.
#[derive(Clone, Debug)]
pub(crate) struct Mark {
    /// The length of the list.
    len: usize,
    pub(crate) revision: i64,
    /// The compaction floor.
    pub(crate) floor: i64,
    pub(crate) leases: BTreeMap<i64, Granted>,
    /// The rows in the application's tables.
    pub(crate) rows: BTreeMap<(u8, u64), Vec<u8>>,
}

/// The list, and the current state.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    pub(crate) written: Vec<KeyVersion>,
    /// For each key, the indexes of its versions in the list.
    positions: BTreeMap<Bytes, Vec<usize>>,
    pub(crate) now: Mark,
}

/// The expected result of a range.
#[derive(Debug, PartialEq)]
pub(crate) struct Found {
    pub(crate) kvs: Vec<KeyValue>,
    pub(crate) more: bool,
    pub(crate) count: i64,
    pub(crate) revision: i64,
}

/// The expected result of one operation in a transaction.
#[derive(Debug, PartialEq)]
pub(crate) enum OpResult {
    Range(Found),
    Put { revision: i64, prev: Option<KeyValue> },
    DeleteRange { revision: i64, prev: Vec<KeyValue> },
    Txn { succeeded: bool, did: Vec<OpResult> },
}

impl Model {
    pub(crate) fn new() -> Self {
        let (leases, rows) = (BTreeMap::new(), BTreeMap::new());
        let now = Mark { len: 0, revision: 1, floor: -1, leases, rows };
        Self { written: Vec::new(), positions: BTreeMap::new(), now }
    }

    /// Removes everything that was written after a mark.
    pub(crate) fn back_to(&mut self, mark: &Mark) {
        for written in self.written.drain(mark.len..) {
            let positions = self.positions.get_mut(&written.key).unwrap();
            positions.pop();
            if positions.is_empty() {
                self.positions.remove(&written.key);
            }
        }
        self.now = mark.clone();
    }

    /// The newest version of a key up to a revision, which may be a deletion.
    pub(crate) fn newest(&self, key: &[u8], main: i64) -> Option<&KeyVersion> {
        self.last(self.positions.get(key)?, main)
    }

    /// The version of a key that is visible at a revision.
    pub(crate) fn at(&self, key: &[u8], main: i64) -> Option<&KeyValue> {
        self.newest(key, main)?.kv.as_ref()
    }

    fn last(&self, positions: &[usize], main: i64) -> Option<&KeyVersion> {
        let count = positions.partition_point(|position| self.written[*position].main <= main);
        positions[..count].last().map(|position| &self.written[*position])
    }

    /// The visible versions of a range at a revision, in ascending order of keys.
    pub(crate) fn state(&self, keys: &Interval, main: i64) -> Vec<&KeyValue> {
        let inside = self.positions.iter().filter(|(key, _)| keys.contains(key));
        inside.filter_map(|(_, positions)| self.last(positions, main)?.kv.as_ref()).collect()
    }

    /// True if the version is no longer in the history, although its revision can be read. This
    /// happens only at the compaction floor: if a revision has written a key twice, only the last
    /// version stays.
    pub(crate) fn is_compacted_away(&self, position: usize, floor: i64) -> bool {
        let this = &self.written[position];
        let later = self.written[position + 1..].iter().take_while(|later| later.main == this.main);
        this.main <= floor && later.into_iter().any(|later| later.key == this.key)
    }

    pub(crate) fn range(&self, mark: &Mark, range: &Range) -> Result<Found, Rejected> {
        if range.revision > mark.revision {
            return Err(Rejected::FutureRevision);
        }
        if range.revision > 0 && range.revision < mark.floor {
            return Err(Rejected::Compacted);
        }
        let at = if range.revision > 0 { range.revision } else { mark.revision };
        Ok(self.find(range, at, mark.revision))
    }

    pub(crate) fn put(&mut self, put: &Put) -> Result<OpResult, Rejected> {
        self.check_put(put)?;
        let main = self.now.revision + 1;
        let did = self.do_put(main, put);
        self.now.revision = main;
        Ok(did)
    }

    fn check_put(&self, put: &Put) -> Result<(), Rejected> {
        if put.lease != 0 && !self.now.leases.contains_key(&put.lease) {
            return Err(Rejected::LeaseNotFound);
        }
        let needs_key = put.ignore_value || put.ignore_lease;
        if needs_key && self.at(&put.key, self.now.revision).is_none() {
            return Err(Rejected::KeyNotFound);
        }
        Ok(())
    }

    fn do_put(&mut self, main: i64, put: &Put) -> OpResult {
        let before = self.at(&put.key, main).cloned();
        let mut kv = KeyValue {
            key: put.key.clone(),
            create_revision: main,
            mod_revision: main,
            version: 1,
            value: put.value.clone(),
            lease: put.lease,
        };
        if let Some(before) = &before {
            kv.create_revision = before.create_revision;
            kv.version = before.version + 1;
            if put.ignore_value {
                kv.value = before.value.clone();
            }
            if put.ignore_lease {
                kv.lease = before.lease;
            }
        }
        self.write(main, put.key.clone(), Some(kv));
        OpResult::Put { revision: main, prev: before.filter(|_| put.prev_kv) }
    }

    /// Executes a standalone range deletion, and returns the deleted versions.
    pub(crate) fn delete_range(&mut self, keys: &Interval) -> Vec<KeyValue> {
        let main = self.now.revision + 1;
        let prev = self.delete(main, keys);
        if !prev.is_empty() {
            self.now.revision = main;
        }
        prev
    }

    fn delete(&mut self, main: i64, keys: &Interval) -> Vec<KeyValue> {
        let prev: Vec<KeyValue> = self.state(keys, main).into_iter().cloned().collect();
        prev.iter().for_each(|kv| self.write(main, kv.key.clone(), None));
        prev
    }

    fn write(&mut self, main: i64, key: Bytes, kv: Option<KeyValue>) {
        self.positions.entry(key.clone()).or_default().push(self.written.len());
        self.written.push(KeyVersion { main, key, kv });
        self.now.len = self.written.len();
    }

    /// The keys of a lease in ascending order.
    pub(crate) fn lease_keys(&self, mark: &Mark, id: i64) -> Vec<Bytes> {
        let newest =
            self.positions.values().filter_map(|positions| self.last(positions, mark.revision));
        let attached = newest.filter_map(|written| written.kv.as_ref()).filter(|kv| kv.lease == id);
        attached.map(|kv| kv.key.clone()).collect()
    }

    pub(crate) fn revoke(&mut self, id: i64) -> Result<i64, Rejected> {
        self.now.leases.remove(&id).ok_or(Rejected::LeaseNotFound)?;
        let main = self.now.revision + 1;
        for key in self.lease_keys(&self.now, id) {
            self.write(main, key, None);
            self.now.revision = main;
        }
        Ok(self.now.revision)
    }

    /// A read-only transaction in an earlier state.
    pub(crate) fn read_txn(
        &self,
        mark: &Mark,
        txn: &Txn,
    ) -> Result<(bool, Vec<OpResult>), Rejected> {
        let path = self.decide(mark.revision, txn);
        let mut did = Vec::new();
        for step in &path.steps {
            let Step::Op(Op::Range(range)) = step else { unreachable!("only ranges read") };
            check_range(mark, range)?;
            let at = if range.revision > 0 { range.revision } else { mark.revision };
            did.push(OpResult::Range(self.find(range, at, mark.revision)));
        }
        Ok((path.succeeded, did))
    }

    pub(crate) fn txn(&mut self, txn: &Txn) -> Result<(i64, bool, Vec<OpResult>), Rejected> {
        let path = self.decide(self.now.revision, txn);
        self.check_path(&path)?;
        let (main, len) = (self.now.revision + 1, self.written.len());
        let did = self.run(main, len, &path);
        if self.written.len() > len {
            self.now.revision = main;
        }
        Ok((self.now.revision, path.succeeded, did))
    }

    fn check_path(&self, path: &Path<'_>) -> Result<(), Rejected> {
        for step in &path.steps {
            match step {
                Step::Nested(path) => self.check_path(path)?,
                Step::Op(Op::Put(put)) => self.check_put(put)?,
                Step::Op(Op::Range(range)) => check_range(&self.now, range)?,
                Step::Op(_) => {}
            }
        }
        Ok(())
    }

    fn run(&mut self, main: i64, len: usize, path: &Path<'_>) -> Vec<OpResult> {
        let mut did = Vec::new();
        for step in &path.steps {
            let op = match step {
                Step::Nested(path) => {
                    let inner = self.run(main, len, path);
                    did.push(OpResult::Txn { succeeded: path.succeeded, did: inner });
                    continue;
                }
                Step::Op(op) => op,
            };
            did.push(match op {
                Op::Range(range) => {
                    let header = self.header(main, len);
                    let at = if range.revision > 0 { range.revision } else { header };
                    OpResult::Range(self.find(range, at, header))
                }
                Op::Put(put) => self.do_put(main, put),
                Op::DeleteRange(delete) => {
                    let mut prev = self.delete(main, &delete.interval());
                    if !delete.prev_kv {
                        prev.iter_mut().for_each(|kv| *kv = KeyValue::default());
                    }
                    OpResult::DeleteRange { revision: self.header(main, len), prev }
                }
                Op::Txn(_) | Op::Empty => unreachable!("made into steps"),
            });
        }
        did
    }

    /// The revision in an inner response header: the new revision once anything has been written.
    fn header(&self, main: i64, len: usize) -> i64 {
        if self.written.len() > len { main } else { main - 1 }
    }

    fn decide<'t>(&self, main: i64, txn: &'t Txn) -> Path<'t> {
        let succeeded = txn.compare.iter().all(|compare| self.holds(main, compare));
        let ops = if succeeded { &txn.success } else { &txn.failure };
        let step = |op: &'t Op| match op {
            Op::Txn(inner) => Step::Nested(self.decide(main, inner)),
            op => Step::Op(op),
        };
        Path { succeeded, steps: ops.iter().map(step).collect() }
    }

    fn holds(&self, main: i64, compare: &Compare) -> bool {
        let matching = self.state(&compare.interval(), main);
        if matching.is_empty() {
            return compare.target != 3 && holds_for(&KeyValue::default(), compare);
        }
        matching.into_iter().all(|kv| holds_for(kv, compare))
    }

    fn find(&self, range: &Range, at: i64, header: i64) -> Found {
        let inside = self.state(&range.interval(), at);
        let count = inside.len() as i64;
        let mut found = Found { kvs: Vec::new(), more: false, count, revision: header };
        if range.count_only {
            return found;
        }
        let mut kvs: Vec<KeyValue> =
            inside.into_iter().filter(|kv| is_within(kv, range)).cloned().collect();
        let limit = if range.limit > 0 { range.limit as usize } else { usize::MAX };
        found.more = kvs.len() > limit;
        if range.sort_order == SortOrder::None && !range.has_filters() {
            kvs.truncate(limit.saturating_add(1));
        }
        let by = |kv: &KeyValue| match range.sort_target {
            SortTarget::Key => (0, kv.key.clone()),
            SortTarget::Version => (kv.version, Bytes::new()),
            SortTarget::Create => (kv.create_revision, Bytes::new()),
            SortTarget::Mod => (kv.mod_revision, Bytes::new()),
            _ => (0, kv.value.clone()),
        };
        if range.sort_order == SortOrder::Descend {
            kvs.sort_by_key(|kv| std::cmp::Reverse(by(kv)));
        } else {
            kvs.sort_by_key(by);
        }
        kvs.truncate(limit);
        for kv in &mut kvs {
            if range.keys_only {
                kv.value = Bytes::new();
            }
        }
        found.kvs = kvs;
        found
    }
}

struct Path<'t> {
    succeeded: bool,
    steps: Vec<Step<'t>>,
}

enum Step<'t> {
    Op(&'t Op),
    Nested(Path<'t>),
}

fn check_range(mark: &Mark, range: &Range) -> Result<(), Rejected> {
    if range.revision > mark.revision {
        return Err(Rejected::FutureRevision);
    }
    if range.revision != 0 && range.revision < mark.floor {
        return Err(Rejected::Compacted);
    }
    Ok(())
}

fn is_within(kv: &KeyValue, range: &Range) -> bool {
    let within = |number: i64, min: i64, max: i64| {
        (min == 0 || number >= min) && (max == 0 || number <= max)
    };
    within(kv.mod_revision, range.min_mod_revision, range.max_mod_revision)
        && within(kv.create_revision, range.min_create_revision, range.max_create_revision)
}

fn holds_for(kv: &KeyValue, compare: &Compare) -> bool {
    let ordering = match &compare.operand {
        Operand::Version(operand) => kv.version.cmp(operand),
        Operand::Create(operand) => kv.create_revision.cmp(operand),
        Operand::Mod(operand) => kv.mod_revision.cmp(operand),
        Operand::Lease(operand) => kv.lease.cmp(operand),
        Operand::Value(operand) => kv.value.cmp(operand),
        Operand::Unset => unreachable!("not made by this test"),
    };
    match compare.result {
        0 => ordering.is_eq(),
        1 => ordering.is_gt(),
        2 => ordering.is_lt(),
        _ => ordering.is_ne(),
    }
}
