//! Tests the preflight checks before cutover. A failed check names the remedy, and leaves the
//! source cluster unchanged.

use std::time::Duration;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_requires::requires;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::*;
use crate::support::cluster::{get, put};

#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn the_quota_and_the_request_limits_must_be_large_enough() {
    for release in [Release::Debian, Release::Newest] {
        let limits = ["--max-request-bytes=3000000", "--max-txn-ops=200"];
        let mut etcd = Etcd::start(release, &limits).await;
        etcd.put("large", &"v".repeat(2_900_000)).await;
        let mut cluster = follow(1, &[&etcd.follow(), "--quota-backend-bytes=2000000"]).await;
        let error = fails_with(&cluster, "take-over --force", "3 of 6 preflight checks").await;
        for remedy in ["--quota-backend-bytes above", "bytes=3000319", "--max-txn-ops=200"] {
            assert!(error.contains(remedy), "{error}");
        }
        cluster.kill(0);
        cluster.flags.pop();
        cluster.start_member_with(0, &limits);
        let output = cut_over(&cluster, "--dry-run").await;
        assert!(output.contains("ok: the histories are equal up to revision 3"), "{output}");
        put(&mut KvClient::new(etcd.connect().await), "k", "second").await.unwrap();
        assert!(cut_over(&cluster, "").await.contains("completed at revision 4."));
    }
}

#[requires(newest_etcd)]
#[tokio::test]
async fn the_limits_are_checked_as_they_are_after_a_reload() {
    let etcd = Etcd::start(Release::Newest, &["--max-txn-ops=500"]).await;
    let (dir, ports) = (scratch(), (free_port(), free_port()));
    let (file, url) = (dir.path().join("revd.yaml"), format!("http://127.0.0.1:{}", ports.0));
    let configure = |limit: u32| {
        let text = format!(
            "data-dir: {}/data\nlisten-client-urls: {url}\nlisten-peer-urls: http://127.0.0.1:{}\n\
             follow: {}\nmax-txn-ops: {limit}\n",
            dir.path().display(),
            ports.1,
            etcd.url()
        );
        std::fs::write(&file, text).unwrap();
    };
    let dry_run = async || {
        let mut command = support::revctl();
        command.args(["take-over", "--dry-run", "--endpoints", &url]);
        run(command).await
    };
    configure(500);
    let flag = format!("--config-file={}", file.display());
    let server = Server::start_on(ports, support::revd(), dir.path(), &[&flag]);
    eventually(dry_run).await;

    configure(128);
    server.signal(rustix::process::Signal::HUP);
    eventually(async || match dry_run().await {
        Err(error) if error.contains("--max-txn-ops=500") => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;

    configure(500);
    server.signal(rustix::process::Signal::HUP);
    eventually(dry_run).await;
}

/// A stream that stays open until both parts are dropped.
type Open<Request, Response> = (mpsc::Sender<Request>, Streaming<Response>);

async fn watch(channel: Channel) -> Open<pb::WatchRequest, pb::WatchResponse> {
    let create = pb::WatchCreateRequest { key: "k".into(), ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let (requests, stream) = mpsc::channel(1);
    requests.send(create).await.unwrap();
    let responses = WatchClient::new(channel).watch(ReceiverStream::new(stream)).await;
    let mut responses = responses.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().created);
    (requests, responses)
}

/// Renews a lease once.
pub(super) async fn renew(
    channel: Channel,
    id: i64,
) -> Open<pb::LeaseKeepAliveRequest, pb::LeaseKeepAliveResponse> {
    let (requests, stream) = mpsc::channel(1);
    requests.send(pb::LeaseKeepAliveRequest { id }).await.unwrap();
    let responses = LeaseClient::new(channel).lease_keep_alive(ReceiverStream::new(stream)).await;
    let mut responses = responses.unwrap().into_inner();
    assert!(responses.message().await.unwrap().unwrap().ttl > 0);
    (requests, responses)
}

#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn only_clients_that_have_not_moved_block_cutover() {
    for release in [Release::Debian, Release::Newest] {
        let mut etcd = Etcd::start(release, &[]).await;
        let direct = etcd.connect().await;
        let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
        LeaseClient::new(direct.clone()).lease_grant(grant).await.unwrap();
        let unmoved = (watch(direct.clone()).await, renew(direct.clone(), 7).await);
        let mut cluster = follow(1, &[etcd.follow()]).await;
        let forwarded = cluster.connect(0).await;
        let _moved = (watch(forwarded.clone()).await, renew(forwarded, 7).await);
        fails_with(&cluster, "take-over", "(watch streams: 1, lease keep-alive streams: 1)").await;
        drop(unmoved);
        cut_over(&cluster, "--dry-run").await;

        eventually(async || {
            drop(renew(direct.clone(), 7).await);
            match revctl(&cluster, "take-over --dry-run").await {
                Err(error) if error.contains("has renewed a lease directly") => Ok(()),
                other => Err(format!("{other:?}")),
            }
        })
        .await;
        assert!(cut_over(&cluster, "--force").await.contains("Now stop the source cluster"));
    }
}

#[requires(etcd, newest_etcd)]
#[tokio::test]
async fn a_client_that_keeps_reading_from_the_source_blocks_cutover() {
    for release in [Release::Debian, Release::Newest] {
        let mut etcd = Etcd::start(release, &[]).await;
        let mut cluster = follow(1, &[etcd.follow()]).await;
        let read = async |channel: Channel| {
            let mut ticks = tokio::time::interval(Duration::from_millis(200));
            loop {
                ticks.tick().await;
                get(&mut KvClient::new(channel.clone()), "k", false).await;
            }
        };
        let (direct, forwarded) = (etcd.connect().await, cluster.connect(0).await);
        let check_health = async {
            loop {
                etcd.ctl("endpoint health").await;
            }
        };
        // Neither a client that has moved nor a health check counts.
        tokio::select! {
            () = read(forwarded) => {}
            () = check_health, if matches!(release, Release::Newest) => {}
            () = async {
                cut_over(&cluster, "--dry-run").await;
                for _ in 0..3 {
                    revctl(&cluster, "take-over --dry-run").await.unwrap();
                }
            } => {}
        }
        get(&mut KvClient::new(direct.clone()), "k", false).await;
        get(&mut KvClient::new(direct.clone()), "k", false).await;
        tokio::select! {
            () = read(direct) => {}
            _ = fails_with(&cluster, "take-over", "a client reads directly from the source") => {}
        }
    }
}

#[requires(etcd)]
#[tokio::test]
async fn keys_of_the_v2_api_block_cutover() {
    let etcd = Etcd::start(Release::Debian, &["--enable-v2"]).await;
    let cluster = follow(1, &[etcd.follow()]).await;
    cut_over(&cluster, "--dry-run").await;
    assert_eq!(support::v2::send(&etcd.url(), "PUT /v2/keys/a value=1").status, 201);
    fails_with(&cluster, "take-over", "the source has keys of the v2 API").await;
    assert!(cut_over(&cluster, "--force").await.contains("keys of the v2 API"));
}

#[requires(newest_etcd)]
#[tokio::test]
async fn only_one_cluster_cuts_over_from_a_source() {
    let etcd = Etcd::start(Release::Newest, &[]).await;
    let (first, second) = (follow(1, &[etcd.follow()]).await, follow(1, &[etcd.follow()]).await);
    cut_over(&first, "--force").await;
    fails_with(&second, "take-over --force", "another cluster may have cut over").await;
}

#[requires(newest_etcd)]
#[tokio::test]
async fn a_forwarded_stream_ends_with_a_status_that_clients_retry() {
    let mut etcd = Etcd::start(Release::Newest, &[]).await;
    let mut cluster = follow(1, &[etcd.follow()]).await;
    let (_requests, mut responses) = watch(cluster.connect(0).await).await;
    etcd.server = None;
    let status = responses.message().await.unwrap_err();
    assert_eq!(status.code(), tonic::Code::Unavailable, "{status}");
}
