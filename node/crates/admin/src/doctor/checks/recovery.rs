//! The remedies that discard data. They are given only if the observations show that no member has
//! a write that they would lose.

use std::cmp::Reverse;

use super::super::observation::{Cluster, Contact, Member};
use super::list;
use revd_net::fields::shell::shell_word;

/// How to give a member a new ID and a copy of the leader's data. `None` unless the other members
/// are seen to have a quorum.
pub(super) fn replacement(cluster: &Cluster, member: &Member) -> Option<String> {
    let listed = member.listed.as_ref()?;
    let is_other = |other: &&Member| other.id() != Some(listed.id);
    let voters = || cluster.members.iter().filter(|it| it.listed.is_some() && !it.is_learner());
    let is_working = |it: &&Member| match it.progress() {
        Ok(progress) => progress.has_leader,
        Err(_) => cluster.is_connected(it) == Some(true),
    };
    let others = || cluster.responding_voters().filter(is_other);
    let has_quorum = voters().filter(is_other).filter(is_working).count() > voters().count() / 2;
    if !has_quorum || !cluster.has_leader() || others().next().is_none() {
        return None;
    }
    if cluster.is_self_managed() {
        return Some("start it with an empty data directory, and it joins as a new member".into());
    }
    let learner = match (member.is_read_replica(), listed.is_learner) {
        (true, _) => " --read-replica",
        (_, true) => " --learner",
        _ => "",
    };
    let [name, urls] =
        [member.name(), listed.peer_urls.join(",")].map(|it| shell_word(it.as_bytes()));
    Some(format!(
        "run {} and {}, and start it with an empty data directory and the printed variables",
        cluster.revctl_at(others(), &format!("member remove {:x}", listed.id)),
        cluster.revctl_at(others(), &format!("member add {name}{learner} --peer-urls {urls}")),
    ))
}

/// What to do if no member that responds has a leader.
pub(super) fn without_quorum(cluster: &Cluster) -> String {
    if cluster.member_list.is_err() {
        return format!(
            "start all members, and check their network. Doctor could not read the member list, so \
             other members may have newer data; with users, revd shows it to {}",
            cluster.revctl("doctor")
        );
    }
    let waiting = cluster.members.iter().filter(|member| member.waits.is_some());
    let waiting = list(waiting.map(Member::name));
    if !waiting.is_empty() {
        return format!("follow the findings of the check `members` for {waiting}");
    }
    let members = cluster.members.iter().filter(|member| member.listed.is_some());
    let (running, absent): (Vec<_>, Vec<_>) = members.partition(|it| cluster.may_run(it));
    let voters = |members: &[&Member]| members.iter().filter(|it| !it.is_learner()).count();
    let names = |members: &[&Member]| list(members.iter().map(|member| member.name()));
    let start = match &absent[..] {
        [] => "check the network and the TLS settings between the members".to_owned(),
        _ => format!("start {}, or check the network to them", names(&absent)),
    };
    let is_unknown = |it: &&&Member| match it.contact {
        Contact::NeverStarted => false,
        _ if cluster.may_run(it) => it.progress().is_err() || it.metrics.is_err(),
        _ => cluster.is_connected(it).is_none(),
    };
    let unknown = Vec::from_iter(running.iter().chain(&absent).filter(is_unknown).copied());
    if !unknown.is_empty() {
        return format!(
            "{start}. Doctor could not examine {}, which may have the newest data; run {} where it \
             reaches every member that runs",
            names(&unknown),
            cluster.revctl("doctor")
        );
    }
    match voters(&running) > voters(&absent) {
        true => format!(
            "a quorum runs, but elects no leader. A split vote takes a few seconds, so run {} \
             again. If there is still none, {start}, and read their logs",
            cluster.revctl("doctor")
        ),
        false => format!("{start}. {}", forced_cluster(cluster, &running)),
    }
}

/// How far a member's log reaches. revd keeps its whole log in a forced cluster, and a follower may
/// have an acknowledged write without knowing that it is committed. etcd keeps only what it knows.
fn log_position(member: &Member) -> Option<(i64, i64)> {
    member.metric("revd_log_last_term").ok().zip(member.metric("revd_log_last_index").ok())
}

fn forced_cluster(cluster: &Cluster, survivors: &[&Member]) -> String {
    let has_logs = survivors.iter().all(|member| log_position(member).is_some());
    let rank = |member: &Member| match log_position(member).filter(|_| has_logs) {
        Some(position) => position,
        None => (0, member.progress().map_or(0, |it| it.committed as i64)),
    };
    // etcd cannot force a learner.
    let candidates = survivors.iter().filter(|member| has_logs || !member.is_learner());
    // Among equals, a self-managed member's /readyz names the lowest ordinal too.
    let ordinal = |member: &Member| Reverse((member.name().len(), member.name()));
    let Some(best) = candidates.max_by_key(|it| (rank(it), !it.is_learner(), ordinal(it))) else {
        return "If all voters are lost, restore a backup".to_owned();
    };
    let positions = list(survivors.iter().map(|member| match rank(member) {
        (0, index) => format!("{} has committed entry {index}", member.name()),
        (term, index) => format!("{} has entry {index} of term {term}", member.name()),
    }));
    let step = match (cluster.is_self_managed(), best.flag("data-dir")) {
        (true, Some(dir)) => format!(
            "run `revd force-new-cluster --data-dir {}` on its machine, in its working directory",
            shell_word(dir.as_bytes())
        ),
        (true, None) => "run `revd force-new-cluster` with its variables or --config-file".into(),
        (false, _) => {
            "stop all members, and start it with its usual flags and `--force-new-cluster`. \
             If its last start had that flag, start and stop it without the flag first. Then \
             restart it without that flag, and add new members"
                .into()
        }
    };
    format!(
        "Only if you have made sure that their data is lost for good, and that they do not \
         run with it, continue from {}, the survivor with the newest data ({positions}): {step}",
        best.name()
    )
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb as pb;

    use super::*;
    use crate::doctor::{Metrics, Progress, findings, run};

    /// A member that has committed entry 68, and whose page has these lines.
    fn responding(leader: u64, page: &str) -> Member {
        let mut member = Member::new("http://[::1]:1".into(), Contact::Responds);
        member.status = Ok(pb::StatusResponse { leader, raft_index: 68, ..Default::default() });
        member.metrics = Ok(Metrics::new(page.to_owned()));
        member
    }

    fn silent() -> Member {
        Member::new("http://x:1".into(), Contact::Unreachable(String::new()))
    }

    fn log(term: u64, index: u64) -> Member {
        responding(0, &format!("revd_log_last_term {term}\nrevd_log_last_index {index}"))
    }

    /// The members have the IDs 1, 2 and so on, and the names `m 1`, `m 2` and so on.
    fn cluster<const N: usize>(mut members: [Member; N]) -> Cluster {
        for (id, member) in (1..).zip(&mut members) {
            member.listed = Some(pb::Member { id, name: format!("m {id}"), ..Default::default() });
        }
        let (listed, timeout) = Default::default();
        Cluster::new(Ok(listed), members.into(), Progress::default(), timeout, 0)
    }

    fn advice(cluster: &Cluster) -> String {
        let verdicts = run(cluster);
        list(findings(&verdicts).iter().map(|(_, it)| format!("{}: {}", it.evidence, it.remedy)))
    }

    #[test]
    fn the_survivor_with_the_newest_log_is_chosen() {
        let advice = advice(&cluster([log(2, 90), log(3, 70), silent(), silent(), silent()]));
        assert!(
            advice.contains("continue from m 2,") && !advice.contains("member remove"),
            "{advice}"
        );
    }

    #[test]
    fn the_first_of_equal_survivors_is_chosen() {
        let advice = advice(&cluster([log(2, 9), log(2, 9), silent(), silent(), silent()]));
        assert!(advice.contains("continue from m 1,"), "{advice}");
    }

    #[test]
    fn a_member_that_would_force_a_cluster_again_is_named() {
        for (flag, is_named) in
            [("--force-new-cluster", true), ("--force-new-cluster=false", false)]
        {
            let mut cluster = cluster([(); 3].map(|()| responding(1, "")));
            cluster.members[0].arguments = Ok(vec![flag.to_owned()]);
            assert_eq!(advice(&cluster).contains("remove the flag"), is_named, "{flag}");
        }
    }

    #[test]
    fn partial_knowledge_gives_no_advice_that_discards_data() {
        const CONNECTED: &str = "etcd_network_active_peers{Local=\"1\",Remote=\"2\"} 1";
        let without_page =
            |leader| Member { metrics: Err(String::new()), ..responding(leader, "") };
        let unaddressed = Member::new(String::new(), Contact::NoAddress(String::new()));
        for cluster in [
            cluster([responding(0, CONNECTED), silent(), silent(), silent(), silent()]),
            cluster([responding(0, ""), unaddressed, silent(), silent(), silent()]),
            cluster([without_page(0), silent(), silent()]),
            cluster([without_page(1), without_page(1), silent()]),
            cluster([responding(1, CONNECTED), silent(), responding(1, "")]),
            cluster([responding(1, ""), silent(), silent()]),
            cluster([log(1, 1), log(1, 1), silent()]),
            Cluster { member_list: Err(String::new()), ..cluster([log(1, 1), silent(), silent()]) },
        ] {
            let advice = advice(&cluster);
            assert!(!advice.contains("force") && !advice.contains("remove"), "{advice}");
        }
    }

    #[test]
    fn a_learner_is_promoted_before_another_member_is_added() {
        let mut cluster = cluster([(); 3].map(|()| responding(1, "")));
        cluster.members[2].listed.iter_mut().for_each(|it| it.is_learner = true);
        assert!(advice(&cluster).contains("`revctl member promote 3"), "{}", advice(&cluster));
    }

    #[test]
    fn a_full_member_is_replaced_only_if_the_others_have_become_smaller() {
        for (applied, in_use, is_replaced) in [(60, 9, true), (60, 4, false), (68, 9, false)] {
            let members = [(68, 5, ""), (68, 5, ""), (applied, in_use, "revd_disk_free_bytes 0")];
            let mut cluster = cluster(members.map(|(applied, in_use, page)| {
                let mut member = responding(1, page);
                let status = member.status.as_mut().expect("a status");
                (status.raft_applied_index, status.db_size_in_use) = (applied, in_use);
                status.db_size_quota = 100;
                member
            }));
            cluster.goal = Progress::highest(&cluster.members);
            let advice = advice(&cluster);
            assert_eq!(advice.contains("member remove 3"), is_replaced, "{advice}");
        }
    }

    #[test]
    fn a_replacement_fits_the_cluster_and_the_shell() {
        let mut lost = cluster([responding(1, ""), responding(1, ""), silent()]);
        let urls = "'http://[::1]:1,http://[::1]:1'";
        let add = "revctl member add 'm 3' --peer-urls ''";
        assert!(
            advice(&lost).contains(&format!("`{add} --endpoints {urls}`")),
            "{}",
            advice(&lost)
        );
        (lost.invocation.has_endpoints_variable, lost.invocation.flags) =
            (true, " --user a".into());
        assert!(advice(&lost).contains(&format!("`ETCDCTL_ENDPOINTS={urls} {add} --user a`")));
        lost.members[0].metrics = Ok(Metrics::new("revd_membership_blocked 0".into()));
        assert!(
            advice(&lost).contains("joins as a new member") && !advice(&lost).contains("remove")
        );
    }
}
