//! Changes of members. The leader makes them, after checking that they do not put the quorum at
//! risk (`--strict-reconfig-check`).
//!
//! The checks here are etcd's: they ask which members have ever started, and for how long each has
//! been connected. Two other checks happen elsewhere. Consensus, which every change passes, knows
//! who answers the leader and refuses to lose the quorum. And whether a change fits the list of
//! members is decided when it is applied.

use std::time::{Duration, Instant};

use revd_net::url::Url;
use revd_replica::auth::Refused;
use revd_replica::{Caller, Command, Member, Membership, Rejected};

use crate::driver::{CallError, Handle, Leader};

/// How long a promotion waits for a learner that has started and lacks entries. A learner that says
/// that it is ready has everything, but its last acknowledgement may still be on its way; and a new
/// leader has not heard from it yet.
const CATCH_UP: Duration = Duration::from_secs(2);

/// The pause between two looks at such a learner.
const LOOK_AGAIN: Duration = Duration::from_millis(10);

/// The maximum number of peer URLs of a member, and the maximum length of each. They keep the
/// member list within the size that peer RPCs accept.
const URLS_MAX: usize = 64;
const URL_BYTES_MAX: usize = 1024;

/// Whether a member could be dialled at these URLs: at least one, each with a scheme that peers
/// speak, a host and a port. Only the URL of a socket may have a path.
#[must_use]
pub fn are_peer_urls(urls: &[String]) -> bool {
    let is_valid = |text: &String| {
        text.len() <= URL_BYTES_MAX
            && Url::parse(text).is_ok_and(|url| url.socket().is_some() || !url.host().is_empty())
    };
    (1..=URLS_MAX).contains(&urls.len()) && urls.iter().all(is_valid)
}

/// How many of `voters` are a majority.
const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// The number of voters other than `id`, and how many of them have ever started.
fn voters_but(handle: &Handle, id: u64) -> (usize, usize) {
    let members = handle.members();
    let voters = || members.iter().filter(|member| !member.is_learner && member.id != id);
    (voters().count(), voters().filter(|member| !member.name.is_empty()).count())
}

/// Refuses a new member that would put the quorum at risk: a voter if too few voters have started,
/// and any member if too few voters are connected. A cluster of one may always grow.
fn check_addition(handle: &Handle, is_learner: bool) -> Result<(), CallError> {
    if !handle.options().strict_reconfig_check {
        return Ok(());
    }
    let (voters, started) = voters_but(handle, 0);
    if !is_learner && started < quorum(voters + 1) && (voters, started) != (1, 1) {
        return Err(CallError::NotEnoughStarted);
    }
    if voters > 1 && handle.settled_voters() < quorum(voters + 1) {
        return Err(CallError::Unhealthy);
    }
    Ok(())
}

/// Refuses to remove a voter if too few of the remaining voters have started, or if the voter is
/// connected and too few others have been connected for long enough.
fn check_removal(handle: &Handle, id: u64) -> Result<(), CallError> {
    let is_learner = handle.members().iter().any(|member| member.id == id && member.is_learner);
    if is_learner || !handle.options().strict_reconfig_check {
        return Ok(());
    }
    let (left, started) = voters_but(handle, id);
    if started < quorum(left) {
        return Err(CallError::NotEnoughStarted);
    }
    let is_voter = handle.members().iter().any(|member| member.id == id);
    if is_voter && handle.is_connected(id) && handle.settled_voters() <= quorum(left) {
        return Err(CallError::Unhealthy);
    }
    Ok(())
}

/// Asks the leader, wherever it is, to change the members, and returns the members after the
/// change.
///
/// # Errors
/// As [`change_here`]; or there is no leader in time. Without a leader this member checks the
/// change itself, and refuses at once what would put the quorum at risk.
pub async fn change(
    handle: &Handle,
    change: &Membership,
    caller: &Caller,
) -> Result<Vec<Member>, CallError> {
    if handle.leader().is_none() {
        check(handle, change)?;
    }
    let mut search = handle.search();
    loop {
        let leader = search.next(handle).await.map_err(|_| match change {
            Membership::Promote(_) => CallError::NoLeader,
            _ => CallError::NoLeaderInTime,
        })?;
        let outcome = match leader {
            Leader::Here => {
                let outcome = change_here(handle, change, caller).await;
                outcome.map(|()| handle.members().to_vec())
            }
            Leader::At(urls) => change_there(handle, &urls, change, caller).await,
        };
        if !matches!(outcome, Err(CallError::NotLeader | CallError::NotPrimary)) {
            return outcome;
        }
    }
}

/// Asks the leader on another member for a change, and returns the members after the change.
async fn change_there(
    handle: &Handle,
    urls: &[String],
    change: &Membership,
    caller: &Caller,
) -> Result<Vec<Member>, CallError> {
    let asked = handle.calls().change(urls, change, caller);
    let members = match tokio::time::timeout(handle.request_timeout(), asked).await {
        Ok(answer) => answer?,
        Err(_) => return Err(CallError::Timeout),
    };
    let own = handle.status().member_id;
    if !matches!(change, Membership::Remove(id) if *id == own) {
        // The next call to this member must see the change. It is made, even if the wait fails.
        let _ = handle.barrier().await;
    }
    Ok(members)
}

/// Checks that a change does not put the quorum at risk, by what this member knows.
fn check(handle: &Handle, change: &Membership) -> Result<(), CallError> {
    match change {
        Membership::Add(member) => check_addition(handle, member.is_learner),
        Membership::Remove(id) => check_removal(handle, *id),
        _ => Ok(()),
    }
}

/// Changes the members, if this member leads.
///
/// # Errors
/// The checks' errors, in etcd's order. [`CallError::NotLeader`] if this member does not lead; then
/// nothing has happened.
pub async fn change_here(
    handle: &Handle,
    change: &Membership,
    caller: &Caller,
) -> Result<(), CallError> {
    check(handle, change)?;
    match change {
        Membership::Add(added) if knows(handle, added.id) => {
            return Err(CallError::Rejected(Rejected::MemberExists));
        }
        Membership::Remove(id) if !knows(handle, *id) => {
            // The member may have been added just before this one became the leader.
            handle.barrier().await?;
            if !knows(handle, *id) {
                return Err(CallError::Rejected(Rejected::MemberNotFound));
            }
        }
        Membership::Promote(id) => {
            let outcome = promote(handle, *id, caller).await;
            count_promotion(handle, &outcome);
            return outcome;
        }
        _ => {}
    }
    handle.propose_for(caller, Command::Membership(change.clone())).await.map(drop)
}

/// As in etcd, only the leader counts promotions, at whichever member the client has called.
fn count_promotion(handle: &Handle, outcome: &Result<(), CallError>) {
    match outcome {
        Ok(()) => handle.meters().promotions.add(1),
        Err(CallError::NotLeader) => {}
        Err(_) if !matches!(handle.leader(), Some(Leader::Here)) => {}
        Err(error) => handle.promotion_failures().count(error),
    }
}

/// Counts a promotion that the caller has no permission for. As in etcd, the member that the client
/// has called counts it.
#[doc(hidden)] // Public for `revd_server`.
pub fn count_denied_promotion(handle: &Handle, why: Refused) {
    handle.promotion_failures().count(&CallError::Rejected(Rejected::Auth(why)));
}

/// Promotes a learner, as soon as it has caught up.
async fn promote(handle: &Handle, id: u64, caller: &Caller) -> Result<(), CallError> {
    let until = Instant::now() + CATCH_UP;
    loop {
        let outcome = match check_promotion(handle, id).await {
            Ok(()) => {
                let change = Command::Membership(Membership::Promote(id));
                handle.propose_for(caller, change).await.map(drop)
            }
            refused => refused,
        };
        if outcome != Err(CallError::NotCaughtUp) || Instant::now() >= until {
            return outcome;
        }
        // The learner may have announced itself with an entry that is not applied here yet.
        if handle.barrier().await.is_err() || !has_started(handle, id) {
            return outcome;
        }
        tokio::time::sleep(LOOK_AGAIN).await;
    }
}

/// Whether a member has ever announced itself. It does that when it has caught up for the first
/// time.
fn has_started(handle: &Handle, id: u64) -> bool {
    handle.members().iter().any(|member| member.id == id && !member.name.is_empty())
}

fn knows(handle: &Handle, id: u64) -> bool {
    handle.members().iter().any(|member| member.id == id)
}

/// Refuses to promote a member that is no learner, that has not caught up, or whose vote would put
/// the quorum at risk.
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
    let (voters, started) = voters_but(handle, id);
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
