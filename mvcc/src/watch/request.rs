//! Watch requests, watch responses, and per-stream limits.

use std::borrow::Cow;

use bytes::Bytes;
use thiserror::Error;

use crate::decode;
use crate::encode::varint_len;
use crate::events::Event;
use crate::interval::Interval;

/// The watch id in the response to a rejected request, and in a response that applies to all
/// watchers of a stream.
pub const NO_WATCHER: i64 = -1;

/// A request to create a watcher.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Watch {
    /// The key, or the first key of a range. An empty key means the one-byte key `\0`.
    pub key: Bytes,
    /// Empty: only `key`. `\0`: every key from `key` on. Otherwise the end of the range, which is
    /// excluded.
    pub range_end: Bytes,
    /// The first revision to deliver, which may be in the future. 0: all changes from now on.
    pub start_revision: i64,
    /// The id that the client has chosen. 0: the stream chooses one.
    pub watch_id: i64,
    /// Events include the previous version of the key.
    pub prev_kv: bool,
    /// Allow very large responses to be split into fragments.
    pub fragment: bool,
    /// While the watcher has no events, send it a progress notification at each
    /// [`crate::WatchStream::notify_progress`].
    pub progress_notify: bool,
    /// Filter out puts.
    pub no_put: bool,
    /// Filter out deletions.
    pub no_delete: bool,
}

impl Watch {
    /// Watches one key, or all keys of an [`Interval`], for changes from now on.
    #[must_use]
    pub fn new(keys: impl Into<Interval>) -> Self {
        let (key, range_end) = keys.into().into_request();
        Self { key, range_end, ..Self::default() }
    }
}

/// One response on a watch stream. Its flags determine its meaning:
///
/// | flags | meaning |
/// | --- | --- |
/// | `created` | the watcher was created |
/// | `created` and `canceled` | the request was rejected |
/// | `canceled` | the watcher was cancelled |
/// | neither | events, or a progress notification if there are none |
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct WatchResponse {
    /// The id of the watcher, or [`NO_WATCHER`].
    pub watch_id: i64,
    /// The header revision. The watcher has every event up to it, so for one that starts in the
    /// past it can be below the store's revision. It is 0 if compaction has cancelled the watcher.
    pub revision: i64,
    /// This is the response to a create request.
    pub created: bool,
    /// The watcher was cancelled, or never created.
    pub canceled: bool,
    /// The compaction floor, if compaction cancelled the watcher; otherwise 0.
    pub compact_revision: i64,
    /// Why a request was rejected; otherwise empty.
    pub cancel_reason: Cow<'static, str>,
    /// The response was split, and more of it follows.
    pub fragment: bool,
    /// Encoded `mvccpb.Event` messages in ascending order of (main, sub). Watchers share them.
    pub events: Vec<Bytes>,
}

impl WatchResponse {
    /// Decodes the events of this response lazily.
    pub fn changes(&self) -> impl Iterator<Item = Event> + '_ {
        self.events.iter().filter_map(|event| decode::event(event.clone()))
    }

    /// A response for one watcher, without flags or events.
    pub(super) fn empty(watch_id: i64, revision: i64) -> Self {
        WatchResponse { watch_id, revision, ..WatchResponse::default() }
    }

    /// The response to a rejected create request.
    pub(super) fn rejected(reason: Cow<'static, str>, revision: i64) -> Self {
        WatchResponse {
            created: true,
            canceled: true,
            cancel_reason: reason,
            ..WatchResponse::empty(NO_WATCHER, revision)
        }
    }

    /// A close upper bound on the encoded size of the response.
    pub(super) fn bytes(&self) -> usize {
        RESPONSE_OVERHEAD_BYTES_MAX + self.events.iter().map(event_bytes).sum::<usize>()
    }

    /// Splits the response into fragments below `limit` encoded bytes. An event is never split, so
    /// a fragment with a single event may exceed the limit.
    pub(super) fn split(self, limit: usize) -> Vec<WatchResponse> {
        let part = || WatchResponse {
            fragment: true,
            ..WatchResponse::empty(self.watch_id, self.revision)
        };
        let mut parts = vec![part()];
        let mut size = RESPONSE_OVERHEAD_BYTES_MAX;
        for event in self.events {
            size += event_bytes(&event);
            let open = parts.last_mut().expect("the list of fragments is never empty");
            if size < limit || open.events.is_empty() {
                open.events.push(event);
            } else {
                open.revision = decode::event(event.clone()).map_or(0, |it| it.kv.mod_revision - 1);
                size = RESPONSE_OVERHEAD_BYTES_MAX + event_bytes(&event);
                parts.push(WatchResponse { events: vec![event], ..part() });
            }
        }
        parts.last_mut().expect("the list of fragments is never empty").fragment = false;
        parts
    }
}

/// The maximum encoded size of a response without its events: the header (tag and length, then four
/// numbers, each with a tag and at most 10 bytes), the watch id, and the fragment flag. The
/// header's values are not known here. Assuming the maximum splits a response at most 59 bytes
/// early.
const RESPONSE_OVERHEAD_BYTES_MAX: usize = (2 + 4 * 11) + 11 + 2;

/// The bytes of one element of `events`: tag, length, message.
fn event_bytes(event: &Bytes) -> usize {
    1 + varint_len(event.len() as u64) + event.len()
}

/// The limits of one stream.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WatchOptions {
    /// The maximum number of queued live responses. A revision is queued for all of the stream's
    /// watchers or for none, so the limit may be exceeded by one response per watcher. Default:
    /// 128, as in etcd.
    pub queue_responses: usize,
    /// The maximum bytes of queued live events. A single revision may exceed this. Events shared
    /// with other streams count fully. Default: 8 MiB.
    pub queue_bytes: usize,
    /// The maximum number of requests whose replies are still queued.
    /// [`crate::WatchStream::poll_ready`] holds back further ones. Default: 16, as in etcd.
    pub pending_requests: usize,
    /// The maximum number of revisions in one response from the history. Default: 1000, as in etcd.
    pub chunk_revisions: usize,
    /// The maximum bytes of events in one history read, whose last revision is always read
    /// completely. It also limits the list of events that a watcher takes from the key index at a
    /// time. Default: 2 MiB.
    pub chunk_bytes: usize,
    /// The maximum number of records or keys that one step of a history read visits, matching or
    /// not. Other streams on the same thread wait meanwhile.
    /// Default: 2048, which takes a few hundred microseconds.
    pub chunk_records: usize,
    /// The size at which a response is split, if its watcher requested fragments. Default: 2 MiB,
    /// which is etcd's maximum request size of 1.5 MiB plus 512 KiB.
    pub fragment_bytes: usize,
}

impl Default for WatchOptions {
    fn default() -> Self {
        WatchOptions {
            queue_responses: 128,
            queue_bytes: 8 << 20,
            pending_requests: 16,
            chunk_revisions: 1000,
            chunk_bytes: 2 << 20,
            chunk_records: 2048,
            fragment_bytes: 2 << 20,
        }
    }
}

/// A limit in [`WatchOptions`] is zero, so the stream could never return anything.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("the watch option {option} must be at least 1")]
#[non_exhaustive]
pub struct WatchOptionsError {
    /// The name of the field.
    pub option: &'static str,
}

impl WatchOptions {
    /// Checks that no limit is zero.
    ///
    /// # Errors
    /// Returns the first limit that is zero.
    pub fn validate(&self) -> Result<(), WatchOptionsError> {
        let bounds = [
            ("queue_responses", self.queue_responses),
            ("queue_bytes", self.queue_bytes),
            ("pending_requests", self.pending_requests),
            ("chunk_revisions", self.chunk_revisions),
            ("chunk_bytes", self.chunk_bytes),
            ("chunk_records", self.chunk_records),
            ("fragment_bytes", self.fragment_bytes),
        ];
        match bounds.into_iter().find(|(_, bound)| *bound == 0) {
            Some((option, _)) => Err(WatchOptionsError { option }),
            None => Ok(()),
        }
    }
}
