//! The one write to the WAL that Raft may have outstanding. A single member performs it within the
//! iteration, because it has nothing else to do meanwhile.

use super::{Context, Event, Host, Written, shortage};
use crate::Fatal;
use crate::job::PersistJob;

#[derive(Debug, Default)]
pub(super) struct WalWrites {
    /// The write, if it waits for space.
    stalled: Option<PersistJob>,
    /// Whether the host has it.
    pub(super) is_writing: bool,
}

impl WalWrites {
    pub(super) fn start(
        &mut self,
        job: PersistJob,
        cx: &mut Context<impl Host>,
    ) -> Result<(), Fatal> {
        assert!(!self.is_writing && self.stalled.is_none(), "two WAL writes are outstanding");
        if cx.consensus.is_lone() {
            return self.written(cx.host.write(job), cx);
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
        let outstanding = u8::from(self.is_writing) + u8::from(self.stalled.is_some());
        let (awaited, _) = cx.consensus.log_jobs();
        assert_eq!(outstanding, u8::from(awaited.is_running()), "Raft waits for another write");
        assert!(self.stalled.is_none() || cx.space.is_stalled(), "nothing would retry the write");
    }

    /// Retries after a full disk.
    pub(super) fn retry(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        self.stalled.take().map_or(Ok(()), |job| self.start(job, cx))
    }
}
