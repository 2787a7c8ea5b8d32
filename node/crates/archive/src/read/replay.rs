//! Reads the state at a position, and the changes between two revisions.

use std::collections::HashMap;
use std::ops::ControlFlow::{Break, Continue};

use aws_lc_rs::digest::{SHA256, digest};
use revd_replica::journal::{MARK_INTERVAL_MS, Record};
use xxhash_rust::xxh3::Xxh3;

use crate::format::Segment;
use crate::{Archive, Change, Error, Position, Tables, Target, Time, Timeline};

/// Receives each key of a state.
type VisitKey<'a> = &'a mut dyn FnMut(Change) -> Result<(), Error>;

/// Stands for a key in memory. Clients choose keys, so the hash must resist collisions.
fn key_hash(key: &[u8]) -> [u8; 16] {
    *digest(&SHA256, key).as_ref().first_chunk().expect("the digest has 32 bytes")
}

impl Timeline {
    /// Visits the keys that exist at `position` and are `wanted`, in the order of their last
    /// changes, and returns the leases and users. Needs about 50 bytes of memory for each wanted
    /// key that has changed since the last base.
    ///
    /// A key and its value share the buffer of their whole file, so copy what you keep.
    ///
    /// # Errors
    /// That of `visit`, or a file cannot be read.
    pub fn read_state(
        &self,
        position: &Position,
        wanted: &dyn Fn(&[u8]) -> bool,
        visit: VisitKey<'_>,
    ) -> Result<Tables, Error> {
        let bases = &self.chains[position.chain].bases;
        let base = bases.iter().rfind(|(node, _)| *node <= position.node);
        self.replay(*base.expect("a chain starts with a base"), position, wanted, visit)
    }

    /// Reads the changes twice: first to count each key's changes, and then to visit its last.
    pub(super) fn replay(
        &self,
        (node, base): (usize, Segment),
        position: &Position,
        wanted: &dyn Fn(&[u8]) -> bool,
        visit: VisitKey<'_>,
    ) -> Result<Tables, Error> {
        let mut later = HashMap::<[u8; 16], u32>::new();
        let cached = &self.archive.with_cache();
        self.read_until(cached, node, position, &mut |record, _| {
            if let Record::Key(change) = record {
                let key = Change::from(*change).kv.key;
                if wanted(&key) {
                    *later.entry(key_hash(&key)).or_default() += 1;
                }
            }
            Ok(())
        })?;
        let mut tables = Tables::default();
        let mut apply = |record, file: &str, is_counted: bool| {
            let Record::Key(change) = record else {
                return tables.apply(record).map_err(|why| Error::corrupt(file, why));
            };
            let change = Change::from(*change);
            let is_last = |count: &mut u32| {
                *count -= u32::from(is_counted);
                *count == 0
            };
            let key = &change.kv.key;
            let is_newest = wanted(key) && later.get_mut(&key_hash(key)).is_none_or(is_last);
            if is_newest && change.is_put { visit(change) } else { Ok(()) }
        };
        self.archive
            .read(&self.name, &[base], &mut |it, file| apply(it, file, false).map(Continue))?;
        self.read_until(cached, node, position, &mut |record, file| apply(record, file, true))?;
        Ok(tables)
    }

    /// Visits the records from the state `node` to `position`.
    fn read_until(
        &self,
        archive: &Archive,
        node: usize,
        position: &Position,
        visit: &mut dyn FnMut(Record, &str) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (whole, rest) = self.chains[position.chain].nodes.split_at(position.node + 1);
        let whole = &whole[node + 1..];
        archive.read(&self.name, whole, &mut |record, file| visit(record, file).map(Continue))?;
        let mut left = position.records;
        archive.read(&self.name, &rest[..usize::from(left > 0)], &mut |record, file| {
            left -= 1;
            visit(record, file).map(|()| if left == 0 { Break(()) } else { Continue(()) })
        })
    }

    /// Visits the changes to keys above the revision `after`, up to and including `last`, each with
    /// the first time that includes it. As with [`Timeline::read_state`], copy what you keep.
    ///
    /// # Errors
    /// [`Error::Unavailable`] unless one span has both revisions; that of `visit`; or a file cannot
    /// be read.
    pub fn read_changes(
        &self,
        after: i64,
        last: i64,
        visit: &mut dyn FnMut(Time, Change) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let chain = self.chains.iter().rfind(|chain| chain.first().revision <= after);
        let chain = chain.ok_or_else(|| self.unavailable(Target::Revision(after)))?;
        if chain.last().revision < last {
            return Err(self.unavailable(Target::Revision(after.max(chain.last().revision + 1))));
        }
        let needed = chain.nodes.windows(2).filter(|pair| {
            let (start, end) = (pair[0].stem.end.revision, pair[1].stem.end.revision);
            start.max(after) < end.min(last)
        });
        let (needed, mut time) = (needed.map(|pair| pair[1]).collect::<Vec<_>>(), 0);
        self.archive.read(&self.name, &needed, &mut |record, _| {
            match record {
                Record::Time(mark) => time = mark + MARK_INTERVAL_MS,
                Record::Key(change) => match Change::from(*change) {
                    change if change.kv.mod_revision > last => return Ok(Break(())),
                    change if change.kv.mod_revision <= after => {}
                    change => visit(Time::from_unix_ms(time), change)?,
                },
                _ => {}
            }
            Ok(Continue(()))
        })
    }
}

/// A hash of a state, which does not depend on the files that it was read from.
#[derive(Default)]
pub(super) struct Fingerprint {
    hash: Xxh3,
    buffer: Vec<u8>,
    pub(super) keys: u64,
}

impl Fingerprint {
    pub(super) fn add_key(&mut self, change: Change) {
        self.keys += 1;
        self.add(&change.into());
    }

    pub(super) fn add_bytes(&mut self, bytes: &[u8]) {
        self.hash.update(bytes);
    }

    fn add(&mut self, record: &Record) {
        self.buffer.clear();
        record.encode(&mut self.buffer);
        self.hash.update(&self.buffer);
    }

    pub(super) fn finish(mut self, tables: &Tables, revision: i64) -> u64 {
        tables.records().for_each(|record| self.add(&record));
        self.hash.update(&revision.to_le_bytes());
        self.hash.digest()
    }
}
