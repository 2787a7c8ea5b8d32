//! Checks whether the members are running, have a leader, and keep up with it.

use super::super::address;
use super::super::observation::{Cluster, Contact, Member};
use super::Grade::{Critical, Warning};
use super::{Verdict, list, replacement};

pub(super) fn members(cluster: &Cluster, verdict: &mut Verdict) {
    let severity = if cluster.members.iter().any(Member::responds) { Warning } else { Critical };
    for member in &cluster.members {
        let (name, url) = (member.name(), &member.url);
        let (problem, evidence, remedy) = match (&member.contact, &member.listed) {
            (Contact::Responds, _) => continue,
            (Contact::NoAddress(why), _) => {
                verdict.skip(Some(member), why);
                continue;
            }
            (Contact::Unreachable(why), Some(_)) => (
                format!("{name} is unreachable"),
                why.clone(),
                format!(
                    "start or restart it, until `revctl endpoint health --endpoints {url}` \
                     succeeds. If it is lost and the others have a quorum: {}",
                    replacement(member)
                ),
            ),
            (Contact::Unreachable(why), None) => (
                format!("{name} is unreachable"),
                why.clone(),
                format!(
                    "start the member, or correct --endpoints and the TLS flags, until \
                     `revctl endpoint health --endpoints {url}` succeeds"
                ),
            ),
            (Contact::NeverStarted, _) => (
                format!("member {name} was added, but has never started"),
                "it has no client URL".to_owned(),
                format!("start it, or run `revctl member remove {:x}`", member.id().unwrap_or(0)),
            ),
            (Contact::OtherCluster(id), _) => (
                format!("{url} belongs to another cluster"),
                format!("its cluster ID is {id:x}"),
                format!("correct --endpoints; `revctl member list --endpoints {url}` shows it"),
            ),
        };
        verdict.report(severity, problem, evidence, remedy);
    }
}

pub(super) fn quorum(cluster: &Cluster, verdict: &mut Verdict) {
    let known = verdict.gather(cluster, Member::progress);
    let leaderless = known.iter().filter(|(_, progress)| !progress.has_leader);
    let leaderless: Vec<_> = leaderless.map(|(member, _)| member.name()).collect();
    let evidence = format!(
        "no leader for at least {:?} on {}",
        cluster.catch_up_timeout,
        leaderless.join(", ")
    );
    if leaderless.len() < known.len() {
        // One member with a leader shows that there is a quorum.
        verdict.skips.clear();
        if !leaderless.is_empty() {
            let problem = format!("the leader has no contact with {}", leaderless.join(", "));
            let remedy = "check the network and the TLS settings between the peer URLs that \
                          `revctl member list` shows";
            verdict.report(Warning, problem, evidence, remedy.to_owned());
        }
    } else if !known.is_empty() {
        let problem = "no member that responds has a leader, so writes fail".to_owned();
        verdict.report(Critical, problem, evidence, quorum_remedy(cluster));
    }
    stalled_quorum(cluster, verdict);
}

/// Reports a cluster that may have a leader, but has no quorum without its stalled voters.
fn stalled_quorum(cluster: &Cluster, verdict: &mut Verdict) {
    let voters = || cluster.members.iter().filter(|it| it.listed.is_some() && !it.is_learner());
    let may_run = |it: &&Member| matches!(it.contact, Contact::Responds | Contact::NoAddress(_));
    let (stalled, working): (Vec<_>, Vec<_>) =
        voters().filter(may_run).partition(|it| is_stalled(it));
    let (count, quorum) = (voters().count(), voters().count() / 2 + 1);
    if working.len() < quorum && working.len() + stalled.len() >= quorum {
        let names = list(stalled.into_iter().map(Member::name));
        verdict.report(
            Critical,
            format!("the quorum waits for {names}, so writes are slow or fail"),
            format!("{} of {count} voters make progress, and a quorum is {quorum}", working.len()),
            "follow the findings of the check `lag`".to_owned(),
        );
    }
}

fn quorum_remedy(cluster: &Cluster) -> String {
    let may_run = |it: &&Member| matches!(it.contact, Contact::Responds | Contact::NoAddress(_));
    let (running, absent): (Vec<_>, Vec<_>) = cluster.members.iter().partition(may_run);
    let first = match list(absent.into_iter().map(Member::name)) {
        names if names.is_empty() => "start all members, and check their network".to_owned(),
        names => format!("start {names}"),
    };
    // With authentication, `endpoint status` needs a login, and so a quorum. Every voter is named,
    // because one that could not be examined may be the only one with the newest writes.
    let voters = cluster.members.iter().filter(|member| !member.is_learner());
    let indexes = list(voters.map(|member| match member.progress() {
        Ok(progress) => format!("{} {}", member.name(), progress.committed),
        Err(_) => format!("{} unknown", member.name()),
    }));
    let unexamined = running.into_iter().filter(|it| !it.is_learner() && it.progress().is_err());
    let caution = match list(unexamined.map(Member::name)) {
        names if names.is_empty() => String::new(),
        names => format!(". First get the index of {names}: run `revctl doctor` there"),
    };
    format!(
        "{first}. Only if a majority is lost for good, restart the voter with the highest Raft \
         index ({indexes}) once as `revd --force-new-cluster`, with its usual flags{caution}"
    )
}

pub(super) fn fault_tolerance(cluster: &Cluster, verdict: &mut Verdict) {
    let is_voter = |member: &&Member| member.listed.as_ref().is_some_and(|it| !it.is_learner);
    let voters: Vec<_> = cluster.members.iter().filter(is_voter).collect();
    let (mut working, mut failed) = (0, Vec::new());
    for &member in &voters {
        match (&member.contact, member.progress()) {
            _ if is_unavailable(member) || is_stalled(member) => failed.push(member.name()),
            (_, Ok(progress)) if progress.has_leader => working += 1,
            (Contact::Responds | Contact::NoAddress(_), Err(why)) => {
                verdict.skip(Some(member), why);
            }
            _ => failed.push(member.name()),
        }
    }
    let (count, quorum) = (voters.len(), voters.len() / 2 + 1);
    let peers = voters.iter().flat_map(|member| &member.listed);
    let is_local = peers.flat_map(|it| &it.client_urls).all(|url| address::is_local(url));
    if count <= 1 && is_local {
        // A cluster for development.
        verdict.is_applicable = false;
    } else if working > quorum {
        verdict.skips.clear();
    } else if count - failed.len() < quorum {
        verdict.skip(None, "fewer than a quorum of the voters were seen working");
    } else if count - failed.len() == quorum {
        let remedy = match failed.is_empty() {
            true => "grow to three voters: `revctl member add NAME --learner --peer-urls URL`, \
                     start it, and `revctl member promote ID`"
                .to_owned(),
            false => format!(
                "stop no other member until {} is back, and `revctl endpoint health --cluster` \
                 succeeds",
                failed.join(", ")
            ),
        };
        let problem = "no fault tolerance: one more failure stops the cluster".to_owned();
        let bound = if working < quorum { "up to " } else { "" };
        let evidence = format!("{bound}{quorum} of {count} voters work, and a quorum is {quorum}");
        verdict.report(Warning, problem, evidence, remedy);
    }
    fast_failover(&voters, verdict);
}

fn fast_failover(voters: &[&Member], verdict: &mut Verdict) {
    let setting = |member: &Member| member.metrics.as_ref().ok()?.integer("revd_failover_enabled");
    let [off, on] = [0, 1].map(|value| {
        list(voters.iter().filter(|it| setting(it) == Some(value)).map(|it| it.name()))
    });
    if !off.is_empty() && !on.is_empty() {
        verdict.report(
            Warning,
            "fast failover is on for only some voters, so it may not take effect".to_owned(),
            format!("on: {on}; off: {off}"),
            "give all members the same `--fast-failover`; `--election-timeout` changes its default"
                .to_owned(),
        );
    }
}

fn is_unavailable(member: &Member) -> bool {
    member.metrics.as_ref().is_ok_and(|it| it.integer("revd_member_unavailable") == Some(1))
}

/// Whether work has stalled for which the member's clients wait.
fn is_stalled(member: &Member) -> bool {
    member.metrics.as_ref().is_ok_and(|metrics| {
        let mut causes = metrics.samples("revd_member_stalled").filter(|it| it.value > 0.0);
        causes.any(|it| it.label("cause") != Some("checkpoint"))
    })
}

/// Reports a member of revd that has found itself to make no progress.
fn degraded(member: &Member, verdict: &mut Verdict) -> Option<()> {
    let metrics = member.metrics.as_ref().ok()?;
    let cause = |name| metrics.samples(name).find(|it| it.value > 0.0)?.label("cause");
    let (cause, state) = match cause("revd_member_degraded") {
        Some(cause) if is_unavailable(member) => (cause, "it rejects calls, and does not lead"),
        Some(cause) => (cause, "it does not lead"),
        None => (cause("revd_member_stalled")?, "the other members cannot take over"),
    };
    let (problem, remedy) = match cause {
        "wal_write" | "wal_read" | "checkpoint" => ("its disk is slow or hangs", "check its disk"),
        "apply" | "event_loop" => {
            ("it is blocked", "check its disk, and its CPU and memory limits")
        }
        "disk_full" => ("its disk is full", "free space on its disk"),
        "compaction" => ("it is at the quota while it compacts", "check its disk"),
        "network" => (
            "its messages or the leader's do not arrive",
            "check its network for packet loss, and the MTU",
        ),
        _ => ("the cause is unknown to this revctl", "read its log"),
    };
    verdict.report(
        Warning,
        format!("{} makes no progress: {problem}", member.name()),
        format!("its metrics report the cause {cause}; {state}"),
        format!("{remedy}. It recovers by itself, as `revctl endpoint health --cluster` shows"),
    );
    Some(())
}

pub(super) fn lag(cluster: &Cluster, verdict: &mut Verdict) {
    for member in &cluster.members {
        degraded(member, verdict);
    }
    let goal = cluster.goal.committed;
    for (member, progress) in verdict.gather(cluster, Member::progress) {
        if progress.applied < goal {
            let evidence = format!(
                "it has applied entry {}, although entry {goal} was committed {:?} earlier",
                progress.applied, cluster.catch_up_timeout
            );
            let remedy = "check its disk, CPU and network, and follow its applied index with \
                          `revctl endpoint status --cluster -w table`";
            let problem = format!("{} lags behind", member.name());
            verdict.report(Warning, problem, evidence, remedy.to_owned());
        }
    }
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb as pb;

    use super::*;
    use crate::doctor::{Progress, findings, run};

    /// The findings for an examined voter `a`, an unexamined `b` and a stopped `c`.
    fn report(leader: u64) -> String {
        let mut members = [
            ("a", Contact::Responds),
            ("b", Contact::NoAddress(String::new())),
            ("c", Contact::Unreachable(String::new())),
        ]
        .map(|(name, contact)| Member {
            listed: Some(pb::Member { name: name.into(), ..Default::default() }),
            ..Member::new(String::new(), contact)
        });
        members[0].status = Ok(pb::StatusResponse { leader, raft_index: 68, ..Default::default() });
        let (listed, timeout) = Default::default();
        let verdicts =
            run(&Cluster::new(Ok(listed), members.into(), Progress::default(), timeout, 0));
        list(findings(&verdicts).iter().map(|(_, it)| format!("{}: {}", it.evidence, it.remedy)))
    }

    #[test]
    fn an_unexamined_voter_does_not_count_as_stopped() {
        for (leader, text) in [
            (0, "start c. "),
            (0, "(a 68, b unknown, c unknown)"),
            (0, "First get the index of b:"),
            (1, "up to 2 of 3 voters work"),
        ] {
            assert!(report(leader).contains(text), "no {text:?} in {}", report(leader));
        }
    }
}
