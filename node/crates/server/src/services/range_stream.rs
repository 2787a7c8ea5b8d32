//! The `KV.RangeStream` RPC: returns a range in several chunks.
//!
//! Each chunk is a separate read at the revision of the first one, so the store does not have to
//! keep an old state open for a slow client. If that revision is compacted meanwhile, the stream
//! fails with "compacted". The number of keys per chunk is adjusted to the encoded size of the
//! records. A chunk is at most four times `--max-request-bytes`, unless it holds a single record.
//!
//! Chunks are always in key order, even if the request sets another sort target without a sort
//! order. In that case etcd sorts within each chunk, which skips and repeats keys.

use revd_api::etcdserverpb as pb;
use revd_member::Handle;
use revd_mvcc::Range;
use revd_mvcc::store::{RangeResponse, SortOrder, SortTarget};
use revd_net::task::boxed;
use revd_replica::auth::Pass;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::blocking;
use super::checks::{LeaderLoss, ServiceContext};
use super::header;
use crate::errors::{self, EtcdError};
use crate::limits::Account;
use crate::status::Status;

/// The number of keys in the first chunk, as in etcd.
const FIRST_CHUNK_KEYS: i64 = 10;

/// The number of chunks that may wait for the client. One is sent while the next is read.
const QUEUED_CHUNKS_MAX: usize = 1;

type Chunk = Result<pb::RangeStreamResponse, Status>;

/// Validates the request. Custom sort orders and revision filters are not supported.
pub(super) fn check(range: &Range) -> Result<(), Status> {
    range.check().map_err(errors::invalid)?;
    let is_key_order = match range.sort_order {
        SortOrder::None => true,
        SortOrder::Ascend => range.sort_target == SortTarget::Key,
        _ => false,
    };
    if !is_key_order {
        return Err(EtcdError::RangeStreamSort.into());
    }
    if range.has_filters() {
        return Err(EtcdError::RangeStreamFilter.into());
    }
    Ok(())
}

/// Serves a validated request in a separate task.
pub(super) fn start(
    context: &ServiceContext,
    range: Range,
    pass: Pass,
    leader_loss: LeaderLoss,
    account: Account,
) -> ReceiverStream<Chunk> {
    let (chunks, stream) = mpsc::channel(QUEUED_CHUNKS_MAX);
    let reader = Reader::new(context.member.clone(), range, pass, account);
    tokio::spawn(boxed(async move {
        tokio::select! {
            biased;
            () = leader_loss => drop(chunks.send(Err(EtcdError::NoLeader.into())).await),
            () = reader.run(&chunks) => {}
        }
    }));
    ReceiverStream::new(stream)
}

/// Reads a range chunk by chunk.
struct Reader {
    handle: Handle,
    /// The auth state against which the request was authorized.
    pass: Pass,
    /// The part of the range that remains to be read.
    range: Range,
    /// The number of keys left before the request's limit, if it has one.
    remaining: Option<i64>,
    /// The number of keys in the whole range. The first read counts them, and the count stays valid
    /// because the revision is fixed.
    count: Option<i64>,
    /// The store's revision at the first read.
    revision: i64,
    size: ChunkSize,
    /// Charged for the queued chunks.
    account: Account,
}

impl Reader {
    fn new(handle: Handle, mut range: Range, pass: Pass, account: Account) -> Self {
        range.sort_order = SortOrder::None;
        range.sort_target = SortTarget::Key;
        let remaining = (range.limit > 0).then_some(range.limit);
        let size = ChunkSize::new(handle.options().max_request_bytes as usize);
        Self { handle, pass, range, remaining, count: None, revision: 0, size, account }
    }

    async fn run(mut self, chunks: &mpsc::Sender<Chunk>) {
        loop {
            let (chunk, is_last) = match self.next().await {
                Ok((chunk, is_last)) => (Ok(chunk), is_last),
                Err(status) => (Err(status), true),
            };
            // Sending fails if the client has disconnected.
            if chunks.send(chunk).await.is_err() || is_last {
                return;
            }
        }
    }

    async fn read(&self, is_first: bool) -> Result<RangeResponse, Status> {
        let (member, range) = (self.handle.clone(), self.range.clone());
        let (bytes, account) = (self.size.bytes_max(), self.account.clone());
        blocking::read(&self.account, move |attempt| {
            let read = attempt.view(member.view()).range_chunk(&range, bytes, is_first);
            let done = attempt.if_done(read).map_err(|why| errors::read_failed(&member, why))?;
            Ok(done.filter(|done| !attempt.lacks_memory(&account, done.kvs.len())))
        })
        .await
    }

    async fn next(&mut self) -> Result<(pb::RangeStreamResponse, bool), Status> {
        self.range.limit = self.remaining.map_or(self.size.keys, |n| n.min(self.size.keys));
        let is_first = self.count.is_none();
        let done = self.read(is_first).await?;
        let count = *self.count.get_or_insert(done.count);
        if is_first {
            self.revision = done.revision.0;
            if !self.handle.permissions().hold(&self.pass, self.revision) {
                return Err(EtcdError::AuthOldRevision.into());
            }
            // Read all later chunks at this revision.
            if self.range.revision <= 0 {
                self.range.revision = self.revision;
            }
        }
        let returned = done.returned as i64;
        self.remaining = self.remaining.map(|n| n - returned);
        let is_last = !done.more || self.remaining == Some(0);
        let charge = self.account.charge(done.kvs.len()).map_err(errors::exhausted)?;
        let kvs = charge.tie(done.kvs);
        let kvs = pb::Kvs::from_encoded(kvs);
        let response = if is_last {
            self.handle.counters().ranges.add(1);
            let header = header::at(&self.handle, self.revision);
            pb::RangeResponse { header, kvs, more: done.more, count }
        } else {
            self.advance_past(&kvs)?;
            pb::RangeResponse { kvs, ..Default::default() }
        };
        Ok((pb::RangeStreamResponse { range_response: Some(response) }, is_last))
    }

    /// Makes the next chunk start right after the last key in `kvs`.
    fn advance_past(&mut self, kvs: &pb::Kvs) -> Result<(), Status> {
        self.size.adjust(kvs.encoded().len());
        let Some(Ok(last)) = kvs.iter().last() else {
            return Err(Status::internal("a non-final chunk of a range stream has no last key"));
        };
        let mut next = Vec::with_capacity(last.key.len() + 1);
        next.extend_from_slice(&last.key);
        next.push(0);
        self.range.key = next.into();
        Ok(())
    }
}

/// Chooses the number of keys in the next chunk.
struct ChunkSize {
    keys: i64,
    max_request_bytes: usize,
}

impl ChunkSize {
    /// The byte limit of a chunk, regardless of its key count. Without it, large values that follow
    /// small ones could produce a chunk of several gigabytes.
    const fn bytes_max(&self) -> usize {
        self.max_request_bytes.saturating_mul(4)
    }

    const fn new(max_request_bytes: usize) -> Self {
        Self { keys: FIRST_CHUNK_KEYS, max_request_bytes }
    }

    /// Doubles the key count after a chunk below half of `max_request_bytes`, and halves it after a
    /// chunk above twice that size. The count never drops below 1.
    const fn adjust(&mut self, encoded: usize) {
        if encoded < self.max_request_bytes / 2 {
            self.keys = self.keys.saturating_mul(2);
        } else if encoded > self.max_request_bytes.saturating_mul(2) && self.keys > 1 {
            self.keys /= 2;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_2_30_chunks_grow_and_shrink_with_their_encoded_size() {
        let mut size = ChunkSize::new(100);
        for (encoded, keys) in [(49, 20), (50, 20), (200, 20), (201, 10), (10, 20)] {
            size.adjust(encoded);
            assert_eq!(size.keys, keys, "after a chunk of {encoded} bytes");
        }
        for _ in 0..10 {
            size.adjust(1_000);
        }
        assert_eq!(size.keys, 1);
    }

    #[test]
    fn rule_2_27_2_28_sort_orders_and_filters_are_rejected() {
        let range = || Range { key: "k".into(), ..Range::default() };
        check(&range()).unwrap();
        check(&Range { sort_order: SortOrder::Ascend, ..range() }).unwrap();
        check(&Range { sort_target: SortTarget::Mod, ..range() }).unwrap();
        for unsupported in [
            Range { sort_order: SortOrder::Descend, ..range() },
            Range { sort_order: SortOrder::Ascend, sort_target: SortTarget::Mod, ..range() },
        ] {
            assert_eq!(
                check(&unsupported).unwrap_err().message(),
                EtcdError::RangeStreamSort.text()
            );
        }
        let filtered = Range { max_mod_revision: -1, ..range() };
        assert_eq!(check(&filtered).unwrap_err().message(), EtcdError::RangeStreamFilter.text());
    }
}
