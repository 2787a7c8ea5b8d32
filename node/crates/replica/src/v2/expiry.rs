//! TTL expiry in the v2 store: decides when the leader proposes to remove expired nodes.

use std::time::Duration;

use super::{Change, Moment, Operation, Path, Store};

/// The interval after which a proposal that had no effect is retried.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The maximum interval between checks of the wall clock, which may be adjusted at any time.
const CLOCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Schedules the leader's expiry proposals.
#[derive(Debug, Default)]
pub struct Expiry {
    /// The first node that the last proposal was to expire, and the time of that proposal.
    last_proposal: Option<((Moment, Path), Moment)>,
}

impl Expiry {
    /// The change that the leader must propose now, if any.
    pub(crate) fn take_due(&mut self, store: &Store, now: Moment) -> Option<Box<Change>> {
        let next = store.next_expiry().filter(|(due, _)| *due <= now)?;
        let is_pending = |(node, at): &(_, Moment)| {
            node == next && Duration::from_nanos(now.0.abs_diff(at.0)) < RETRY_INTERVAL
        };
        if self.last_proposal.as_ref().is_some_and(is_pending) {
            return None;
        }
        self.last_proposal = Some((next.clone(), now));
        Some(Box::new(Change { at: now, operation: Operation::Expire }))
    }

    /// How long the leader may wait before it looks for expired nodes again. `None` if no node
    /// has a TTL.
    #[must_use]
    pub fn pause(&self, store: &Store, now: Moment) -> Option<Duration> {
        let (due, _) = store.next_expiry()?;
        let left = Duration::from_nanos(due.0.saturating_sub(now.0));
        // A node that is already due has just been proposed.
        Some(if left.is_zero() { RETRY_INTERVAL } else { left.min(CLOCK_CHECK_INTERVAL) })
    }
}
