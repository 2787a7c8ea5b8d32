//! Summarizes the verdicts.

use std::cmp::Reverse;

use serde_json::{Value, json};

use super::{Cluster, Finding, Grade, Verdict};

/// The worst grade.
pub fn overall(verdicts: &[Verdict]) -> Grade {
    verdicts.iter().map(Verdict::grade).fold(Grade::Passed, Grade::max)
}

/// All findings with the names of their checks, the most severe first.
pub fn findings(verdicts: &[Verdict]) -> Vec<(&'static str, &Finding)> {
    let all = verdicts.iter().flat_map(|it| it.findings.iter().map(|finding| (it.check, finding)));
    let mut all: Vec<_> = all.collect();
    // A full disk causes most of the other critical findings.
    let is_cause = |check, severity| (check, severity) == ("disk", crate::doctor::Grade::Critical);
    all.sort_by_key(|(check, it)| Reverse((it.severity, is_cause(*check, it.severity))));
    all
}

/// The report that `revctl doctor -w json` prints.
pub fn json(cluster: &Cluster, verdicts: &[Verdict]) -> Value {
    let members = cluster.members.iter().map(|member| {
        let (id, responds) = (member.id().map(|id| format!("{id:x}")), member.responds());
        json!({
            "name": member.name(),
            "id": id,
            "url": member.url,
            "responds": responds,
            "readReplica": member.is_read_replica(),
        })
    });
    let findings = findings(verdicts).into_iter().map(|(check, finding)| {
        json!({
            "check": check,
            "severity": finding.severity.name(),
            "problem": finding.problem,
            "evidence": finding.evidence,
            "remedy": finding.remedy,
        })
    });
    let skipped = verdicts.iter().flat_map(|Verdict { check, skips, .. }| {
        skips
            .iter()
            .map(move |it| json!({ "check": check, "member": it.member, "reason": it.reason }))
    });
    let checks = verdicts.iter().map(|it| (it.check, it.grade().name()));
    json!({
        "result": overall(verdicts).name(),
        "members": members.collect::<Value>(),
        "checks": checks.collect::<Value>(),
        "findings": findings.collect::<Value>(),
        "skipped": skipped.collect::<Value>(),
    })
}
