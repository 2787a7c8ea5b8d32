//! The one write to the WAL that Raft may have outstanding. A single member performs it within the
//! iteration, because it has nothing else to do meanwhile.

use super::{Context, Event, Host, Written, space};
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
                space::on_disk_full(&fatal, cx);
            }
            done => {
                cx.consensus.done(done?)?;
                cx.emit(Event::Written { bytes: job.bytes(), took });
            }
        }
        Ok(())
    }

    /// Retries after a full disk.
    pub(super) fn retry(&mut self, cx: &mut Context<impl Host>) -> Result<(), Fatal> {
        self.stalled.take().map_or(Ok(()), |job| self.start(job, cx))
    }
}
