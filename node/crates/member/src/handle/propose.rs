//! Writes: proposes commands to Raft and waits until they are applied.

use std::time::Instant;

use revd_mvcc::store::DeferredReads;
use revd_replica::event_loop::{Proposal, REJECTION_GRACE, WriteResult, timed_out};
use revd_replica::{Applied, Author, Caller, Command, DecodedEntry, entry};
use tokio::sync::oneshot;

use super::timeout::timeout;
use super::{Handle, Request};
use crate::error::{CallError, Interruption, WriteError};
use crate::memory::MemoryGuard;
use crate::metric::{Held, RequestType};
use crate::trace::RequestTrace;

impl Handle {
    /// Proposes a command on behalf of `caller`, whose permissions are checked at apply time, and
    /// waits until this member has applied it. The command is submitted before the future is first
    /// polled, and the future does not retain it.
    ///
    /// The future loads all ranges and previous key-value pairs of the response into memory. For
    /// client requests, use [`Handle::write_deferred`].
    ///
    /// # Errors
    /// [`WriteError`], which says whether the command may still be applied.
    pub fn write<'a>(
        &'a self,
        caller: &Caller,
        command: Command,
    ) -> impl Future<Output = Result<Applied, WriteError>> + Send + use<'a> {
        let proposed = self.write_deferred(caller, command, Instant::now());
        async move {
            let (mut applied, reads) = proposed.await?;
            if let Some(reads) = reads
                && let Err(corruption) = applied.response.complete(&reads)
            {
                self.damaged(corruption);
                return Err(WriteError::OutcomeUnknown(Interruption::ResponseLost));
            }
            Ok(applied)
        }
    }

    /// Like [`Handle::write`], but leaves ranges and previous key-value pairs out of the response.
    /// If the command requests any, it also returns the deferred reads that produce them. The
    /// request timeout counts from `arrival`.
    ///
    /// # Errors
    /// The same as [`Handle::write`].
    pub fn write_deferred<'a>(
        &'a self,
        caller: &Caller,
        command: Command,
        arrival: Instant,
    ) -> impl Future<Output = Result<(Applied, Option<DeferredReads>), WriteError>> + Send + use<'a>
    {
        let operation = RequestType::Command(command.kind());
        let is_revocation = matches!(command, Command::LeaseRevoke { .. });
        let sent = self.enqueue(caller, command, arrival + self.request_timeout());
        async move {
            let result = match sent {
                Ok((response, _pending)) if is_revocation => {
                    Box::pin(self.delay_revocation(self.wait_for_outcome(response, arrival))).await
                }
                Ok((response, _pending)) => self.wait_for_outcome(response, arrival).await,
                Err(error) => Err(WriteError::NotApplied(error)),
            };
            self.shared.durations.record_request(operation, result.is_ok(), arrival.elapsed());
            result
        }
    }

    async fn wait_for_outcome(
        &self,
        response: oneshot::Receiver<WriteResult>,
        arrival: Instant,
    ) -> WriteResult {
        let time = (self.request_timeout() + REJECTION_GRACE).saturating_sub(arrival.elapsed());
        let result = match timeout(time, response).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(WriteError::OutcomeUnknown(Interruption::Stopped)),
            None => Err(timed_out()),
        };
        if !matches!(result, Ok(_) | Err(WriteError::NotApplied(CallError::Rejected(_)))) {
            self.shared.meters.proposals_failed.add(1);
        }
        result
    }

    /// Encodes a command and queues it for the core thread. It counts as pending until the returned
    /// guard is dropped.
    fn enqueue(
        &self,
        caller: &Caller,
        command: Command,
        deadline: Instant,
    ) -> Result<(oneshot::Receiver<WriteResult>, Held<'_>), CallError> {
        self.check_available()?;
        let author = Author::from(caller);
        let request = self.next_request_id();
        let entry = command.encode(request, &author);
        let payload = entry.len() - entry::envelope_len(&author);
        // A live migration must replicate whatever the source cluster accepted, regardless of size.
        let is_too_large = !matches!(command, Command::Migration(_) | Command::MigrationState(_))
            && etcd_request_size(self.shared.member_id, payload)
                > self.shared.config.options.max_request_bytes as usize;
        if is_too_large || !command.can_be_stored(&entry) {
            return Err(CallError::TooLarge);
        }
        let decoded = DecodedEntry { request, author, command };
        let pending = self.shared.pending_proposals.hold();
        if let Some(trace) = RequestTrace::current() {
            // If the inbox is full, the proposal is rejected as well.
            let _ = self.send(Request::Other((request, trace)));
        }
        let ((responder, response), deadline) =
            (oneshot::channel(), self.shared.clock.at(deadline));
        let proposal =
            Proposal { entry, decoded, responder, deadline, memory: MemoryGuard::current() };
        let sent = self.send(Request::Propose(proposal));
        sent.inspect_err(|_| self.shared.meters.proposals_failed.add(1))?;
        Ok((response, pending))
    }
}

/// Returns the size of a request as etcd computes it, so that `--max-request-bytes` accepts the
/// same requests.
///
/// etcd measures its own log entry. That consists of a header (a 2-byte tag, a 1-byte length, and
/// the request ID with its tag) and the payload with its tag and length.
fn etcd_request_size(member: u64, payload: usize) -> usize {
    // etcd's request ID has 16 bits of the member ID, followed by 48 bits of time and counter.
    let request = (member << 48) | (1 << 47);
    let header = 2 + 1 + 1 + varint_len(request);
    header + 1 + varint_len(payload as u64) + payload
}

/// Returns the length of a protobuf varint: 7 bits per byte, and at least one byte.
const fn varint_len(number: u64) -> usize {
    (u64::BITS - (number | 1).leading_zeros()).div_ceil(7) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The largest values that etcd 3.4.23 accepted in a put with a 1-byte key.
    #[test]
    fn rule_3_16_request_sizes_match_etcd() {
        let max = 1_572_864;
        for (member, value) in
            [(0x95d9_07fc_9790_dbbd_u64, max - 25), (0x2fd3_4c6a_7a14_15d8, max - 24)]
        {
            let put = 1 + 1 + 1 + 1 + varint_len(value as u64) + value;
            assert_eq!(etcd_request_size(member, put), max, "{member:x}");
        }
    }

    #[test]
    fn varints_hold_seven_bits_per_byte() {
        for (number, bytes) in
            [(0, 1), (127, 1), (128, 2), (16_383, 2), (16_384, 3), (u64::MAX, 10)]
        {
            assert_eq!(varint_len(number), bytes, "{number}");
        }
    }
}
