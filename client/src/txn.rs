use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::request_op::Request;

use crate::call::Mode;
use crate::compare;

/// A transaction: comparisons, what is done if all of them hold, and what is done otherwise.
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
    /// Does nothing yet.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Compares something first.
    #[must_use]
    pub fn when(mut self, compare: pb::Compare) -> Self {
        self.0.compare.push(compare);
        self
    }

    /// Does this if all comparisons hold.
    #[must_use]
    pub fn then(mut self, operation: impl Operation) -> Self {
        self.0.success.push(operation.into_request());
        self
    }

    /// Does this if a comparison does not hold.
    #[must_use]
    pub fn otherwise(mut self, operation: impl Operation) -> Self {
        self.0.failure.push(operation.into_request());
        self
    }

    /// A transaction that only reads can be repeated. It needs no leader if it has reads and all of
    /// them are serializable.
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

/// What a transaction can do: a range, a put, a deletion, another transaction.
pub trait Operation {
    /// The operation as a part of a transaction.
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

/// Holds if the key was created at this revision; at 0, if there is no such key.
pub fn is_created_at(key: impl Into<Bytes>, revision: i64) -> pb::Compare {
    compare::create_revision(key.into()).equal(revision)
}

/// Holds if the key was changed last at this revision.
pub(crate) fn is_changed_at(key: Bytes, revision: i64) -> pb::Compare {
    compare::mod_revision(key).equal(revision)
}

/// Holds if the key has this value.
pub fn is_value(key: impl Into<Bytes>, value: impl Into<Bytes>) -> pb::Compare {
    compare::value(key.into()).equal(value)
}
