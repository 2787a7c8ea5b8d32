//! Fair admission of clients' writes.
//!
//! The member serves proposals in order, so a client that floods it would delay all others. Writes
//! of keys and leases therefore wait here, in a queue that is fair to clients. Compaction,
//! membership changes, alarms and the member's own proposals do not.

use std::sync::Arc;
use std::time::Instant;

use futures_util::FutureExt;
use futures_util::future::Either::{Left, Right};
use revd_member::memory::MemoryGuard;
use revd_member::{CallError, Handle, WriteError};
use revd_mvcc::Txn;
use revd_mvcc::store::{DeferredReads, Op};
use revd_replica::auth::Refused;
use revd_replica::{Applied, Caller, Command, Rejected};

use crate::grpc::Traffic;
use crate::limits::{Account, Acquisition, Capacity, FairSemaphore, Permit, Waiter};

/// The cost of a write is its size in bytes, plus this for each operation and comparison.
const OPERATION_COST_BYTES: u64 = 1 << 10;

const CAPACITY: Capacity = Capacity {
    // About 100 small puts: enough for group commit, and about 2 ms of work.
    window_min: 128 << 10,
    // Five members together stay below Raft's limit of 64 MiB for uncommitted entries, and each
    // stays far below the limit of its inbox. The rest is left to the writes that are not queued.
    window_max: 10 << 20,
    reserve: 64 << 10,
    queued_max: revd_replica::event_loop::QUEUE_LEN_MAX,
};

/// Each retry needs another change to users or roles between a write's proposal and its entry.
const AUTH_RETRIES_MAX: u32 = 100;

type Outcome = Result<(Applied, Option<DeferredReads>), WriteError>;

/// A write, and what its admission depends on.
pub(crate) struct Write<'a> {
    pub(crate) account: &'a Account,
    pub(crate) caller: &'a Caller,
    pub(crate) command: Command,
    /// The size of the request.
    pub(crate) bytes: usize,
}

/// Submits writes to the member, in an order that is fair to clients.
pub(crate) struct WriteQueue {
    member: Handle,
    semaphore: FairSemaphore,
    traffic: Arc<Traffic>,
}

impl WriteQueue {
    pub(super) fn new(member: Handle, traffic: Arc<Traffic>) -> Self {
        Self { member, semaphore: FairSemaphore::new(CAPACITY), traffic }
    }

    /// As [`Handle::write_deferred`]. The request timeout includes the time in the queue.
    ///
    /// The member holds `memory` and the write's permit until it has applied or dropped the write,
    /// so a client cannot exceed its share by cancelling calls.
    pub(crate) fn submit<'a>(
        &'a self,
        write: Write<'_>,
        memory: Option<MemoryGuard>,
    ) -> impl Future<Output = Outcome> + Send + use<'a> {
        if !matches!(write.caller, Caller::User { .. }) {
            return Left(self.submit_once(write, memory));
        }
        let (account, mut caller) = (write.account.clone(), write.caller.clone());
        let (command, bytes) = (write.command, write.bytes);
        // The state machine rejects a write if any user or role has changed since its caller was
        // authenticated. That concerns the caller only if its own password is new.
        Right(Box::pin(async move {
            let mut retries = 0..AUTH_RETRIES_MAX;
            loop {
                let write =
                    Write { account: &account, caller: &caller, command: command.clone(), bytes };
                let outcome = self.submit_once(write, memory.clone()).await;
                if !is_outdated(&outcome) || retries.next().is_none() {
                    return outcome;
                }
                match self.member.permissions().auth().renewed(&caller) {
                    Some(renewed) => caller = renewed.into_owned(),
                    None => return outcome,
                }
            }
        }))
    }

    fn submit_once<'a>(
        &'a self,
        write: Write<'_>,
        memory: Option<MemoryGuard>,
    ) -> impl Future<Output = Outcome> + Send + use<'a> {
        let Write { account, caller, command, bytes } = write;
        let operations = if let Command::Txn(txn) = &command { operations(txn) } else { 1 };
        let cost = bytes as u64 + operations * OPERATION_COST_BYTES;
        let waiter = match self.semaphore.acquire(account.client(), cost) {
            Acquisition::Admitted(permit) => {
                return Left(self.propose(permit, caller, command, memory, Instant::now()));
            }
            Acquisition::Queued(waiter) => Some(waiter),
            Acquisition::Rejected => None,
        };
        Right(Box::pin(self.propose_later(waiter, caller.clone(), command, memory)))
    }

    fn propose<'a>(
        &'a self,
        permit: Permit,
        caller: &Caller,
        command: Command,
        memory: Option<MemoryGuard>,
        arrival: Instant,
    ) -> impl Future<Output = Outcome> + Send + use<'a> {
        let held = Arc::new((permit, memory.or_else(MemoryGuard::current)));
        let guard = MemoryGuard::new(Arc::clone(&held));
        let proposed = guard.sync_scope(|| self.member.write_deferred(caller, command, arrival));
        // Unlike an `async` block, this does not store `proposed` twice.
        proposed.inspect(move |outcome| {
            if outcome.is_ok() {
                held.0.record_success();
            }
        })
    }

    async fn propose_later(
        &self,
        waiter: Option<Waiter>,
        caller: Caller,
        command: Command,
        memory: Option<MemoryGuard>,
    ) -> Outcome {
        let metrics = &self.traffic.write_queue;
        let failed = |error| {
            self.member.counters().proposals_failed.add(1);
            Err(WriteError::NotApplied(error))
        };
        let Some(waiter) = waiter else {
            metrics.rejected.add(1);
            return failed(CallError::TooManyRequests);
        };
        let (arrival, queued) = (Instant::now(), metrics.queued.hold());
        let permit = match tokio::time::timeout(self.member.request_timeout(), waiter).await {
            Ok(permit) => permit,
            Err(_) if self.member.status().leader == 0 => return failed(CallError::NoLeaderInTime),
            Err(_) => return failed(CallError::TooManyRequests),
        };
        drop(queued);
        metrics.waits.record(arrival.elapsed());
        self.propose(permit, &caller, command, memory, arrival).await
    }
}

const fn is_outdated(outcome: &Outcome) -> bool {
    matches!(
        outcome,
        Err(WriteError::NotApplied(CallError::Rejected(Rejected::Auth(Refused::OldRevision))))
    )
}

/// The comparisons of a transaction and the operations of its longer branch, but at least one.
fn operations(txn: &Txn) -> u64 {
    let of_operation = |op: &Op| if let Op::Txn(nested) = op { operations(nested) } else { 1 };
    let of_branch = |ops: &[Op]| ops.iter().map(of_operation).sum::<u64>();
    txn.compare.len() as u64 + of_branch(&txn.success).max(of_branch(&txn.failure)).max(1)
}
