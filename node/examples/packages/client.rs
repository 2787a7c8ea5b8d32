//! The calls that this example makes over gRPC.

use std::net::SocketAddr;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use tonic::transport::Channel;

use crate::Failure;
use crate::stanzas::Packages;

/// The prefix of all keys, and the first key after them.
const PREFIX: &str = "/packages/";
const PREFIX_END: &str = "/packages0";

/// A connection to the server. Its clones share it.
#[derive(Clone)]
pub(crate) struct Client(Channel);

impl Client {
    pub(crate) async fn connect(address: SocketAddr) -> Result<Self, Failure> {
        Ok(Self(Channel::from_shared(format!("http://{address}"))?.connect().await?))
    }

    /// A KV client that accepts responses of any size.
    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.0.clone()).max_decoding_message_size(usize::MAX)
    }

    /// All packages as they were at a revision; 0 means now.
    pub(crate) async fn list(&self, revision: i64) -> Result<Packages, tonic::Status> {
        let range = RangeRequest {
            key: PREFIX.into(),
            range_end: PREFIX_END.into(),
            revision,
            ..RangeRequest::default()
        };
        let kvs = self.kv().range(range).await?.into_inner().kvs.decode();
        let kvs = kvs.map_err(|e| tonic::Status::internal(e.to_string()))?;
        Ok(kvs.into_iter().map(|kv| (name_of(&kv.key), kv.value)).collect())
    }

    /// Watches all packages from the first revision, until `expected` packages have arrived.
    pub(crate) async fn follow(self, expected: usize) -> Result<Packages, Failure> {
        let create = WatchCreateRequest {
            key: PREFIX.into(),
            range_end: PREFIX_END.into(),
            start_revision: 2,
            ..WatchCreateRequest::default()
        };
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
        // The request stream stays open, because closing it would end the watch.
        let open = tokio_stream::pending();
        let requests = tokio_stream::StreamExt::chain(tokio_stream::once(request), open);
        let mut client = WatchClient::new(self.0).max_decoding_message_size(usize::MAX);
        let mut responses = client.watch(requests).await?.into_inner();
        let mut packages = Packages::new();
        while packages.len() < expected {
            let response = responses.message().await?.ok_or("the watch has ended")?;
            for event in response.decode_events()? {
                let kv = event.kv.ok_or("an event without a record")?;
                packages.insert(name_of(&kv.key), kv.value);
            }
        }
        Ok(packages)
    }

    /// Deletes all packages whose names start with `start`, and returns their number.
    pub(crate) async fn delete_those_with(&self, start: &str) -> Result<i64, Failure> {
        let key = key_of(start);
        let mut range_end = key.clone().into_bytes();
        *range_end.last_mut().ok_or("an empty prefix")? += 1;
        let range_end = range_end.into();
        let delete = DeleteRangeRequest { key: key.into(), range_end, prev_kv: false };
        Ok(self.kv().delete_range(delete).await?.into_inner().deleted)
    }

    /// Compacts the history before a revision, and waits until it is physically removed.
    pub(crate) async fn compact(&self, revision: i64) -> Result<(), Failure> {
        self.kv().compact(CompactionRequest { revision, physical: true }).await?;
        Ok(())
    }
}

pub(crate) fn key_of(name: &str) -> String {
    format!("{PREFIX}{name}")
}

fn name_of(key: &[u8]) -> String {
    String::from_utf8_lossy(key).replacen(PREFIX, "", 1)
}
