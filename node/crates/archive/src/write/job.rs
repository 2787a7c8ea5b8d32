//! The slow work: writing bases, merging, deleting, and listing the whole timeline to learn what
//! can be restored and when the next base is due.

use std::time::Duration;

use revd_replica::journal::Base;

use super::expire::Ages;
use super::{Event, Now, Options};
use crate::format::{Kind, Segment, SegmentWriter, Stem};
use crate::{Archive, Error, Span, Timeline};

const BASE_INTERVAL_MAX: Duration = Duration::from_secs(86_400);

/// A request takes a restore about as long as this many bytes do.
const FILE_COST_BYTES: u64 = 64 << 10;

const PROGRESS_INTERVAL_PARTS: usize = 128;

/// Merged changes count as their originals, which stay until the next base.
pub(super) const fn cost(segment: &Segment) -> u64 {
    segment.bytes + FILE_COST_BYTES * segment.stem.count()
}

/// What a listing of the timeline has shown.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) spans: Vec<Span>,
    /// The newest segment, if it can be restored.
    pub(super) end: Option<(u64, u64)>,
    /// The base that a restore of that segment starts from.
    pub(super) base: Option<Segment>,
    /// The next base is due after changes of this cost, or at this time.
    pub(super) cost_left: u64,
    pub(super) base_at: Duration,
    /// Whether a limit has kept the job from merging or deleting everything.
    pub(super) has_more: bool,
}

#[derive(Debug)]
pub(super) enum Work {
    /// Merges consecutive changes, which follow the first of these segments.
    Merge(Vec<Segment>),
    /// Lists the timeline, and deletes and merges what is due.
    Survey,
    /// Writes the state to which these changes lead, and then surveys.
    Base(Box<(Segment, Base)>),
}

/// Work that can take minutes, for a thread of low priority.
#[derive(Debug)]
#[must_use = "the archiver writes no base until it has the job's result"]
pub struct Job {
    pub(super) archive: Archive,
    pub(super) timeline: String,
    pub(super) work: Work,
    pub(super) options: Options,
    pub(super) now: Now,
}

/// The result of a [`Job`], for [`Archiver::finish`](super::Archiver::finish).
#[derive(Debug)]
pub struct JobDone {
    pub(super) timeline: String,
    pub(super) has_surveyed: bool,
    pub(super) survey: Option<Survey>,
    pub(super) events: Vec<Event>,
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
        let mut has_surveyed = true;
        match std::mem::replace(&mut self.work, Work::Survey) {
            Work::Merge(nodes) => {
                let mut damage = Vec::new();
                events.extend(self.merge_block(&nodes, &mut damage).err().map(Event::Failed));
                // A survey reports the damage, and makes a new base due.
                has_surveyed = !damage.is_empty();
            }
            Work::Base(it) => {
                events.push(self.write_base(&it.0, &it.1, progress).unwrap_or_else(Event::Failed));
            }
            Work::Survey => {}
        }
        let survey = has_surveyed.then(|| self.maintain(&mut events)).transpose();
        let survey = survey.map_err(|error| events.push(Event::Failed(error))).ok().flatten();
        JobDone { timeline: self.timeline, has_surveyed, survey, events }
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

    /// Deleting comes first, so the originals of what this job merges stay until the next one. A
    /// restore that is in progress then rarely needs a new listing.
    fn maintain(&self, events: &mut Vec<Event>) -> Result<Survey, Error> {
        let (mut timeline, mut damage) =
            (Timeline::load(&self.archive, &self.timeline)?, Vec::new());
        let mut has_more = false;
        let deleted = self.delete(&mut timeline, &mut damage, events);
        for result in [deleted, self.merge(&timeline, &mut damage)] {
            has_more |= result.map_err(|error| events.push(Event::Failed(error))).unwrap_or(false);
        }
        for error in damage {
            // Another member may have deleted the file, and an earlier refresh may have shown that.
            if !timeline.refresh_after(&error)? && timeline.exclude(&error) {
                events.push(Event::Failed(error));
            }
        }
        Ok(Survey { has_more, ..self.survey(&timeline)? })
    }

    fn survey(&self, timeline: &Timeline) -> Result<Survey, Error> {
        let (spans, base_at) = (timeline.spans(), self.now.monotonic);
        let mut survey =
            Survey { spans, end: None, base: None, cost_left: 0, base_at, has_more: false };
        let head = timeline.segments.iter().rfind(|segment| segment.stem.kind == Kind::Changes);
        if let Some(chain) = timeline.chains.last()
            && chain.nodes.last().map(Segment::state) == head.map(Segment::state)
            && timeline.unrestorable_end().is_none()
        {
            let (node, base) = chain.bases[chain.bases.len() - 1];
            let spent = chain.nodes[node + 1..].iter().map(cost).sum();
            let age = Ages::new(timeline, self).of(&base.stem);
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
}
