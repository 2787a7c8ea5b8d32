//! Branch selection and range validation, shared by write and read-only transactions. Both happen
//! before any operation runs.

use super::{ReadContext, Snapshot, holds};
use crate::error::{Fatal, ReadError, Rejected};
use crate::key_value::Revision;
use crate::request::{Op, Range, Txn};
use crate::response::{OpResponse, TxnResponse};

/// The selected branch of a transaction, and those of its nested transactions.
pub(crate) struct Branch<'t> {
    pub(crate) succeeded: bool,
    pub(crate) ops: &'t [Op],
    /// One branch for each nested transaction in `ops`, in order.
    pub(crate) nested: Vec<Branch<'t>>,
}

/// Evaluates the conditions of a transaction and of its selected nested transactions, all against
/// the state before the transaction.
pub(crate) fn branch<'t>(context: &ReadContext<'_>, txn: &'t Txn) -> Result<Branch<'t>, Fatal> {
    select(txn, &mut |txn| succeeds(context, txn))
}

/// Whether all conditions of a transaction hold.
pub(super) fn succeeds(context: &ReadContext<'_>, txn: &Txn) -> Result<bool, Fatal> {
    for compare in &txn.compare {
        if !holds(context, compare, context.revision as u64)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Selects the branches, with one call of `succeeds` for each transaction that runs.
pub(super) fn select<'t>(
    txn: &'t Txn,
    succeeds: &mut dyn FnMut(&Txn) -> Result<bool, Fatal>,
) -> Result<Branch<'t>, Fatal> {
    let succeeded = succeeds(txn)?;
    let ops = if succeeded { &txn.success } else { &txn.failure };
    let mut nested = Vec::new();
    for op in ops {
        if let Op::Txn(inner) = op {
            nested.push(select(inner, succeeds)?);
        }
    }
    Ok(Branch { succeeded, ops, nested })
}

pub(crate) fn check_range(range: &Range, revision: i64, compacted: i64) -> Result<(), Rejected> {
    match range.revision {
        wanted if wanted > revision => Err(Rejected::FutureRevision),
        wanted if wanted != 0 && wanted < compacted => Err(Rejected::Compacted),
        _ => Ok(()),
    }
}

/// Checks that no selected range reads a future or compacted revision.
pub(crate) fn check_ranges(branch: &Branch<'_>, state: &Snapshot) -> Result<(), Rejected> {
    let mut nested = branch.nested.iter();
    for op in branch.ops {
        match op {
            Op::Range(range) if state.gaps.contains(range.revision) => {
                return Err(Rejected::Compacted);
            }
            Op::Range(range) => check_range(range, state.revision, state.compacted)?,
            Op::Txn(_) => {
                let inner = nested.next().expect("every nested txn has a selected branch");
                check_ranges(inner, state)?;
            }
            _ => {}
        }
    }
    Ok(())
}

/// The revision at which a validated range in a transaction reads.
pub(crate) fn revision_of(range: &Range, newest: i64) -> u64 {
    if range.revision > 0 { range.revision as u64 } else { newest as u64 }
}

/// The oldest revision that a read-only transaction may read.
pub(super) fn oldest_revision(txn: &Txn, newest: i64) -> u64 {
    let of = |op: &Op| match op {
        Op::Range(range) => revision_of(range, newest),
        _ => newest as u64,
    };
    txn.success.iter().chain(&txn.failure).map(of).min().unwrap_or(newest as u64)
}

pub(super) fn read_only(
    context: &ReadContext<'_>,
    state: &Snapshot,
    txn: &Txn,
) -> Result<TxnResponse, ReadError> {
    let branch = branch(context, txn)?;
    check_ranges(&branch, state)?;
    let mut responses = Vec::with_capacity(branch.ops.len());
    for op in branch.ops {
        if let Op::Range(range) = op {
            let at = revision_of(range, context.revision);
            responses.push(OpResponse::Range(context.range(range, at)?));
        }
    }
    Ok(TxnResponse { revision: Revision(context.revision), succeeded: branch.succeeded, responses })
}
