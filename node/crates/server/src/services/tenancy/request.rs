//! What a request costs before it starts, and which limits apply to it.

use std::any::Any;

use revd_api::etcdserverpb::request_op::Request as Operation;
use revd_api::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest};
use revd_mvcc::internal::work::UNIT_BYTES;

use crate::auth::{AccessLevel, MethodInfo};

/// Which of a user's limits apply to a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Limited {
    /// Renewals, probes, deletions, logins and administration. Locks and elections are limited
    /// through the calls that they make.
    Never,
    /// Only that of connections, because a delay would also hold up progress requests.
    Connection,
    /// That of connections, and that of work.
    Always,
}

#[derive(Debug, Default)]
pub(super) struct Summary<'a> {
    /// The first key that it names.
    pub(super) key: Option<&'a [u8]>,
    /// The keys and values of its puts.
    pub(super) written_bytes: u64,
    operations: u64,
    deletes: bool,
    /// Whether it reads or compares a range of keys.
    scans: bool,
}

impl<'a> Summary<'a> {
    pub(super) fn of(request: &'a dyn Any) -> Self {
        let mut summary = Self::default();
        if let Some(range) = request.downcast_ref::<RangeRequest>() {
            summary.add(&range.key, 0);
        } else if let Some(put) = request.downcast_ref::<PutRequest>() {
            summary.add(&put.key, put.key.len() + put.value.len());
        } else if let Some(txn) = request.downcast_ref::<TxnRequest>() {
            summary.add_txn(txn);
        } else if let Some(delete) = request.downcast_ref::<DeleteRangeRequest>() {
            summary.add(&delete.key, 0);
        }
        summary
    }

    fn add(&mut self, key: &'a [u8], written_bytes: usize) {
        self.key.get_or_insert(key);
        self.written_bytes += written_bytes as u64;
        self.operations += 1;
    }

    /// Counts both branches, because only applying selects one.
    fn add_txn(&mut self, txn: &'a TxnRequest) {
        for compare in &txn.compare {
            self.scans |= !compare.range_end.is_empty();
            self.add(&compare.key, 0);
        }
        for operation in txn.success.iter().chain(&txn.failure).flat_map(|it| &it.request) {
            match operation {
                Operation::RequestRange(range) => {
                    self.scans |= !range.range_end.is_empty();
                    self.add(&range.key, 0);
                }
                Operation::RequestPut(put) => self.add(&put.key, put.key.len() + put.value.len()),
                Operation::RequestTxn(nested) => self.add_txn(nested),
                Operation::RequestDeleteRange(delete) => {
                    self.deletes = true;
                    self.add(&delete.key, 0);
                }
            }
        }
    }

    /// The work that is known in advance.
    pub(super) fn units(&self) -> u64 {
        self.operations.max(1) + self.written_bytes / UNIT_BYTES as u64
    }

    pub(super) fn limited(&self, method: &MethodInfo) -> Limited {
        match method.name {
            "Txn" if self.deletes && self.written_bytes == 0 && !self.scans => Limited::Never,
            "Range" | "Put" | "Txn" | "RangeStream" => Limited::Always,
            "LeaseGrant" | "LeaseTimeToLive" | "LeaseLeases" => Limited::Always,
            // The health service has a method of this name too.
            "Watch" if method.level == AccessLevel::Keys => Limited::Connection,
            _ => Limited::Never,
        }
    }
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb::RequestOp;

    use super::*;

    #[test]
    fn a_deletion_exempts_a_transaction_only_if_that_reads_single_keys() {
        let is_exempt = |range_end: &'static str| {
            let range = RangeRequest { range_end: range_end.into(), ..RangeRequest::default() };
            let delete = Operation::RequestDeleteRange(DeleteRangeRequest::default());
            let success = [delete, Operation::RequestRange(range)];
            let success = success.map(|it| RequestOp { request: Some(it) }).into();
            let method = MethodInfo { name: "Txn", level: AccessLevel::Keys };
            Summary::of(&TxnRequest { success, ..TxnRequest::default() }).limited(&method)
                == Limited::Never
        };
        assert_eq!(["", "z"].map(is_exempt), [true, false]);
    }
}
