//! The second half of a defragmentation: erases what the sweeps have removed from the database
//! file, and removes the files of the WAL that hold it too.

use std::time::Duration;

use super::reclaim::renew_checkpoint;
use super::{CallError, Calls, Context, Host, Responder};
use crate::{Fatal, Now};

/// Nothing reports that a reader or a follower has finished, so a purge polls, ever more rarely.
const INTERVAL: (Duration, Duration) = (Duration::from_millis(2), Duration::from_secs(1));

pub(super) struct Purge<C: Calls> {
    responders: Vec<Responder<C, ()>>,
    /// It continues without callers, who may only have timed out.
    running: Option<Running>,
}

struct Running {
    since: Now,
    poll_at: Now,
    has_log_started: bool,
}

impl<C: Calls> Purge<C> {
    pub(super) fn new() -> Self {
        Self { responders: Vec::new(), running: None }
    }

    /// Starts again, also for the calls that are waiting, because more may have been removed.
    pub(super) fn start(&mut self, responder: Responder<C, ()>, cx: &mut Context<impl Host>) {
        self.responders.retain(|responder| !C::is_cancelled(responder));
        self.responders.push(responder);
        cx.machine.store.erase_removed();
        self.running = Some(Running { since: cx.now, poll_at: cx.now, has_log_started: false });
    }

    pub(super) fn deadline(&self) -> Option<Now> {
        self.running.as_ref().map(|running| running.poll_at)
    }

    pub(super) fn poll(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        let Some(running) = self.running.as_mut().filter(|it| it.poll_at <= cx.now) else {
            return Ok(());
        };
        running.poll_at = cx.now + ((cx.now - running.since) / 8).clamp(INTERVAL.0, INTERVAL.1);
        running.has_log_started = running.has_log_started || cx.consensus.start_purge();
        if cx.consensus.purge_needs_checkpoint(cx.machine.applied().index) {
            renew_checkpoint(cx)?;
            cx.checkpoints.no_later_than(cx.now);
        }
        let is_log_purged = cx.consensus.continue_purge()? && running.has_log_started;
        if is_log_purged && !cx.machine.store().is_erasing() {
            self.running = None;
            cx.publish_sizes();
            self.responders.drain(..).for_each(|responder| C::send(responder, Ok(())));
        }
        // Its last entries may never be committed, and they share a file with the old ones.
        let status = cx.consensus.status();
        let is_blocked = status.leader.is_none() && status.commit < status.persisted;
        if is_blocked && !cx.machine.store().is_erasing() {
            self.responders.drain(..).for_each(|to| C::send(to, Err(CallError::NoLeader)));
        }
        Ok(())
    }
}
