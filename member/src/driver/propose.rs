//! The calls of a [`Handle`] that bring a command through the log.

use std::time::Instant;

use revd_mvcc::DeferredReads;
use revd_replica::{Applied, Author, Caller, Command, Decoded, entry};

use super::handle::{Answer, CallError, Handle, Proposal, Request, Response, measured};
use super::meters::Held;
use crate::memory::MemoryGuard;
use crate::metric::Operation;
use crate::trail::Trail;

impl Handle {
    /// Brings a command of the member's own through the log, and waits until this member has
    /// applied it. Permissions are not checked.
    ///
    /// # Errors
    /// [`CallError`]. After a timeout or a stop, the command may still be applied.
    pub async fn propose(&self, command: Command) -> Result<Applied, CallError> {
        self.propose_for(&Caller::Internal, command).await
    }

    /// As [`Handle::propose`], for a caller whose permissions are checked when the command is
    /// applied. The command is on its way when this returns. While the future waits for the answer,
    /// it keeps nothing of the command.
    ///
    /// The future reads all ranges and previous versions of the response into memory. For commands
    /// of clients, use [`Handle::propose_deferred`].
    ///
    /// # Errors
    /// As [`Handle::propose`].
    pub fn propose_for<'a>(
        &'a self,
        caller: &Caller,
        command: Command,
    ) -> impl Future<Output = Result<Applied, CallError>> + Send + use<'a> {
        let proposed = self.propose_deferred(caller, command);
        async move {
            let (mut applied, reads) = proposed.await?;
            if let Some(reads) = reads
                && let Err(damage) = applied.answer.complete(&reads)
            {
                self.damaged(damage);
                return Err(CallError::Unanswered);
            }
            Ok(applied)
        }
    }

    /// As [`Handle::propose_for`], but the response has no ranges and no previous versions. If the
    /// command asks for any, the reads for them are returned with it.
    ///
    /// # Errors
    /// As [`Handle::propose`].
    pub fn propose_deferred<'a>(
        &'a self,
        caller: &Caller,
        command: Command,
    ) -> impl Future<Output = Result<(Applied, Option<DeferredReads>), CallError>> + Send + use<'a>
    {
        let (begun, operation) = (Instant::now(), Operation::Command(command.kind()));
        let sent = self.hand_in(caller, command);
        async move {
            let result = match sent {
                Ok((answer, pending)) => {
                    let result = self.answered(answer).await;
                    drop(pending);
                    self.judge(result)
                }
                Err(refused) => Err(refused),
            };
            self.shared.durations.requested(operation, result.is_ok(), begun.elapsed());
            result
        }
    }

    /// Hands a command to the core. It counts as pending until the call is answered or given up.
    fn hand_in(
        &self,
        caller: &Caller,
        command: Command,
    ) -> Result<(Answer<Response>, Held<'_>), CallError> {
        self.check_led()?;
        let author = Author::from(caller);
        let request = self.next_request_id();
        let entry = entry::encode(&command, request, &author);
        let payload = entry.len() - entry::envelope_len(&author);
        // What the source of a live migration has accepted must be replicated, whatever its size.
        let is_too_long = !matches!(command, Command::Follow(_))
            && measured(request, payload) > self.shared.options.max_request_bytes as usize;
        if is_too_long || !entry::can_be_stored(&command, &entry) {
            return Err(CallError::TooLarge);
        }
        let decoded = Decoded { request, author, command };
        let pending = self.shared.pending.hold();
        if let Some(trail) = Trail::current() {
            // If the inbox is full, the proposal itself is refused.
            let _ = self.send(Request::Follow { request, trail });
        }
        let memory = MemoryGuard::current();
        let sent = self.ask(|slot| Request::Propose(Proposal { entry, decoded, slot, memory }));
        sent.map(|answer| (answer, pending)).or_else(|refused| self.judge(Err(refused)))
    }

    /// Counts a proposal that has failed, and says so if that is for want of a leader.
    fn judge<T>(&self, result: Result<T, CallError>) -> Result<T, CallError> {
        if !matches!(result, Ok(_) | Err(CallError::Rejected(_))) {
            self.shared.meters.proposals_failed.add(1);
        }
        match result {
            Err(CallError::Timeout) if self.status().leader == 0 => Err(CallError::NoLeaderInTime),
            result => result,
        }
    }
}
