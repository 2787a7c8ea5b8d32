//! Tests that the public paths of the first release still work.

use bytes::Bytes;
use http::{Request, StatusCode};
use http_body_util::Full;
use revd_api::etcdserverpb::PutRequest;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_replica::Membership;
use tempfile::TempDir;

use crate::config::Urls;
use crate::http::member::MemberRecord;
use crate::http::{Numbers, change, door, hashes, lease, listen, peer};
use crate::peer::call;
use crate::rpc::{errors::Refusal, traffic};
use crate::server::Server;

async fn start() -> (Server, TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let mut config = revd_server::Config::new("n1", directory.path().join("n1"));
    config.listen_client_urls = Urls::parse("http://127.0.0.1:0").unwrap();
    config.listen_peer_urls = Urls::parse("http://127.0.0.1:0").unwrap();
    (Server::start(config).await.unwrap(), directory)
}

fn post(path: &str) -> Request<Full<Bytes>> {
    Request::post(path).body(Full::default()).unwrap()
}

#[tokio::test]
async fn numbers_count_a_put() {
    let (server, _directory) = start().await;
    let put = PutRequest { key: "key".into(), ..Default::default() };
    KvClient::new(server.channel()).put(put).await.unwrap();
    let numbers = Numbers::from(&server.member());
    assert_eq!((numbers.puts, numbers.keys, numbers.revision), (1, 1, 2));
    assert!(numbers.wal_sync.counts.iter().sum::<u64>() > 0);
    server.stop().await;
}

#[tokio::test]
async fn peer_requests_reach_a_member() {
    let (server, _directory) = start().await;
    let (member, urls) = (server.member(), [format!("http://{}", server.peer_addresses()[0])]);
    let response = call::members(&urls[0]).await.unwrap();
    let records: Vec<MemberRecord> = peer::read_members(&response).unwrap().members;
    assert_eq!(records[0].id, member.status().member_id);
    assert_eq!(peer::read_list(response.body()), Some(records));
    assert_eq!(call::Calls::default().renew(&urls, 7).await.unwrap(), None);

    let (path, body) = change::write(&Membership::Promote(7)).unwrap();
    assert_eq!(path, format!("{}7", call::PROMOTE));
    let (status, text) = member.change_at(&urls, &path, body).await.unwrap();
    assert_eq!(status, StatusCode::NOT_FOUND);
    assert!(text.starts_with(b"etcdserver: member not found"), "{text:?}");

    assert!(change::is_meant(&post(call::ADD)) && change::is_meant(&post(call::REMOVE)));
    assert_eq!(change::answer(&member, post(&path)).await.status(), StatusCode::NOT_FOUND);
    let response = hashes::answer(&member, &post(call::HASHES)).await.unwrap();
    assert_eq!(response.status(), StatusCode::OK);
    for path in [call::RENEW, call::REMAINING] {
        let response = lease::answer(&member, &post(&format!("{path}?id=7"))).await.unwrap();
        assert_eq!(response.status(), StatusCode::NOT_FOUND);
    }
    server.stop().await;
}

#[tokio::test]
async fn bind_listens_and_reports_a_port_in_use() {
    let listeners = listen::bind(&Urls::parse("http://127.0.0.1:0").unwrap()).unwrap();
    let taken = Urls::parse(&format!("http://{}", listeners[0].local_addr().unwrap())).unwrap();
    assert_eq!(listen::bind(&taken).unwrap_err().source.kind(), std::io::ErrorKind::AddrInUse);
}

#[test]
fn grpc_codes_and_methods_keep_their_meaning() {
    assert_eq!((traffic::CODES, traffic::CODE_NAMES[1]), (17, "Canceled"));
    let status = tonic::Status::from(Refusal::NotLeader);
    assert_eq!(status.code(), tonic::Code::FailedPrecondition);
    assert_eq!(status.message(), "etcdserver: not leader");
    assert!(door::ends_by_itself(&post("/etcdserverpb.KV/Range")));
    assert!(!door::ends_by_itself(&post("/etcdserverpb.Watch/Watch")));
}
