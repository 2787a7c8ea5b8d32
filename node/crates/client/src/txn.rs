//! A builder for transactions.

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::request_op::Request;

use crate::call::Mode;
use crate::compare;

/// A transaction: comparisons, the operations to run if all are true, and those to run otherwise.
///
/// ```
/// use revd_client::request::{get, put};
/// use revd_client::{Txn, compare};
///
/// // Puts the key unless it exists. Otherwise reads it, and replaces an outdated value.
/// let update = Txn::new().when(compare::value("name").equal("etcd")).then(put("name", "revd"));
/// let txn = Txn::new()
///     .when(compare::version("name").equal(0))
///     .then(put("name", "revd"))
///     .otherwise(get("name"))
///     .otherwise(update);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Txn(pub(crate) pb::TxnRequest);

impl Txn {
    /// Creates an empty transaction.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a comparison.
    #[must_use]
    pub fn when(mut self, compare: pb::Compare) -> Self {
        self.0.compare.push(compare);
        self
    }

    /// Adds an operation that runs if all comparisons are true.
    #[must_use]
    pub fn then(mut self, operation: impl Operation) -> Self {
        self.0.success.push(operation.into_request());
        self
    }

    /// Adds an operation that runs if any comparison is false.
    #[must_use]
    pub fn otherwise(mut self, operation: impl Operation) -> Self {
        self.0.failure.push(operation.into_request());
        self
    }

    /// A read-only transaction is idempotent. It needs no leader if it has reads and all of them
    /// are serializable.
    pub(crate) fn mode(&self) -> Mode {
        let is_serializable = |operation: &pb::RequestOp| match &operation.request {
            Some(Request::RequestRange(range)) => range.serializable,
            _ => false,
        };
        let has_operations = operations(&self.0).next().is_some();
        match writes(&self.0) {
            true => Mode::Write,
            false => Mode::read(!(has_operations && operations(&self.0).all(is_serializable))),
        }
    }
}

fn operations(txn: &pb::TxnRequest) -> impl Iterator<Item = &pb::RequestOp> {
    txn.success.iter().chain(&txn.failure)
}

fn writes(txn: &pb::TxnRequest) -> bool {
    operations(txn).any(|operation| match &operation.request {
        Some(Request::RequestRange(_)) => false,
        Some(Request::RequestTxn(nested)) => writes(nested),
        _ => true,
    })
}

impl From<pb::TxnRequest> for Txn {
    fn from(request: pb::TxnRequest) -> Self {
        Self(request)
    }
}

impl Operation for Txn {
    fn into_request(self) -> pb::RequestOp {
        self.0.into_request()
    }
}

/// An operation in a transaction: a range, a put, a delete, or a nested transaction.
pub trait Operation {
    /// Converts the operation to its protobuf form.
    fn into_request(self) -> pb::RequestOp;
}

macro_rules! operations {
    ($($message:ty => $request:ident;)+) => {
        $(impl Operation for $message {
            fn into_request(self) -> pb::RequestOp {
                pb::RequestOp { request: Some(Request::$request(self)) }
            }
        })+
    };
}

operations! {
    pb::RangeRequest => RequestRange;
    pb::PutRequest => RequestPut;
    pb::DeleteRangeRequest => RequestDeleteRange;
    pb::TxnRequest => RequestTxn;
}

/// A comparison that is true if the key was created at this revision. Revision 0 means that the key
/// does not exist.
pub fn is_created_at(key: impl Into<Bytes>, revision: i64) -> pb::Compare {
    compare::create_revision(key.into()).equal(revision)
}

/// A comparison that is true if the key was last modified at this revision.
pub(crate) fn is_changed_at(key: Bytes, revision: i64) -> pb::Compare {
    compare::mod_revision(key).equal(revision)
}

/// A comparison that is true if the key has this value.
pub fn is_value(key: impl Into<Bytes>, value: impl Into<Bytes>) -> pb::Compare {
    compare::value(key.into()).equal(value)
}
