//! The one write to the WAL that Raft may have outstanding. A single member performs it within the
//! iteration, because it has nothing else to do meanwhile.

use super::{Context, Event, Host, Written, shortage};
use crate::Fatal;
use crate::job::PersistJob;

/// A follower's WAL may have this much, or half of the quota, of unapplied entries.
const UNAPPLIED_BYTES_MIN: u64 = 32 << 20;

#[derive(Debug, Default)]
pub(super) struct WalWrites {
    /// The write, if it waits for space.
    stalled: Option<PersistJob>,
    /// The write, if it waits until more entries are applied.
    deferred: Option<PersistJob>,
    /// Whether the host has it.
    pub(super) is_writing: bool,
}

impl WalWrites {
    pub(super) fn start(
        &mut self,
        job: PersistJob,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        let is_waiting = self.stalled.is_some() || self.deferred.is_some();
        assert!(!self.is_writing && !is_waiting, "two WAL writes are outstanding");
        if cx.consensus.is_lone() {
            return self.written(cx.host.write(job), cx);
        }
        if is_far_ahead(cx) {
            self.deferred = Some(job);
            return Ok(());
        }
        self.is_writing = true;
        cx.host.start_write(job);
        Ok(())
    }

    pub(super) fn written(
        &mut self,
        Written { job, outcome, took }: Written,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        self.is_writing = false;
        match outcome {
            Err(fatal) if fatal.is_full() => {
                self.stalled = Some(job);
                shortage::on_disk_full(&fatal, cx);
            }
            done => {
                cx.consensus.done(done?)?;
                cx.emit(Event::Written { bytes: job.bytes(), took });
            }
        }
        Ok(())
    }

    pub(super) fn check_invariants(&self, cx: &Context<impl Host>) {
        let waiting = self.stalled.iter().chain(&self.deferred).count() as u8;
        let outstanding = u8::from(self.is_writing) + waiting;
        let (awaited, _) = cx.consensus.log_jobs();
        assert_eq!(outstanding, u8::from(awaited.is_running()), "Raft waits for another write");
        assert!(self.stalled.is_none() || cx.space.is_stalled(), "nothing would retry the write");
    }

    /// Retries after a full disk.
    pub(super) fn retry(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        self.stalled.take().map_or(Ok(()), |job| self.start(job, cx))
    }

    /// Starts a deferred write, unless it must still wait.
    pub(super) fn resume(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        self.deferred.take().map_or(Ok(()), |job| self.start(job, cx))
    }
}

/// Whether the WAL would grow in place of a database that waits for its sweeps. Without
/// acknowledgements, the leader stops sending entries.
fn is_far_ahead(cx: &Context<impl Host>) -> bool {
    let Some(quota) = cx.config.limits.quota else { return false };
    let (applied, bytes_max) = (cx.machine.applied().index, (quota / 2).max(UNAPPLIED_BYTES_MIN));
    !cx.leads()
        && cx.machine.is_compacting()
        && !cx.space.is_stalled()
        && cx.consensus.status().commit > applied
        && cx.consensus.log().wal().first_within(bytes_max) > applied.next().0
}
