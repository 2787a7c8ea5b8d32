//! Authorizes commands at apply time, and applies changes to users and roles.

use std::sync::Arc;

use crate::auth::{Change, KeyChange, Need, Refused};
use crate::command::caller::Caller;
use crate::command::entry::Author;
use crate::command::{AlarmAction, CommandResponse, RaftCommand, Rejected};
use crate::error::Fatal;
use crate::planted::{Bug, planted};
use crate::state::machine::Machine;

/// Checks that the author of a command is permitted to run it.
pub(super) fn authorize(
    machine: &Machine,
    author: &Author,
    command: &RaftCommand,
) -> Result<Result<(), Refused>, Fatal> {
    let Machine { auth, store, .. } = machine;
    if !auth.is_enabled() {
        return Ok(Ok(()));
    }
    let caller = Caller::from(author);
    Ok(match command {
        RaftCommand::Put(put) => auth.check(&caller, put, store)?,
        RaftCommand::DeleteRange(delete) => auth.check(&caller, delete, store)?,
        RaftCommand::Txn(txn) => auth.check(&caller, txn, store)?,
        RaftCommand::LeaseRevoke { id } => auth.check(&caller, &Need::WriteLeased(*id), store)?,
        RaftCommand::LeaseGrant { .. } | RaftCommand::Alarm { action: AlarmAction::Get, .. } => {
            auth.check_identity(&caller)
        }
        RaftCommand::Compact { .. }
        | RaftCommand::Alarm { .. }
        | RaftCommand::MemberUpdate { .. }
        | RaftCommand::Membership(_)
        | RaftCommand::Auth(_)
        | RaftCommand::V2(_)
        | RaftCommand::Migration(_)
        | RaftCommand::MigrationState(_) => auth.check_admin(&caller),
        // Only members propose these.
        RaftCommand::LeaseExpire { .. }
        | RaftCommand::LeaseCheckpoint { .. }
        | RaftCommand::Attributes { .. }
        | RaftCommand::ClusterVersion(_)
        | RaftCommand::TokenKey(_)
        | RaftCommand::Downgrade(_)
        | RaftCommand::Noop => Ok(()),
    })
}

pub(super) fn change(
    machine: &mut Machine,
    change: &Change,
) -> Result<Result<CommandResponse, Rejected>, Fatal> {
    let before = Arc::clone(&machine.auth);
    if planted(Bug::AuthBeforeWrite)
        && let Ok(next) = before.after(change)
    {
        machine.auth = Arc::new(next);
    }
    let changed = before.apply(&mut machine.store, change)?;
    Ok(changed.map_err(Rejected::Auth).map(|auth| {
        machine.auth = Arc::new(auth);
        machine.is_auth_new = true;
        CommandResponse::Done
    }))
}

/// Applies a token key change. Always succeeds, as the entry does on releases that ignore it.
pub(super) fn change_keys(
    machine: &mut Machine,
    change: &KeyChange,
) -> Result<Result<CommandResponse, Rejected>, Fatal> {
    // During a downgrade, this discards a change that was proposed just before it was enabled.
    if machine.members.downgrade_target().is_none() {
        machine.auth = Arc::new(machine.auth.apply_key_change(&mut machine.store, change)?);
        machine.is_auth_new = true;
    }
    Ok(Ok(CommandResponse::Done))
}
