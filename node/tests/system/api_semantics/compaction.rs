//! Tests periodic auto compaction.

use std::time::Duration;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use tonic::transport::Channel;

use crate::api_semantics::requests::{COMPACTED, assert_rejected, compact, put, range};
use crate::support::{self, Server, scratch};

/// Starts a server that retains 1 s of history.
async fn start(dir: &std::path::Path) -> (Server, KvClient<Channel>) {
    let revd = support::revd();
    let mut server = Server::start_with(revd, dir, &["--auto-compaction-retention=1s"]);
    let kv = KvClient::new(server.connect().await);
    (server, kv)
}

async fn write(kv: &mut KvClient<Channel>) -> i64 {
    let done = kv.put(put("a", "")).await.unwrap().into_inner();
    done.header.unwrap().revision
}

#[tokio::test]
async fn rule_7_12_auto_compaction_retains_one_period_of_history() {
    let dir = scratch();
    let (_server, mut kv) = start(dir.path()).await;
    let old = write(&mut kv).await;
    // The server compacts again, up to newer revisions.
    for _ in 0..2 {
        let newest = write(&mut kv).await;
        let at = |revision| pb::RangeRequest { revision, ..range("a", "") };
        while kv.range(at(newest - 1)).await.is_ok() {
            // Keep writing. Otherwise the server's oldest revision sample becomes the newest
            // revision too.
            write(&mut kv).await;
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        assert_rejected(kv.range(at(old)).await, COMPACTED);
    }
}

#[tokio::test]
async fn rule_7_14_auto_compaction_of_a_compacted_revision_succeeds() {
    let dir = scratch();
    let (server, mut kv) = start(dir.path()).await;
    let log = || std::fs::read_to_string(&server.log).unwrap();
    // The test compacts every revision before auto compaction gets to it.
    while log().matches("completed auto periodic compaction").count() < 2 {
        let newest = write(&mut kv).await;
        kv.compact(compact(newest)).await.unwrap();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!log().contains("failed auto"), "{}", log());
}
