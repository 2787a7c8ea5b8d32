//! One timeline of an archive as a source.

use std::io;
use std::time::{Duration, Instant, SystemTime};

use revd_admin::history::{LiveSource, Scope, Source, Span, Ttls, VisitChange, VisitKey};
use revd_archive::{Archive, Change, Error, Moment, Target, Time, Timeline};
use revd_client::{Connection, KeyValue};

use crate::failure::{Failure, Outcome};

/// Twice the time by which a working archive lags.
const WAIT_MAX: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Even an idle cluster extends its timeline each minute, so an older end will not move soon.
const ACTIVE_AGE_MS_MAX: u64 = 120_000;

pub(crate) struct ArchiveSource {
    archive: Archive,
    pub(crate) timeline: Timeline,
    /// The cluster's revision at a time after any target.
    live_revision: Option<i64>,
}

impl ArchiveSource {
    pub(crate) fn open(
        archive: Archive,
        timeline: Option<&str>,
        live: Option<&LiveSource<Connection>>,
    ) -> Outcome<Self> {
        let timeline = Timeline::choose(archive.timelines()?, timeline, live.map(|it| it.cluster))?;
        Ok(Self { archive, timeline, live_revision: live.map(|live| live.span.last) })
    }

    /// Whether a timeline that ends here may still be written.
    pub(crate) fn is_recent(end: Moment, now: Time) -> bool {
        now.unix_ms().saturating_sub(end.time.unix_ms()) < ACTIVE_AGE_MS_MAX
    }

    /// Whether a target after the timeline's `end` is worth waiting for.
    fn may_arrive(&self, target: Target, end: Moment) -> bool {
        let highest = self.live_revision.unwrap_or(i64::MAX);
        Self::is_recent(end, SystemTime::now().into())
            && !matches!(target, Target::Revision(it) if it > highest)
    }
}

impl Source for ArchiveSource {
    fn name(&self) -> String {
        // The cluster can have later changes, especially if the archive has stalled.
        let end = self.timeline.spans().last().map(|span| format!(", which ends at {}", span.last));
        format!("the archive's timeline {}{}", self.timeline.name(), end.unwrap_or_default())
    }

    fn spans(&self) -> Vec<Span> {
        let convert = |span: revd_archive::Span| {
            Span::new(span.first.revision, span.last.revision, Some(span.first.time))
        };
        self.timeline.spans().into_iter().map(convert).collect()
    }

    fn resolve(&mut self, target: Target) -> Outcome<i64> {
        let started = Instant::now();
        loop {
            let error = match self.timeline.avoiding_damage(|it| it.resolve(target)) {
                Ok(position) => return Ok(position.moment().revision),
                Err(error) => error,
            };
            if let Error::Unavailable { before: None, damage: None, .. } = error {
                let remedy = "if `revctl archive list` shows an earlier timeline, use --timeline";
                return Err(Failure::error(format!("{error}; {remedy}")));
            }
            let Error::Unavailable { before: Some(end), after: None, damage: None, .. } = error
            else {
                return Err(error.into());
            };
            if target == Target::Latest {
                let remedy = format!("to read up to there, use --to {}", end.revision);
                return Err(Failure::error(format!("{error}; {remedy}")));
            }
            // No key has changed since the archive's end.
            if matches!(target, Target::Time(_)) && self.live_revision == Some(end.revision) {
                return Ok(end.revision);
            }
            if started.elapsed() > WAIT_MAX || !self.may_arrive(target, end) {
                let remedy = match target {
                    Target::Time(_) => "give `latest` or a revision, or try again in a minute",
                    _ => "for a later revision that is not yet compacted, omit --archive",
                };
                return Err(Failure::error(format!("{error}; {remedy}")));
            }
            std::thread::sleep(POLL_INTERVAL);
            let all = self.archive.timelines()?;
            self.timeline = Timeline::choose(all, Some(self.timeline.name()), None)?;
        }
    }

    fn state(&mut self, scope: &Scope, revision: i64, visit: VisitKey<'_>) -> Outcome<Ttls> {
        let mut visited = 0;
        let tables = self.timeline.avoiding_damage(|timeline| {
            let mut is_new = skip_visited(&mut visited);
            let position = timeline.resolve(Target::Revision(revision))?;
            timeline.read_state(&position, &|key| scope.contains(key), &mut |change| {
                if is_new() { visit(key_value(change)).map_err(visitor_error) } else { Ok(()) }
            })
        })?;
        Ok(tables.leases().clone())
    }

    fn changes(&mut self, scope: &Scope, after: i64, last: i64, visit: VisitChange<'_>) -> Outcome {
        let mut visited = 0;
        Ok(self.timeline.avoiding_damage(|timeline| {
            let mut is_new = skip_visited(&mut visited);
            timeline.read_changes(after, last, &mut |time, change| match scope
                .contains(&change.kv.key)
                && is_new()
            {
                true => visit(Some(time), key_value(change)).map_err(visitor_error),
                false => Ok(()),
            })
        })?)
    }
}

/// A read that starts over yields the same items. The result tells for each one whether it is new.
fn skip_visited(visited: &mut u64) -> impl FnMut() -> bool {
    let mut seen = 0;
    move || {
        seen += 1;
        let is_new = seen > *visited;
        *visited += u64::from(is_new);
        is_new
    }
}

fn key_value(change: Change) -> KeyValue {
    let revd_mvcc::KeyValue { key, create_revision, mod_revision, version, value, lease } =
        change.kv;
    KeyValue { key, create_revision, mod_revision, version, value, lease }
}

fn visitor_error(failure: Failure) -> Error {
    Error::Visitor(io::Error::other(failure))
}
