//! Authorizes commands at apply time, and applies changes to users and roles.

use std::sync::Arc;

use crate::auth::{Change, KeyChange, Need, Refused};
use crate::command::caller::Caller;
use crate::command::entry::Author;
use crate::command::{AlarmAction, Command, Rejected, Response};
use crate::error::Fatal;
use crate::planted::{Bug, planted};
use crate::state::machine::Machine;

/// Checks that the author of a command is permitted to run it.
pub(super) fn authorize(
    machine: &Machine,
    author: &Author,
    command: &Command,
) -> Result<Result<(), Refused>, Fatal> {
    let Machine { auth, store, .. } = machine;
    if !auth.is_enabled() {
        return Ok(Ok(()));
    }
    let caller = Caller::from(author);
    Ok(match command {
        Command::Put(put) => auth.check(&caller, put, store)?,
        Command::DeleteRange(delete) => auth.check(&caller, delete, store)?,
        Command::Txn(txn) => auth.check(&caller, txn, store)?,
        Command::LeaseRevoke { id } => auth.check(&caller, &Need::WriteLeased(*id), store)?,
        Command::LeaseGrant { .. } | Command::Alarm { action: AlarmAction::Get, .. } => {
            auth.check_identity(&caller)
        }
        Command::Compact { .. }
        | Command::Alarm { .. }
        | Command::MemberUpdate { .. }
        | Command::Membership(_)
        | Command::Auth(_)
        | Command::Limits(_)
        | Command::V2(_)
        | Command::Migration(_)
        | Command::MigrationState(_) => auth.check_admin(&caller),
        // Only members propose these.
        Command::LeaseExpire { .. }
        | Command::LeaseCheckpoint { .. }
        | Command::Attributes { .. }
        | Command::ClusterVersion(_)
        | Command::TokenKey(_)
        | Command::Downgrade(_)
        | Command::Noop => Ok(()),
    })
}

pub(super) fn change(
    machine: &mut Machine,
    change: &Change,
) -> Result<Result<Response, Rejected>, Fatal> {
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
        Response::Done
    }))
}

/// Applies a token key change. Always succeeds, as the entry does on releases that ignore it.
pub(super) fn change_keys(
    machine: &mut Machine,
    change: &KeyChange,
) -> Result<Result<Response, Rejected>, Fatal> {
    // During a downgrade, this discards a change that was proposed just before it was enabled.
    if machine.members.downgrade_target().is_none() {
        machine.auth = Arc::new(machine.auth.apply_key_change(&mut machine.store, change)?);
        machine.is_auth_new = true;
    }
    Ok(Ok(Response::Done))
}
