//! Prints the plan and the result of an undo.

use revd_admin::undo::{Action, Report, Summary};
use serde_json::{Map, Value, json};

use super::print;
use crate::commands::transfer::counted;
use crate::failure::Outcome;
use crate::output::{Format, Output};

/// What follows an action's number of keys.
const fn describe(action: Action) -> &'static str {
    match action {
        Action::Create => "to create",
        Action::Overwrite => "to overwrite",
        Action::Replace => "to delete and create, because another object has the name",
        Action::Delete => "to delete",
        Action::Conflict => "in conflict: changed again, and left alone",
        Action::SkipCreated => "skipped: created since; see --delete-created",
        Action::SkipLeased => "skipped: with a lease; see --include-leased",
        Action::SkipExpired => {
            "skipped: the lease has ended, and its TTL is unknown; an archive records it"
        }
        Action::SkipEphemeral => {
            "skipped: Kubernetes maintains these itself; see --include-ephemeral"
        }
        Action::SkipTerminating => {
            "skipped: already being deleted then, so Kubernetes would delete them again; go back \
             to before the deletion began, which `revctl history KEY` shows"
        }
    }
}

pub(super) fn planned_key(out: &mut Output, action: Action, key: &[u8]) -> Outcome {
    key_line(out, action.name(), key)
}

fn key_line(out: &mut Output, action: &str, key: &[u8]) -> Outcome {
    if out.format == Format::Json {
        return out.json(&print::with_bytes(json!({ "action": action }), "key", key));
    }
    let key = print::quote(out, key);
    out.line(format_args!("  {action:<16} {key}"))
}

/// Follows the keys, of which at most `shown` were printed for each action.
pub(super) fn plan(
    out: &mut Output,
    summary: &Summary,
    shown: u64,
    source: &str,
    revision: i64,
) -> Outcome {
    if out.format == Format::Json {
        let counts = summary.counts.iter();
        let counts: Map<String, Value> =
            counts.map(|(action, keys)| (action.name().to_owned(), json!(keys))).collect();
        out.json(&json!({ "plan": {
            "source": source, "source_revision": revision, "cluster_revision": summary.revision,
            "counts": counts, "warnings": summary.warnings(),
        }}))?;
        return out.flush();
    }
    if shown > 0 && summary.counts.values().any(|keys| *keys > shown) {
        out.line("  ... (--show 0 lists all keys)")?;
    }
    for (action, keys) in &summary.counts {
        out.line(format_args!("{} {}", counted(*keys, "key"), describe(*action)))?;
    }
    for warning in summary.warnings() {
        out.line(format_args!("Warning: {warning}"))?;
    }
    if summary.writes() == 0 {
        out.line("Nothing to write")?;
    }
    out.flush()
}

pub(super) fn report(
    out: &mut Output,
    report: &Report,
    total: u64,
    reverse: Option<&str>,
    resume: &str,
) -> Outcome {
    let mut counts = json!({ "planned": total, "done": report.done });
    for (name, keys, meaning) in [
        ("conflict", &report.conflicts, "in conflict: changed since the plan, and left alone"),
        ("too-large", &report.too_large, "above --max-request-bytes of revctl or the servers"),
        ("unknown", &report.unknown, "possibly written, which undoing this run does not cover"),
        ("half-replaced", &report.half_replaced, "deleted, but not yet created again"),
    ] {
        counts[name] = keys.count.into();
        keys.first.iter().try_for_each(|key| key_line(out, name, key))?;
        if keys.count > 0 && out.format == Format::Simple {
            out.line(format_args!("{} {meaning}", counted(keys.count, "key")))?;
        }
    }
    if out.format == Format::Json {
        return out.json(&json!({ "result": {
            "counts": counts, "revisions": report.revisions.to_string(),
            "inferred_revisions": report.inferred,
            "undo_command": reverse, "resume_command": resume,
        }}));
    }
    if total > 0 {
        out.line(format_args!("Changed {} of {}", report.done, counted(total, "key")))?;
    }
    if report.inferred > 0 {
        out.line(format_args!(
            "Warning: {} had to be identified by reading. If another client made the same change \
             at that moment, undoing this run takes back that client's revision",
            counted(report.inferred, "revision")
        ))?;
    }
    reverse.map_or(Ok(()), |command| out.line(format_args!("To undo this run: {command}")))
}
