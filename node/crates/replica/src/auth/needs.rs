//! The permissions that a request requires: which keys it reads and writes.

use std::convert::Infallible;

use bytes::Bytes;
use revd_mvcc::store::{Fatal, Op, ReadError};
use revd_mvcc::{Compare, DeleteRange, LeaseId, Put, Range, Store, Txn, View};

use crate::planted::{Bug, planted};

/// One required permission. `key` and `range_end` have the same meaning as in the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Need<'a> {
    /// Read access to a key range.
    Read {
        /// The first key.
        key: &'a [u8],
        /// The end of the range.
        range_end: &'a [u8],
    },
    /// Write access to a key range.
    Write {
        /// The first key.
        key: &'a [u8],
        /// The end of the range.
        range_end: &'a [u8],
    },
    /// Read access to all keys of a lease.
    ReadLeased(i64),
    /// Write access to all keys of a lease.
    WriteLeased(i64),
}

/// A request that accesses keys.
pub trait Needs {
    /// Calls `visit` with each required permission, in the order in which etcd checks them. Stops
    /// and returns false as soon as `visit` returns false.
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool;
}

/// A callback that receives the position and name of each key of a lease, and returns whether to
/// continue.
pub type LeaseVisitor<'a> = &'a mut dyn FnMut((u64, u64), &[u8]) -> bool;

/// Looks up the keys attached to a lease. An unknown lease has none.
pub trait LeaseKeys {
    /// Why the keys cannot be read.
    type Error;

    /// Returns the keys of lease `id`.
    ///
    /// # Errors
    /// See [`LeaseKeys::Error`].
    fn keys(&self, id: i64) -> Result<Vec<Bytes>, Self::Error>;

    /// Visits the keys as [`Store::visit_lease_keys`] does. [`Auth::check`](super::Auth::check)
    /// caches the positions, so one `Auth` must only see positions from one key space. By default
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

/// For requests that involve no lease.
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

/// Lets a single permission be checked like a request.
impl Needs for Need<'_> {
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        visit(*self)
    }
}

impl Needs for Range {
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        visit(Need::Read { key: &self.key, range_end: &self.range_end })
    }
}

impl Needs for Put {
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        visit(Need::Write { key: &self.key, range_end: b"" })
            && (self.lease == 0 || visit(Need::WriteLeased(self.lease)))
            && (!self.prev_kv || visit(Need::Read { key: &self.key, range_end: b"" }))
    }
}

impl Needs for DeleteRange {
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        let (key, range_end) = (&self.key[..], &self.range_end[..]);
        visit(Need::Write { key, range_end })
            && (!self.prev_kv || visit(Need::Read { key, range_end }))
    }
}

impl Needs for Compare {
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        visit(Need::Read { key: &self.key, range_end: &self.range_end })
    }
}

impl Needs for Op {
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        match self {
            Self::Range(range) => range.each(visit),
            Self::Put(put) => put.each(visit),
            Self::DeleteRange(delete) => delete.each(visit),
            Self::Txn(txn) => planted(Bug::SkipNested) || txn.each(visit),
            Self::Empty => true,
        }
    }
}

/// Both branches are checked, since the choice of branch reveals information about the keys.
impl Needs for Txn {
    fn each(&self, visit: &mut dyn FnMut(Need<'_>) -> bool) -> bool {
        self.compare.iter().all(|compare| compare.each(visit))
            && self.success.iter().chain(&self.failure).all(|op| op.each(visit))
    }
}
