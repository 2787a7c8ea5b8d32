//! Copies the v2 store to the archive, as a whole, when it has changed.

use std::time::{Duration, Instant, SystemTime};

use revd_archive::{Archive, Error, Status};
use revd_member::Handle;

/// The shortest time between two copies, and between two deletions of expired ones.
const COPY_INTERVAL: Duration = Duration::from_secs(30);
const EXPIRY_INTERVAL: Duration = Duration::from_secs(3_600);

pub(super) struct V2Copier {
    archive: Archive,
    /// The timeline and the index of the last copy.
    copied: Option<(String, u64)>,
    attempted_at: Option<Instant>,
    expired_at: Option<Instant>,
    pub(super) is_failing: bool,
}

impl V2Copier {
    pub(super) const fn new(archive: Archive) -> Self {
        Self { archive, copied: None, attempted_at: None, expired_at: None, is_failing: false }
    }

    /// Writes a copy if one is due. The last one before a shutdown does not wait for the interval.
    pub(super) fn step(
        &mut self,
        member: &Handle,
        status: &Status,
        is_last: bool,
    ) -> Result<(), Error> {
        let has_passed =
            |at: Option<Instant>, interval| at.is_none_or(|at| at.elapsed() >= interval);
        let Some(timeline) = status.timeline.as_ref().filter(|_| status.is_writer) else {
            self.is_failing = false;
            return Ok(());
        };
        let (state, now) = (member.v2().read().state, SystemTime::now().into());
        let copy = Some((timeline.clone(), state.index()));
        let is_due = is_last || has_passed(self.attempted_at, COPY_INTERVAL);
        if state.is_untouched() || copy == self.copied || !is_due {
            return Ok(());
        }
        (self.attempted_at, self.is_failing) = (Some(Instant::now()), true);
        let first = status.spans.as_ref().and_then(|spans| Some(spans.first()?.first.time));
        let oldest = first.filter(|_| has_passed(self.expired_at, EXPIRY_INTERVAL));
        self.archive.write_v2(timeline, (now, oldest), state.encoded_nodes())?;
        self.expired_at = oldest.and(self.attempted_at).or(self.expired_at);
        (self.copied, self.is_failing) = (copy, false);
        Ok(())
    }
}
