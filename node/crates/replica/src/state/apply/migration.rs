//! Applies live migration steps, and rejects other writes while a migration is running.

use revd_btree::internal::row_space;

use super::{auth, changes_keys_or_leases};
use crate::command::{Command, Rejected, Response};
use crate::error::Fatal;
use crate::migration::state::MigrationState;
use crate::migration::step::{self, Batch, Follow};
use crate::planted::{Bug, planted};
use crate::state::machine::{ApplyResult, LeaseChange, Machine};

type Done = Result<Result<Response, Rejected>, Fatal>;

/// Rejects a command that would change data that the source cluster owns.
pub(super) fn check(machine: &Machine, command: &Command) -> Result<(), Rejected> {
    let is_owned_by_source = match command {
        Command::Migration(_) | Command::MigrationState(_) => false,
        // The outcome enters the state hash, so it must be the same as in earlier releases.
        Command::TokenKey(_) | Command::Downgrade(_) | Command::Noop => true,
        Command::LeaseCheckpoint { .. } | Command::Auth(_) => true,
        command => changes_keys_or_leases(command),
    };
    match machine.members.source() {
        Some(_) if is_owned_by_source => Err(Rejected::Following),
        _ => Ok(()),
    }
}

/// Applies a step that was committed in `term`.
pub(super) fn step(
    machine: &mut Machine,
    step: &Follow,
    term: u64,
    result: &mut ApplyResult,
) -> Done {
    let source = machine.members.source();
    match step {
        Follow::Begin { source: new } => match source {
            None => {
                reset_lease_checkpoints(machine, new, result)?;
                machine.members.follow(&mut machine.store, Some(new.clone()))?;
                result.leases.push(LeaseChange::Stopped);
                result.cluster_changed = true;
                Ok(Ok(Response::Done))
            }
            Some(source) if source == new => Ok(Ok(Response::Done)),
            Some(_) => Ok(Err(Rejected::Following)),
        },
        _ if source.is_none() => Ok(Err(Rejected::NotFollowing)),
        Follow::Batch(batch) => apply_batch(machine, batch, result),
        Follow::Account { after, change } => match machine.auth.revision() == *after {
            true => auth::change(machine, change),
            false => Ok(Err(Rejected::Overtaken)),
        },
        Follow::EndIn { term: at } if *at != term => Ok(Err(Rejected::Overtaken)),
        Follow::End | Follow::EndIn { .. } => {
            step::drop_parts(&mut machine.store)?;
            machine.members.follow(&mut machine.store, None)?;
            result.leases.push(LeaseChange::Resumed);
            result.cluster_changed = true;
            Ok(Ok(Response::Done))
        }
    }
}

/// Stores the next migration state. The first state starts the migration.
pub(super) fn store_state(
    machine: &mut Machine,
    state: &MigrationState,
    result: &mut ApplyResult,
) -> Done {
    let is_next = state.sequence == machine.members.migration().map_or(0, |last| last.sequence) + 1;
    if !is_next || machine.members.has_followed() || machine.has_own_data() {
        return Ok(Err(Rejected::Overtaken));
    }
    machine.members.set_migration(&mut machine.store, state.clone())?;
    result.leases.push(LeaseChange::Stopped);
    result.cluster_changed = true;
    Ok(Ok(Response::Done))
}

/// Resets all lease checkpoints, so that leases have their full TTL after cutover.
fn reset_lease_checkpoints(
    machine: &mut Machine,
    source: &str,
    result: &mut ApplyResult,
) -> Result<(), Fatal> {
    let leases = machine.store.leases().filter(|(_, lease)| lease.remaining > 0);
    let leases: Vec<_> = leases.map(|(id, _)| id).collect();
    // Reserve first, so that all leases change or none does: the state hash counts them.
    machine.store.reserve_leases(leases.iter().copied())?;
    // For the row that names the source cluster.
    machine.store.admit_rows(row_space(source.len()))?;
    for id in leases {
        if machine.store.set_remaining_ttl(id, 0)?.is_ok() {
            result.leases.push(LeaseChange::Checkpointed { id: id.0, remaining: 0 });
        }
    }
    Ok(())
}

fn apply_batch(machine: &mut Machine, batch: &Batch, result: &mut ApplyResult) -> Done {
    let store = &mut machine.store;
    let is_next = (store.revision().0 == batch.after || planted(Bug::TakeOvertaken))
        && (batch.parts == 0 || step::has_parts(store, batch.parts)?);
    if !is_next {
        return Ok(Err(Rejected::Overtaken));
    }
    if batch.is_part {
        if batch.parts == 0 {
            step::drop_parts(store)?;
        }
        step::store_part(store, batch.parts, &batch.changes)?;
        return Ok(Ok(Response::Done));
    }
    let repeated = if batch.parts == 0 {
        store.apply_replicated(&batch.repeat())?
    } else {
        let mut whole = Batch { changes: step::stored_changes(store)?, ..batch.clone() };
        whole.changes.extend_from_slice(&batch.changes);
        store.apply_replicated(&whole.repeat())?
    };
    if store.revision().0 != batch.after {
        step::drop_parts(store)?;
    }
    Ok(repeated.map_err(Rejected::KeySpace).map(|leases| {
        result.leases.extend(leases.into_iter().map(|lease| match lease {
            revd_mvcc::store::LeaseChange::Granted(id, ttl) => {
                LeaseChange::Granted { id: id.0, ttl }
            }
            revd_mvcc::store::LeaseChange::Gone(id) => LeaseChange::Revoked { id: id.0 },
        }));
        Response::Done
    }))
}
