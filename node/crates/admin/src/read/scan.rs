//! Reads all keys of a prefix at one revision, in key order and in parts of limited size.
//!
//! It uses `RangeStream`, and pages where the server lacks that call (etcd before 3.7).

use std::time::Duration;

use bytes::Bytes;
use revd_client::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use revd_client::{Channel, Client, Code, Error, KeyValue, Keys, Parts, StatusKind};

use super::Limits;
use super::window::Window;
use crate::failure::{Failure, Outcome};
use crate::text::quote;

/// How often a read is repeated without progress, for example while a member restarts.
const RETRIES_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// For a client without its own limit. It does not apply to a response with a single key.
const PART_BYTES_MAX: usize = 32 << 20;

/// Reads all keys of a prefix at one revision, in key order.
pub struct Scan<C> {
    /// The client, with the timeout of the limits.
    pub client: Client<C>,
    /// For responses with several keys, whose size the server does not limit.
    limited_client: Client<C>,
    /// How it reads.
    pub limits: Limits,
    /// What all keys start with.
    pub prefix: Bytes,
    /// The revision at which it reads.
    pub revision: i64,
    /// The number of keys at that revision.
    pub total: u64,
    received: u64,
    window: Window,
    can_stream: bool,
    stream: Option<Parts<RangeStreamResponse>>,
}

pub(crate) fn is_compacted(error: &Error) -> bool {
    error.is(StatusKind::Compacted)
}

/// Whether a request for a smaller response may succeed.
pub fn exceeds_limit(error: &Error) -> bool {
    let code = error.status().map(|status| status.code());
    matches!(code, Some(Code::OutOfRange | Code::ResourceExhausted)) && !is_compacted(error)
}

impl<C: Channel> Scan<C> {
    /// Starts at the current revision.
    pub async fn start(client: Client<C>, limits: Limits, prefix: Bytes) -> Outcome<Self> {
        // An unavailable cluster is reported after the usual, short timeout.
        let first =
            client.range(limits.probe(&prefix, 0)).await.map_err(|e| failure(e, &prefix, 0))?;
        let revision = first.header.unwrap_or_default().revision;
        Self::at(client, limits, prefix, revision).await
    }

    /// Starts at this revision, which must be positive.
    pub async fn at(
        client: Client<C>,
        limits: Limits,
        prefix: Bytes,
        revision: i64,
    ) -> Outcome<Self> {
        let client = client.with_call_timeout(limits.timeout);
        let counted = client.range(limits.count(Keys::prefix(prefix.clone()), revision)).await;
        let total = counted.map_err(|error| failure(error, &prefix, revision))?.count as u64;
        Ok(Self {
            window: Window::new(prefix.clone()),
            limited_client: match limits.has_response_limit {
                false => client.clone().with_message_limits(None, Some(PART_BYTES_MAX)),
                true => client.clone(),
            },
            client,
            limits,
            prefix,
            revision,
            total,
            received: 0,
            can_stream: true,
            stream: None,
        })
    }

    /// The next keys, possibly none, or `None` after the last one.
    pub async fn next(&mut self) -> Outcome<Option<Vec<KeyValue>>> {
        let mut retries = 0;
        loop {
            let part =
                if self.can_stream { self.next_part().await } else { self.next_page().await };
            let error = match part {
                Ok(Some(kvs)) => {
                    self.received += kvs.len() as u64;
                    return Ok(Some(kvs));
                }
                Ok(None) => return self.verify().map(|()| None),
                Err(error) => error,
            };
            self.stream = None;
            match error.status().map(|status| status.code()) {
                Some(Code::Unimplemented) if self.can_stream => self.can_stream = false,
                // Large values after many small ones can exceed the limit of a message.
                _ if self.window.limit > 1 && exceeds_limit(&error) => {
                    (self.can_stream, self.window.limit) = (false, 1);
                }
                _ if error.is_transient() && retries < RETRIES_MAX => {
                    retries += 1;
                    tokio::time::sleep(RETRY_DELAY).await;
                }
                _ => return Err(failure(error, &self.prefix, self.revision)),
            }
        }
    }

    fn verify(&self) -> Outcome {
        if self.received == self.total {
            return Ok(());
        }
        Err(Failure::error(format!(
            "the cluster counted {} keys at revision {} but sent {}; check with `revctl doctor` \
             that its members have the same data",
            self.total, self.revision, self.received
        )))
    }

    async fn next_part(&mut self) -> Result<Option<Vec<KeyValue>>, Error> {
        let stream = match &mut self.stream {
            Some(stream) => stream,
            None => {
                let Some(keys) = self.window.rest() else { return Ok(None) };
                let request = self.limits.get(keys, self.revision);
                self.stream.insert(self.limited_client.range_stream(request).await?)
            }
        };
        let Some(part) = stream.next().await? else { return Ok(None) };
        let kvs = decode(&part.range_response.unwrap_or_default())?;
        if let Some(last) = kvs.last() {
            self.window.continue_after(&last.key);
        }
        Ok(Some(kvs))
    }

    async fn next_page(&mut self) -> Result<Option<Vec<KeyValue>>, Error> {
        let Some(keys) = self.window.page() else { return Ok(None) };
        let (revision, limit) = (self.revision, self.window.limit as i64);
        let client = if limit > 1 { &self.limited_client } else { &self.client };
        let page = client.range(RangeRequest { limit, ..self.limits.get(keys, revision) }).await?;
        let kvs = decode(&page)?;
        // `more` says whether the range continues, even if the count does not.
        let count = (page.count as usize).max(kvs.len() + usize::from(page.more));
        self.window.advance(&kvs, count);
        Ok(Some(kvs))
    }
}

pub(crate) fn decode(response: &RangeResponse) -> Result<Vec<KeyValue>, Error> {
    let attempt = || "read a range".to_owned();
    response.kvs.decode().map_err(|why| Error::Answer { attempt: attempt(), why: why.to_string() })
}

pub(crate) fn failure(error: Error, prefix: &[u8], revision: i64) -> Failure {
    if is_compacted(&error) {
        return Failure::error(format!(
            "revision {revision} was compacted while its keys were being read; run the command \
             again, on a longer prefix or with a longer --auto-compaction-retention on the servers"
        ));
    }
    if error.status().is_some_and(|status| status.code() == Code::PermissionDenied) {
        return Failure::error(format!(
            "permission denied: the user may not read all keys with the prefix {}; name a prefix \
             that one of the user's roles may read",
            quote(prefix)
        ));
    }
    error.into()
}
