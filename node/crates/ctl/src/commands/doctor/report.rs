//! Prints the verdicts for a person.

use clap::builder::styling::{AnsiColor, Style};
use revd_admin::doctor::{Cluster, Finding, Grade, Skip, Verdict, findings, overall};

use crate::failure::Outcome;
use crate::output::Output;

fn style(grade: Grade) -> Style {
    let colour = match grade {
        Grade::NotApplicable | Grade::Passed => AnsiColor::Green,
        Grade::Skipped => AnsiColor::Cyan,
        Grade::Warning => AnsiColor::Yellow,
        _ => AnsiColor::Red,
    };
    colour.on_default().bold()
}

fn heading(out: &mut Output, grade: Grade, text: &str) -> Outcome {
    out.styled(style(grade), grade.name().to_uppercase())?;
    out.name_line(format_args!(" {text}"))
}

pub(super) fn print(out: &mut Output, cluster: &Cluster, verdicts: &[Verdict]) -> Outcome {
    let findings = findings(verdicts);
    for (check, Finding { severity, problem, evidence, remedy, .. }) in &findings {
        heading(out, *severity, &format!("{check}: {problem}"))?;
        out.name_line(format_args!("  evidence: {evidence}"))?;
        out.name_line(format_args!("  remedy:   {remedy}"))?;
        out.line("")?;
    }
    // One cause, such as a member that is down, usually affects many checks.
    let mut causes: Vec<(&Skip, Vec<&str>)> = Vec::new();
    for (check, skip) in verdicts.iter().flat_map(|it| it.skips.iter().map(|s| (it.check, s))) {
        match causes.iter_mut().find(|(cause, _)| *cause == skip) {
            Some((_, checks)) => checks.push(check),
            None => causes.push((skip, vec![check])),
        }
    }
    for (Skip { member, reason, .. }, checks) in causes {
        heading(out, Grade::Skipped, &checks.join(", "))?;
        match member {
            Some(member) => out.name_line(format_args!("  for {member}: {reason}"))?,
            None => out.name_line(format_args!("  {reason}"))?,
        }
        out.line("")?;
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
    let replicas = cluster.members.iter().filter(|member| member.is_read_replica());
    let replicas = Vec::from_iter(replicas.map(|member| member.name()));
    if !replicas.is_empty() {
        out.name_line(format_args!("Read replicas: {}.", replicas.join(", ")))?;
    }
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
