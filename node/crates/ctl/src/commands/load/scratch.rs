//! The prefix that a load writes to, and the connections over which it does so.

use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use revd_api::etcdserverpb::RangeRequest;
use revd_client::{Client, Connection, Keys, request};

use crate::connect::Target;
use crate::failure::{Failure, Outcome, code};
use crate::output::terminal::{Unit, progress};
use crate::output::text::quote;

/// The length of the number in a key.
pub(super) const KEY_BYTES_MIN: usize = 16;

const CONCURRENT_DIALS: usize = 16;

/// Deleting millions of keys in one request would stall the cluster.
const DELETE_BATCH_KEYS: i64 = 10_000;

/// Longer than a request's timeout, because the cluster may still be overloaded.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(30);

const COMPACTION_TIMEOUT: Duration = Duration::from_secs(600);

pub(super) struct Scratch {
    pub(super) prefix: Bytes,
    connections: Vec<Client<Connection>>,
}

impl Scratch {
    /// Opens at least one connection, spread over the endpoints. Fails if the prefix has keys.
    pub(super) async fn open(target: &Target, prefix: Bytes, connections: usize) -> Outcome<Self> {
        // The usual soft limit is too low for a thousand connections. If it cannot be raised,
        // connecting reports the problem.
        revd_net::system::raise_open_file_limit();
        let bar = progress("Connecting", Unit::Items, Some(connections as u64));
        let connect = async |number: usize| {
            let mut endpoints = target.endpoints.clone();
            endpoints.rotate_left(number % target.endpoints.len().max(1));
            let client = target.client_of(&endpoints).await?;
            // Reading on every connection also keeps the handshakes out of the measurements.
            if client.range(first_keys(&prefix, 1)).await?.count > 0 {
                let message = format!(
                    "the prefix {} has keys, which the test would delete; choose another --prefix",
                    quote(&prefix)
                );
                return Err(Failure::new(code::INVALID_INPUT, message));
            }
            bar.inc(1);
            Ok(client)
        };
        let clients = stream::iter(0..connections.max(1)).map(connect);
        let connections = clients.buffered(CONCURRENT_DIALS).try_collect().await?;
        Ok(Self { prefix, connections })
    }

    /// Compacts the history of all keys, and waits until the space is free.
    pub(super) async fn compact(&self, revision: i64) -> Outcome {
        let client = self.connections[0].clone().with_call_timeout(COMPACTION_TIMEOUT);
        Ok(client.compact(revision, true).await.map(drop)?)
    }

    /// Clients that share the connections evenly.
    pub(super) fn clients(&self, count: usize) -> Vec<Client<Connection>> {
        self.connections.iter().cycle().take(count).cloned().collect()
    }

    /// A key with `size` bytes after the prefix. Keys sort by their number.
    pub(super) fn key(&self, number: u64, size: usize) -> Bytes {
        let mut key = [&self.prefix[..], format!("{number:016x}").as_bytes()].concat();
        key.resize(self.prefix.len() + size.max(KEY_BYTES_MIN), b'.');
        key.into()
    }

    /// Deletes all keys, and returns the revision after that.
    pub(super) async fn clear(&self) -> Outcome<i64> {
        self.delete_batches().await.map_err(|error| {
            let (prefix, cause) = (quote(&self.prefix), Failure::from(error));
            Failure::error(format!(
                "cannot delete the test's keys: {cause}; run `revctl del --prefix {prefix}` later"
            ))
        })
    }

    async fn delete_batches(&self) -> Result<i64, revd_client::Error> {
        let client = self.connections[0].clone().with_call_timeout(CLEANUP_TIMEOUT);
        let bar = progress("Deleting", Unit::Items, None);
        loop {
            let batch = client.range(first_keys(&self.prefix, DELETE_BATCH_KEYS)).await?;
            let mut delete = request::delete(Keys::prefix(self.prefix.clone()));
            if let Some(last) = batch.kvs.iter().flatten().last().filter(|_| batch.more) {
                delete.range_end = [&last.key[..], b"\0"].concat().into();
            }
            let deleted = client.delete_with(delete).await?;
            bar.inc(deleted.deleted.unsigned_abs());
            if !batch.more {
                return Ok(deleted.header.unwrap_or_default().revision);
            }
        }
    }
}

fn first_keys(prefix: &Bytes, limit: i64) -> RangeRequest {
    RangeRequest { limit, keys_only: true, ..request::get(Keys::prefix(prefix.clone())) }
}
