//! Comparisons for [`Txn::when`](crate::Txn::when).
//!
//! A comparison on a range is true if it is true for each key. For a key that does not exist, the
//! version, revisions and lease are 0, and every comparison of the value is false.
//!
//! ```
//! use revd_client::{Keys, Txn, compare};
//!
//! let unchanged = compare::mod_revision(Keys::prefix("config/")).less(42);
//! let txn = Txn::new().when(unchanged).when(compare::value("state").not_equal("locked"));
//! ```

use bytes::Bytes;
use revd_api::etcdserverpb::Compare;
use revd_api::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};

use crate::keys::Keys;

/// The left side of a comparison: a property of one or more keys, such as the version.
#[derive(Clone, Debug)]
#[must_use]
pub struct Property<T> {
    keys: Keys,
    target: CompareTarget,
    operand: fn(T) -> TargetUnion,
}

/// The value.
pub fn value(keys: impl Into<Keys>) -> Property<Bytes> {
    Property { keys: keys.into(), target: CompareTarget::Value, operand: TargetUnion::Value }
}

/// The number of puts since the key was created.
pub fn version(keys: impl Into<Keys>) -> Property<i64> {
    Property { keys: keys.into(), target: CompareTarget::Version, operand: TargetUnion::Version }
}

/// The revision at which the key was created.
pub fn create_revision(keys: impl Into<Keys>) -> Property<i64> {
    let operand = TargetUnion::CreateRevision;
    Property { keys: keys.into(), target: CompareTarget::Create, operand }
}

/// The revision of the last put.
pub fn mod_revision(keys: impl Into<Keys>) -> Property<i64> {
    Property { keys: keys.into(), target: CompareTarget::Mod, operand: TargetUnion::ModRevision }
}

/// The id of the lease, or 0.
pub fn lease(keys: impl Into<Keys>) -> Property<i64> {
    Property { keys: keys.into(), target: CompareTarget::Lease, operand: TargetUnion::Lease }
}

impl<T> Property<T> {
    /// True if the property equals `operand`.
    pub fn equal(self, operand: impl Into<T>) -> Compare {
        self.is(CompareResult::Equal, operand)
    }

    /// True if the property differs from `operand`.
    pub fn not_equal(self, operand: impl Into<T>) -> Compare {
        self.is(CompareResult::NotEqual, operand)
    }

    /// True if the property is less than `operand`.
    pub fn less(self, operand: impl Into<T>) -> Compare {
        self.is(CompareResult::Less, operand)
    }

    /// True if the property is greater than `operand`.
    pub fn greater(self, operand: impl Into<T>) -> Compare {
        self.is(CompareResult::Greater, operand)
    }

    /// Compares with an operator that is chosen at run time.
    pub fn is(self, operator: CompareResult, operand: impl Into<T>) -> Compare {
        let Keys { key, range_end } = self.keys;
        let target_union = Some((self.operand)(operand.into()));
        Compare {
            result: operator.into(),
            target: self.target.into(),
            key,
            range_end,
            target_union,
        }
    }
}
