//! Applies membership changes.
//!
//! The API layer has already checked that a change is safe: that enough members have started and
//! are connected. The only check here is whether it is valid for the current membership, on which
//! all members agree.

use revd_raft::{Configuration, NodeId, Position};

use crate::command::{Membership, Rejected, Response};
use crate::error::Fatal;
use crate::planted::{Bug, planted};
use crate::state::machine::{ApplyResult, Machine};
use crate::state::members::{self, Member};

type Done = Result<Result<Response, Rejected>, Fatal>;

pub(super) fn update(
    machine: &mut Machine,
    id: u64,
    peer_urls: &[String],
    result: &mut ApplyResult,
) -> Done {
    let Some(member) = machine.members.get(id) else {
        return Ok(Err(Rejected::MemberNotFound));
    };
    if machine.members.others_have(id, peer_urls) {
        return Ok(Err(Rejected::PeerUrlExists));
    }
    let member = Member { peer_urls: peer_urls.to_vec(), ..member.clone() };
    machine.members.put(&mut machine.store, member)?;
    result.cluster_changed = true;
    Ok(Ok(Response::Done))
}

/// Applies a membership change and the resulting Raft configuration. Both change in the same entry,
/// so no checkpoint holds one without the other.
pub(super) fn change(machine: &mut Machine, change: &Membership, result: &mut ApplyResult) -> Done {
    if let Err(rejected) = check(machine, change) {
        return Ok(Err(rejected));
    }
    let configuration = match change {
        Membership::Found(initial_members) => {
            Configuration::new(initial_members.iter().map(|member| NodeId(member.id)), [])
        }
        Membership::Survive(own) => Configuration::new([NodeId(own.id)], []),
        change => machine.configuration.apply(&change.conf_change()),
    };
    // `check` has passed, so the only possible error is removing the last voter.
    let Ok(configuration) = configuration else {
        return Ok(Err(Rejected::LastVoter));
    };
    match change {
        Membership::Found(initial_members) => {
            members::reserve(&mut machine.store, initial_members, 0)?;
            for member in initial_members {
                machine.members.put(&mut machine.store, member.clone())?;
            }
        }
        Membership::Add(member) => machine.members.put(&mut machine.store, member.clone())?,
        Membership::Remove(id) => machine.members.remove(&mut machine.store, *id)?,
        Membership::Promote(id) => {
            let member =
                machine.members.get(*id).expect("the member was validated to exist").clone();
            let member = Member { is_learner: false, is_read_replica: false, ..member };
            machine.members.put(&mut machine.store, member)?;
        }
        Membership::Survive(own) => {
            let others = machine.members.iter().map(|member| member.id).filter(|id| *id != own.id);
            let others: Vec<u64> = others.collect();
            let own = machine.members.get(own.id).unwrap_or(own).clone();
            let own = Member { is_learner: false, is_read_replica: false, ..own };
            // Two rows for each removal, and one for the generation.
            let small_rows = 2 * others.len() as u64 + 1;
            members::reserve(&mut machine.store, std::slice::from_ref(&own), small_rows)?;
            for id in others {
                machine.members.remove(&mut machine.store, id)?;
            }
            machine.members.put(&mut machine.store, own)?;
            machine.members.begin_generation(&mut machine.store)?;
        }
    }
    if !matches!(change, Membership::Remove(_)) || !planted(Bug::CountRemoved) {
        machine.configuration = configuration;
    }
    result.cluster_changed = true;
    Ok(Ok(Response::Done))
}

fn check(machine: &Machine, change: &Membership) -> Result<(), Rejected> {
    let members = &machine.members;
    match change {
        // Some initial members may already exist, if the disk filled up before all were stored.
        Membership::Found(_) if machine.applied() == Position::default() => Ok(()),
        Membership::Found(_) => Err(Rejected::MemberExists),
        Membership::Add(member) if members.was_removed(member.id) => Err(Rejected::MemberNotFound),
        Membership::Add(member) if members.get(member.id).is_some() => Err(Rejected::MemberExists),
        Membership::Add(member) if members.others_have(member.id, &member.peer_urls) => {
            Err(Rejected::PeerUrlExists)
        }
        Membership::Add(_) => Ok(()),
        Membership::Survive(own) if members.was_removed(own.id) => Err(Rejected::MemberNotFound),
        Membership::Survive(_) => Ok(()),
        Membership::Remove(id) => members.get(*id).map(drop).ok_or(Rejected::MemberNotFound),
        Membership::Promote(id) => match members.get(*id) {
            None => Err(Rejected::MemberNotFound),
            Some(member) if !member.is_learner => Err(Rejected::NotLearner),
            Some(_) => Ok(()),
        },
    }
}
