//! Checks the stored data: alarms, the quota, the history, its archive, and whether members agree.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use super::super::observation::{Cluster, Member};
use super::Grade::{Critical, Warning};
use super::{Verdict, list, recovery};
use crate::du::LEASE_BYTES;
use crate::text;

const QUOTA_WARNING_PERCENT: i64 = 80;
const QUOTA_CRITICAL_PERCENT: i64 = 95;

/// With fewer revisions for each key, compaction would free little.
const REVISIONS_PER_KEY_MIN: i64 = 10;
/// History that was never compacted matters from this share of the quota, or this many revisions.
const HISTORY_PERCENT: i64 = 25;
const HISTORY_REVISIONS: i64 = 1_000_000;
/// No stored revision takes less space.
const REVISION_BYTES_MIN: i64 = 10;

/// From this share of the space in use, leases are worth a mention.
const LEASES_PERCENT: i64 = 10;

const ARCHIVE_LAG_SECONDS_MAX: i64 = 60;

fn size(bytes: i64) -> String {
    text::size(bytes.max(0).unsigned_abs())
}

/// A compaction keeps the values that are deleted after its revision, hence the second run.
fn free_space(cluster: &Cluster) -> String {
    let (revision, du) = (cluster.goal.revision, cluster.revctl("du"));
    let compacted = |member: &Member| member.metric("etcd_debugging_mvcc_compact_revision").ok();
    let quota = match cluster.members.iter().any(|it| it.metric("revd_has_cluster_quota") == Ok(1))
    {
        true => format!("the cluster's quota with {}", cluster.revctl("quota cluster SIZE")),
        false => "--quota-backend-bytes".to_owned(),
    };
    let mut remedy = format!(
        "{du} shows what takes the space. If it is current keys, delete some and run doctor again, \
         or raise {quota}"
    );
    let leases = |member: &Member| Some((member.metric("revd_leases").ok()?, member.space().ok()?));
    if let Some((count, space)) = cluster.members.iter().find_map(leases)
        && percent(count.saturating_mul(LEASE_BYTES as i64), space.in_use) >= LEASES_PERCENT
    {
        let (top, revoke) = (cluster.revctl("top"), cluster.revctl("lease revoke --owner USER"));
        remedy +=
            &format!(". {count} leases take space too: {top} shows whose, and {revoke} ends them");
    }
    if cluster.members.iter().filter_map(compacted).max().is_none_or(|it| it < revision) {
        let compact = cluster.revctl(&format!("compaction --physical {revision}"));
        remedy += &format!(". {compact} discards the history, which `undo` and watches need");
        remedy += archive_caution(cluster);
    }
    let etcds = || cluster.members.iter().filter(|it| it.responds() && it.is_revd() != Ok(true));
    if etcds().next().is_some() {
        let defrag = cluster.revctl_at(etcds(), "defrag");
        remedy += &format!(". etcd frees space only in {defrag}, which blocks each member in turn");
    }
    remedy
}

fn archive_caution(cluster: &Cluster) -> &'static str {
    match cluster.members.iter().any(|it| it.metric("revd_archive_failing") == Ok(1)) {
        true => ". Repair the archive first, or it will lack that history for good",
        false => "",
    }
}

fn percent(bytes: i64, quota: i64) -> i64 {
    if quota > 0 { bytes.saturating_mul(100) / quota } else { 0 }
}

/// A member reports this beside its alarms.
fn damage(cluster: &Cluster, verdict: &mut Verdict) {
    for member in &cluster.members {
        let errors = member.status.iter().flat_map(|status| &status.errors);
        let damage = errors.filter_map(|error| error.strip_prefix("revd: damaged data: "));
        for (evidence, remedy) in damage.filter_map(|text| text.rsplit_once("; remedy: ")) {
            let problem = format!("{} has damaged data", member.name());
            verdict.report(Critical, problem, evidence.to_owned(), remedy.to_owned());
        }
    }
}

pub(super) fn alarms(cluster: &Cluster, verdict: &mut Verdict) {
    damage(cluster, verdict);
    let known = verdict.gather(cluster, Member::alarms);
    if !known.is_empty() {
        // Each member knows the alarms of all.
        verdict.skips.clear();
    }
    let mut alarms = BTreeMap::<_, BTreeSet<_>>::new();
    for (kind, id) in known.into_iter().flat_map(|(_, alarms)| alarms) {
        let member = cluster.members.iter().find(|member| member.id() == Some(id));
        let name = member.map_or_else(|| format!("{id:x}"), Member::name);
        alarms.entry(kind).or_default().insert(name);
    }
    for (kind, names) in alarms {
        let remedy = match kind {
            "NOSPACE" => format!(
                "if a disk is full, free space there. Otherwise {}. The alarm then ends by \
                 itself, unless a client has raised it; in that case run {}",
                free_space(cluster),
                cluster.revctl("alarm disarm")
            ),
            _ => format!(
                "leave it if a live migration has replaced this cluster. Otherwise compare {}, and \
                 follow \"The CORRUPT alarm\" in the manual. Do not disarm it before that",
                cluster.revctl_at(cluster.responding_voters(), "endpoint hashkv")
            ),
        };
        let problem = format!("the {kind} alarm is active, so the cluster rejects writes");
        verdict.report(Critical, problem, format!("raised for {}", list(names)), remedy);
    }
}

/// All members have the same quotas and usage.
fn prefix_quotas(cluster: &Cluster, verdict: &mut Verdict) {
    let pages = cluster.members.iter().flat_map(|member| &member.metrics);
    let ratios = pages.flat_map(|page| page.samples("revd_prefix_quota_used_ratio"));
    let share = ratios.map(|ratio| (100.0 * ratio.value) as i64).max().unwrap_or(0);
    if share >= QUOTA_WARNING_PERCENT {
        verdict.report(
            Warning,
            format!("a prefix has used {share}% of its quota"),
            format!("{} shows which", cluster.revctl("quota list")),
            format!("delete keys there, or raise it with {}", cluster.revctl("quota set PREFIX")),
        );
    }
}

pub(super) fn quota(cluster: &Cluster, verdict: &mut Verdict) {
    prefix_quotas(cluster, verdict);
    let read = |member: &Member| {
        let space = member.space()?;
        // etcd's quota limits the file, and revd's only the bytes in use.
        let is_large = percent(space.file, space.quota) >= QUOTA_WARNING_PERCENT;
        let is_full = percent(space.in_use, space.quota) >= QUOTA_WARNING_PERCENT;
        match member.is_revd() {
            Ok(false) => Ok((space, space.file)),
            Err(why) if is_large && !is_full => Err(why),
            _ => Ok((space, space.in_use)),
        }
    };
    for (member, (space, counted)) in verdict.gather(cluster, read) {
        let share = percent(counted, space.quota);
        if share < QUOTA_WARNING_PERCENT {
            continue;
        }
        let defrag = cluster.revctl_at([member], "defrag");
        let remedy = match percent(space.in_use, space.quota) < QUOTA_WARNING_PERCENT {
            true => format!("release the unused space with {defrag}, which blocks the member"),
            false => free_space(cluster),
        };
        let [file, in_use, quota] = [space.file, space.in_use, space.quota].map(size);
        verdict.report(
            if share >= QUOTA_CRITICAL_PERCENT { Critical } else { Warning },
            format!("{} has used {share}% of its space quota", member.name()),
            format!("the database has {file} with {in_use} in use, and the quota is {quota}"),
            remedy,
        );
    }
}

pub(super) fn compaction(cluster: &Cluster, verdict: &mut Verdict) {
    let read = |member: &Member| {
        let compacted = member.metric("etcd_debugging_mvcc_compact_revision")?;
        Ok((compacted, member.metric("etcd_debugging_mvcc_keys_total")?, member.space()?))
    };
    let known = verdict.gather(cluster, read);
    let Some(&(_, (_, keys, space))) = known.first() else { return };
    // All members have the same history.
    verdict.skips.clear();
    // The first automatic compaction runs only after the retention period.
    let is_compacted = known
        .iter()
        .any(|(member, (compacted, ..))| *compacted > 0 || member.compacts_automatically);
    let revision = cluster.goal.revision;
    // A restore skips revisions, which take no space.
    let stored = revision.min(space.in_use / REVISION_BYTES_MIN);
    let is_large =
        stored >= HISTORY_REVISIONS || percent(space.in_use, space.quota) >= HISTORY_PERCENT;
    if !is_compacted && is_large && stored / keys.max(1) >= REVISIONS_PER_KEY_MIN {
        verdict.report(
            Warning,
            "the history was never compacted, and will fill the quota".to_owned(),
            format!("{revision} revisions of {keys} keys take {}", size(space.in_use)),
            format!(
                "give all members --auto-compaction-retention=8h, by a reload or a restart; to \
                 discard the history now, run {}{}",
                cluster.revctl(&format!("compaction {revision}")),
                archive_caution(cluster)
            ),
        );
    }
}

pub(super) fn archive(cluster: &Cluster, verdict: &mut Verdict) {
    let known = verdict.gather(cluster, |member| {
        let metrics = member.metrics.as_ref()?;
        let is_failing = metrics.integer("revd_archive_failing").is_some_and(|it| it > 0);
        Ok((metrics.integer("revd_archive_lag_seconds"), is_failing))
    });
    verdict.is_applicable = known.iter().any(|(_, (lag, _))| lag.is_some());
    for (member, (lag, is_failing)) in known {
        let (name, lag) = (member.name(), lag.unwrap_or(0));
        let problem = match is_failing {
            true => format!("archiving fails on {name}"),
            false if lag > ARCHIVE_LAG_SECONDS_MAX => format!("the archive lags behind {name}"),
            false => continue,
        };
        let applied = |it: &&Member| it.progress().map_or(0, |progress| progress.applied);
        let newest = cluster.responding_voters().max_by_key(applied).unwrap_or(member);
        let remedy = format!(
            "find the cause in the member's log output; until it is fixed, take backups with {}",
            cluster.snapshot_command(newest)
        );
        let evidence = match lag {
            0 => "its last request to the archive has failed".to_owned(),
            _ => format!("the archive is {lag} s behind"),
        };
        verdict.report(Warning, problem, evidence, remedy);
    }
}

pub(super) fn hashes(cluster: &Cluster, verdict: &mut Verdict) {
    // Without the list, the endpoints may belong to different clusters.
    if cluster.member_list.is_ok() {
        revisions(cluster, verdict);
    }
    if cluster.members.iter().filter(|member| !member.is_learner()).count() <= 1 {
        verdict.is_applicable = !verdict.findings.is_empty();
        return;
    }
    // Plain learners do not serve their hash.
    let known = verdict.gather(cluster, |member| match &member.hash {
        Err(_) if member.is_learner() => Ok(None),
        hash => hash
            .as_ref()
            .map(|it| Some(((it.hash_revision, it.compact_revision), it.hash)))
            .map_err(Clone::clone),
    });
    let known = known.into_iter().filter_map(|(member, hash)| Some((member, hash?)));
    // Only hashes of the same range of revisions are comparable.
    let mut ranges = BTreeMap::<_, Vec<_>>::new();
    for (member, (range, hash)) in known {
        ranges.entry(range).or_default().push((member, hash));
    }
    if ranges.len() > 1 {
        verdict.skip(None, "the members hashed different revisions; try again after a write");
    }
    for ((revision, _), hashes) in ranges {
        let subject = format!("hashes at revision {revision}");
        compare(cluster, verdict, "data", &subject, &hashes);
    }
}

/// Finds members that have applied the same entries as another, but have a different revision.
fn revisions(cluster: &Cluster, verdict: &mut Verdict) {
    let known = cluster.members.iter().filter_map(|member| Some((member, member.progress().ok()?)));
    let mut known: Vec<_> = known.collect();
    let applied = known.iter().map(|(_, progress)| progress.applied).max().unwrap_or(0);
    let goal = cluster.goal.revision;
    // Under load, the revision and the index are not from the same instant. Only a revision that
    // stays below one that was seen earlier proves a difference, but not which member is wrong.
    if !known.iter().any(|(_, it)| it.applied == applied && it.revision < goal) {
        return;
    }
    // A member that merely lags has no vote.
    known.retain(|(_, it)| it.applied == applied || it.revision >= goal);
    let revisions: Vec<_> = known.iter().map(|(member, it)| (*member, it.revision)).collect();
    compare(cluster, verdict, "revision", &format!("revisions by entry {applied}"), &revisions);
}

/// Reports each member whose value differs from the majority's, or all if there is no majority.
fn compare<T: PartialEq + Display>(
    cluster: &Cluster,
    verdict: &mut Verdict,
    what: &str,
    subject: &str,
    values: &[(&Member, T)],
) {
    let all = list(values.iter().map(|(member, value)| format!("{} {value}", member.name())));
    let evidence = format!("{subject}: {all}");
    let votes = |value: &T| values.iter().filter(|(_, other)| other == value).count();
    if values.iter().all(|(_, value)| votes(value) == values.len()) {
        return;
    }
    // The members that were not examined may agree with the others.
    let voters = cluster.members.iter().filter(|member| !member.is_learner()).count();
    let majority = values.iter().find(|(_, it)| votes(it) * 2 > values.len().max(voters));
    let Some((_, majority)) = majority else {
        let names = list(values.iter().map(|(member, _)| member.name()));
        let problem = format!(
            "{names} differ in their {what}; without a majority, doctor cannot tell which is right"
        );
        let remedy = format!(
            "stop writing, run {}, and restore all members from the snapshot that you trust",
            list(values.iter().map(|(member, _)| cluster.snapshot_command(member)))
        );
        verdict.report(Critical, problem, evidence, remedy);
        return;
    };
    for (member, _) in values.iter().filter(|(_, value)| value != majority) {
        let problem = format!("the {what} of {} has diverged", member.name());
        verdict.report(Critical, problem, evidence.clone(), repair(cluster, member));
    }
}

fn repair(cluster: &Cluster, member: &Member) -> String {
    let wait = match member.is_revd() {
        Ok(true) => "revd repairs this by itself within minutes; if it does not, ",
        _ => "",
    };
    let steps = recovery::replacement(cluster, member).map_or_else(
        || format!("save its data with {}", cluster.snapshot_command(member)),
        |steps| format!("replace it: stop it, {steps}"),
    );
    format!("{wait}check its disk and memory, and {steps}")
}

#[cfg(test)]
mod tests {
    use revd_api::etcdserverpb as pb;

    use super::super::super::observation::{Contact, Progress};
    use super::*;

    /// The problems of members with these applied indexes and revisions.
    fn problems(states: &[(u64, i64)]) -> Vec<String> {
        let member = |(n, &(raft_applied_index, revision)): (usize, &(u64, i64))| {
            let header = Some(pb::ResponseHeader { revision, ..Default::default() });
            let status = pb::StatusResponse { header, raft_applied_index, ..Default::default() };
            Member { status: Ok(status), ..Member::new(format!("m{n}"), Contact::Responds) }
        };
        let revision = states.iter().map(|state| state.1).max().unwrap();
        let cluster = Cluster {
            member_list: Ok(pb::MemberListResponse::default()),
            members: states.iter().enumerate().map(member).collect(),
            goal: Progress { revision, ..Progress::default() },
            catch_up_timeout: std::time::Duration::ZERO,
            now: 0,
            invocation: Default::default(),
        };
        let mut verdict =
            Verdict { check: "", findings: Vec::new(), skips: Vec::new(), is_applicable: true };
        revisions(&cluster, &mut verdict);
        verdict.findings.into_iter().map(|finding| finding.problem).collect()
    }

    #[test]
    fn only_a_minority_is_blamed_for_a_different_revision() {
        for odd in [(40, 26), (40, 28), (39, 28), (41, 26)] {
            assert_eq!(problems(&[(40, 27), (40, 27), odd]), ["the revision of m2 has diverged"]);
        }
        assert!(problems(&[(40, 27), (40, 27), (39, 26)]).is_empty());
        let tie = problems(&[(40, 27), (40, 28), (39, 26)]);
        assert!(tie.len() == 1 && tie[0].starts_with("m0, m1 differ"), "{tie:?}");
    }
}
