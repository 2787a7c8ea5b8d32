//! `etcdserverpb.KV`: reads, writes, transactions, compaction.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_member::memory::MemoryGuard;
use revd_member::metric::Operation;
use revd_mvcc::{Op, OpDone, Range, Ranged, ReadError, Rest, SortOrder, SortTarget, View};
use revd_replica::{Answer, Command, convert};
use tokio_stream::wrappers::ReceiverStream;

use super::checks::Door;
use super::deferred::{self, Outline, Reply, Unprepared};
use super::read_limit::ReadLimit;
use super::slow::Asked;
use super::{answers, errors, long, range_stream, slow};
use crate::auth::Visitor;
use crate::call::{Call, Long};
use crate::limits::Account;
use crate::status::Status;

/// A range of at most this many records is read on the task of its call. A longer read may take
/// milliseconds, and other calls on the same thread should not wait for it.
const SHORT_RANGE: i64 = 128;

/// The memory that applying an operation of a transaction takes for its response and its read.
const APPLIED_OPERATION_BYTES: usize = 512;

/// The fixed charge of a call covers this much of it.
const UNCHARGED_APPLY_BYTES: usize = 2 << 10;

/// Names of methods, for the audit trail.
const RANGE: &str = "Range";
const TXN: &str = "Txn";

/// The service.
pub(crate) struct KvService {
    door: Door,
    max_txn_ops: usize,
}

impl KvService {
    pub(super) fn new(door: Door) -> Self {
        let max_txn_ops = door.config.max_txn_ops as usize;
        Self { door, max_txn_ops }
    }

    /// Checks for room first, and then the request: a member without room says so even to an
    /// invalid request. The permissions are checked again when the command is applied, but a
    /// command that is refused here costs no entry.
    fn check(&self, caller: &Visitor, command: &Command) -> Result<(), Status> {
        self.door.check_room(command)?;
        match command {
            Command::Put(put) => put.check(),
            Command::DeleteRange(delete) => delete.check(),
            Command::Txn(txn) => txn.check(self.max_txn_ops),
            _ => Ok(()),
        }
        .map_err(errors::invalid)?;
        match command {
            Command::Put(put) => self.door.judge(caller, "Put", put),
            Command::DeleteRange(delete) => self.door.judge(caller, "DeleteRange", delete),
            Command::Txn(txn) if !txn.is_read_only() => self.door.judge(caller, TXN, txn),
            _ => return Ok(()),
        }
        .map(drop)
    }

    /// Charges the memory that applying a command takes beyond the size of its request.
    fn charge_apply(
        &self,
        account: &Account,
        command: &Command,
    ) -> Result<Option<MemoryGuard>, Status> {
        let view = self.door.member.view();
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

    async fn newest(&self) -> Result<(), Status> {
        self.door.member.newest().await.map_err(errors::call_failed)?;
        // A migration has begun while the read waited, so the source may have newer data.
        match self.door.member.is_following() {
            true => {
                Err(Status::new(crate::status::Code::Unavailable, "a live migration has begun"))
            }
            false => Ok(()),
        }
    }

    /// Reads a range. Unless it is serializable, waits first until this member has everything that
    /// was acknowledged before.
    async fn ranged(
        &self,
        asked: &(Visitor, Range),
        account: &Account,
    ) -> Result<(Ranged, Option<Rest>), Status> {
        let (caller, range) = asked;
        if !range.serializable {
            self.newest().await?;
        }
        let begun = Instant::now();
        let done = if is_short(range) {
            self.door.read(caller, RANGE, range, || {
                let view = self.door.member.view();
                let done = match range.range_end.is_empty() {
                    true => (view.range(range)?, None),
                    false => view.long_range(range, long::WHOLE)?,
                };
                let revision = done.0.revision.0;
                Ok((done, revision))
            })
        } else {
            Box::pin(self.read(asked.clone(), account)).await
        };
        self.door.member.durations().ranged(done.is_ok(), begun.elapsed());
        done
    }

    async fn read(
        &self,
        (caller, range): (Visitor, Range),
        account: &Account,
    ) -> Result<(Ranged, Option<Rest>), Status> {
        let (door, payer) = (self.door.clone(), account.clone());
        cancelable(account, move |gone| {
            let view = door.member.view().until(Arc::clone(&gone));
            let limit = ReadLimit::new(&payer, Some(&gone));
            let done = door.read(&caller, RANGE, &range, || {
                let done = match is_in_key_order(&range) {
                    true => view.long_range(&range, long::WHOLE)?,
                    false => sorted_range(&view, &range, &limit)?,
                };
                let revision = done.0.revision.0;
                Ok((done, revision))
            });
            limit.stopped().map_or(done, |why| Err(Unprepared::from(why).status(&door.member)))
        })
        .await
    }

    /// Answers a transaction that only reads, without the log.
    async fn read_only(
        &self,
        caller: Visitor,
        txn: revd_mvcc::Txn,
        account: Account,
    ) -> Result<Long<Reply<pb::TxnResponse>>, Status> {
        let begun = Instant::now();
        let read = async {
            if !txn.is_serializable() {
                self.newest().await?;
            }
            let (door, payer) = (self.door.clone(), account.clone());
            cancelable(&account, move |gone| {
                let view = door.member.view().until(Arc::clone(&gone));
                let (done, reads) = door.read(&caller, TXN, &txn, || {
                    let done = view.txn_deferred(&txn)?;
                    let revision = done.0.revision.0;
                    Ok((done, revision))
                })?;
                let header = door.header.at(done.revision.0, door.member.status().term);
                let outline = Outline { header, done: OpDone::Txn(done), reads };
                outline.prepare(&payer, Some(&gone)).map_err(|why| why.status(&door.member))
            })
            .await
        };
        let done = read.await;
        let durations = self.door.member.durations();
        durations.requested(Operation::ReadOnlyTxn, done.is_ok(), begun.elapsed());
        let done = done?;
        self.door.member.meters().txns.add(1);
        Ok(done.send(&self.door.member))
    }
}

/// Makes a proposal that keeps `charge` until it is applied, even if its call is canceled.
fn guarded<T>(charge: Option<&MemoryGuard>, propose: impl FnOnce() -> T) -> T {
    match charge {
        Some(charge) => charge.clone().sync_scope(propose),
        None => propose(),
    }
}

fn is_short(range: &Range) -> bool {
    let is_bounded = range.limit > 0 && range.limit <= SHORT_RANGE;
    let is_sorted = range.sort_order != SortOrder::None || !is_in_key_order(range);
    let visits_all = is_sorted || range.has_filters();
    range.range_end.is_empty() || range.count_only || (is_bounded && !visits_all)
}

fn is_in_key_order(range: &Range) -> bool {
    range.sort_target == SortTarget::Key && range.sort_order != SortOrder::Descend
}

/// Sorts a range within `limit`, and copies its first records.
fn sorted_range(
    view: &View,
    range: &Range,
    limit: &ReadLimit<'_>,
) -> Result<(Ranged, Option<Rest>), ReadError> {
    let (Ranged { revision, .. }, reads) = view.range_deferred(range)?;
    let measured = reads.measure(0, &|cost| limit.allows(cost))?;
    let (done, mut rest) = measured.expect("the range is operation 0");
    let kvs = rest.next(long::WHOLE)?;
    Ok((Ranged { kvs, revision, ..done }, Some(rest).filter(|rest| rest.bytes() > 0)))
}

/// A put with `ignore_value` writes the old value again. Until the next checkpoint, the member has
/// one copy of it for readers and one for the tree.
fn kept_value_bytes(view: &View, put: &revd_mvcc::Put) -> usize {
    2 * view.value_len(&put.key).unwrap_or(0)
}

/// The memory for applying the larger branch of a transaction.
fn applied_bytes(view: &View, txn: &revd_mvcc::Txn) -> usize {
    let of_operation = |op: &Op| match op {
        Op::Put(put) if put.ignore_value => APPLIED_OPERATION_BYTES + kept_value_bytes(view, put),
        Op::Txn(nested) => APPLIED_OPERATION_BYTES + applied_bytes(view, nested),
        _ => APPLIED_OPERATION_BYTES,
    };
    let of_branch = |ops: &[Op]| ops.iter().map(of_operation).sum::<usize>();
    of_branch(&txn.success).max(of_branch(&txn.failure))
}

/// Runs a read that may take long, on a thread for blocking work. The read first waits for its
/// turn, so there are never more such threads than `limits` allows. It ends early if the call is
/// dropped, as when the client cancels the call (rule 2.26).
pub(super) async fn apart<T: Send + 'static>(
    account: &Account,
    view: &View,
    read: impl FnOnce(View) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let view = view.clone();
    cancelable(account, move |is_gone| read(view.until(is_gone))).await
}

/// As [`apart`]. The read gets a flag that is set when the call is dropped.
pub(super) async fn cancelable<T: Send + 'static>(
    account: &Account,
    read: impl FnOnce(Arc<AtomicBool>) -> Result<T, Status> + Send + 'static,
) -> Result<T, Status> {
    let _turn = account.long_read().await;
    let waiting = Waiting::default();
    let is_gone = Arc::clone(&waiting.is_gone);
    match tokio::task::spawn_blocking(move || read(is_gone)).await {
        Ok(result) => result,
        Err(error) => Err(Status::internal(format!("the read did not end: {error}"))),
    }
}

/// The caller that waits for a read. Dropping this tells the read that the caller has gone.
#[derive(Default)]
struct Waiting {
    is_gone: Arc<AtomicBool>,
}

impl Drop for Waiting {
    fn drop(&mut self) {
        self.is_gone.store(true, Ordering::Relaxed);
    }
}

impl KvService {
    pub(crate) async fn range(
        &self,
        call: Call<pb::RangeRequest>,
    ) -> Result<Long<pb::RangeResponse>, Status> {
        let (stats, asked, account) = {
            // A learner answers serializable reads, because they need no quorum.
            let caller = match call.message.serializable {
                true => self.door.admit_to_learner(&call)?,
                false => self.door.admit(&call)?,
            };
            let Call { message: request, account, .. } = call;
            let asked = Asked::range(&request);
            let stats = slow::CallTimer::start(&self.door, "/etcdserverpb.KV/Range", asked);
            (stats, (caller, convert::range(request)), account)
        };
        asked.1.check().map_err(errors::invalid)?;
        let timer = slow::RangeTimer::start();
        let done = self.ranged(&asked, &account).await;
        timer.ended(&self.door, &asked.1, &done);
        let (done, rest) = done?;
        stats.answered(done.count);
        self.door.member.meters().ranges.add(1);
        let term = self.door.member.status().term;
        let header = self.door.header.at(done.revision.0, term);
        long::ranged((&self.door.member, &account), header, done, rest)
    }

    pub(crate) async fn range_stream(
        &self,
        call: Call<pb::RangeRequest>,
    ) -> Result<ReceiverStream<Result<pb::RangeStreamResponse, Status>>, Status> {
        let loss = self.door.admit_stream(&call)?;
        let (caller, range) = (call.identity, convert::range(call.message));
        range_stream::check(&range)?;
        if !range.serializable {
            self.newest().await?;
        }
        // Whoever may read the first piece may have all: they show the same revision.
        let pass = self.door.judge(&caller, "RangeStream", &range)?;
        Ok(range_stream::start(&self.door, (range, pass), loss, call.account))
    }

    // The requests of these calls are in an inner scope. What is in scope while an answer is
    // awaited takes memory, and there may be very many such calls.

    pub(crate) async fn put(
        &self,
        call: Call<pb::PutRequest>,
    ) -> Result<Long<Reply<pb::PutResponse>>, Status> {
        let (stats, account, proposed) = {
            let caller = self.door.admit(&call)?;
            let Call { message: request, account, .. } = call;
            let asked = Asked::put(&request);
            let stats = slow::CallTimer::start(&self.door, "/etcdserverpb.KV/Put", asked);
            let command = Command::Put(convert::put(request));
            self.check(&caller, &command)?;
            let charge = self.charge_apply(&account, &command)?;
            let propose = || self.door.member.propose_deferred(&caller, command);
            (stats, account, guarded(charge.as_ref(), propose))
        };
        let response = {
            let (applied, reads) = proposed.await.map_err(errors::call_failed)?;
            stats.answered(0);
            let Answer::Put(done) = applied.answer else { return Err(errors::misanswered()) };
            let header = self.door.header.at(applied.revision, applied.term);
            let Some(reads) = reads else { return Ok(answers::put(header, done).into()) };
            let outline = Outline { header, done: OpDone::Put(done), reads };
            Box::pin(deferred::respond(&self.door.member, &account, outline))
        };
        response.await
    }

    pub(crate) async fn delete_range(
        &self,
        call: Call<pb::DeleteRangeRequest>,
    ) -> Result<Long<Reply<pb::DeleteRangeResponse>>, Status> {
        let (stats, account, proposed) = {
            let caller = self.door.admit(&call)?;
            let Call { message: request, account, .. } = call;
            let asked = Asked::delete(&request);
            let stats = slow::CallTimer::start(&self.door, "/etcdserverpb.KV/DeleteRange", asked);
            let command = Command::DeleteRange(convert::delete_range(request));
            self.check(&caller, &command)?;
            (stats, account, self.door.member.propose_deferred(&caller, command))
        };
        let response = {
            let (applied, reads) = proposed.await.map_err(errors::call_failed)?;
            let Answer::Deleted(done) = applied.answer else { return Err(errors::misanswered()) };
            stats.answered(done.deleted);
            let header = self.door.header.at(applied.revision, applied.term);
            let Some(reads) = reads else { return Ok(answers::deleted(header, done).into()) };
            let outline = Outline { header, done: OpDone::Deleted(done), reads };
            Box::pin(deferred::respond(&self.door.member, &account, outline))
        };
        response.await
    }

    pub(crate) async fn txn(
        &self,
        call: Call<pb::TxnRequest>,
    ) -> Result<Long<Reply<pb::TxnResponse>>, Status> {
        let (stats, account, _charge, proposed) = {
            let caller = self.door.admit(&call)?;
            let Call { message: request, account, .. } = call;
            let asked = Asked::txn(&request);
            let stats = slow::CallTimer::start(&self.door, "/etcdserverpb.KV/Txn", asked);
            let command = Command::Txn(convert::txn(request));
            self.check(&caller, &command)?;
            let charge = self.charge_apply(&account, &command)?;
            let proposed = match command {
                Command::Txn(txn) if txn.is_read_only() => {
                    Err(Box::pin(self.read_only(caller, txn, account.clone())))
                }
                writing => Ok(guarded(charge.as_ref(), || {
                    self.door.member.propose_deferred(&caller, writing)
                })),
            };
            (stats, account, charge, proposed)
        };
        let response = {
            let (applied, reads) = match proposed {
                Ok(proposed) => proposed.await.map_err(errors::call_failed)?,
                Err(read) => return read.await,
            };
            let Answer::Txn(done) = applied.answer else { return Err(errors::misanswered()) };
            stats.answered(0);
            let header = self.door.header.at(applied.revision, applied.term);
            let Some(reads) = reads else { return Ok(answers::txn(header, done).into()) };
            let outline = Outline { header, done: OpDone::Txn(done), reads };
            Box::pin(deferred::respond(&self.door.member, &account, outline))
        };
        response.await
    }

    pub(crate) async fn compact(
        &self,
        call: Call<pb::CompactionRequest>,
    ) -> Result<pb::CompactionResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::CompactionRequest { revision, physical } = call.message;
        let compact = Command::Compact { revision, physical };
        let result = self.door.member.propose_for(&caller, compact).await;
        // Even a refused compaction waits for the earlier ones (rule 7.6).
        if physical {
            let waited = self.door.member.physically_compacted().await;
            waited.map_err(errors::call_failed)?;
        }
        let applied = result.map_err(errors::call_failed)?;
        // The answer may have waited for long, and shows the revision at its own time (1.18).
        let revision = self.door.member.view().revision().0.max(applied.revision);
        let header = self.door.header.at(revision, applied.term);
        Ok(pb::CompactionResponse { header })
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use revd_disk::Sim;
    use revd_mvcc::{Options, Store};

    use super::*;

    /// The allocator of glibc is quick for blocks of up to 1,032 bytes. Of these, the table of
    /// methods takes 16 and the request once more.
    #[test]
    fn a_call_that_waits_takes_little_memory() {
        fn size<'a, Q, F>(_: fn(&'a KvService, Call<Q>) -> F) -> usize {
            size_of::<Call<Q>>() + size_of::<F>()
        }
        let sizes = [
            size(KvService::put),
            size(KvService::delete_range),
            size(KvService::txn),
            size(KvService::range),
        ];
        assert!(sizes.iter().all(|size| *size <= 1_032 - 16), "{sizes:?}");
    }

    #[tokio::test]
    async fn rule_2_26_a_read_ends_with_its_call() {
        let mut options = Options::new([3; 16]);
        options.map_bytes = 1 << 30;
        let disk = Arc::new(Sim::new(1));
        let store = Store::create(disk, Path::new("tree"), options, b"").unwrap();
        let (account, view) = (Account::unlimited(), store.view());
        let all = || Range { key: "\0".into(), range_end: "\0".into(), ..Range::default() };
        assert_eq!(
            apart(&account, &view, move |view| Ok(view.range(&all()).unwrap().count))
                .await
                .unwrap(),
            0
        );

        let (begun, begins) = tokio::sync::oneshot::channel();
        let (ended, ends) = tokio::sync::oneshot::channel();
        let call = apart(&account, &view, move |view| {
            begun.send(()).unwrap();
            // The range is read again and again, until the read is refused.
            let refused = loop {
                if let Err(refused) = view.range(&all()) {
                    break refused;
                }
                std::thread::yield_now();
            };
            ended.send(refused).unwrap();
            Ok(())
        });
        tokio::select! {
            result = call => panic!("the call was not cancelled: {result:?}"),
            begun = begins => begun.unwrap(),
        }
        assert!(matches!(ends.await.unwrap(), ReadError::Abandoned));
    }
}
