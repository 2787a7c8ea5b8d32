//! Request types, and the validation that needs no store.
//!
//! Requests are plain structs with [`Bytes`] fields, independent of protobuf. Unknown enum values
//! from clients (sort options, compare targets) are preserved: etcd runs its checks in a fixed
//! order, so rejecting such a value while converting from protobuf could report the wrong error. In
//! a comparison, etcd never rejects an unknown value.
//!
//! The constructors set the fields that nearly every request needs. Use struct update syntax for
//! the rest: `Range { limit: 10, ..Range::new("fruit") }`.

use bytes::Bytes;

use crate::error::Invalid;
use crate::interval::Interval;
use crate::key_value::{LeaseId, Revision};
use crate::record::check_len;

/// The sort order of a range response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortOrder {
    /// No order requested: ascending by key. With another sort target: ascending by that target.
    #[default]
    None,
    /// Ascending.
    Ascend,
    /// Descending.
    Descend,
    /// An unknown value; [`Range::check`] rejects it.
    Unknown(i32),
}

impl From<i32> for SortOrder {
    fn from(number: i32) -> Self {
        match number {
            0 => Self::None,
            1 => Self::Ascend,
            2 => Self::Descend,
            unknown => Self::Unknown(unknown),
        }
    }
}

/// The field by which a range response is sorted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SortTarget {
    /// The key.
    #[default]
    Key,
    /// The version.
    Version,
    /// The create revision.
    Create,
    /// The mod revision.
    Mod,
    /// The value.
    Value,
    /// An unknown value; [`Range::check`] rejects it.
    Unknown(i32),
}

impl From<i32> for SortTarget {
    fn from(number: i32) -> Self {
        match number {
            0 => Self::Key,
            1 => Self::Version,
            2 => Self::Create,
            3 => Self::Mod,
            4 => Self::Value,
            unknown => Self::Unknown(unknown),
        }
    }
}

/// A read of one key or of a range of keys, at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Range {
    /// The first key.
    pub key: Bytes,
    /// See [`Interval`].
    pub range_end: Bytes,
    /// The maximum number of records to return; 0 or less means all.
    pub limit: i64,
    /// The revision to read at; 0 or less means the newest.
    pub revision: i64,
    /// The order of the records.
    pub sort_order: SortOrder,
    /// The field by which the records are sorted.
    pub sort_target: SortTarget,
    /// The caller accepts the local state of a replica. This has no effect in this crate.
    pub serializable: bool,
    /// Return the keys without their values.
    pub keys_only: bool,
    /// Return only the number of keys.
    pub count_only: bool,
    /// The lowest mod revision to return; 0 means no limit.
    pub min_mod_revision: i64,
    /// The highest mod revision to return; 0 means no limit.
    pub max_mod_revision: i64,
    /// The lowest create revision to return; 0 means no limit.
    pub min_create_revision: i64,
    /// The highest create revision to return; 0 means no limit.
    pub max_create_revision: i64,
}

impl Range {
    /// Reads one key, or all keys of an [`Interval`], at the newest revision.
    #[must_use]
    pub fn new(keys: impl Into<Interval>) -> Self {
        let (key, range_end) = keys.into().into_request();
        Self { key, range_end, ..Self::default() }
    }

    /// The keys to read.
    #[must_use]
    pub fn interval(&self) -> Interval {
        Interval::new(&self.key, &self.range_end)
    }

    /// Validates the request without a store: first the key, then sort order and target.
    ///
    /// # Errors
    /// [`Invalid::EmptyKey`] or [`Invalid::SortOption`].
    pub fn check(&self) -> Result<(), Invalid> {
        check_key(&self.key)?;
        if matches!(self.sort_order, SortOrder::Unknown(_))
            || matches!(self.sort_target, SortTarget::Unknown(_))
        {
            return Err(Invalid::SortOption);
        }
        Ok(())
    }

    /// Whether any revision filter is set.
    #[must_use]
    pub fn has_filters(&self) -> bool {
        self.min_mod_revision != 0
            || self.max_mod_revision != 0
            || self.min_create_revision != 0
            || self.max_create_revision != 0
    }
}

/// A write of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Put {
    /// The key.
    pub key: Bytes,
    /// The new value.
    pub value: Bytes,
    /// The lease for the key; 0 for none.
    pub lease: i64,
    /// Return the previous version.
    pub prev_kv: bool,
    /// Keep the value; the key must exist.
    pub ignore_value: bool,
    /// Keep the lease; the key must exist.
    pub ignore_lease: bool,
}

impl Put {
    /// Writes a key without a lease.
    #[must_use]
    pub fn new(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Self {
        Self { key: key.into(), value: value.into(), ..Self::default() }
    }

    /// Validates the request without a store.
    ///
    /// # Errors
    /// [`Invalid::EmptyKey`], [`Invalid::ValueProvided`], [`Invalid::LeaseProvided`] or
    /// [`Invalid::TooLarge`].
    pub fn check(&self) -> Result<(), Invalid> {
        self.check_form()?;
        check_len(&self.key, &self.value).map(drop).map_err(|_| Invalid::TooLarge)
    }

    /// Like [`Put::check`], without the size check, which the store does when it reserves space.
    pub(crate) fn check_form(&self) -> Result<(), Invalid> {
        check_key(&self.key)?;
        if self.ignore_value && !self.value.is_empty() {
            return Err(Invalid::ValueProvided);
        }
        if self.ignore_lease && self.lease != 0 {
            return Err(Invalid::LeaseProvided);
        }
        Ok(())
    }
}

/// A deletion of one key or a range of keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteRange {
    /// The first key.
    pub key: Bytes,
    /// See [`Interval`].
    pub range_end: Bytes,
    /// Return the previous versions.
    pub prev_kv: bool,
}

impl DeleteRange {
    /// Deletes one key, or all keys of an [`Interval`].
    #[must_use]
    pub fn new(keys: impl Into<Interval>) -> Self {
        let (key, range_end) = keys.into().into_request();
        Self { key, range_end, prev_kv: false }
    }

    /// The keys to delete.
    #[must_use]
    pub fn interval(&self) -> Interval {
        Interval::new(&self.key, &self.range_end)
    }

    /// Validates the request without a store.
    ///
    /// # Errors
    /// [`Invalid::EmptyKey`].
    pub fn check(&self) -> Result<(), Invalid> {
        check_key(&self.key)
    }
}

/// Conditions, and the operations to run if they hold and if they do not.
///
/// ```
/// use revd_mvcc::{Compare, Put, Range, Txn};
///
/// // Puts the key unless it exists, and reads it otherwise.
/// let txn = Txn::new()
///     .when(Compare::missing("fruit"))
///     .then(Put::new("fruit", "pear"))
///     .otherwise(Range::new("fruit"));
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Txn {
    /// The conditions. All of them must hold; an empty list holds.
    pub compare: Vec<Compare>,
    /// The operations to run if the conditions hold, in order.
    pub success: Vec<Op>,
    /// The operations to run otherwise, in order.
    pub failure: Vec<Op>,
}

/// One operation of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Op {
    /// A read.
    Range(Range),
    /// A write.
    Put(Put),
    /// A deletion.
    DeleteRange(DeleteRange),
    /// A nested transaction.
    Txn(Txn),
    /// An empty operation; [`Txn::check`] rejects it.
    Empty,
}

macro_rules! operations {
    ($($request:ident),+) => {
        $(impl From<$request> for Op {
            fn from(request: $request) -> Self {
                Self::$request(request)
            }
        })+
    };
}

operations!(Range, Put, DeleteRange, Txn);

/// A condition on one key, or on every key of a range, in the state before the transaction.
///
/// The constructors accept a key or an [`Interval`], and compare for equality. Chain a method such
/// as [`Compare::less`] to change the operator.
///
/// ```
/// use revd_mvcc::Compare;
///
/// Compare::value("fruit", "pear"); // the value is "pear"
/// Compare::version("fruit", 3).less(); // the key was put once or twice, or does not exist
/// Compare::missing("fruit"); // the key does not exist
/// ```
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compare {
    /// 0 equal, 1 greater, 2 less, 3 not equal. Any other number always holds.
    pub result: i32,
    /// 0 version, 1 create revision, 2 mod revision, 3 value, 4 lease. Any other number compares as
    /// equal.
    pub target: i32,
    /// The key.
    pub key: Bytes,
    /// See [`Interval`].
    pub range_end: Bytes,
    /// The value to compare with. If its type does not match the target, it counts as 0 or empty.
    pub operand: Operand,
}

impl Compare {
    /// Compares the value. Never holds for a missing key.
    #[must_use]
    pub fn value(keys: impl Into<Interval>, value: impl Into<Bytes>) -> Self {
        Self::equal(keys, 3, Operand::Value(value.into()))
    }

    /// Compares the version: 0 for a missing key, 1 after the put that created it.
    #[must_use]
    pub fn version(keys: impl Into<Interval>, version: i64) -> Self {
        Self::equal(keys, 0, Operand::Version(version))
    }

    /// Compares the revision that created the key; 0 for a missing key.
    #[must_use]
    pub fn create_revision(keys: impl Into<Interval>, revision: impl Into<Revision>) -> Self {
        Self::equal(keys, 1, Operand::Create(revision.into().0))
    }

    /// Compares the revision of the last change; 0 for a missing key.
    #[must_use]
    pub fn mod_revision(keys: impl Into<Interval>, revision: impl Into<Revision>) -> Self {
        Self::equal(keys, 2, Operand::Mod(revision.into().0))
    }

    /// Compares the lease; 0 for a key without one, and for a missing key.
    #[must_use]
    pub fn lease(keys: impl Into<Interval>, lease: impl Into<LeaseId>) -> Self {
        Self::equal(keys, 4, Operand::Lease(lease.into().0))
    }

    /// Holds if the key exists; for an interval, if it has any key.
    #[must_use]
    pub fn exists(keys: impl Into<Interval>) -> Self {
        Self::version(keys, 0).not_equal()
    }

    /// Holds if the key does not exist; for an interval, if it has no key.
    #[must_use]
    pub fn missing(keys: impl Into<Interval>) -> Self {
        Self::version(keys, 0)
    }

    /// Changes the operator: holds if the stored value is greater than the operand.
    #[must_use]
    pub fn greater(self) -> Self {
        Self { result: 1, ..self }
    }

    /// Changes the operator: holds if the stored value is less than the operand.
    #[must_use]
    pub fn less(self) -> Self {
        Self { result: 2, ..self }
    }

    /// Changes the operator: holds if the stored value differs from the operand.
    #[must_use]
    pub fn not_equal(self) -> Self {
        Self { result: 3, ..self }
    }

    fn equal(keys: impl Into<Interval>, target: i32, operand: Operand) -> Self {
        let (key, range_end) = keys.into().into_request();
        Self { result: 0, target, key, range_end, operand }
    }

    /// The keys to compare.
    #[must_use]
    pub fn interval(&self) -> Interval {
        Interval::new(&self.key, &self.range_end)
    }
}

/// The value that a [`Compare`] compares with.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Operand {
    /// None was given.
    #[default]
    Unset,
    /// A version.
    Version(i64),
    /// A create revision.
    Create(i64),
    /// A mod revision.
    Mod(i64),
    /// A value.
    Value(Bytes),
    /// A lease.
    Lease(i64),
}

impl Txn {
    /// Creates an empty transaction.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a condition.
    #[must_use]
    pub fn when(mut self, compare: Compare) -> Self {
        self.compare.push(compare);
        self
    }

    /// Adds an operation to run if all conditions hold.
    #[must_use]
    pub fn then(mut self, op: impl Into<Op>) -> Self {
        self.success.push(op.into());
        self
    }

    /// Adds an operation to run if a condition does not hold.
    #[must_use]
    pub fn otherwise(mut self, op: impl Into<Op>) -> Self {
        self.failure.push(op.into());
        self
    }

    /// Validates the request without a store, in etcd's order: counts, keys of the conditions,
    /// operations in `success`, then in `failure`, duplicate keys in `success`, then in `failure`.
    ///
    /// `max_ops` limits the number of conditions and of operations in each branch. A nested
    /// transaction gets only what its parent leaves, so the depth is limited too.
    ///
    /// # Errors
    /// The first [`Invalid`] in that order.
    pub fn check(&self, max_ops: usize) -> Result<(), Invalid> {
        self.check_all(max_ops, Put::check)
    }

    /// Like [`Txn::check`], without limits: the caller enforces the operation count, and the store
    /// checks sizes when it reserves space.
    pub(crate) fn check_form(&self) -> Result<(), Invalid> {
        self.check_all(usize::MAX, Put::check_form)
    }

    fn check_all(&self, max_ops: usize, check_put: CheckPut) -> Result<(), Invalid> {
        self.check_operations(max_ops, check_put)?;
        crate::overlap::check(&self.success)?;
        crate::overlap::check(&self.failure)
    }

    fn check_operations(&self, max_ops: usize, check_put: CheckPut) -> Result<(), Invalid> {
        let largest = self.compare.len().max(self.success.len()).max(self.failure.len());
        let Some(left) = max_ops.checked_sub(largest) else { return Err(Invalid::TooManyOps) };
        for compare in &self.compare {
            check_key(&compare.key)?;
        }
        for op in self.success.iter().chain(&self.failure) {
            match op {
                Op::Range(range) => range.check()?,
                Op::Put(put) => check_put(put)?,
                Op::DeleteRange(delete) => delete.check()?,
                Op::Txn(txn) => txn.check_operations(left, check_put)?,
                Op::Empty => return Err(Invalid::EmptyOperation),
            }
        }
        Ok(())
    }

    /// Whether every operation in both branches is a range. As in etcd, any nested transaction
    /// makes this false, even an empty one.
    #[must_use]
    pub fn is_read_only(&self) -> bool {
        self.ops().all(|op| matches!(op, Op::Range(_)))
    }

    /// Whether a read-only transaction may be served from a replica's local state: every range in
    /// it is serializable. Also true if there is no range.
    #[must_use]
    pub fn is_serializable(&self) -> bool {
        self.ops().all(|op| matches!(op, Op::Range(range) if range.serializable))
    }

    fn ops(&self) -> impl Iterator<Item = &Op> {
        self.success.iter().chain(&self.failure)
    }
}

type CheckPut = fn(&Put) -> Result<(), Invalid>;

pub(crate) fn check_key(key: &[u8]) -> Result<(), Invalid> {
    if key.is_empty() { Err(Invalid::EmptyKey) } else { Ok(()) }
}
