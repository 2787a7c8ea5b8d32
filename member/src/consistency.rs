//! The periodic consistency check, which compares this member's state hashes with those of its
//! peers. A *state hash* is a rolling hash of all changes applied up to a given log index.
//!
//! Each member fetches the hashes of all its peers and decides only whether its own state is
//! correct (`revd_replica::maintenance::corruption_check`). A member that differs from a majority
//! stops immediately, so that it serves no wrong data, and then replaces its database with a copy
//! from its peers, as it would a corrupt one. If it is the leader, it transfers leadership first.
//!
//! If no majority agrees, the correct state is unknown. The leader then raises the CORRUPT alarm,
//! which rejects all writes until an operator intervenes.

use std::time::Duration;

use revd_replica::maintenance::corruption_check::{HashAt, Judgement, judge};
use revd_replica::{Alarm, AlarmAction, AlarmType, Caller, Fatal, RaftCommand};

use crate::handle::Handle;
use crate::names;

/// The delay before the first check, and after a check that was inconclusive because peers lagged
/// or did not respond. Other checks are followed by the configured interval.
const RETRY_INTERVAL: Duration = Duration::from_secs(3);

/// The member ID that etcd uses for an alarm that concerns no particular member.
const NO_MEMBER_ID: u64 = 0;

/// Runs the check until the member fails or is removed. Spawn it as a task, and cancel the task at
/// shutdown. The first check runs within 3 s. Returns immediately if
/// [the interval](crate::MemberConfig::consistency_check_interval) is
/// zero.
pub async fn compare(handle: Handle) {
    let interval = handle.member_config().consistency_check_interval;
    if interval.is_zero() {
        return;
    }
    let mut delay = RETRY_INTERVAL.min(interval);
    loop {
        tokio::time::sleep(delay).await;
        if handle.failure().is_some() {
            return;
        }
        let result = compare_once(&handle).await;
        delay = if result == Judgement::Unknown { RETRY_INTERVAL.min(interval) } else { interval };
        match result {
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
                    // If the transfer fails, the remaining members hold an election.
                    let _ = handle.transfer_to_best_voter().await;
                }
                handle.failed(Fatal::Differs(difference));
                return;
            }
            Judgement::Split { index, hashes } => {
                raise_corrupt_alarm(&handle, index, &hashes).await
            }
        }
    }
}

/// Fetches the hashes of all peers and compares this member's hashes with them.
async fn compare_once(handle: &Handle) -> Judgement {
    let (me, members) = (handle.status().member_id, handle.members());
    let mut requests = tokio::task::JoinSet::new();
    for member in members.iter().filter(|member| member.id != me) {
        let (calls, urls, id) =
            (handle.peer_client().clone(), handle.routes().to(member.id), member.id);
        let limit = handle.request_timeout();
        requests.spawn(async move {
            let response = tokio::time::timeout(limit, calls.hashes(&urls)).await;
            Some((id, response.ok()?.ok()?))
        });
    }
    if requests.is_empty() {
        return Judgement::Agrees;
    }
    let mut others: Vec<(u64, Vec<HashAt>)> = Vec::new();
    while let Some(response) = requests.join_next().await {
        others.extend(response.ok().flatten());
    }
    match handle.hashes().await {
        Ok(own) => judge((me, &own), &others, members.len()),
        Err(_) => Judgement::Unknown,
    }
}

/// Raises the CORRUPT alarm, if this member is the leader, because no majority agrees on the state
/// at `index`.
async fn raise_corrupt_alarm(handle: &Handle, index: u64, hashes: &[(u64, u64)]) {
    let alarm = Alarm { member: NO_MEMBER_ID, alarm: AlarmType::Corrupt };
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
        hashes = revd_net::fields::list(hashes).as_slice(),
        "members have diverged, and no majority agrees"
    );
    let Alarm { member, alarm } = alarm;
    let raise = RaftCommand::Alarm { action: AlarmAction::Activate, member, alarm };
    if let Err(error) = handle.write(&Caller::Internal, raise).await {
        tracing::warn!(
            error = ?error,
            "failed to raise the CORRUPT alarm; retrying after the next consistency check"
        );
    }
}
