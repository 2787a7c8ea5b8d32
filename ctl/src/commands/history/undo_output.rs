//! Prints the plan and the result of an undo.

use serde_json::{Map, Value, json};

use super::operations::undo::{Action, Report, Summary};
use super::print;
use crate::commands::transfer::counted;
use crate::failure::Outcome;
use crate::output::{Format, Output};

/// The name of an action, and what follows its number of keys.
const fn describe(action: Action) -> (&'static str, &'static str) {
    match action {
        Action::Create => ("create", "to create"),
        Action::Overwrite => ("overwrite", "to overwrite"),
        Action::Replace => ("replace", "to delete and create, because another object has the name"),
        Action::Delete => ("delete", "to delete"),
        Action::Conflict => ("conflict", "in conflict: changed again, and left alone"),
        Action::SkipCreated => ("skip-created", "skipped: created since; see --delete-created"),
        Action::SkipLeased => ("skip-leased", "skipped: with a lease; see --include-leased"),
        Action::SkipExpired => (
            "skip-expired",
            "skipped: the lease has ended, and its TTL is unknown; an archive records it",
        ),
        Action::SkipEphemeral => (
            "skip-ephemeral",
            "skipped: Kubernetes maintains these itself; see --include-ephemeral",
        ),
        Action::SkipTerminating => (
            "skip-terminating",
            "skipped: already being deleted then, so Kubernetes would delete them again; go back \
             to before the deletion began, which `revctl history KEY` shows",
        ),
    }
}

pub(super) fn planned_key(out: &mut Output, action: Action, key: &[u8]) -> Outcome {
    key_line(out, describe(action).0, key)
}

fn key_line(out: &mut Output, action: &str, key: &[u8]) -> Outcome {
    if out.format == Format::Json {
        return out.json(&print::with_bytes(json!({ "action": action }), "key", key));
    }
    let key = print::quote(out, key);
    out.line(format_args!("  {action:<16} {key}"))
}

fn warnings(summary: &Summary) -> Vec<String> {
    let encryption = format!(
        "the API server needs these encryption keys, or it cannot list the objects: {}. Encrypted \
         objects were not checked for a deletion that had already begun",
        Vec::from_iter(summary.encryption_keys.iter().map(String::as_str)).join(", ")
    );
    let all = [
        (!summary.has_keys, print::NO_KEYS),
        (
            summary.may_exceed_quota,
            "the writes may exceed the quota. A compaction frees space but discards the cluster's \
             history, so use --archive, or first run `revctl snapshot save FILE` and use \
             --snapshot FILE",
        ),
        (
            summary.has_keys && summary.has_unrelated_revisions,
            "these revisions changed no key with this prefix; find the change with `revctl history \
             --prefix PREFIX`",
        ),
        (
            summary.is_unconfirmed,
            "no version was found in both the source and the cluster; make sure that the source \
             is from this cluster",
        ),
        (
            summary.lacks_later_changes,
            "some later changes were compacted, so the plan may create keys that a client has \
             deleted since",
        ),
        (
            summary.writes_objects,
            "Kubernetes objects are written without admission or validation, and their volumes and \
             load balancers do not return. Deleted secrets do: archives and snapshots keep them. \
             For a large undo, stop kube-controller-manager first",
        ),
        (!summary.encryption_keys.is_empty(), encryption.as_str()),
    ];
    all.into_iter().filter(|(applies, _)| *applies).map(|(_, text)| text.to_owned()).collect()
}

/// Follows the keys, of which at most `shown` were printed for each action.
pub(super) fn plan(
    out: &mut Output,
    summary: &Summary,
    shown: u64,
    (source, revision): (&str, i64),
) -> Outcome {
    if out.format == Format::Json {
        let counts = summary.counts.iter();
        let counts: Map<String, Value> =
            counts.map(|(action, keys)| (describe(*action).0.to_owned(), json!(keys))).collect();
        out.json(&json!({ "plan": {
            "source": source, "source_revision": revision, "cluster_revision": summary.revision,
            "counts": counts, "warnings": warnings(summary),
        }}))?;
        return out.flush();
    }
    if shown > 0 && summary.counts.values().any(|keys| *keys > shown) {
        out.line("  ... (--show 0 lists all keys)")?;
    }
    for (action, keys) in &summary.counts {
        out.line(format_args!("{} {}", counted(*keys, "key"), describe(*action).1))?;
    }
    for warning in warnings(summary) {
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
