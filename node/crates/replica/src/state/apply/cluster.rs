//! Applies cluster-wide commands: alarms, member attributes, the cluster version and downgrades.

use std::sync::Arc;

use crate::command::caller::Caller;
use crate::command::cluster::DowngradeChange;
use crate::command::entry::Author;
use crate::command::{Alarm, AlarmAction, AlarmType, Rejected, Response};
use crate::error::Fatal;
use crate::planted::{Bug, planted};
use crate::state::alarms::{RaisedBy, alarm_key};
use crate::state::machine::{ApplyResult, Machine};
use crate::state::members::{self, ALARMS, Member};

type Done = Result<Result<Response, Rejected>, Fatal>;

/// Returns the alarms that were listed, raised or cleared. Raising an active alarm returns it
/// again. Clearing an inactive alarm, or raising `None`, returns nothing.
pub(super) fn alarm(
    machine: &mut Machine,
    action: AlarmAction,
    member: u64,
    (kind, author): (AlarmType, &Author),
    result: &mut ApplyResult,
) -> Done {
    let alarm = Alarm { member, alarm: kind };
    let found = match action {
        AlarmAction::Get => machine
            .alarms()
            .filter(|active| kind == AlarmType::None || active.alarm == kind)
            .collect(),
        AlarmAction::Activate if kind == AlarmType::None => Vec::new(),
        AlarmAction::Activate => {
            let is_manual = kind == AlarmType::NoSpace && Caller::from(author) != Caller::Internal;
            let by = if is_manual { RaisedBy::Client } else { RaisedBy::Member };
            // A member that lacks space takes over a client's alarm.
            if machine.alarms.get(&alarm).is_none_or(|before| *before != by && !is_manual) {
                if planted(Bug::AlarmBeforeWrite) {
                    machine.alarms.insert(alarm, by);
                }
                // Write to the store first: on a full disk, this command is retried from the start.
                machine.store.put_row(ALARMS, alarm_key(alarm), by.row())?;
                machine.alarms.insert(alarm, by);
                result.cluster_changed = true;
            }
            vec![alarm]
        }
        AlarmAction::Deactivate => {
            if machine.alarms.remove(&alarm).is_some() {
                machine.store.delete_row(ALARMS, alarm_key(alarm))?;
                result.cluster_changed = true;
                vec![alarm]
            } else {
                Vec::new()
            }
        }
    };
    Ok(Ok(Response::Alarms(found)))
}

pub(super) fn attributes(
    machine: &mut Machine,
    id: u64,
    name: &str,
    client_urls: &[String],
    is_read_replica: bool,
    result: &mut ApplyResult,
) -> Done {
    let Some(member) = machine.members.get(id) else {
        return Ok(Err(Rejected::MemberNotFound));
    };
    let (name, client_urls) = (name.to_owned(), client_urls.to_owned());
    let is_read_replica = member.is_learner && (is_read_replica || member.is_read_replica);
    let member = Member { name, client_urls, is_read_replica, ..member.clone() };
    machine.members.put(&mut machine.store, member)?;
    result.cluster_changed = true;
    Ok(Ok(Response::Done))
}

pub(super) fn version(machine: &mut Machine, version: &str, result: &mut ApplyResult) -> Done {
    machine.members.set_version(&mut machine.store, version.to_owned())?;
    result.cluster_changed = true;
    Ok(Ok(Response::Done))
}

/// Always succeeds, as the entry does on releases that ignore it.
pub(super) fn downgrade(
    machine: &mut Machine,
    change: DowngradeChange,
    result: &mut ApplyResult,
) -> Done {
    let target = match change {
        DowngradeChange::Enable([major, minor, patch]) => Some(format!("{major}.{minor}.{patch}")),
        DowngradeChange::Cancel => None,
    };
    if target.is_some() && machine.auth.token_keys().is_in_use() {
        // On a full disk, the tokens must stay valid until the target can be stored too.
        members::reserve(&mut machine.store, &[], 2)?;
        machine.auth = Arc::new(machine.auth.abandon_token_keys(&mut machine.store)?);
        machine.is_auth_new = true;
    }
    machine.members.set_downgrade_target(&mut machine.store, target)?;
    result.cluster_changed = true;
    Ok(Ok(Response::Done))
}
