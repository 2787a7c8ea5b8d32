//! Membership changes: adding, removing and promoting members. The leader first checks that a
//! change does not endanger the quorum (`--strict-reconfig-check`).
//!
//! This module makes the same checks as etcd, based on which members have ever started and how long
//! each has been connected. Two more checks happen elsewhere. Raft rejects a change that would
//! leave too few responsive voters, and the state machine validates the change against the member
//! list at apply time.

use std::time::{Duration, Instant};

use revd_net::url::Url;
use revd_replica::auth::Refused;
use revd_replica::{Caller, Command, Member, Membership, Rejected};

use crate::error::WriteError::{NotApplied, OutcomeUnknown};
use crate::error::{CallError, Interruption, WriteError};
use crate::handle::{Handle, Leader};

/// How long a promotion waits for a started learner to catch up. A learner that reports ready has
/// all entries, but its last acknowledgement may still be in flight, or a new leader may not have
/// heard from it yet.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a promotion rechecks the learner while it waits.
const CATCH_UP_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum number of peer URLs of a member, and the maximum length of each. They keep the
/// member list within the size that peer RPCs accept.
const URLS_MAX: usize = 64;
const URL_BYTES_MAX: usize = 1024;

/// Returns whether `urls` are valid peer URLs for one member: between 1 and 64 URLs of at most
/// 1,024 bytes, each with a supported scheme, a host and a port. Only a Unix socket URL may have a
/// path.
#[must_use]
pub fn are_peer_urls(urls: &[String]) -> bool {
    let is_valid = |text: &String| {
        text.len() <= URL_BYTES_MAX
            && Url::parse(text).is_ok_and(|url| url.socket().is_some() || !url.host().is_empty())
    };
    (1..=URLS_MAX).contains(&urls.len()) && urls.iter().all(is_valid)
}

/// The size of a majority of `voters`.
const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the number of voters other than `id`, and how many of them have ever started.
fn count_voters_except(handle: &Handle, id: u64) -> (usize, usize) {
    let members = handle.members();
    let voters = || members.iter().filter(|member| !member.is_learner && member.id != id);
    (voters().count(), voters().filter(|member| !member.name.is_empty()).count())
}

/// Rejects an addition that would endanger the quorum: a voter if too few voters have started, and
/// any member if too few voters are connected. A single-member cluster may always grow. Unlike in
/// etcd, a learner does not count towards the new quorum, so it can replace a voter that is down.
fn check_addition(handle: &Handle, is_learner: bool) -> Result<(), CallError> {
    check_no_foreign_url(handle)?;
    if !handle.options().strict_reconfig_check {
        return Ok(());
    }
    let (voters, started) = count_voters_except(handle, 0);
    if !is_learner && started < quorum(voters + 1) && (voters, started) != (1, 1) {
        return Err(CallError::NotEnoughStarted);
    }
    // The quorum would need the new voter, to which this member can send no snapshot.
    if voters == 1 && !is_learner && handle.damage(false).is_some() {
        return Err(CallError::Unhealthy);
    }
    if voters > 1 && handle.settled_voters() < quorum(voters + usize::from(!is_learner)) {
        return Err(CallError::Unhealthy);
    }
    Ok(())
}

/// The members of a copy do not dial the original's URLs in their member list. A new member knows
/// nothing of the copy, and would dial them: as a leader, it could replace the original's log.
fn check_no_foreign_url(handle: &Handle) -> Result<(), CallError> {
    let (members, own) = (handle.members(), handle.status().member_id);
    let admission = handle.shared.routes.deployment.admission();
    let is_foreign = |url: &String| admission.is_foreign(url, false);
    let left = members.iter().find(|it| it.id != own && it.peer_urls.iter().any(is_foreign));
    // Self-managed members prove their deployment with its secret.
    let Some(left) = left.filter(|_| !admission.placement().is_self_managed) else { return Ok(()) };
    drop(admission);
    tracing::warn!(
        "rejecting a new member, because member {id:x} still has its URL from before this cluster \
         was moved or copied; start it at its new URL, or run `revctl member remove {id:x}`",
        id = left.id
    );
    Err(CallError::Unhealthy)
}

/// Rejects the removal of a voter if too few of the remaining voters have started, or if the voter
/// is connected and too few others have been connected for long enough.
fn check_removal(handle: &Handle, id: u64) -> Result<(), CallError> {
    let is_learner = handle.members().iter().any(|member| member.id == id && member.is_learner);
    if is_learner || !handle.options().strict_reconfig_check {
        return Ok(());
    }
    let (remaining, started) = count_voters_except(handle, id);
    if started < quorum(remaining) {
        return Err(CallError::NotEnoughStarted);
    }
    let is_voter = handle.members().iter().any(|member| member.id == id);
    if is_voter && handle.is_connected(id) && handle.settled_voters() <= quorum(remaining) {
        return Err(CallError::Unhealthy);
    }
    Ok(())
}

/// Makes a membership change, forwarding it to the leader if necessary. Returns the new member
/// list.
///
/// # Errors
/// The errors of [`apply_here`], or no leader was found in time. While there is no leader, this
/// member runs the quorum checks itself, so that an unsafe change fails immediately.
pub async fn apply(
    handle: &Handle,
    change: &Membership,
    caller: &Caller,
) -> Result<Vec<Member>, WriteError> {
    if handle.leader().is_none() {
        check(handle, change).map_err(NotApplied)?;
    }
    let mut search = handle.search();
    loop {
        let leader = search.next(handle).await.map_err(|_| match change {
            Membership::Promote(_) => NotApplied(CallError::NoLeader),
            _ => NotApplied(CallError::NoLeaderInTime),
        })?;
        let outcome = match leader {
            Leader::Here => {
                let outcome = apply_here(handle, change, caller).await;
                outcome.map(|()| handle.members().to_vec())
            }
            Leader::At(urls) => forward_to_leader(handle, &urls, change, caller).await,
        };
        if !matches!(outcome, Err(NotApplied(CallError::NotLeader | CallError::NotPrimary))) {
            return outcome;
        }
    }
}

/// Forwards a change to the leader at `urls`, and returns the new member list.
async fn forward_to_leader(
    handle: &Handle,
    urls: &[String],
    change: &Membership,
    caller: &Caller,
) -> Result<Vec<Member>, WriteError> {
    let request = handle.peer_client().change(urls, change, caller);
    let members = match tokio::time::timeout(handle.request_timeout(), request).await {
        Ok(response) => response.map_err(crate::error::of_forwarded)?,
        Err(_) => return Err(OutcomeUnknown(Interruption::Timeout)),
    };
    let own = handle.status().member_id;
    if !matches!(change, Membership::Remove(id) if *id == own) {
        // The next call to this member must see the change. The change has succeeded even if this
        // wait fails.
        let _ = handle.barrier().await;
    }
    Ok(members)
}

/// Checks, against this member's view of the cluster, that a change does not endanger the quorum.
fn check(handle: &Handle, change: &Membership) -> Result<(), CallError> {
    match change {
        Membership::Add(member) => check_addition(handle, member.is_learner),
        Membership::Remove(id) => check_removal(handle, *id),
        _ => Ok(()),
    }
}

/// Makes a membership change if this member is the leader, without forwarding it.
///
/// # Errors
/// The errors of the checks, in the same order as in etcd. [`CallError::NotLeader`] if this member
/// is not the leader, in which case nothing has changed.
pub async fn apply_here(
    handle: &Handle,
    change: &Membership,
    caller: &Caller,
) -> Result<(), WriteError> {
    check(handle, change).map_err(NotApplied)?;
    match change {
        Membership::Add(added) if is_member(handle, added.id) => {
            return Err(NotApplied(CallError::Rejected(Rejected::MemberExists)));
        }
        Membership::Remove(id) if !is_member(handle, *id) => {
            // The member may have been added just before this one became the leader.
            handle.barrier().await.map_err(NotApplied)?;
            if !is_member(handle, *id) {
                return Err(NotApplied(CallError::Rejected(Rejected::MemberNotFound)));
            }
        }
        Membership::Promote(id) => {
            let outcome = promote(handle, *id, caller).await;
            count_promotion(handle, &outcome);
            return outcome;
        }
        _ => {}
    }
    handle.write(caller, Command::Membership(change.clone())).await.map(drop)
}

/// As in etcd, only the leader counts promotions, regardless of which member the client called.
fn count_promotion(handle: &Handle, outcome: &Result<(), WriteError>) {
    match outcome {
        Ok(()) => handle.counters().promotions.add(1),
        Err(NotApplied(CallError::NotLeader)) => {}
        Err(_) if !matches!(handle.leader(), Some(Leader::Here)) => {}
        Err(error) => handle.promotion_failures().count(&error.clone().into()),
    }
}

/// Counts a promotion that failed authorization. As in etcd, the member that the client called
/// counts it.
pub fn count_denied_promotion(handle: &Handle, reason: Refused) {
    handle.promotion_failures().count(&CallError::Rejected(Rejected::Auth(reason)));
}

/// Promotes a learner, waiting up to [`CATCH_UP_TIMEOUT`] for it to catch up.
async fn promote(handle: &Handle, id: u64, caller: &Caller) -> Result<(), WriteError> {
    let deadline = Instant::now() + CATCH_UP_TIMEOUT;
    loop {
        let outcome = match check_promotion(handle, id).await {
            Ok(()) => {
                let change = Command::Membership(Membership::Promote(id));
                handle.write(caller, change).await.map(drop)
            }
            Err(error) => Err(NotApplied(error)),
        };
        if outcome != Err(NotApplied(CallError::NotCaughtUp)) || Instant::now() >= deadline {
            return outcome;
        }
        // The entry that publishes the learner's name may not be applied here yet.
        if handle.barrier().await.is_err() || !has_started(handle, id) {
            return outcome;
        }
        tokio::time::sleep(CATCH_UP_POLL_INTERVAL).await;
    }
}

/// Returns whether a member has published its name, which it does once it has first caught up.
fn has_started(handle: &Handle, id: u64) -> bool {
    handle.members().iter().any(|member| member.id == id && !member.name.is_empty())
}

fn is_member(handle: &Handle, id: u64) -> bool {
    handle.members().iter().any(|member| member.id == id)
}

/// Rejects a promotion if the member is not a learner, has not caught up, or would endanger the
/// quorum as a voter.
async fn check_promotion(handle: &Handle, id: u64) -> Result<(), CallError> {
    let members = handle.members();
    let Some(member) = members.iter().find(|member| member.id == id) else {
        return Err(CallError::Rejected(Rejected::MemberNotFound));
    };
    handle.check_promotion(id).await?;
    if !member.is_learner {
        return Err(CallError::Rejected(Rejected::NotLearner));
    }
    // The learner has caught up, so it has started.
    let (voters, started) = count_voters_except(handle, id);
    if handle.options().strict_reconfig_check && started + 1 < quorum(voters + 1) {
        return Err(CallError::NotEnoughStarted);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_urls_have_a_scheme_a_host_and_a_port() {
        for good in
            ["http://127.0.0.1:2380", "https://[::1]:1", "http://node.example:80", "unix://a:1"]
        {
            assert!(are_peer_urls(&[good.to_owned()]), "{good}");
        }
        for bad in [
            "",
            "127.0.0.1:2380",
            "ftp://127.0.0.1:2380",
            "http://127.0.0.1",
            "http://:2380",
            "http://ada:secret@host:2380",
            "http://127.0.0.1:2380/path",
            "http://127.0.0.1:2380/",
            "http://127.0.0.1:port",
        ] {
            assert!(!are_peer_urls(&[bad.to_owned()]), "{bad}");
        }
        assert!(!are_peer_urls(&[]));
        assert!(!are_peer_urls(&[format!("http://{}:1", "a".repeat(URL_BYTES_MAX))]));
        assert!(are_peer_urls(&vec!["http://a:1".to_owned(); URLS_MAX]));
        assert!(!are_peer_urls(&vec!["http://a:1".to_owned(); URLS_MAX + 1]));
    }
}
