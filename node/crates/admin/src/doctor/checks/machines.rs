//! Checks how the members are set up: disks, clocks, versions, certificates and open ports.

use std::collections::BTreeSet;

use super::super::address;
use super::super::observation::{Cluster, Member, Observed};
use super::Grade::{Critical, Warning};
use super::{Verdict, list, recovery};

/// A disk is slow if this percentage of the WAL syncs took longer than this many seconds. The times
/// are bounds of the histogram's buckets.
const SLOW_SYNCS: [(f64, f64); 2] = [(1.0, 0.512), (10.0, 0.128)];
/// Fewer slow syncs than this are outliers, whatever their share.
const SLOW_SYNCS_MIN: f64 = 10.0;

/// With less, the WAL may be unable to create its next files.
const FREE_BYTES_MIN: i64 = 100_000_000;
/// A member starts to reject writes with about this much: a file of its WAL no longer fits.
const FULL_FREE_BYTES: i64 = 16 << 20;

const MEMBER_SKEW_SECONDS_MAX: f64 = 2.0;
/// The caller's clock matters only for certificates and tokens.
const CALLER_SKEW_SECONDS_MAX: f64 = 60.0;

const CERTIFICATE_WARNING_DAYS: i64 = 30;
const CERTIFICATE_CRITICAL_DAYS: i64 = 7;
const SECONDS_PER_DAY: i64 = 24 * 60 * 60;

/// The evidence for a slow disk, if there is any.
fn slow_syncs(member: &Member) -> Observed<Option<String>> {
    const BUCKETS: &str = "etcd_disk_wal_fsync_duration_seconds_bucket";
    let metrics = member.metrics.as_ref()?;
    let within = |seconds: f64| {
        let bound = |text: &str| text.parse::<f64>().is_ok_and(|bound| bound >= seconds);
        let bucket = metrics.samples(BUCKETS).find(|bucket| bucket.label("le").is_some_and(bound));
        bucket.map(|bucket| bucket.value).ok_or_else(|| format!("/metrics lacks {BUCKETS}"))
    };
    let all = within(f64::INFINITY)?;
    for (percent, seconds) in SLOW_SYNCS {
        let slow = all - within(seconds)?;
        if slow >= SLOW_SYNCS_MIN && slow * 100.0 >= all * percent {
            let counts = format!("{slow} of {all} WAL syncs since it started");
            return Ok(Some(format!("{counts} took longer than {seconds} s")));
        }
    }
    Ok(None)
}

pub(super) fn disk(cluster: &Cluster, verdict: &mut Verdict) {
    for (member, evidence) in verdict.gather(cluster, slow_syncs) {
        let Some(evidence) = evidence else { continue };
        let remedy = "look for other users of the disk with `iostat -x 1 5`, or move the WAL to a \
                      dedicated SSD with --wal-dir";
        let problem = format!("the disk of {} is slow", member.name());
        verdict.report(Warning, problem, evidence, remedy.to_owned());
    }
    for member in &cluster.members {
        let Ok(free @ ..FREE_BYTES_MIN) = member.metric("revd_disk_free_bytes") else { continue };
        let (severity, state) = match free {
            ..FULL_FREE_BYTES => (Critical, "full"),
            _ => (Warning, "nearly full"),
        };
        let problem = format!("the disk of {} is {state}", member.name());
        let evidence = format!("{} free", crate::text::size(free.unsigned_abs()));
        let mut remedy = "check the file systems of --data-dir and --wal-dir with `df -h`, and \
                          remove other files from them or enlarge them"
            .to_owned();
        if misses_a_shrinking(cluster, member)
            && let Some(steps) = recovery::replacement(cluster, member)
        {
            remedy += &format!(
                ". It needs space for earlier writes before it can apply the deletions that have \
                 made the others smaller. If you can give it none, stop it, {steps}"
            );
        }
        verdict.report(severity, problem, evidence, remedy);
    }
}

/// Whether another member has applied more entries, and has a smaller database.
fn misses_a_shrinking(cluster: &Cluster, member: &Member) -> bool {
    let state = |it: &Member| Some((it.progress().ok()?.applied, it.space().ok()?.in_use));
    let Some((applied, in_use)) = state(member) else { return false };
    let is_behind = applied < cluster.goal.committed;
    is_behind && cluster.members.iter().filter_map(state).any(|it| it.0 > applied && it.1 < in_use)
}

pub(super) fn clocks(cluster: &Cluster, verdict: &mut Verdict) {
    let known = verdict.gather(cluster, |member| member.clock.clone());
    // The bounds leave only the skew that slow responses cannot explain.
    let Some(ahead) = known.iter().map(|(_, it)| it.min).reduce(f64::max) else { return };
    let Some(behind) = known.iter().map(|(_, it)| it.max).reduce(f64::min) else { return };
    let problem = if ahead - behind > MEMBER_SKEW_SECONDS_MAX {
        format!("the clocks of the members differ by at least {:.0} s", (ahead - behind).floor())
    } else if ahead.max(-behind) > CALLER_SKEW_SECONDS_MAX {
        "the clocks of the cluster and of this machine differ".to_owned()
    } else {
        return;
    };
    let offsets = known.iter().map(|(member, offset)| {
        format!("{} {:+} s", member.name(), offset.min.midpoint(offset.max).round() as i64)
    });
    let evidence = format!("compared with this machine: {}", list(offsets));
    let remedy = "synchronize each machine's clock, for example with `timedatectl set-ntp true`";
    verdict.report(Warning, problem, evidence, remedy.to_owned());
}

pub(super) fn versions(cluster: &Cluster, verdict: &mut Verdict) {
    verdict.is_applicable = cluster.members.len() > 1;
    let known = verdict.gather(cluster, |member| {
        member.version.as_ref()?;
        Ok((member.version_field("revd"), member.version_field("etcdserver").unwrap_or_default()))
    });
    if known.iter().map(|(_, version)| version).collect::<BTreeSet<_>>().len() > 1 {
        let versions = known.iter().map(|(member, version)| match version {
            (Some(revd), _) => format!("{} runs revd {revd}", member.name()),
            (None, etcd) => format!("{} runs etcd {etcd}", member.name()),
        });
        let remedy = format!(
            "finish the upgrade one member at a time, and wait after each until {} succeeds",
            cluster.revctl("endpoint health --cluster")
        );
        let problem = "the members run different versions".to_owned();
        verdict.report(Warning, problem, list(versions), remedy);
    }
    downgrade(cluster, verdict);
}

fn downgrade(cluster: &Cluster, verdict: &mut Verdict) {
    let enabled = cluster.members.iter().filter_map(|member| {
        let info = member.status.as_ref().ok()?.downgrade_info.as_ref()?;
        info.enabled.then(|| format!("{} to {}", member.name(), info.target_version))
    });
    let enabled: Vec<String> = enabled.collect();
    if !enabled.is_empty() {
        let (count, all) = (enabled.len(), cluster.members.len());
        let problem = format!("a downgrade is enabled on {count} of {all} members");
        let remedy = format!("to stay on this release, run {}", cluster.revctl("downgrade cancel"));
        verdict.report(Warning, problem, list(enabled), remedy);
    }
}

pub(super) fn configuration(cluster: &Cluster, verdict: &mut Verdict) {
    verdict.is_applicable = false;
    for member in &cluster.members {
        let (name, Ok(metrics)) = (member.name(), &member.metrics) else { continue };
        let Some(is_adopted) = metrics.integer("revd_config_last_reload_successful") else {
            continue;
        };
        verdict.is_applicable = true;
        if is_adopted == 0 {
            verdict.report(
                Warning,
                format!("{name} has rejected its configuration file, and may not start with it"),
                "revd_config_last_reload_successful is 0".to_owned(),
                "correct what `revd --check-config` or its log output names, and reload".to_owned(),
            );
        } else if let Some(pending @ 1..) = metrics.integer("revd_config_settings_pending_restart")
        {
            verdict.report(
                Warning,
                format!("{name} does not use all settings in its configuration file"),
                format!("revd_config_settings_pending_restart is {pending}"),
                "restart it, or undo the changes that its log output names".to_owned(),
            );
        }
    }
}

pub(super) fn certificates(cluster: &Cluster, verdict: &mut Verdict) {
    verdict.is_applicable = false;
    for (member, expiry) in verdict.gather(cluster, |member| member.certificate_expiry.clone()) {
        let days = expiry.map(|expiry| (expiry - cluster.now).div_euclid(SECONDS_PER_DAY));
        let mut all: Vec<_> = days.map(|days| (member.url.as_str(), days)).into_iter().collect();
        // revd also reports its peer certificates and its CAs.
        match &member.metrics {
            Ok(metrics) => all.extend(
                metrics
                    .samples("revd_certificate_days_left")
                    .filter_map(|sample| Some((sample.label("file")?, sample.value as i64))),
            ),
            Err(why) if member.version_field("revd").is_some() => verdict.skip(Some(member), why),
            Err(_) => {}
        }
        verdict.is_applicable |= !all.is_empty();
        all.retain(|(_, days)| *days < CERTIFICATE_WARNING_DAYS);
        let Some(least) = all.iter().map(|(_, days)| *days).min() else { continue };
        let when = if least < 0 { "has expired" } else { "expires soon" };
        let remedy = "issue a new certificate, and replace the member's files, such as that of \
                      `--cert-file`; it reloads them without a restart";
        verdict.report(
            if least < CERTIFICATE_CRITICAL_DAYS { Critical } else { Warning },
            format!("a certificate of {} {when}", member.name()),
            list(all.iter().map(|(source, days)| format!("{days} days left for {source}"))),
            remedy.to_owned(),
        );
    }
}

pub(super) fn authentication(cluster: &Cluster, verdict: &mut Verdict) {
    let mut open = Vec::new();
    for member in &cluster.members {
        if let (false, Err(why)) = (member.responds(), &member.status) {
            verdict.skip(Some(member), why);
        }
        for (url, is_open) in &member.public_urls {
            match is_open {
                Ok(true) => open.push(format!("{url} of {}", member.name())),
                Ok(false) => {}
                Err(why) => verdict.skip(Some(member), why),
            }
        }
    }
    if !open.is_empty() {
        verdict.report(
            Critical,
            "anyone who can reach the client port can read and change all keys".to_owned(),
            format!("a read without credentials succeeded at {}", list(open)),
            "give each application a user, and only then enable authentication; or use TLS with \
             `--client-cert-auth`; or listen only on 127.0.0.1"
                .to_owned(),
        );
    }
    let listed = cluster.members.iter().flat_map(|member| &member.listed);
    let peer_urls = listed.flat_map(|listed| &listed.peer_urls);
    let plain = peer_urls.filter(|url| !address::has_tls(url) && !address::is_local(url));
    let plain = list(plain.cloned());
    if !plain.is_empty() {
        verdict.report(
            Warning,
            "anyone who can reach the peer port can act as a member".to_owned(),
            format!("no TLS at {plain}"),
            "give the members peer certificates and `--peer-client-cert-auth`, one at a time, as \
             \"TLS\" in the manual describes"
                .to_owned(),
        );
    }
}

#[cfg(test)]
mod tests {
    use crate::doctor::{Cluster, Contact, Member, Metrics, Progress, findings, run};

    #[test]
    fn a_nearly_full_disk_is_reported() {
        let (full, nearly) = (Some("the disk of m is full"), Some("the disk of m is nearly full"));
        for (free, problem) in [(0, full), (93_000_000, nearly), (super::FREE_BYTES_MIN, None)] {
            let mut member = Member::new("m".to_owned(), Contact::Responds);
            member.metrics = Ok(Metrics::new(format!("revd_disk_free_bytes {free}")));
            let (list, goal) = (Ok(Default::default()), Progress::default());
            let verdicts = run(&Cluster::new(list, vec![member], goal, Default::default(), 0));
            let findings = findings(&verdicts);
            let found = findings.iter().find(|(check, _)| *check == "disk");
            assert_eq!(found.map(|(_, finding)| &*finding.problem), problem);
            assert!(free > 0 || findings[0].0 == "disk", "a full disk comes first");
        }
    }
}
