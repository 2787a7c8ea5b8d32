//! The slow work: writing bases, enforcing the retention, and listing the whole timeline to learn
//! what can be restored and when the next base is due.

use std::collections::HashSet;
use std::ops::ControlFlow::Continue;
use std::time::Duration;

use revd_replica::journal::Base;

use super::link::Head;
use super::{Event, Now, Options};
use crate::format::{Id, Kind, Name, Segment, SegmentWriter, Stem};
use crate::{Archive, Error, Span, Timeline};

const BASE_INTERVAL_MAX: Duration = Duration::from_secs(86_400);
const JOB_INTERVAL_MAX: Duration = Duration::from_secs(600);

/// A request takes a restore about as long as this many bytes do.
const FILE_COST_BYTES: u64 = 64 << 10;

/// No clock is plausibly further off, and no member still writes a base that is older and replaced.
const HOUR_MS: u64 = 3_600_000;

/// Limits the memory and the duration of a job.
const DELETIONS_MAX: usize = 20_000;

const PROGRESS_INTERVAL_PARTS: usize = 128;

const fn cost(segment: &Segment) -> u64 {
    segment.bytes + FILE_COST_BYTES
}

/// What a listing of the timeline has shown.
#[derive(Debug)]
struct Survey {
    spans: Vec<Span>,
    /// The newest segment, if it can be restored.
    end: Option<(u64, u64)>,
    /// The base that a restore of that segment starts from.
    base: Option<Segment>,
    /// The next base is due after changes of this cost, or at this time.
    cost_left: u64,
    base_at: Duration,
}

/// Decides when an archiver needs a job or a base.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    survey: Option<Survey>,
    base: Option<(Head, Base)>,
    /// The last segment that this member has written.
    written: Option<Segment>,
    is_running: bool,
    /// Whether the running job's survey is already outdated.
    is_outdated: bool,
    job_at: Duration,
    /// Nothing starts before this time, after this many consecutive failures.
    retry_at: Duration,
    failures: u32,
}

impl Schedule {
    pub(super) const fn is_idle(&self) -> bool {
        !self.is_running && self.base.is_none()
    }

    pub(super) const fn is_failing(&self) -> bool {
        self.failures > 0
    }

    pub(super) fn is_base_due(&self, now: Duration) -> bool {
        let is_due = |survey: &Survey| survey.cost_left == 0 || survey.base_at <= now;
        self.is_idle() && self.retry_at <= now && self.survey.as_ref().is_some_and(is_due)
    }

    pub(super) fn spans(&self) -> Option<Vec<Span>> {
        Some(self.survey.as_ref()?.spans.clone())
    }

    /// Checks that the newest base still exists, which takes one short listing. If it does not, the
    /// next survey is due at once.
    pub(super) fn check_base(&mut self, archive: &Archive, timeline: &str) -> Result<(), Error> {
        let Some(base) = self.survey.as_ref().and_then(|it| it.base) else { return Ok(()) };
        let mut files = 0;
        archive.list(&format!("{timeline}/bases"), &base.stem.name(timeline), |name, _| {
            files += u32::from(name.stem() == base.stem);
        })?;
        if files <= base.parts {
            self.job_at = Duration::ZERO;
        }
        Ok(())
    }

    /// The head no longer follows from the last survey and this member's own changes.
    pub(super) fn invalidate(&mut self) {
        (self.survey, self.written) = (None, None);
        (self.is_outdated, self.job_at) = (true, Duration::ZERO);
    }

    pub(super) fn wrote(&mut self, head: &Head, base: Option<Base>) {
        if head.segment.stem.parent == Id::NONE {
            self.invalidate();
            self.retry_at = Duration::ZERO;
        }
        self.written = Some(head.segment);
        self.extend_survey();
        if let Some(base) = base {
            self.base = Some((head.clone(), base));
        }
    }

    fn extend_survey(&mut self) {
        if let (Some(survey), Some(segment)) = (&mut self.survey, &self.written)
            && let (Some(end), Some(span)) = (&mut survey.end, survey.spans.last_mut())
            && *end < segment.stem.order()
        {
            (*end, span.last) = (segment.stem.order(), segment.into());
            span.files += u64::from(segment.parts) + 1;
            span.bytes += segment.bytes;
            survey.cost_left = survey.cost_left.saturating_sub(cost(segment));
        }
    }

    pub(super) fn take_job(
        &mut self,
        archive: &Archive,
        timeline: Option<String>,
        options: Options,
        now: Now,
    ) -> Option<Job> {
        // After a failure, a job without a base would end the backoff, and hide the failure.
        let slack =
            if self.is_base_due(now.monotonic) { 2 * options.interval } else { Duration::ZERO };
        let is_due = !self.is_running && self.job_at.max(self.retry_at + slack) <= now.monotonic;
        let (timeline, base) = match self.base.take() {
            Some((head, base)) => (head.timeline, Some((head.segment, base))),
            None => (timeline.filter(|_| is_due)?, None),
        };
        (self.is_running, self.is_outdated) = (true, false);
        Some(Job { archive: archive.clone(), timeline, base, options, now })
    }

    pub(super) fn finish(&mut self, done: JobDone, options: &Options, now: Now) -> Vec<Event> {
        let (JobDone { timeline, survey, mut events }, now) = (done, now.monotonic);
        self.is_running = false;
        if !self.is_outdated {
            let is_restorable = |it: &Option<Survey>| it.as_ref().map(|it| it.end.is_some());
            if (is_restorable(&self.survey), is_restorable(&survey)) == (Some(true), Some(false)) {
                events.push(Event::Lost(timeline));
            }
            self.survey = survey;
            self.extend_survey();
            self.job_at = now + (options.retention / 4).min(JOB_INTERVAL_MAX).max(options.interval);
        }
        if events.iter().any(|event| matches!(event, Event::Failed(_))) {
            let backoff = options.interval * (1 << self.failures.min(16));
            (self.retry_at, self.job_at) = (now + backoff.min(JOB_INTERVAL_MAX), now);
            self.failures += 1;
        } else {
            self.failures = 0;
        }
        events
    }
}

/// Work that can take minutes, for a thread of low priority.
#[derive(Debug)]
#[must_use = "the archiver writes no base until it has the job's result"]
pub struct Job {
    archive: Archive,
    timeline: String,
    /// A state, and the changes that lead to it.
    base: Option<(Segment, Base)>,
    options: Options,
    now: Now,
}

/// The result of a [`Job`], for [`Archiver::finish`](super::Archiver::finish).
#[derive(Debug)]
pub struct JobDone {
    timeline: String,
    survey: Option<Survey>,
    events: Vec<Event>,
}

impl Job {
    /// Does the work. Retention runs even if the base has failed, because the store may be full.
    #[must_use]
    pub fn run(self) -> JobDone {
        self.run_with_progress(|_| {})
    }

    /// As [`Job::run`], and calls `progress` with the bytes written so far after every 128 files of
    /// a base, which by default hold 512 MiB before compression.
    #[must_use]
    pub fn run_with_progress(mut self, progress: impl FnMut(u64)) -> JobDone {
        let mut events = Vec::new();
        if let Some((changes, base)) = self.base.take() {
            events.push(self.write_base(&changes, &base, progress).unwrap_or_else(Event::Failed));
        }
        let survey = self.expire_and_survey(&mut events);
        let survey = survey.map_err(|error| events.push(Event::Failed(error))).ok();
        JobDone { timeline: self.timeline, survey, events }
    }

    fn write_base(
        &self,
        changes: &Segment,
        base: &Base,
        mut progress: impl FnMut(u64),
    ) -> Result<Event, Error> {
        let stem = Stem { kind: Kind::Base, parent: changes.id, ..changes.stem };
        let part_bytes = self.options.part_bytes;
        let mut writer = SegmentWriter::new(&self.archive, &self.timeline, stem, part_bytes);
        let mut reported_parts = 0;
        base.read(|record| {
            let (parts, bytes) = writer.written();
            if parts >= reported_parts + PROGRESS_INTERVAL_PARTS {
                reported_parts = parts;
                progress(bytes);
            }
            writer.push(record)
        })?;
        Ok(Event::Base(changes.into(), writer.finish()?.bytes))
    }

    fn expire_and_survey(&self, events: &mut Vec<Event>) -> Result<Survey, Error> {
        let mut timeline = Timeline::load(&self.archive, &self.timeline)?;
        match self.expire(&timeline) {
            Ok(0) => {}
            Ok(files) => {
                events.push(Event::Expired(files));
                timeline = Timeline::load(&self.archive, &self.timeline)?;
            }
            Err(error) => {
                timeline.exclude(&error);
                events.push(Event::Failed(error));
            }
        }
        let base_at = self.now.monotonic;
        let mut survey =
            Survey { spans: timeline.spans(), end: None, base: None, cost_left: 0, base_at };
        let head = timeline.segments.iter().rfind(|segment| segment.stem.kind == Kind::Changes);
        if let Some(chain) = timeline.chains.last()
            && chain.nodes.last().map(Segment::state) == head.map(Segment::state)
            && timeline.unrestorable_end().is_none()
        {
            let (node, base) = chain.bases[chain.bases.len() - 1];
            let spent = chain.nodes[node + 1..].iter().map(cost).sum();
            let age = Duration::from_millis(self.now.unix_ms.saturating_sub(base.stem.time));
            survey.end = chain.nodes.last().map(|last| last.stem.order());
            survey.base = Some(base);
            survey.cost_left = base.bytes.max(self.options.segment_bytes).saturating_sub(spent);
            survey.base_at += self.options.retention.min(BASE_INTERVAL_MAX).saturating_sub(age);
            // Otherwise new changes would depend on a key that the operator is retiring.
            if self.archive.needs_other_key(&self.timeline, &base)? {
                survey.cost_left = 0;
            }
        }
        Ok(survey)
    }

    /// Deletes what precedes the last base before the retention period, and abandoned parts.
    fn expire(&self, timeline: &Timeline) -> Result<usize, Error> {
        let now = self.now.unix_ms;
        let age = |stem: &Stem| Duration::from_millis(now.saturating_sub(stem.time));
        let bases = || timeline.chains.iter().flat_map(|chain| &chain.bases).map(|(_, base)| *base);
        let plausible = bases().filter(|base| base.stem.time <= now + HOUR_MS);
        let kept = plausible.take_while(|base| age(&base.stem) >= self.options.retention).last();
        let is_expired = |stem: &Stem| kept.is_some_and(|kept| stem.order() < kept.stem.order());
        let listed = timeline.segments.iter().chain(&timeline.incomplete).map(|it| it.stem);
        let finished: HashSet<Stem> = listed.collect();
        let newest = bases().next_back().map_or((0, 0), |base| base.stem.order());
        let is_abandoned = |stem: &Stem| {
            let is_replaced = stem.order() < newest && stem.time + HOUR_MS < now;
            is_replaced && !finished.contains(stem)
        };
        // The oldest segment goes first, and its last file before its parts, so that what is left
        // after an interruption does not look damaged.
        let mut files = std::collections::BTreeSet::new();
        let mut has_expired = false;
        self.archive.list(&self.timeline, "", |name, text| {
            let stem = name.stem();
            has_expired |= is_expired(&stem);
            if is_expired(&stem) || is_abandoned(&stem) {
                let is_part = !matches!(name, Name::Segment(_));
                files.insert((stem.order(), stem.kind != Kind::Base, is_part, text.to_owned()));
                if files.len() > DELETIONS_MAX {
                    files.pop_last();
                }
            }
        })?;
        if has_expired {
            // The older files may be the only intact chain.
            self.archive.read(&self.timeline, kept.as_slice(), &mut |_, _| Ok(Continue(())))?;
        }
        for (.., name) in &files {
            let deleted = self.archive.store.delete(name);
            deleted.map_err(|error| self.archive.failed("delete", name, error))?;
        }
        Ok(files.len())
    }
}
