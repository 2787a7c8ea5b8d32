//! Checks that this member has the same state as the others, by comparing state hashes again and
//! again.
//!
//! Each member asks all others at their peer ports and judges itself (`revd_replica::comparison`).
//! A member that differs from a majority stops at once, so that nobody reads wrong data, and the
//! others refill it as if its tree were damaged. If it leads, it hands leadership over first. If no
//! majority agrees, nobody can tell which state is right: the leader raises the CORRUPT alarm,
//! which refuses all writes until an operator has decided.

use std::time::Duration;

use revd_replica::comparison::{HashAt, Judgement, judge};
use revd_replica::{Alarm, AlarmAction, AlarmType, Command, Fatal};

use crate::driver::Handle;
use crate::names;

/// The time after a comparison without a result, because other members did not answer or lag. After
/// one with a result, the setting counts.
const AGAIN: Duration = Duration::from_secs(3);

/// How long another member may take to answer.
const PATIENCE: Duration = Duration::from_secs(5);

/// The member id of an alarm that is not about one member (etcd's number).
const NOBODY: u64 = 0;

/// Compares for as long as the member runs. The first comparison follows soon after the start.
pub async fn compare(handle: Handle) {
    let every = handle.options().comparison_interval;
    if every.is_zero() {
        return;
    }
    let mut pause = AGAIN.min(every);
    loop {
        tokio::time::sleep(pause).await;
        if handle.failure().is_some() {
            return;
        }
        let judgement = examine(&handle).await;
        pause = if judgement == Judgement::Unknown { AGAIN.min(every) } else { every };
        match judgement {
            Judgement::Unknown | Judgement::Agrees => {}
            Judgement::Differs(difference) => {
                let status = handle.status();
                tracing::error!(
                    "local-member-id" = %format_args!("{:x}", status.member_id),
                    index = difference.index,
                    "agreeing-member-names" = names::list(&difference.by).as_slice(),
                    "this member has diverged: {difference}"
                );
                if status.leader == status.member_id {
                    // If no other member can take over, an election follows.
                    let _ = handle.hand_over().await;
                }
                handle.failed(Fatal::Differs(difference));
                return;
            }
            Judgement::Split { index, hashes } => disagree(&handle, index, &hashes).await,
        }
    }
}

/// Asks all other members for their hashes, and judges this member.
async fn examine(handle: &Handle) -> Judgement {
    let (me, members) = (handle.status().member_id, handle.members());
    let mut asking = tokio::task::JoinSet::new();
    for member in members.iter().filter(|member| member.id != me) {
        let (calls, urls, id) = (handle.calls().clone(), handle.ways().to(member.id), member.id);
        asking.spawn(async move {
            let answer = tokio::time::timeout(PATIENCE, calls.hashes(&urls)).await;
            Some((id, answer.ok()?.ok()?))
        });
    }
    if asking.is_empty() {
        return Judgement::Agrees;
    }
    let mut others: Vec<(u64, Vec<HashAt>)> = Vec::new();
    while let Some(answer) = asking.join_next().await {
        others.extend(answer.ok().flatten());
    }
    match handle.hashes().await {
        Ok(own) => judge((me, &own), &others, members.len()),
        Err(_) => Judgement::Unknown,
    }
}

/// Raises the CORRUPT alarm if this member leads: no majority agrees on the state after an entry.
async fn disagree(handle: &Handle, index: u64, hashes: &[(u64, u64)]) {
    let alarm = Alarm { member: NOBODY, alarm: AlarmType::Corrupt };
    let status = handle.status();
    if status.leader != status.member_id || handle.alarms().contains(&alarm) {
        return;
    }
    let hashes: Vec<String> = hashes
        .iter()
        .map(|(member, hash)| format!("{}: {hash:016x}", names::label(*member)))
        .collect();
    tracing::error!(
        index,
        hashes = crate::fields::list(hashes).as_slice(),
        "members have diverged, and no majority agrees"
    );
    let Alarm { member, alarm } = alarm;
    let raise = Command::Alarm { action: AlarmAction::Activate, member, alarm };
    if let Err(error) = handle.propose(raise).await {
        tracing::warn!(error = ?error, "the CORRUPT alarm could not be raised; trying again");
    }
}
