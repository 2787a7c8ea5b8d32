//! Reads keys in order and in batches of limited size. Unlike a scan, it can skip a subtree, and a
//! later request can continue it.

use std::collections::VecDeque;

use bytes::Bytes;
use revd_admin::read::exceeds_limit;
use revd_api::etcdserverpb::RangeRequest;
use revd_client::{Client, KeyValue, Keys};

use super::{Channel, Ranges, successor};
use crate::error::Result;

const FIRST_BATCH_KEYS: i64 = 16;
const BATCH_KEYS_MAX: i64 = 1024;
/// It does not apply to a single key.
const BATCH_BYTES_MAX: usize = 512 << 10;

pub(crate) struct Cursor {
    client: Client<Channel>,
    revision: i64,
    keys_only: bool,
    batch: VecDeque<KeyValue>,
    /// Whether the batch has values and leases.
    is_complete: bool,
    all: Ranges,
    /// What follows the batch.
    rest: Ranges,
    limit: i64,
}

impl Cursor {
    /// With revision 0, each batch is read at the revision that is current then.
    pub(crate) fn new(client: &Client<Channel>, rest: Ranges, revision: i64) -> Self {
        Self {
            client: client.clone(),
            revision,
            keys_only: false,
            batch: VecDeque::new(),
            is_complete: false,
            all: rest.clone(),
            rest,
            limit: FIRST_BATCH_KEYS,
        }
    }

    /// Omits values and leases, so that the member reads only its key index.
    pub(crate) fn keys_only(self, keys_only: bool) -> Self {
        Self { keys_only, ..self }
    }

    /// The key from which to continue; `None` at the end.
    pub(crate) fn position(&self) -> Option<&[u8]> {
        self.batch.front().map(|kv| &kv.key).or(self.rest.start()).map(|key| &key[..])
    }

    pub(crate) fn skip_prefix(&mut self, prefix: &Bytes) {
        self.batch.retain(|kv| !kv.key.starts_with(prefix));
        self.rest.skip(Keys::prefix(prefix.clone()));
        self.limit = self.limit.min(FIRST_BATCH_KEYS);
    }

    pub(crate) async fn next(&mut self) -> Result<Option<KeyValue>> {
        self.fill(self.keys_only).await?;
        Ok(self.batch.pop_front())
    }

    /// Adds the value and the lease to the key that `next` has just returned. It also reads those
    /// of the next keys, which the caller often needs too. Returns `None` if the key is gone.
    pub(crate) async fn complete(&mut self, kv: KeyValue) -> Result<Option<KeyValue>> {
        if self.is_complete {
            return Ok(Some(kv));
        }
        (self.batch, self.rest) = (VecDeque::new(), self.all.clone());
        self.rest.skip_to(kv.key.clone());
        self.fill(false).await?;
        Ok(self.batch.pop_front_if(|first| first.key == kv.key))
    }

    async fn fill(&mut self, keys_only: bool) -> Result<()> {
        while self.batch.is_empty() {
            let Some(keys) = self.rest.iter().next() else { break };
            self.read(keys, keys_only).await?;
        }
        Ok(())
    }

    async fn read(&mut self, keys: Keys, keys_only: bool) -> Result<()> {
        let limit = self.limit;
        let bytes_max = (limit > 1).then_some(BATCH_BYTES_MAX);
        let client = self.client.clone().with_message_limits(None, bytes_max);
        let request =
            RangeRequest { limit, keys_only, ..super::range(keys.clone(), self.revision) };
        let response = match client.range(request).await {
            Err(error) if limit > 1 && exceeds_limit(&error) => {
                self.limit = (limit / 8).max(1);
                return Ok(());
            }
            response => response?,
        };
        if response.kvs.encoded().len() < BATCH_BYTES_MAX / 3 {
            self.limit = (2 * limit).min(BATCH_KEYS_MAX);
        }
        (self.batch, self.is_complete) = (response.kvs.decode()?.into(), !keys_only);
        match self.batch.back().filter(|_| response.more) {
            Some(last) => self.rest.skip_to(successor(&last.key)),
            None => self.rest.skip(keys),
        }
        Ok(())
    }
}
