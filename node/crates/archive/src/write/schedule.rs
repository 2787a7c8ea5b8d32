//! Decides when an archiver needs a job or a base.

use std::time::Duration;

use revd_replica::journal::Base;

use super::job::{Job, JobDone, Survey, Work, cost};
use super::link::Head;
use super::merge::SMALL_BLOCK;
use super::{Event, Now, Options};
use crate::format::{Id, Segment};
use crate::{Archive, Error, Span};

const SURVEY_INTERVAL_MAX: Duration = Duration::from_secs(3_600);
const BACKOFF_MAX: Duration = Duration::from_secs(600);

#[derive(Debug, Default)]
pub(super) struct Schedule {
    survey: Option<Survey>,
    base: Option<(Head, Base)>,
    /// The consecutive segments that this member has written, from the last block's end on.
    written: Vec<Segment>,
    /// The same for the last complete block, until a job merges it.
    block: Option<Vec<Segment>>,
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
        (self.survey, self.written, self.block) = (None, Vec::new(), None);
        (self.is_outdated, self.job_at) = (true, Duration::ZERO);
    }

    pub(super) fn wrote(&mut self, head: &Head, base: Option<Base>) {
        if head.segment.stem.parent == Id::NONE {
            self.invalidate();
            self.retry_at = Duration::ZERO;
        }
        self.written.push(head.segment);
        self.extend_survey();
        if base.is_some() || head.segment.stem.sequence.is_multiple_of(SMALL_BLOCK) {
            let block = std::mem::replace(&mut self.written, vec![head.segment]);
            // The survey after a base merges all blocks.
            self.block = Some(block).filter(|_| base.is_none());
        }
        if let Some(base) = base {
            self.base = Some((head.clone(), base));
        }
    }

    fn extend_survey(&mut self) {
        if let (Some(survey), Some(segment)) = (&mut self.survey, self.written.last())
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
        let may_merge = !self.is_running && !self.is_failing();
        let (timeline, work) = match self.base.take() {
            Some((head, base)) => (head.timeline, Work::Base(Box::new((head.segment, base)))),
            None if is_due => (timeline?, Work::Survey),
            None => (timeline?, Work::Merge(self.block.take_if(|_| may_merge)?)),
        };
        // A survey merges the block too.
        self.block = None;
        (self.is_running, self.is_outdated) = (true, false);
        Some(Job { archive: archive.clone(), timeline, work, options, now })
    }

    pub(super) fn finish(&mut self, done: JobDone, options: &Options, now: Now) -> Vec<Event> {
        let (JobDone { timeline, has_surveyed, survey, mut events }, now) = (done, now.monotonic);
        self.is_running = false;
        if has_surveyed && !self.is_outdated {
            let is_restorable = |it: &Option<Survey>| it.as_ref().map(|it| it.end.is_some());
            if (is_restorable(&self.survey), is_restorable(&survey)) == (Some(true), Some(false)) {
                events.push(Event::Lost(timeline));
            }
            let has_more = survey.as_ref().is_some_and(|it| it.has_more);
            let pause = if has_more { options.idle_interval } else { SURVEY_INTERVAL_MAX };
            self.survey = survey;
            self.extend_survey();
            self.job_at = now + (options.retention / 4).min(pause).max(options.interval);
        }
        if events.iter().any(|event| matches!(event, Event::Failed(_))) {
            let backoff = options.interval * (1 << self.failures.min(16));
            (self.retry_at, self.job_at) = (now + backoff.min(BACKOFF_MAX), now);
            self.failures += 1;
        } else {
            self.failures = 0;
        }
        events
    }
}
