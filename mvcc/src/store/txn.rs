//! Execution of write transactions.
//!
//! First the conditions select the branches, then all selected operations are validated, then they
//! run. Conditions and validation see the state before the transaction. No operation can therefore
//! be rejected after the first one has run, and a transaction is atomic without rollback.

use super::reads::Reads;
use super::write::PendingRevision;
use super::{Outcome, Store};
use crate::error::{Fatal, Rejected};
use crate::key_value::Revision;
use crate::request::{Op, Txn};
use crate::response::{OpResponse, RangeResponse, TxnResponse};
use crate::view::{self, Branch, DeferredReads, Read};

/// Takes the rejection of the first invalid put of the last rejected transaction, even if a range
/// came before it. Releases up to 0.1.4 returned that one, so a replica's state hash covers it.
pub fn take_put_rejection(store: &mut Store) -> Option<Rejected> {
    store.put_rejection.take()
}

impl Store {
    /// Runs a transaction. It may be read-only, although [`View::txn`](crate::View::txn) can run
    /// those on any thread.
    ///
    /// Rejected with [`Rejected::Invalid`] for the errors of [`Txn::check`], except the operation
    /// limit, which the caller enforces. Also rejected if a selected operation has an unknown
    /// lease, needs a missing key because of an `ignore_*` flag, or has a revision that cannot be
    /// read. No operation runs in these cases.
    ///
    /// # Errors
    /// [`Fatal::Full`], [`Fatal::TooLarge`]: nothing was changed. After any other [`Fatal`] the
    /// store must no longer be used.
    pub fn txn(&mut self, txn: &Txn) -> Outcome<TxnResponse> {
        let result = self.run_txn(txn)?;
        self.run_reads(result, OpResponse::Txn, |op| {
            if let OpResponse::Txn(response) = op { Some(response) } else { None }
        })
    }

    /// Like [`Store::txn`], but defers reading ranges and previous versions. Time and memory do not
    /// depend on how much these would return.
    ///
    /// # Errors
    /// As [`Store::txn`].
    pub fn txn_deferred(&mut self, txn: &Txn) -> Outcome<(TxnResponse, Option<DeferredReads>)> {
        Ok(self.run_txn(txn)?.map(|(response, reads)| (response, self.defer_reads(reads))))
    }

    fn run_txn(&mut self, txn: &Txn) -> Outcome<(TxnResponse, Vec<Read>)> {
        self.poison_on_error(|store| {
            if let Err(invalid) = txn.check_form() {
                return Ok(Err(invalid.into()));
            }
            let known = store.prefetched.take().and_then(|it| it.branch(txn, store.revision));
            let branch = known.map_or_else(|| view::branch(&store.read_context(), txn), Ok)?;
            if let Err(rejected) = store.check_branch(&branch) {
                return Ok(Err(rejected));
            }
            store.admit_branch(&branch)?;
            let (mut pending, mut reads) = (store.begin(), Reads::default());
            let responses = store.run(&mut pending, &mut reads, &branch)?;
            store.finish(&pending);
            let revision = pending.revision();
            let response = TxnResponse { revision, succeeded: branch.succeeded, responses };
            Ok(Ok((response, store.finish_reads(&pending, reads))))
        })
    }

    /// Returns the rejection of the first operation that cannot run.
    fn check_branch(&mut self, branch: &Branch<'_>) -> Result<(), Rejected> {
        let Err(first) = self.check_ops(branch, true) else { return self.check_quotas(branch) };
        self.put_rejection = self.check_ops(branch, false).err();
        Err(first)
    }

    fn check_ops(&self, branch: &Branch<'_>, with_ranges: bool) -> Result<(), Rejected> {
        let mut nested = branch.nested.iter();
        branch.ops.iter().try_for_each(|op| match op {
            Op::Put(put) => self.check_put(put),
            Op::Range(range) if with_ranges => {
                view::check_range(range, self.revision, self.compaction.floor)
            }
            Op::Txn(_) => self.check_ops(next_branch(&mut nested), with_ranges),
            _ => Ok(()),
        })
    }

    fn run(
        &mut self,
        pending: &mut PendingRevision,
        reads: &mut Reads,
        branch: &Branch<'_>,
    ) -> Result<Vec<OpResponse>, Fatal> {
        let mut responses = Vec::with_capacity(branch.ops.len());
        let mut nested = branch.nested.iter();
        for op in branch.ops {
            responses.push(match op {
                Op::Range(range) => {
                    self.record_read(pending, reads, range.clone());
                    OpResponse::Range(RangeResponse {
                        revision: pending.revision(),
                        ..RangeResponse::default()
                    })
                }
                Op::Put(put) => OpResponse::Put(self.apply_put(pending, reads, put)?),
                Op::DeleteRange(delete) => {
                    OpResponse::Deleted(self.apply_delete(pending, reads, delete)?)
                }
                Op::Txn(_) => {
                    OpResponse::Txn(self.run_nested(pending, reads, next_branch(&mut nested))?)
                }
                // Already rejected by `check_form`.
                Op::Empty => continue,
            });
            if !matches!(op, Op::Txn(_)) {
                reads.next_operation();
            }
        }
        Ok(responses)
    }

    /// As in etcd, a nested transaction shares its parent's revision, and has an empty response
    /// header.
    fn run_nested(
        &mut self,
        pending: &mut PendingRevision,
        reads: &mut Reads,
        branch: &Branch<'_>,
    ) -> Result<TxnResponse, Fatal> {
        let responses = self.run(pending, reads, branch)?;
        Ok(TxnResponse { revision: Revision(0), succeeded: branch.succeeded, responses })
    }
}

fn next_branch<'b, 't>(nested: &mut impl Iterator<Item = &'b Branch<'t>>) -> &'b Branch<'t>
where
    't: 'b,
{
    nested.next().expect("every nested txn has a selected branch")
}
