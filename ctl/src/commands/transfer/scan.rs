//! Reads all keys of a prefix at one revision, in key order and in parts of limited size.
//!
//! It uses `RangeStream`, and pages where the server lacks that call (etcd before 3.7).

use std::ffi::OsString;
use std::time::Duration;

use bytes::Bytes;
use revd_client::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};
use revd_client::{Client, Code, Connection, Error, KeyValue, Keys, Parts, request};

use super::window::Window;
use crate::failure::{Failure, Outcome};
use crate::globals::Globals;
use crate::output::text::quote;
use crate::syntax;

/// The default for `--command-timeout`, because counting millions of keys takes etcd seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
/// How often a read is repeated without progress, for example while a member restarts.
const RETRIES_MAX: u32 = 3;
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// The default for `--max-recv-bytes`. It does not apply to a response with a single key.
const PART_BYTES_MAX: usize = 32 << 20;

#[derive(Clone, Copy)]
pub(crate) struct Limits {
    pub(crate) timeout: Duration,
    /// Whether the client already limits the size of responses.
    pub(crate) has_response_limit: bool,
}

impl Limits {
    pub(crate) fn of(globals: &Globals) -> Self {
        let timeout = globals.command_timeout.unwrap_or(REQUEST_TIMEOUT);
        Self { timeout, has_response_limit: globals.max_recv_bytes > 0 }
    }
}

pub(crate) struct Scan {
    pub(crate) client: Client<Connection>,
    /// For responses with several keys, whose size the server does not limit.
    limited_client: Client<Connection>,
    pub(crate) timeout: Duration,
    pub(crate) prefix: Bytes,
    pub(crate) revision: i64,
    /// The number of keys at that revision.
    pub(crate) total: u64,
    received: u64,
    window: Window,
    can_stream: bool,
    stream: Option<Parts<RangeStreamResponse>>,
}

/// The optional PREFIX argument of a command.
pub(crate) fn prefix_argument(command: &str, arguments: &[OsString]) -> Outcome<Bytes> {
    match arguments {
        [] => Ok(Bytes::new()),
        [prefix] => Ok(syntax::bytes(prefix)),
        _ => Err(Failure::bad_arguments(format!("{command} takes at most one prefix"))),
    }
}

/// Reads only the lowest key of a prefix: a cheap request that any reader of the prefix may make.
pub(crate) fn probe(prefix: &Bytes, revision: i64) -> RangeRequest {
    let (key, _) = Keys::prefix(prefix.clone()).into_wire();
    RangeRequest { count_only: true, revision, ..request::get(key) }
}

pub(crate) fn is_compacted(error: &Error) -> bool {
    error.status().is_some_and(|status| status.message().ends_with("has been compacted"))
}

impl Scan {
    /// Starts at the current revision.
    pub(crate) async fn start(
        client: Client<Connection>,
        globals: &Globals,
        prefix: Bytes,
    ) -> Outcome<Self> {
        // An unavailable cluster is reported after the usual, short timeout.
        let first = client.range(probe(&prefix, 0)).await.map_err(|e| failure(e, &prefix, 0))?;
        let revision = first.header.unwrap_or_default().revision;
        Self::at(client, Limits::of(globals), prefix, revision).await
    }

    pub(crate) async fn at(
        client: Client<Connection>,
        Limits { timeout, has_response_limit }: Limits,
        prefix: Bytes,
        revision: i64,
    ) -> Outcome<Self> {
        let client = client.with_call_timeout(timeout);
        let all = request::get(Keys::prefix(prefix.clone()));
        let counted = client.range(RangeRequest { count_only: true, revision, ..all }).await;
        let total = counted.map_err(|error| failure(error, &prefix, revision))?.count as u64;
        Ok(Self {
            window: Window::new(prefix.clone()),
            limited_client: match has_response_limit {
                false => client.clone().with_message_limits(None, Some(PART_BYTES_MAX)),
                true => client.clone(),
            },
            client,
            timeout,
            prefix,
            revision,
            total,
            received: 0,
            can_stream: true,
            stream: None,
        })
    }

    /// The next keys, possibly none, or `None` after the last one.
    pub(crate) async fn next(&mut self) -> Outcome<Option<Vec<KeyValue>>> {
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
                Some(Code::ResourceExhausted | Code::OutOfRange)
                    if self.window.limit > 1 && !is_compacted(&error) =>
                {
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
                let request = RangeRequest { revision: self.revision, ..request::get(keys) };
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
        let page = client.range(RangeRequest { revision, limit, ..request::get(keys) }).await?;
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
