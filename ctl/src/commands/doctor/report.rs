//! Prints the verdicts, for a person or as JSON.

use std::cmp::Reverse;

use clap::builder::styling::{AnsiColor, Style};
use serde_json::{Value, json};

use super::checks::{Finding, Grade, Skip, Verdict};
use super::observation::Cluster;
use crate::failure::Outcome;
use crate::output::Output;

pub(super) fn overall(verdicts: &[Verdict]) -> Grade {
    verdicts.iter().map(Verdict::grade).fold(Grade::Passed, Grade::max)
}

/// All findings with the names of their checks, the most severe first.
fn findings(verdicts: &[Verdict]) -> Vec<(&'static str, &Finding)> {
    let all = verdicts.iter().flat_map(|it| it.findings.iter().map(|finding| (it.check, finding)));
    let mut all: Vec<_> = all.collect();
    all.sort_by_key(|(_, finding)| Reverse(finding.severity));
    all
}

pub(super) fn json(cluster: &Cluster, verdicts: &[Verdict]) -> Value {
    let members = cluster.members.iter().map(|member| {
        let (id, responds) = (member.id().map(|id| format!("{id:x}")), member.responds());
        json!({ "name": member.name(), "id": id, "url": member.url, "responds": responds })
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

fn style(grade: Grade) -> Style {
    let colour = match grade {
        Grade::NotApplicable | Grade::Passed => AnsiColor::Green,
        Grade::Skipped => AnsiColor::Cyan,
        Grade::Warning => AnsiColor::Yellow,
        Grade::Critical => AnsiColor::Red,
    };
    colour.on_default().bold()
}

fn heading(out: &mut Output, grade: Grade, text: &str) -> Outcome {
    out.styled(style(grade), grade.name().to_uppercase())?;
    out.line(format_args!(" {text}"))
}

pub(super) fn print(out: &mut Output, cluster: &Cluster, verdicts: &[Verdict]) -> Outcome {
    let findings = findings(verdicts);
    for (check, Finding { severity, problem, evidence, remedy }) in &findings {
        heading(out, *severity, &format!("{check}: {problem}"))?;
        out.line(format_args!("  evidence: {evidence}\n  remedy:   {remedy}\n"))?;
    }
    // One cause, such as a member that is down, usually affects many checks.
    let mut causes: Vec<(&Skip, Vec<&str>)> = Vec::new();
    for (check, skip) in verdicts.iter().flat_map(|it| it.skips.iter().map(|s| (it.check, s))) {
        match causes.iter_mut().find(|(cause, _)| *cause == skip) {
            Some((_, checks)) => checks.push(check),
            None => causes.push((skip, vec![check])),
        }
    }
    for (Skip { member, reason }, checks) in causes {
        heading(out, Grade::Skipped, &checks.join(", "))?;
        match member {
            Some(member) => out.line(format_args!("  for {member}: {reason}\n"))?,
            None => out.line(format_args!("  {reason}\n"))?,
        }
    }
    let count = |grade| verdicts.iter().filter(|verdict| verdict.grade() == grade).count();
    let skipped = verdicts.iter().filter(|verdict| !verdict.skips.is_empty()).count();
    let overlap = match skipped - count(Grade::Skipped) {
        0 => String::new(),
        failed => format!(" ({failed} of them only in part, and failed)"),
    };
    let summary = match findings.len() {
        0 if skipped > 0 => "The examination is incomplete.".to_owned(),
        0 => "No problems found.".to_owned(),
        1 => "1 problem found.".to_owned(),
        count => format!("{count} problems found."),
    };
    out.styled(style(overall(verdicts)), summary)?;
    out.line(format_args!(
        " Members: {} of {} examined. Checks: {} passed, {} failed, {skipped} skipped{overlap}, \
         {} not applicable.",
        cluster.members.iter().filter(|member| member.responds()).count(),
        cluster.members.len(),
        count(Grade::Passed),
        count(Grade::Warning) + count(Grade::Critical),
        count(Grade::NotApplicable),
    ))
}
