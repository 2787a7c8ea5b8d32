//! Applies key-value commands: put, delete range, transaction and compaction.

use revd_mvcc as mvcc;

use crate::command::{Rejected, Response};
use crate::error::Fatal;
use crate::state::machine::Machine;

type Done = Result<Result<Response, Rejected>, Fatal>;

pub(super) fn put(machine: &mut Machine, put: &mvcc::Put) -> Done {
    let done = machine.store.put_deferred(put)?;
    machine.counted.puts += 1;
    respond(machine, done, Response::Put)
}

pub(super) fn delete_range(machine: &mut Machine, delete: &mvcc::DeleteRange) -> Done {
    let done = machine.store.delete_range_deferred(delete)?;
    machine.counted.deletes += 1;
    respond(machine, done, Response::Deleted)
}

pub(super) fn txn(machine: &mut Machine, txn: &mvcc::Txn) -> Done {
    let done = machine.store.txn_deferred(txn)?;
    machine.counted.txns += 1;
    if let Ok((done, _)) = &done {
        count(machine, done);
    }
    respond(machine, done, Response::Txn)
}

/// Builds the response without its records, and leaves the deferred reads with the state machine.
fn respond<T>(
    machine: &mut Machine,
    done: Result<(T, Option<mvcc::store::DeferredReads>), mvcc::store::Rejected>,
    respond: fn(T) -> Response,
) -> Done {
    Ok(done.map_err(Rejected::KeySpace).map(|(done, reads)| {
        machine.responses.defer(reads);
        respond(done)
    }))
}

fn count(machine: &mut Machine, done: &mvcc::store::TxnResponse) {
    for response in &done.responses {
        match response {
            mvcc::store::OpResponse::Put(_) => machine.counted.puts += 1,
            mvcc::store::OpResponse::Deleted(_) => machine.counted.deletes += 1,
            mvcc::store::OpResponse::Txn(nested) => count(machine, nested),
            mvcc::store::OpResponse::Range(_) => {}
        }
    }
}

pub(super) fn compact(machine: &mut Machine, revision: i64) -> Done {
    let done = machine.store.compact(revision)?;
    Ok(done.map(|_| Response::Compacted).map_err(Rejected::KeySpace))
}
