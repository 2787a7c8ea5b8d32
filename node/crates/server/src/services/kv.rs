//! The `etcdserverpb.KV` service: ranges, puts, deletions, transactions and compaction.

use std::sync::Arc;
use std::time::Instant;

use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_member::memory::MemoryGuard;
use revd_member::metric::RequestType;
use revd_member::{CallError, Handle, Interruption};
use revd_mvcc::store::{
    Op, OpResponse, RangeResponse, ReadError, Rejected, RemainingRecords, SortOrder, SortTarget,
};
use revd_mvcc::{Range, View};
use revd_replica::command::convert;
use revd_replica::{Command, Response};
use tokio_stream::wrappers::ReceiverStream;

use super::blocking::{self, Attempt};
use super::checks::{PendingCheck, ServiceContext};
use super::deferred::{self, PrepareError, Reply, ResponseOutline};
use super::header;
use super::read_limit::ReadLimit;
use super::slow_requests::{CallTimer, RequestSummary};
use super::tenancy::Enforcer;
use super::writes::Write;
use super::{large_response, range_stream, responses, slow_requests};
use crate::auth::CallerIdentity;
use crate::errors;
use crate::grpc::call::{Call, LargeResponse};
use crate::limits::{Account, ReadClass};
use crate::status::Status;

/// The memory that each transaction operation needs at apply time, for its response and its
/// deferred read.
const APPLIED_OPERATION_BYTES: usize = 512;

/// Apply-time memory up to this size is covered by the fixed charge for each call.
const UNCHARGED_APPLY_BYTES: usize = 2 << 10;

/// Method names for the audit log.
const RANGE: &str = "Range";
const TXN: &str = "Txn";

/// The handlers of the KV service.
pub(crate) struct KvService {
    context: ServiceContext,
}

impl KvService {
    pub(super) fn new(context: ServiceContext) -> Self {
        Self { context }
    }

    /// Checks disk space, the request and the permissions, in that order: a member that is out of
    /// space reports this even for an invalid request. Permissions are checked again at apply time,
    /// but a write that is denied here adds nothing to the Raft log.
    fn check(
        &self,
        account: &Account,
        caller: &CallerIdentity,
        command: &Command,
    ) -> Result<Option<PendingCheck>, Status> {
        self.context.check_quota(command)?;
        match command {
            Command::Put(put) => put.check(),
            Command::DeleteRange(delete) => delete.check(),
            Command::Txn(txn) => txn.check(self.context.member.reloadable().max_txn_ops as usize),
            _ => Ok(()),
        }
        .map_err(errors::invalid)?;
        // Not at apply time, where members of the previous release would accept it.
        if matches!(command, Command::Txn(txn) if reads_skipped(self.context.member.view(), txn)) {
            return Err(errors::read_failed(&self.context.member, Rejected::Compacted.into()));
        }
        match command {
            Command::Put(put) => self.context.authorize_leased(account, caller, "Put", put),
            Command::DeleteRange(delete) => {
                self.context.authorize(caller, "DeleteRange", delete).map(|_| None)
            }
            Command::Txn(txn) if !txn.is_read_only() => {
                self.context.authorize_leased(account, caller, TXN, txn)
            }
            _ => Ok(None),
        }
    }

    /// Returns a future that loads the records that applying `command` reads, unless they are known
    /// to be cached. Once the command is in the log, all later writes would wait for them.
    fn prefetch<'a>(
        &self,
        command: &Command,
        account: &'a Account,
    ) -> Option<impl Future<Output = Result<(), Status>> + use<'a>> {
        let is_read = matches!(command, Command::Txn(txn) if txn.is_read_only());
        let prefetch = command.prefetch().filter(|_| !is_read)?;
        let load = move |member: &Handle, attempt: &Attempt| {
            let loaded = attempt.view(member.view()).prefetch(&prefetch).map(drop);
            attempt.if_done(loaded).map_err(|why| errors::read_failed(member, why))
        };
        // An error, such as a damaged record, is reported by a read that may wait.
        let class = match blocking::inline(|attempt| load(&self.context.member, attempt)) {
            Ok(Ok(())) => return None,
            Ok(Err(_)) => ReadClass::ShortCold,
            Err(class) => class,
        };
        let member = self.context.member.clone();
        Some(Box::pin(blocking::on_threads(account, class, move |attempt| load(&member, attempt))))
    }

    /// Checks a write, waits for the write rates, and loads its records. Returns `None` if all have
    /// succeeded at once.
    fn prepare<'a>(
        &self,
        account: &'a Account,
        caller: &CallerIdentity,
        command: &Command,
        deadline: Option<Instant>,
    ) -> Option<impl Future<Output = Result<(), Status>> + use<'a>> {
        let (check, limits) = (self.check(account, caller, command), &self.context.limits);
        let prefetch = if check.is_ok() { self.prefetch(command, account) } else { None };
        let costs = check.as_ref().ok().and_then(|_| limits.write_costs(command));
        let (delay, unadmitted) = match (&check, costs) {
            (Ok(None), Some(costs)) => (limits.admit_write(account, costs, deadline), None),
            (Ok(Some(_)), Some(costs)) => (None, Some((Arc::clone(limits), costs))),
            _ => (None, None),
        };
        if matches!((&check, &prefetch, &delay), (Ok(None), None, None)) {
            return None;
        }
        Some(Box::pin(async move {
            if let Some(check) = check? {
                check.await?;
            }
            let admit =
                |(limits, costs): (Arc<Enforcer>, _)| limits.admit_write(account, costs, deadline);
            if let Some(delay) = delay.or_else(|| unadmitted.and_then(admit)) {
                delay.await?;
            }
            if let Some(prefetch) = prefetch {
                prefetch.await?;
            }
            Ok(())
        }))
    }

    /// Charges the memory needed to apply a command, beyond the size of its request.
    fn charge_apply(
        &self,
        account: &Account,
        command: &Command,
    ) -> Result<Option<MemoryGuard>, Status> {
        let view = self.context.member.view();
        let bytes = match command {
            Command::Put(put) if put.ignore_value => kept_value_bytes(view, put),
            Command::Txn(txn) if !txn.is_read_only() => applied_bytes(view, txn),
            _ => 0,
        };
        if bytes <= UNCHARGED_APPLY_BYTES {
            return Ok(None);
        }
        Ok(Some(MemoryGuard::with_current(account.charge(bytes).map_err(errors::exhausted)?)))
    }

    async fn ensure_linearizable(&self) -> Result<(), Status> {
        self.context.member.ensure_linearizable().await.map_err(errors::call_failed)?;
        // If a live migration started while the read waited, the source may have newer data.
        match self.context.member.is_following() {
            true => Err(Status::new(
                crate::status::Code::Unavailable,
                "a live migration started during the read; retry the call",
            )),
            false => Ok(()),
        }
    }

    /// Reads a range from this member's current state.
    async fn ranged(
        &self,
        query: &(CallerIdentity, Range),
        account: &Account,
    ) -> Result<(RangeResponse, Option<RemainingRecords>), Status> {
        let started = Instant::now();
        // The value of a `match` around the `await` would be stored in the future.
        let done = 'done: {
            let class = match blocking::inline(|it| try_range(&self.context, query, account, it)) {
                Ok(done) => break 'done done,
                Err(class) => class,
            };
            let pending = {
                let (context, query, owned) =
                    (self.context.clone(), query.clone(), account.clone());
                let read = move |attempt: &_| try_range(&context, &query, &owned, attempt);
                Box::pin(blocking::on_threads(account, class, read))
            };
            pending.await
        };
        self.context.member.durations().ranged(done.is_ok(), started.elapsed());
        done
    }

    /// Serves a read-only transaction, which bypasses the Raft log.
    async fn read_only(
        &self,
        caller: CallerIdentity,
        txn: revd_mvcc::Txn,
        account: Account,
    ) -> Result<LargeResponse<Reply<pb::TxnResponse>>, Status> {
        let started = Instant::now();
        let read = async {
            if !txn.is_serializable() {
                self.ensure_linearizable().await?;
            }
            let (context, owned_account) = (self.context.clone(), account.clone());
            blocking::read(&account, move |attempt| {
                let view = attempt.view(context.member.view());
                let read = context.try_read(attempt, &caller, TXN, &txn, || {
                    let done = view.txn_deferred(&txn)?;
                    let revision = done.0.revision.0;
                    Ok((done, revision))
                })?;
                let Some((done, reads)) = read else { return Ok(None) };
                let header = header::at(&context.member, done.revision.0);
                let outline = ResponseOutline { header, done: OpResponse::Txn(done), reads };
                let prepared = outline.try_prepare(&owned_account, attempt);
                prepared.transpose().map_err(|why| why.status(&context.member))
            })
            .await
        };
        let done = read.await;
        let durations = self.context.member.durations();
        durations.record_request(RequestType::ReadOnlyTxn, done.is_ok(), started.elapsed());
        let done = done?;
        self.context.member.counters().txns.add(1);
        Ok(done.send(&self.context.member, &account))
    }
}

/// Whether a transaction names a revision of a history that a restore has discarded.
fn reads_skipped(view: &View, txn: &revd_mvcc::Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Range(range) => range.revision > 0 && view.is_skipped(range.revision),
        Op::Txn(nested) => reads_skipped(view, nested),
        _ => false,
    })
}

fn is_in_key_order(range: &Range) -> bool {
    range.sort_target == SortTarget::Key && range.sort_order != SortOrder::Descend
}

/// Authorizes a range and reads its start. `None` if it needs another class.
fn try_range(
    context: &ServiceContext,
    (caller, range): &(CallerIdentity, Range),
    account: &Account,
    attempt: &Attempt,
) -> Result<Option<(RangeResponse, Option<RemainingRecords>)>, Status> {
    let (view, limit) = (attempt.view(context.member.view()), ReadLimit::new(account, attempt));
    let done = context.try_read(attempt, caller, RANGE, range, || {
        let done = if range.range_end.is_empty() {
            (view.range(range)?, None)
        } else if range.count_only || is_in_key_order(range) {
            view.range_streamed(range, large_response::FIRST_CHUNK_BYTES)?
        } else {
            sorted_range(&view, range, &limit)?
        };
        let revision = done.0.revision.0;
        Ok((done, revision))
    });
    if let Some(why) = limit.stopped() {
        return Err(PrepareError::from(why).status(&context.member));
    }
    drop(limit);
    Ok(done?.filter(|(done, rest)| {
        let bytes = done.kvs.len() + rest.as_ref().map_or(0, large_response::charged_bytes);
        !attempt.lacks_memory(account, bytes)
    }))
}

/// Sorts a range within `limit`, and copies its first records.
fn sorted_range(
    view: &View,
    range: &Range,
    limit: &ReadLimit<'_>,
) -> Result<(RangeResponse, Option<RemainingRecords>), ReadError> {
    let (RangeResponse { revision, .. }, reads) = view.range_deferred(range)?;
    let measured = limit.measure(&reads, 0)?;
    let (done, mut rest) = measured.expect("a Range request has exactly one read, at index 0");
    let kvs = rest.next(large_response::FIRST_CHUNK_BYTES)?;
    Ok((RangeResponse { kvs, revision, ..done }, Some(rest).filter(|rest| rest.bytes() > 0)))
}

/// A put with `ignore_value` rewrites the old value. Until the next checkpoint, the member holds
/// one copy of it for readers and one for the tree.
fn kept_value_bytes(view: &View, put: &revd_mvcc::Put) -> usize {
    2 * view.value_len(&put.key).unwrap_or(0)
}

/// The memory needed to apply the larger branch of a transaction.
fn applied_bytes(view: &View, txn: &revd_mvcc::Txn) -> usize {
    let of_operation = |op: &Op| match op {
        Op::Put(put) if put.ignore_value => APPLIED_OPERATION_BYTES + kept_value_bytes(view, put),
        Op::Txn(nested) => APPLIED_OPERATION_BYTES + applied_bytes(view, nested),
        _ => APPLIED_OPERATION_BYTES,
    };
    let of_branch = |ops: &[Op]| ops.iter().map(of_operation).sum::<usize>();
    of_branch(&txn.success).max(of_branch(&txn.failure))
}

impl KvService {
    pub(crate) async fn range(
        &self,
        call: Call<pb::RangeRequest>,
    ) -> Result<LargeResponse<pb::RangeResponse>, Status> {
        let (stats, query, account) = {
            // A learner serves serializable reads, because they need no quorum.
            let caller = match call.message.serializable {
                true => self.context.admit_to_learner(&call)?,
                false => self.context.admit(&call)?,
            };
            let Call { message: request, account, method, .. } = call;
            let summary = RequestSummary::range(&request);
            let stats = CallTimer::start(&self.context, &account, method, summary);
            (stats, (caller, convert::range(request)), account)
        };
        query.1.check().map_err(errors::invalid)?;
        let timer = slow_requests::RangeTimer::start();
        let done = if !query.1.serializable
            && let Err(status) = self.ensure_linearizable().await
        {
            Err(status)
        } else {
            self.ranged(&query, &account).await
        };
        timer.ended(&self.context, &account, &query.1, &done);
        let (done, rest) = done?;
        stats.succeeded(done.count);
        self.context.member.counters().ranges.add(1);
        let header = header::at(&self.context.member, done.revision.0);
        large_response::ranged(&self.context.member, &account, header, done, rest)
    }

    pub(crate) async fn range_stream(
        &self,
        call: Call<pb::RangeRequest>,
    ) -> Result<ReceiverStream<Result<pb::RangeStreamResponse, Status>>, Status> {
        let leader_loss = self.context.admit_stream(&call)?;
        let (caller, range) = (call.identity, convert::range(call.message));
        range_stream::check(&range)?;
        if !range.serializable {
            self.ensure_linearizable().await?;
        }
        // One authorization covers all chunks, because they are read at the same revision.
        let pass = self.context.authorize(&caller, "RangeStream", &range)?;
        Ok(range_stream::start(&self.context, range, pass, leader_loss, call.account))
    }

    // The write handlers confine the request to an inner scope. Everything in scope at an `await`
    // is stored in the future, and very many calls may be waiting at once.

    pub(crate) async fn put(
        &self,
        call: Call<pb::PutRequest>,
    ) -> Result<LargeResponse<Reply<pb::PutResponse>>, Status> {
        let (stats, account, proposed) = {
            let caller = self.context.admit(&call)?;
            let Call { message: request, account, method, deadline, .. } = call;
            let summary = RequestSummary::put(&request);
            let stats = CallTimer::start(&self.context, &account, method, summary);
            let (bytes, command) = (request.encoded_len(), Command::Put(convert::put(request)));
            if let Some(pending) = self.prepare(&account, &caller, &command, deadline) {
                pending.await?;
            }
            let charge = self.charge_apply(&account, &command)?;
            let write = Write { account: &account, caller: &caller, command, bytes };
            let proposed = self.context.writes.submit(write, charge);
            (stats, account, proposed)
        };
        let response = {
            let (applied, reads) =
                proposed.await.map_err(|why| self.context.limits.write_failed(why))?;
            stats.succeeded(0);
            let Response::Put(done) = applied.response else {
                return Err(errors::misanswered());
            };
            let header = header::of_entry(&self.context.member, applied.revision, applied.term);
            let Some(reads) = reads else { return Ok(responses::put(header, done).into()) };
            let outline = ResponseOutline { header, done: OpResponse::Put(done), reads };
            Box::pin(deferred::respond(&self.context.member, &account, outline))
        };
        response.await
    }

    pub(crate) async fn delete_range(
        &self,
        call: Call<pb::DeleteRangeRequest>,
    ) -> Result<LargeResponse<Reply<pb::DeleteRangeResponse>>, Status> {
        let (stats, account, proposed) = {
            let caller = self.context.admit(&call)?;
            let Call { message: request, account, method, .. } = call;
            let summary = RequestSummary::delete(&request);
            let stats = CallTimer::start(&self.context, &account, method, summary);
            let bytes = request.encoded_len();
            let command = Command::DeleteRange(convert::delete_range(request));
            // A deletion names no lease, so nothing is pending.
            self.check(&account, &caller, &command)?;
            let write = Write { account: &account, caller: &caller, command, bytes };
            let proposed = self.context.writes.submit(write, None);
            (stats, account, proposed)
        };
        let response = {
            let (applied, reads) = proposed.await.map_err(errors::write_failed)?;
            let Response::Deleted(done) = applied.response else {
                return Err(errors::misanswered());
            };
            stats.succeeded(done.deleted);
            let header = header::of_entry(&self.context.member, applied.revision, applied.term);
            let Some(reads) = reads else { return Ok(responses::deleted(header, done).into()) };
            let outline = ResponseOutline { header, done: OpResponse::Deleted(done), reads };
            Box::pin(deferred::respond(&self.context.member, &account, outline))
        };
        response.await
    }

    pub(crate) async fn txn(
        &self,
        call: Call<pb::TxnRequest>,
    ) -> Result<LargeResponse<Reply<pb::TxnResponse>>, Status> {
        let (stats, account, _charge, proposed) = 'write: {
            let (_stats, read) = {
                let caller = self.context.admit(&call)?;
                let Call { message: request, account, method, deadline, .. } = call;
                let summary = RequestSummary::txn(&request);
                let stats = CallTimer::start(&self.context, &account, method, summary);
                let (bytes, command) = (request.encoded_len(), Command::Txn(convert::txn(request)));
                if let Some(pending) = self.prepare(&account, &caller, &command, deadline) {
                    pending.await?;
                }
                match command {
                    Command::Txn(txn) if txn.is_read_only() => {
                        (stats, Box::pin(self.read_only(caller, txn, account)))
                    }
                    command => {
                        let charge = self.charge_apply(&account, &command)?;
                        let write = Write { account: &account, caller: &caller, command, bytes };
                        let proposed = self.context.writes.submit(write, charge.clone());
                        break 'write (stats, account, charge, proposed);
                    }
                }
            };
            return read.await;
        };
        let response = {
            let (applied, reads) =
                proposed.await.map_err(|why| self.context.limits.write_failed(why))?;
            let Response::Txn(done) = applied.response else {
                return Err(errors::misanswered());
            };
            stats.succeeded(0);
            let header = header::of_entry(&self.context.member, applied.revision, applied.term);
            let Some(reads) = reads else { return Ok(responses::txn(header, done).into()) };
            let outline = ResponseOutline { header, done: OpResponse::Txn(done), reads };
            Box::pin(deferred::respond(&self.context.member, &account, outline))
        };
        response.await
    }

    pub(crate) async fn compact(
        &self,
        call: Call<pb::CompactionRequest>,
    ) -> Result<pb::CompactionResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::CompactionRequest { revision, physical } = call.message;
        let compact = Command::Compact { revision, physical };
        let result = self.context.member.write(&caller, compact).await;
        // As in etcd, even a rejected compaction waits for the earlier ones.
        let waited =
            if physical { self.context.member.physically_compacted().await } else { Ok(()) };
        let applied = result.map_err(errors::write_failed)?;
        // The compaction is applied, so this must not look like a rejection.
        waited.map_err(|why| match why {
            CallError::Stopped => errors::interrupted(Interruption::Stopped),
            _ => errors::interrupted(Interruption::Timeout),
        })?;
        // The call may have waited for a long time, so the header reports the current revision.
        let revision = self.context.member.view().revision().0.max(applied.revision);
        let header = header::of_entry(&self.context.member, revision, applied.term);
        Ok(pb::CompactionResponse { header })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// glibc's allocator has a fast path for blocks of up to 1,032 bytes. The dispatcher adds 24
    /// bytes and a second copy of the call to each future.
    #[test]
    fn a_pending_call_fits_in_a_small_allocation() {
        fn size<'a, Q, F>(_: fn(&'a KvService, Call<Q>) -> F) -> usize {
            size_of::<Call<Q>>() + size_of::<F>()
        }
        let sizes = [
            size(KvService::put),
            size(KvService::delete_range),
            size(KvService::txn),
            size(KvService::range),
        ];
        assert!(sizes.iter().all(|size| *size <= 1_032 - 24), "{sizes:?}");
    }
}
