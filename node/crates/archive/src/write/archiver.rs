//! Decides when a member writes, and writes its changes.

use std::time::Duration;

use revd_mvcc::store::ExportError;
use revd_replica::journal::Journal;

use super::link::{self, Head, Link};
use super::schedule::Schedule;
use super::{Cluster, Event, Job, JobDone, Options, Status};
use crate::format::{Id, Kind, SegmentWriter, Stem, timeline_name};
use crate::{Archive, Error, Time};

/// A segment's time may be this far ahead of the clock, so that times do not decrease when another
/// member takes over. A larger difference means that one of the clocks was wrong.
const CLOCK_SKEW_MS_MAX: u64 = 60_000;

/// A follower that can continue the archive does so within three poll intervals.
const POLLS_BEFORE_GAP: u32 = 4;

/// The idle intervals between two checks that the newest base still exists.
const BASE_CHECK_INTERVALS: u32 = 5;

/// Moves one member's journal to the archive. Start it once the cluster has committed an entry of
/// this member, because until then two new clusters can have equal histories.
#[derive(Debug)]
pub struct Archiver {
    archive: Archive,
    journal: Journal,
    options: Options,
    /// What the last listing showed, and since when that has called for a write.
    link: Link,
    waiting_since: Option<Duration>,
    /// When the last round started, and when the head last changed.
    round_at: Option<Duration>,
    head_at: Duration,
    /// When the last listing was, and whether it has shown that no member writes what is due.
    listed_at: Duration,
    is_stalled: bool,
    /// Whether the location is known to have the marker.
    is_marked: bool,
    /// When to check next that the newest base still exists.
    base_check_at: Duration,
    /// The last head that this member has written or verified.
    intact: Option<Id>,
    /// A head that is corrupt, or after which this member cannot read its changes.
    unusable: Option<Id>,
    /// The name for a new timeline. A retry reuses it, because a failed write may appear later.
    new_timeline: Option<String>,
    was_leader: bool,
    is_writer: bool,
    has_backlog: bool,
    is_failing: bool,
    written_bytes: u64,
    schedule: Schedule,
    events: Vec<Event>,
}

impl Archiver {
    /// Creates an archiver, without contacting the store.
    #[must_use]
    pub fn new(archive: Archive, journal: Journal, mut options: Options) -> Self {
        options.part_bytes = options.part_bytes.clamp(1, 32 << 20);
        Self {
            archive,
            journal,
            options,
            link: Link::Unknown,
            waiting_since: None,
            round_at: None,
            head_at: Duration::ZERO,
            listed_at: Duration::ZERO,
            is_stalled: false,
            is_marked: false,
            base_check_at: Duration::ZERO,
            intact: None,
            unusable: None,
            new_timeline: None,
            was_leader: false,
            is_writer: false,
            has_backlog: false,
            is_failing: false,
            written_bytes: 0,
            schedule: Schedule::default(),
            events: Vec::new(),
        }
    }

    /// Does what is due, which is usually nothing. Call it several times per second, and then
    /// [`Archiver::take_job`].
    pub fn step(&mut self, cluster: &dyn Cluster) -> Vec<Event> {
        let (now, progress) = (cluster.now().monotonic, self.journal.progress());
        let is_elected = !std::mem::replace(&mut self.was_leader, cluster.is_leader());
        let is_elected = is_elected && self.was_leader;
        let has_passed = |interval| self.round_at.is_none_or(|at| now >= at + interval);
        let is_joined = matches!(self.link, Link::Joined(_)) && !self.is_failing;
        let is_due = match self.is_active() {
            true => has_passed(self.options.interval) && (!is_joined || self.has_work(now)),
            false if !is_joined || self.is_stalled => has_passed(self.options.poll_interval),
            false if self.has_changes() => has_passed(2 * self.options.poll_interval),
            false => has_passed(2 * self.options.idle_interval),
        };
        let is_urgent = match self.is_active() {
            true => progress.is_urgent || self.has_backlog,
            false => progress.is_urgent && has_passed(self.options.poll_interval / 10),
        };
        self.is_writer &= !is_elected;
        if is_due || is_elected || (is_joined && is_urgent) {
            self.run_round(cluster, false);
        }
        std::mem::take(&mut self.events)
    }

    /// Writes the remaining changes now, as before a shutdown, even if this member is a follower.
    pub fn flush(&mut self, cluster: &dyn Cluster) -> Vec<Event> {
        self.has_backlog = self.journal.progress().pending_since.is_some();
        while self.has_backlog {
            self.run_round(cluster, true);
        }
        std::mem::take(&mut self.events)
    }

    /// Returns slow work for another thread. There is no other job until [`Archiver::finish`].
    pub fn take_job(&mut self, cluster: &dyn Cluster) -> Option<Job> {
        let head = self.head().filter(|_| self.is_active() && self.is_marked);
        let timeline = head.map(|head| head.timeline.clone());
        self.schedule.take_job(&self.archive, timeline, self.options, cluster.now())
    }

    /// Takes the result of a job.
    pub fn finish(&mut self, done: JobDone, cluster: &dyn Cluster) -> Vec<Event> {
        let events = self.schedule.finish(done, &self.options, cluster.now());
        for event in &events {
            if let Event::Base(_, bytes) = event {
                self.written_bytes += bytes;
            }
        }
        events
    }

    /// The current status. The lag is in the journal's progress.
    #[must_use]
    pub fn status(&self) -> Status {
        Status {
            timeline: self.head().map(|head| head.timeline.clone()),
            is_writer: self.is_active(),
            end: self.head().map(|head| (&head.segment).into()),
            spans: self.schedule.spans().filter(|_| self.is_active()),
            is_failing: self.is_failing || (self.is_active() && self.schedule.is_failing()),
            written_bytes: self.written_bytes,
        }
    }

    const fn is_active(&self) -> bool {
        self.was_leader || self.is_writer
    }

    const fn head(&self) -> Option<&Head> {
        match &self.link {
            Link::Joined(head) | Link::Broken(head) => Some(head),
            Link::Absent { .. } | Link::Unknown => None,
        }
    }

    fn has_changes(&self) -> bool {
        self.head().is_none_or(|head| head.segment.stem.end != self.journal.progress().end)
    }

    fn has_work(&self, now: Duration) -> bool {
        self.has_changes()
            || now >= self.head_at + self.options.idle_interval
            || (self.is_active() && self.schedule.is_base_due(now))
    }

    fn run_round(&mut self, cluster: &dyn Cluster, is_forced: bool) {
        (self.round_at, self.has_backlog) = (Some(cluster.now().monotonic), false);
        if self.journal.progress().is_suspended {
            return;
        }
        let result = self.round(cluster, is_forced);
        self.is_failing = result.is_err();
        if let Err(error) = result {
            // The other members could not use the store either, so they get their time again.
            (self.waiting_since, self.is_marked) = (None, false);
            self.events.push(Event::Failed(error));
        }
    }

    fn round(&mut self, cluster: &dyn Cluster, is_forced: bool) -> Result<(), Error> {
        let now = self.round_at.expect("a round has started");
        if is_forced || !self.is_head_known(now) {
            self.list(cluster, now)?;
        }
        if self.intact.is_none() {
            // A follower with the wrong key should say so before it becomes the leader.
            self.verify_head()?;
        }
        if self.is_active() && self.head().is_some() {
            // Jobs need the marker too, and release 0.1.2 has written none.
            self.mark_location()?;
        }
        if self.link == Link::Unknown || !self.has_work(now) {
            return Ok(());
        }
        let polls = self.polls_to_wait(cluster, is_forced);
        if now < *self.waiting_since.get_or_insert(now) + polls * self.options.poll_interval {
            return Ok(());
        }
        let is_joined = matches!(self.link, Link::Joined(_));
        self.is_writer |= is_joined;
        self.verify_head()?;
        self.mark_location()?;
        // Changes do not wait for a quorum, which may never return.
        let is_pending = is_joined && self.journal.progress().pending_since.is_some();
        if is_pending || (!is_forced && cluster.catch_up()) {
            self.write(cluster, !is_pending)?;
        }
        if let (Link::Joined(head), true) = (&self.link, self.base_check_at <= now) {
            self.base_check_at = now + BASE_CHECK_INTERVALS * self.options.idle_interval;
            self.schedule.check_base(&self.archive, &head.timeline)?;
        }
        Ok(())
    }

    /// Whether this leader has written the head so recently that no follower has taken over.
    fn is_head_known(&self, now: Duration) -> bool {
        let start = self.journal.progress().start;
        matches!(&self.link, Link::Joined(head) if head.segment.stem.end == start)
            && (self.was_leader && self.is_writer && !self.is_failing)
            && now < self.head_at + self.options.poll_interval
            && now < self.listed_at + self.options.idle_interval
            && !self.archive.store.is_mounted()
    }

    fn list(&mut self, cluster: &dyn Cluster, now: Duration) -> Result<(), Error> {
        let known = self.head().cloned();
        let link =
            link::find(&self.archive, &self.journal, cluster, known.as_ref(), &mut self.events)?;
        self.listed_at = now;
        self.observe(link, now);
        let recent =
            cluster.now().unix_ms.saturating_sub(self.options.poll_interval.as_millis() as u64);
        let is_late = self.journal.progress().pending_since.is_some_and(|since| since < recent);
        self.is_stalled = self.has_work(now) && (is_late || self.head() == known.as_ref());
        match self.link {
            Link::Absent { .. } => {
                self.is_marked = false;
                self.archive.check_location(self.has_used_location(), true)?;
            }
            Link::Joined(_) => self.journal.set_location(self.location()),
            Link::Broken(_) | Link::Unknown => {}
        }
        Ok(())
    }

    fn mark_location(&mut self) -> Result<(), Error> {
        if !self.is_marked {
            self.archive.mark_location(self.has_used_location(), self.head().is_none())?;
            self.is_marked = true;
        }
        Ok(())
    }

    fn location(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(self.archive.store.url().as_bytes())
    }

    /// Tells a directory that is not mounted from a new location.
    fn has_used_location(&self) -> bool {
        self.journal.location() == Some(self.location())
    }

    fn observe(&mut self, link: Link, now: Duration) {
        if self.head().is_some() {
            self.new_timeline = None;
        }
        let link = match link {
            Link::Joined(head) if self.unusable == Some(head.segment.id) => Link::Broken(head),
            link => link,
        };
        if link == self.link {
            return;
        }
        let known = self.head().cloned();
        if let Link::Joined(Head { timeline, .. }) = &link
            && known.as_ref().is_none_or(|known| known.timeline != *timeline)
        {
            self.events.push(Event::Joined(timeline.clone()));
        }
        (self.link, self.waiting_since) = (link, None);
        if self.head() != known.as_ref() {
            (self.is_writer, self.head_at) = (false, now);
            self.schedule.invalidate();
        }
    }

    /// For how many poll intervals to leave the next write to other members.
    fn polls_to_wait(&self, cluster: &dyn Cluster, is_forced: bool) -> u32 {
        let (rank, members) = cluster.rank();
        // Members that started at the same moment would each create a timeline.
        let turn = if self.was_leader { 0 } else { 1 + rank };
        match self.link {
            Link::Joined(_) => u32::from(!self.is_active() && !is_forced),
            Link::Absent { has_candidate: false } => turn,
            _ if members == 1 => 0,
            _ => POLLS_BEFORE_GAP + turn,
        }
    }

    /// Checks that the head is intact, and that this member has its key. Otherwise members with
    /// different settings would write a chain that none of them can read.
    fn verify_head(&mut self) -> Result<(), Error> {
        let Some(Head { timeline, segment }) = self.head() else { return Ok(()) };
        let id = Some(segment.id);
        if self.intact == id || self.unusable == id {
            return Ok(());
        }
        let verified = self.archive.probe(timeline, segment);
        match verified {
            Ok(()) => self.intact = id,
            Err(Error::Corrupt { .. }) => self.unusable = id,
            Err(_) => {}
        }
        verified
    }

    /// Continues the chain if the journal can. Otherwise starts one, with a segment that has no
    /// parent and no records. `is_current` means that the member has just caught up.
    fn write(&mut self, cluster: &dyn Cluster, is_current: bool) -> Result<(), Error> {
        let previous = self.head().map(|head| head.segment);
        let parent = previous.filter(|_| matches!(self.link, Link::Joined(_)));
        let is_base_due = self.schedule.is_base_due(cluster.now().monotonic);
        let cut = match parent {
            Some(_) => self.journal.cut(self.options.segment_bytes, is_base_due),
            None => self.journal.cut_at_end(self.schedule.is_idle()),
        };
        if parent.is_some_and(|parent| parent.stem.end != cut.start) {
            // The journal was discarded since the listing.
            return Ok(());
        }
        // Read after the cut, so that no change in it is later.
        let now = cluster.now();
        // A member that may be cut off cannot tell for how long its last change stayed the newest.
        let known_until = cut.end_time().filter(|_| !is_current).unwrap_or(u64::MAX);
        let time = cut.next_time.unwrap_or(now.unix_ms.min(known_until));
        let skew = time..time + CLOCK_SKEW_MS_MAX;
        let stem = Stem {
            kind: Kind::Changes,
            end: cut.end,
            sequence: previous.map_or(0, |previous| previous.stem.sequence + 1),
            time: previous.map(|it| it.stem.time).filter(|it| skew.contains(it)).unwrap_or(time),
            parent: parent.map_or(Id::NONE, |parent| parent.id),
        };
        let timeline = self.head().map(|head| head.timeline.clone()).unwrap_or_else(|| {
            let random = u32::from_le_bytes(self.archive.random());
            let suffix = u32::from(cluster.deployment()) << 16 | random & 0xffff;
            let name = timeline_name(Time::from_unix_ms(time), cluster.id(), suffix);
            self.new_timeline.get_or_insert(name).clone()
        });
        let mut writer =
            SegmentWriter::new(&self.archive, &timeline, stem, self.options.part_bytes);
        let read = cut.read(|record| writer.push(record));
        if let Err(Error::Member(ExportError::Fatal(_))) = read {
            self.unusable = Some(stem.parent);
        }
        let segment = read.and_then(|()| writer.finish())?;
        if previous.is_none() {
            self.events.extend(self.journal.timeline().map(Event::Lost));
        }
        self.journal.release(&timeline, cut.end);
        self.journal.set_location(self.location());
        match (previous, parent) {
            (None, _) => self.events.push(Event::Started(timeline.clone())),
            (Some(last), None) => self.events.push(Event::Gap((&last).into(), (&segment).into())),
            (Some(_), Some(_)) => {}
        }
        let head = Head { timeline, segment };
        self.schedule.wrote(&head, cut.base);
        self.written_bytes += segment.bytes;
        (self.intact, self.is_writer) = (Some(segment.id), true);
        (self.link, self.head_at, self.waiting_since) = (Link::Joined(head), now.monotonic, None);
        self.has_backlog = cut.next_time.is_some();
        Ok(())
    }
}
