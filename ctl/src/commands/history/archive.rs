//! `archive list` and `archive verify`.

use revd_archive::{Moment, Span, Timeline, Verification};
use serde_json::{Value, json};

use super::flags::ArchiveFlags;
use super::operations::source::ArchiveSource;
use crate::commands::transfer::counted;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{Unit, progress};
use crate::output::{Format, Output, text};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List the timelines, with their restorable spans and gaps, from the names of the files
    #[command(after_help = "Examples:\n  revctl archive list file:///mnt/archive\n  \
                            revctl archive list s3://backups -w json")]
    List(Selection),
    /// Read and replay every file. Fails on corruption, or if the newest changes cannot be restored
    #[command(
        after_help = "Examples:\n  revctl archive verify s3://backups --archive-key-file key"
    )]
    Verify(Selection),
}

#[derive(clap::Args)]
pub(crate) struct Selection {
    /// The members' --archive-url
    #[arg(value_name = "URL")]
    archive: String,
    #[command(flatten)]
    access: ArchiveFlags,
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Outcome {
        let (Self::List(selection) | Self::Verify(selection)) = &self;
        let mut timelines = selection.access.open(&selection.archive)?.timelines()?;
        if let Some(name) = selection.access.timeline.as_deref() {
            timelines = vec![Timeline::choose(timelines, Some(name), None)?];
        }
        let (mut objects, mut failed) = (Vec::new(), Vec::new());
        for timeline in &mut timelines {
            let result = match self {
                Self::List(_) => None,
                Self::Verify(_) => Some(verify(timeline)?),
            };
            if result.as_ref().is_some_and(|result| !has_passed(timeline, result)) {
                failed.push(timeline.name().to_owned());
            }
            match out.format {
                Format::Json => objects.push(object(timeline, result.as_ref())),
                _ => print(out, timeline, result.as_ref())?,
            }
        }
        if out.format == Format::Json {
            out.json(&json!({ "timelines": objects }))?;
        }
        if failed.is_empty() {
            return Ok(());
        }
        Err(Failure::error(format!(
            "a part of {} cannot be restored; take a backup with `revctl snapshot save`, and check \
             the store and the members' log output",
            failed.join(" and ")
        )))
    }
}

fn verify(timeline: &mut Timeline) -> Outcome<Verification> {
    let spinner = progress("Verifying", Unit::Bytes, None);
    spinner.set_position(timeline.spans().iter().map(|span| span.bytes).sum());
    Ok(timeline.verify()?)
}

fn has_passed(timeline: &Timeline, result: &Verification) -> bool {
    result.is_complete && result.problems.is_empty() && timeline.unrestorable_end().is_none()
}

fn print(out: &mut Output, timeline: &Timeline, result: Option<&Verification>) -> Outcome {
    out.line(format_args!("Timeline {} of cluster {:x}", timeline.name(), timeline.cluster()))?;
    let mut previous: Option<Moment> = None;
    for Span { first, last, bases, files, bytes, .. } in timeline.spans() {
        if let Some(end) = previous.replace(last) {
            out.line(format_args!("  gap: between {end} and {first}"))?;
        }
        let sizes = [counted(bases as u64, "base"), counted(files, "file"), text::size(bytes)];
        out.line(format_args!("  restorable: {first} to {last}; {}", sizes.join(", ")))?;
    }
    if let Some(end) = timeline.unrestorable_end() {
        out.line(format_args!("  not restorable: the newest changes, up to {end}"))?;
    } else if previous.is_some_and(|end| !ArchiveSource::is_recent(end)) {
        out.line("  ended: nothing was written for minutes; if its cluster runs, archiving fails")?;
    }
    if let Some(result) = result {
        for problem in &result.problems {
            out.line(format_args!("  problem: {problem}"))?;
        }
        if !result.is_complete {
            out.line("  stopped: there are too many problems, so the spans are not verified")?;
        } else if has_passed(timeline, result) {
            let keys = counted(result.keys, "key");
            out.line(format_args!(
                "  verified: all files are intact; the newest state has {keys}"
            ))?;
        }
    }
    out.flush()
}

fn object(timeline: &Timeline, result: Option<&Verification>) -> Value {
    let moment = |it: Moment| json!({ "revision": it.revision, "time": it.time.to_string() });
    let span = |it: &Span| {
        json!({
            "first": moment(it.first), "last": moment(it.last),
            "bases": it.bases, "files": it.files, "bytes": it.bytes,
        })
    };
    let gap =
        |two: &[Span]| json!({ "after": moment(two[0].last), "before": moment(two[1].first) });
    let verification = result.map(|it| {
        let problems: Vec<_> = it.problems.iter().map(ToString::to_string).collect();
        json!({
            "passed": has_passed(timeline, it), "complete": it.is_complete, "problems": problems,
            "compared_bases": it.compared_bases, "keys": it.keys,
        })
    });
    let spans = timeline.spans();
    json!({
        "name": timeline.name(),
        "cluster": format!("{:x}", timeline.cluster()),
        "spans": Vec::from_iter(spans.iter().map(span)),
        "gaps": Vec::from_iter(spans.windows(2).map(gap)),
        "unrestorable_end": timeline.unrestorable_end().map(moment),
        "verification": verification,
    })
}
