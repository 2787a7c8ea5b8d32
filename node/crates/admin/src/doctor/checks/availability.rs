//! Checks whether the members are running, have a leader, and keep up with it.

use super::super::address;
use super::super::observation::{Cluster, Contact, Member};
use super::Grade::{Critical, Warning};
use super::{Verdict, list, recovery};

pub(super) fn members(cluster: &Cluster, verdict: &mut Verdict) {
    let severity = if cluster.members.iter().any(Member::responds) { Warning } else { Critical };
    let has_peers = cluster.members.iter().filter(|it| it.listed.is_some()).count() > 1;
    for member in &cluster.members {
        let (name, url) = (member.name(), &member.url);
        let (problem, evidence, remedy) = match (&member.contact, &member.listed) {
            (Contact::Responds, _) if is_forced(member) && has_peers => (
                format!("{name} still has a flag that was meant for one recovery"),
                "it runs with `--force-new-cluster`, with which etcd and revd before 0.1.6 replace \
                 the cluster at each start".to_owned(),
                "remove the flag from its service or script, and only then restart it".to_owned(),
            ),
            (Contact::Responds | Contact::Unreachable(_), _) if member.waits.is_some() => (
                format!("{name} runs, but takes no part in the cluster"),
                format!("{url}/livez?verbose gives the reason"),
                member.waits.clone().unwrap_or_default(),
            ),
            (Contact::Responds, _) if member.metric("revd_membership_blocked") == Ok(1) => (
                format!("self-managed membership is blocked at {name}"),
                "its metrics report that, so lost members may not be replaced".to_owned(),
                format!("follow the line `membership` in {url}/readyz?verbose"),
            ),
            (Contact::Responds, _) => continue,
            (Contact::NoAddress(why), _) => {
                verdict.skip(Some(member), why);
                continue;
            }
            (Contact::Unreachable(why), _) => unreachable(cluster, member, why),
            (Contact::NeverStarted, _) => (
                format!("member {name} was added, but has never started"),
                "it has no client URL".to_owned(),
                match cluster.has_leader() && !cluster.is_self_managed() {
                    true => {
                        let remove = format!("member remove {:x}", member.id().unwrap_or(0));
                        format!("start it, or run {}", cluster.revctl(&remove))
                    }
                    false => format!(
                        "start it; {} shows its peer URL",
                        cluster.revctl("member list --consistency s")
                    ),
                },
            ),
            (Contact::OtherCluster(id), _) => (
                format!("{url} belongs to another cluster"),
                format!("its cluster ID is {id:x}"),
                format!(
                    "correct --endpoints; {} shows it",
                    cluster.revctl_at([member], "member list")
                ),
            ),
        };
        verdict.report(severity, problem, evidence, remedy);
    }
}

fn is_forced(member: &Member) -> bool {
    let mut flags = member.arguments.iter().flatten().filter_map(|it| it.strip_prefix('-'));
    flags.any(|it| {
        matches!(it.trim_start_matches('-'), "force-new-cluster" | "force-new-cluster=true")
    })
}

/// The problem, the evidence and the remedy. Only its peers can tell that a member is down.
fn unreachable(cluster: &Cluster, member: &Member, why: &str) -> (String, String, String) {
    let problem = format!("{} is unreachable", member.name());
    let health = cluster.revctl_at([member], "endpoint health");
    if cluster.may_run(member) {
        let remedy = format!(
            "add a URL that leads to it to --endpoints. If {health} also fails on the member's own \
             machine, its client port or its process hangs: stop no other member until it responds"
        );
        let evidence = format!("{why}; its peers are connected to it, so its process exists");
        return (format!("{problem} from this machine"), evidence, remedy);
    }
    if cluster.is_connected(member).is_none() {
        let is_unlisted = member.listed.is_none() && cluster.member_list.is_ok();
        let removed = if is_unlisted { ". No member advertises it; was it removed?" } else { "" };
        let remedy = format!(
            "check that it runs, and check the route from this machine, --endpoints and the TLS \
             flags, until {health} succeeds{removed}"
        );
        return (problem, why.to_owned(), remedy);
    }
    let replace = recovery::replacement(cluster, member);
    let replace =
        replace.map(|steps| format!(". If its data is lost, {steps}")).unwrap_or_default();
    (
        problem,
        format!("{why}; the members that respond are not connected to it either"),
        format!("start or restart it, until {health} succeeds{replace}"),
    )
}

pub(super) fn quorum(cluster: &Cluster, verdict: &mut Verdict) {
    let known = verdict.gather(cluster, Member::progress);
    let leaderless = known.iter().filter(|(_, progress)| !progress.has_leader);
    let is_explained = leaderless.clone().all(|(member, _)| member.waits.is_some());
    let leaderless: Vec<_> = leaderless.map(|(member, _)| member.name()).collect();
    let evidence = format!(
        "no leader for at least {:?} on {}",
        cluster.catch_up_timeout,
        leaderless.join(", ")
    );
    if leaderless.len() < known.len() {
        // One member with a leader shows that there is a quorum.
        verdict.skips.clear();
        if !is_explained {
            let problem = format!("the leader has no contact with {}", leaderless.join(", "));
            let remedy = format!(
                "check the network and the TLS settings between the peer URLs that {} shows. If \
                 the others have all moved to new addresses without a member, replace it",
                cluster.revctl("member list --consistency s")
            );
            verdict.report(Warning, problem, evidence, remedy);
        }
    } else if !known.is_empty() {
        let problem = "no member that responds has a leader, so writes fail".to_owned();
        verdict.report(Critical, problem, evidence, recovery::without_quorum(cluster));
    }
    stalled_quorum(cluster, verdict);
}

/// Reports a cluster that may have a leader, but has no quorum without its stalled voters.
fn stalled_quorum(cluster: &Cluster, verdict: &mut Verdict) {
    let voters = || cluster.members.iter().filter(|it| it.listed.is_some() && !it.is_learner());
    let (stalled, working): (Vec<_>, Vec<_>) =
        voters().filter(|it| cluster.may_run(it)).partition(|it| is_stalled(it));
    let (count, quorum) = (voters().count(), voters().count() / 2 + 1);
    // If all disks are full, deletions work and other writes fail at once, as the check `lag` says.
    let is_explained =
        working.is_empty() && stalled.iter().all(|it| stalls(it).all(|it| it == "disk_full"));
    if !is_explained && working.len() < quorum && working.len() + stalled.len() >= quorum {
        let names = list(stalled.into_iter().map(Member::name));
        verdict.report(
            Critical,
            format!("the quorum waits for {names}, so writes are slow or fail"),
            format!("{} of {count} voters make progress, and a quorum is {quorum}", working.len()),
            "follow the findings of the check `lag`".to_owned(),
        );
    }
}

pub(super) fn fault_tolerance(cluster: &Cluster, verdict: &mut Verdict) {
    let is_voter = |member: &&Member| member.listed.as_ref().is_some_and(|it| !it.is_learner);
    let voters: Vec<_> = cluster.members.iter().filter(is_voter).collect();
    let (mut working, mut failed) = (0, Vec::new());
    for &member in &voters {
        match member.progress() {
            _ if is_unavailable(member) || is_stalled(member) => failed.push(member.name()),
            Ok(progress) if progress.has_leader => working += 1,
            Err(why) if cluster.may_run(member) => verdict.skip(Some(member), why),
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
    } else if working == 0 || count - failed.len() < quorum {
        verdict.skip(None, "fewer than a quorum of the voters were seen working");
    } else if count - failed.len() == quorum {
        let remedy = match failed.is_empty() {
            true if cluster.is_self_managed() => {
                "start the members that are missing, or if none is, set `--cluster-size` to 3"
                    .into()
            }
            true => {
                match cluster.members.iter().find(|it| it.awaits_promotion() && it.responds()) {
                    Some(learner) => {
                        let promote = format!("member promote {:x}", learner.id().unwrap_or(0));
                        format!("make {} a voter with {}", learner.name(), cluster.revctl(&promote))
                    }
                    None => {
                        "grow to three voters, one at a time; see `revctl help member add`".into()
                    }
                }
            }
            false => format!(
                "stop no other member until {} is back, and {} succeeds",
                failed.join(", "),
                cluster.revctl("endpoint health --cluster")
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
    stalls(member).next().is_some()
}

/// The causes for which a member delays writes.
fn stalls(member: &Member) -> impl Iterator<Item = &str> {
    let samples = member.metrics.iter().flat_map(|metrics| metrics.samples("revd_member_stalled"));
    let causes = samples.filter(|it| it.value > 0.0).filter_map(|it| it.label("cause"));
    causes.filter(|cause| *cause != "checkpoint")
}

/// Reports a member of revd that has found itself to make no progress.
fn degraded(cluster: &Cluster, member: &Member, verdict: &mut Verdict) -> Option<()> {
    let metrics = member.metrics.as_ref().ok()?;
    let cause = |name| metrics.samples(name).find(|it| it.value > 0.0)?.label("cause");
    let (cause, state) = match cause("revd_member_degraded") {
        Some(cause) if is_unavailable(member) => {
            (cause, "its calls wait or fail, and it does not lead")
        }
        Some(cause) => (cause, "it does not lead"),
        None => (cause("revd_member_stalled")?, "no other member can take over"),
    };
    let (problem, remedy) = match cause {
        "wal_write" | "wal_read" | "checkpoint" => ("its disk is slow or hangs", "check its disk"),
        "apply" | "event_loop" => {
            ("it is blocked", "check its disk, and its CPU and memory limits")
        }
        // It applies no deletion that the voters commit without it.
        "disk_full" if member.is_learner() => ("its disk is full", "free space on its disk"),
        "disk_full" => ("its disk is full", "free space on its disk, or delete keys and compact"),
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
        format!(
            "{remedy}. It recovers by itself, as {} shows",
            cluster.revctl_at([member], "endpoint health")
        ),
    );
    Some(())
}

pub(super) fn lag(cluster: &Cluster, verdict: &mut Verdict) {
    for member in &cluster.members {
        degraded(cluster, member, verdict);
    }
    let goal = cluster.goal.committed;
    for (member, progress) in verdict.gather(cluster, Member::progress) {
        if progress.applied < goal {
            let evidence = format!(
                "it has applied entry {}, although entry {goal} was committed {:?} earlier",
                progress.applied, cluster.catch_up_timeout
            );
            let remedy = format!(
                "check its disk, CPU and network, and follow its applied index with {}",
                cluster.revctl_at([member], "endpoint status -w table")
            );
            let problem = format!("{} lags behind", member.name());
            verdict.report(Warning, problem, evidence, remedy);
        }
    }
}
