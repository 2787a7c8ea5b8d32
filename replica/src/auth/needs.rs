//! Which keys a request reads and writes.

use std::convert::Infallible;

use bytes::Bytes;
use revd_mvcc::{
    Compare, DeleteRange, Fatal, LeaseId, Op, Put, Range, ReadError, Store, Txn, View,
};

use crate::planted::{Bug, planted};

/// One thing that a request needs. Keys and ends of ranges mean what they mean in the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// To read these keys.
    Read {
        /// The first key.
        key: &'a [u8],
        /// The end of the range.
        range_end: &'a [u8],
    },
    /// To write these keys.
    Write {
        /// The first key.
        key: &'a [u8],
        /// The end of the range.
        range_end: &'a [u8],
    },
    /// To read all keys of a lease.
    ReadLeased(i64),
    /// To write all keys of a lease.
    WriteLeased(i64),
}

/// A request on keys.
pub trait Needs {
    /// Calls `judge` with each need, in etcd's order, until it returns false. Returns false then.
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool;
}

/// Gets the position and the name of each key of a lease, and returns whether to continue.
pub type LeaseVisitor<'a> = &'a mut dyn FnMut((u64, u64), &[u8]) -> bool;

/// Finds the keys of a lease; none if there is no such lease.
pub trait LeaseKeys {
    /// Why the keys cannot be read.
    type Error;

    /// The keys.
    ///
    /// # Errors
    /// See [`LeaseKeys::Error`].
    fn keys(&self, id: i64) -> Result<Vec<Bytes>, Self::Error>;

    /// Visits the keys as [`Store::visit_lease_keys`] does. [`Auth::check`](super::Auth::check)
    /// remembers the positions, so one `Auth` must only see positions of one key space. By default
    /// every key has the position (0, 0), and none is skipped.
    ///
    /// # Errors
    /// See [`LeaseKeys::Error`].
    fn visit(&self, id: i64, _from: (u64, u64), each: LeaseVisitor<'_>) -> Result<(), Self::Error> {
        self.keys(id)?.iter().all(|key| each((0, 0), key));
        Ok(())
    }
}

impl LeaseKeys for Store {
    type Error = Fatal;

    fn keys(&self, id: i64) -> Result<Vec<Bytes>, Self::Error> {
        self.lease_keys(LeaseId(id))
    }

    fn visit(&self, id: i64, from: (u64, u64), each: LeaseVisitor<'_>) -> Result<(), Self::Error> {
        self.visit_lease_keys(LeaseId(id), from, each)
    }
}

impl LeaseKeys for View {
    type Error = ReadError;

    fn keys(&self, id: i64) -> Result<Vec<Bytes>, Self::Error> {
        self.lease_keys(LeaseId(id))
    }

    fn visit(&self, id: i64, from: (u64, u64), each: LeaseVisitor<'_>) -> Result<(), Self::Error> {
        self.visit_lease_keys(LeaseId(id), from, each)
    }
}

/// For requests that need no keys of a lease.
impl LeaseKeys for () {
    type Error = Infallible;

    fn keys(&self, _: i64) -> Result<Vec<Bytes>, Infallible> {
        Ok(Vec::new())
    }
}

impl<E, F: Fn(i64) -> Result<Vec<Bytes>, E>> LeaseKeys for F {
    type Error = E;

    fn keys(&self, id: i64) -> Result<Vec<Bytes>, E> {
        self(id)
    }
}

/// A single need is a request, too.
impl Needs for Need<'_> {
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        judge(*self)
    }
}

impl Needs for Range {
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        judge(Need::Read { key: &self.key, range_end: &self.range_end })
    }
}

impl Needs for Put {
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        judge(Need::Write { key: &self.key, range_end: b"" })
            && (self.lease == 0 || judge(Need::WriteLeased(self.lease)))
            && (!self.prev_kv || judge(Need::Read { key: &self.key, range_end: b"" }))
    }
}

impl Needs for DeleteRange {
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        let (key, range_end) = (&self.key[..], &self.range_end[..]);
        judge(Need::Write { key, range_end })
            && (!self.prev_kv || judge(Need::Read { key, range_end }))
    }
}

impl Needs for Compare {
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        judge(Need::Read { key: &self.key, range_end: &self.range_end })
    }
}

impl Needs for Op {
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        match self {
            Self::Range(range) => range.each(judge),
            Self::Put(put) => put.each(judge),
            Self::DeleteRange(delete) => delete.each(judge),
            Self::Txn(txn) => planted(Bug::SkipNested) || txn.each(judge),
            Self::Empty => true,
        }
    }
}

/// The branch that does not run counts, too: whether it runs tells something about the keys.
impl Needs for Txn {
    fn each(&self, judge: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        self.compare.iter().all(|compare| compare.each(judge))
            && self.success.iter().chain(&self.failure).all(|op| op.each(judge))
    }
}
