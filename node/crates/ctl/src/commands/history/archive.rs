//! `archive list` and `archive verify`.

use std::time::{Duration, SystemTime};

use revd_archive::{Moment, Span, Time, Timeline, Verification};
use serde_json::{Value, json};

use crate::commands::source::ArchiveFlags;
use crate::commands::source::ArchiveSource;
use crate::commands::transfer::counted;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{Unit, progress};
use crate::output::{Format, Output, text};
use crate::syntax;

const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

const FUTURE: &str = "the newest restorable point has a time in the future, so its age is unknown; \
                      check the clocks of the members and of this machine";

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List the timelines, with their restorable spans and gaps, from the names of the files
    #[command(after_help = "Examples:\n  revctl archive list file:///mnt/archive\n  \
                            revctl archive list s3://backups -w json")]
    List(Selection),
    /// Read and replay every file. Fails on corruption, or if the newest changes cannot be restored
    #[command(after_help = "Examples:\n  revctl archive verify s3://backups --max-age 5m\n  \
                            revctl archive verify s3://backups --archive-key-file key")]
    Verify(Selection),
}

#[derive(clap::Args)]
pub(crate) struct Selection {
    /// The members' --archive-url
    #[arg(value_name = "URL")]
    archive: String,
    /// Fail if the newest restorable point is older than this, such as 5m. That of an idle cluster
    /// is up to a minute old. If clusters share the URL, add --timeline
    #[arg(long, value_name = "DURATION", value_parser = syntax::duration)]
    max_age: Option<Duration>,
    #[command(flatten)]
    access: ArchiveFlags,
}

impl Command {
    pub(super) fn run(self, out: &mut Output) -> Outcome {
        let (Self::List(selection) | Self::Verify(selection)) = &self;
        // Ages are as of the listing, so that a long verification does not add to them.
        let now = Time::from(SystemTime::now());
        let spinner = progress("Reading", Unit::Bytes, None);
        let counter = spinner.clone();
        let archive = selection.access.open(&selection.archive)?;
        let mut timelines = archive.with_progress(move |bytes| counter.inc(bytes)).timelines()?;
        if let Some(name) = selection.access.timeline.as_deref() {
            timelines = vec![Timeline::choose(timelines, Some(name), None)?];
        }
        let (mut objects, mut failed) = (Vec::new(), Vec::new());
        for timeline in &mut timelines {
            let result = match self {
                Self::List(_) => None,
                Self::Verify(_) => Some(timeline.verify()?),
            };
            if result.as_ref().is_some_and(|result| !has_passed(timeline, result)) {
                failed.push(timeline.name().to_owned());
            }
            match out.format {
                Format::Json => objects.push(object(timeline, result.as_ref(), now)),
                _ => spinner.suspend(|| print(out, timeline, result.as_ref(), now))?,
            }
        }
        spinner.finish_and_clear();
        if out.format == Format::Json {
            out.json(&json!({ "timelines": objects }))?;
        }
        if failed.is_empty() {
            return selection.max_age.map_or(Ok(()), |limit| check_age(&timelines, now, limit));
        }
        Err(Failure::error(format!(
            "{} has corrupt or missing files, or lacks a base; only the listed spans can be \
             restored. Check the store, any proxy, and the members' log output. If the newest \
             changes cannot be restored, take a backup with `revctl snapshot save`, move any \
             corrupt file out of the archive, and restart the leader, which then writes a new base",
            failed.join(" and ")
        )))
    }
}

/// Whether a clock was wrong: the timeline ends well after the present.
fn ends_in_future(timeline: &Timeline) -> bool {
    let limit = Time::from(SystemTime::now() + CLOCK_SKEW_MAX);
    timeline.spans().last().is_some_and(|span| span.last.time > limit)
}

/// The age of the newest restorable point, if it is known.
fn age(timeline: &Timeline, now: Time) -> Option<Duration> {
    let end = timeline.spans().last().filter(|_| !ends_in_future(timeline))?.last.time;
    Some(Duration::from_millis(now.unix_ms().saturating_sub(end.unix_ms())))
}

/// One recent timeline is enough, because each restore leaves one that has ended.
fn check_age(timelines: &[Timeline], now: Time, limit: Duration) -> Outcome {
    let why = match timelines.iter().filter_map(|timeline| age(timeline, now)).min() {
        Some(age) if age <= limit => return Ok(()),
        _ if timelines.iter().any(ends_in_future) => return Err(Failure::error(FUTURE)),
        Some(age) => {
            let [age, limit] = [age, limit].map(revd_net::fields::took);
            format!("the newest restorable point is {age} old, which exceeds --max-age {limit}")
        }
        None => "the archive has no restorable point".to_owned(),
    };
    Err(Failure::error(format!(
        "{why}; check that the cluster runs with this --archive-url, and the members' log output"
    )))
}

fn has_passed(timeline: &Timeline, result: &Verification) -> bool {
    result.is_complete && result.problems.is_empty() && timeline.unrestorable_end().is_none()
}

fn print(
    out: &mut Output,
    timeline: &Timeline,
    result: Option<&Verification>,
    now: Time,
) -> Outcome {
    out.line(format_args!("Timeline {} of cluster {:x}", timeline.name(), timeline.cluster()))?;
    let mut previous: Option<Moment> = None;
    for Span { first, last, bases, files, bytes, .. } in timeline.spans() {
        if let Some(end) = previous.replace(last) {
            out.line(format_args!("  gap: between {end} and {first}"))?;
        }
        let sizes = [counted(bases as u64, "base"), counted(files, "file"), text::size(bytes)];
        out.line(format_args!("  restorable: {first} to {last}; {}", sizes.join(", ")))?;
    }
    if let Some(age) = age(timeline, now).map(revd_net::fields::took) {
        out.line(format_args!("  age: the newest restorable point is {age} old"))?;
    } else if ends_in_future(timeline) {
        out.line(format_args!("  age: {FUTURE}"))?;
    }
    if let Some(end) = timeline.unrestorable_end() {
        out.line(format_args!(
            "  not restorable: the newest changes, up to {end}; their base or an earlier file is \
             missing, corrupt or still being written"
        ))?;
    } else if previous.is_some_and(|end| !ArchiveSource::is_recent(end, now)) {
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

fn object(timeline: &Timeline, result: Option<&Verification>, now: Time) -> Value {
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
        "age_seconds": age(timeline, now).map(|age| age.as_secs_f64()),
        "unrestorable_end": timeline.unrestorable_end().map(moment),
        "verification": verification,
    })
}
