//! Applies lease commands: grant, revoke, expire and checkpoint.

use revd_mvcc::{self as mvcc, LeaseId};

use crate::command::entry::Author;
use crate::command::{Rejected, Response};
use crate::error::Fatal;
use crate::planted::{Bug, planted};
use crate::state::machine::{ApplyResult, LeaseChange, Machine};

type Done = Result<Result<Response, Rejected>, Fatal>;

pub(super) fn grant(
    machine: &mut Machine,
    id: i64,
    ttl: i64,
    author: &Author,
    result: &mut ApplyResult,
) -> Done {
    if planted(Bug::GrantBeforeWrite) {
        result.leases.push(LeaseChange::Granted { id, ttl });
    }
    let has_owner = !author.user.is_empty();
    if has_owner {
        machine.reserve_owner(&author.user)?;
    }
    let done = machine.store.grant(LeaseId(id), ttl)?;
    if done.is_ok() && !planted(Bug::GrantBeforeWrite) {
        result.leases.push(LeaseChange::Granted { id, ttl });
    }
    if done.is_ok() && has_owner {
        machine.add_owner(id, &author.user)?;
    }
    Ok(done.map(|_| Response::Granted { id, ttl }).map_err(Rejected::KeySpace))
}

pub(super) fn revoke(machine: &mut Machine, id: i64, result: &mut ApplyResult) -> Done {
    let done = machine.store.revoke(LeaseId(id))?;
    if done.is_ok() {
        result.leases.push(LeaseChange::Revoked { id });
    }
    Ok(done.map(|_| Response::Revoked).map_err(Rejected::KeySpace))
}

/// Removes an expired lease, but only in the term of the proposing leader. It is not an error if a
/// client has revoked the lease meanwhile.
pub(super) fn expire(
    machine: &mut Machine,
    id: i64,
    is_same_term: bool,
    result: &mut ApplyResult,
) -> Done {
    if !is_same_term {
        return Ok(Ok(Response::Done));
    }
    match revoke(machine, id, result)? {
        Err(Rejected::KeySpace(mvcc::store::Rejected::LeaseNotFound)) => Ok(Ok(Response::Done)),
        other => Ok(other),
    }
}

/// Records remaining TTLs, but only in the term of the proposing leader. Leases that no longer
/// exist are skipped.
pub(super) fn checkpoint(
    machine: &mut Machine,
    remaining: &[(i64, i64)],
    is_same_term: bool,
    result: &mut ApplyResult,
) -> Done {
    if !is_same_term {
        return Ok(Ok(Response::Done));
    }
    if !planted(Bug::CheckpointBeforeReserve) {
        machine.store.reserve_leases(remaining.iter().map(|&(id, _)| LeaseId(id)))?;
    }
    for &(id, remaining) in remaining {
        if machine.store.set_remaining_ttl(LeaseId(id), remaining)?.is_ok() {
            result.leases.push(LeaseChange::Checkpointed { id, remaining });
        }
    }
    Ok(Ok(Response::Done))
}
