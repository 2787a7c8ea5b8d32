//! Tests of sessions, elections and watches against an in-process server.

mod calls;
mod guarantees;

use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{CompactionRequest, PutRequest};
use revd_disk::Sim;
use revd_server::Channel;
use revd_server::{Config, Server};

use crate::{Client, Error, Keys};

async fn start() -> (Server, Client<Channel>) {
    let mut config = Config::new("n1", "data");
    // A short election timeout allows a TTL of 1 s.
    (config.member.heartbeat_interval, config.member.election_timeout) =
        (Duration::from_millis(10), Duration::from_millis(100));
    let server = Server::start_on(Arc::new(Sim::new(1)), config).await.unwrap();
    let client = Client::new(server.channel());
    (server, client)
}

#[tokio::test]
async fn a_watch_reports_the_compacted_revision() {
    let (server, client) = start().await;
    for value in ["one", "two", "three"] {
        client.put("key", value).await.unwrap();
    }
    let compact = CompactionRequest { revision: 4, physical: true };
    KvClient::new(server.channel()).compact(compact).await.unwrap();
    let error = client.watch_from("key", 2).next().await.unwrap_err();
    assert!(matches!(error, Error::Compacted { revision: 4, .. }), "{error}");
    let changes = client.watch_from(Keys::prefix("k"), 4).next().await.unwrap();
    assert_eq!(changes.events[0].kv.as_ref().unwrap().value, "three");
    server.stop().await;
}

#[tokio::test]
async fn a_session_outlives_its_ttl_and_reports_a_revoked_lease() {
    let (server, client) = start().await;
    let ttl = Duration::from_secs(1);
    let session = client.session(ttl).await.unwrap();
    let lock = session.lock("lock").await.unwrap();
    // This lease is granted later and not renewed, so its expiry shows that a full TTL has passed.
    let lease = client.lease(ttl).await.unwrap();
    let put = PutRequest { key: "other".into(), lease, ..Default::default() };
    let revision = client.put_with(put).await.unwrap().header.unwrap().revision;
    client.watch_from("other", revision + 1).next().await.unwrap();
    assert!(session.is_alive() && client.get(lock.key().clone()).await.unwrap().is_some());

    client.revoke(session.lease()).await.unwrap();
    let lost = session.during(std::future::pending::<Result<(), Error>>()).await;
    assert!(matches!(lost, Err(Error::LeaseEnded { .. })) && !session.is_alive());
    assert!(session.lock("lock").await.is_err());
    server.stop().await;
}

#[tokio::test]
async fn a_key_that_its_lease_entered_again_is_not_deleted_by_the_first_place() {
    let (server, client) = start().await;
    let lease = client.lease(Duration::from_secs(600)).await.unwrap();
    let queue = crate::queue::Queue::new(client.clone(), "lock", lease);
    let first = queue.clone().enter(None).await.unwrap();
    let second = queue.enter(None).await.unwrap();
    first.leave().await.unwrap();
    assert!(client.get(second.key().clone()).await.unwrap().is_some());
    let key = second.key().clone();
    second.leave().await.unwrap();
    assert!(client.get(key).await.unwrap().is_none());
    server.stop().await;
}

#[tokio::test]
async fn observations_with_one_cache_never_report_a_former_leader() {
    let (server, client) = start().await;
    let cache = Arc::default();
    let observe = || client.observe("office").with_cache(Arc::clone(&cache));
    let value = |seen: revd_api::v3electionpb::LeaderResponse| seen.kv.unwrap().value;
    for key in ["office/c", "office/b", "office/a"] {
        client.put(key, key).await.unwrap();
    }
    let mut observations = [observe(), observe()];
    for observation in &mut observations {
        assert_eq!(value(observation.next().await.unwrap()), "office/c");
    }
    // The cache has the former leader, whose key is then missing or at the end of the queue.
    client.delete("office/c").await.unwrap();
    assert_eq!(value(observe().next().await.unwrap()), "office/b");
    client.put("office/c", "again").await.unwrap();
    assert_eq!(value(observe().next().await.unwrap()), "office/b");
    for observation in &mut observations {
        assert_eq!(value(observation.next().await.unwrap()), "office/b");
    }
    server.stop().await;
}

#[tokio::test]
async fn an_election_has_one_leader_that_observers_see() {
    let (server, client) = start().await;
    let value = |seen: revd_api::v3electionpb::LeaderResponse| seen.kv.unwrap().value;
    let mut observation = client.observe("office");
    assert!(client.leader("office").await.unwrap().is_none());
    let [first, second] = [
        client.session(Duration::from_secs(9)).await,
        client.session(Duration::from_secs(9)).await,
    ];
    let (first, second) = (first.unwrap(), second.unwrap());
    let mut leader = first.campaign("office", "one").await.unwrap();
    assert_eq!(value(observation.next().await.unwrap()), "one");
    leader.proclaim("two").await.unwrap();
    assert_eq!(value(observation.next().await.unwrap()), "two");

    let next = second.campaign("office", "three");
    tokio::pin!(next);
    let waits = tokio::time::timeout(Duration::from_millis(20), &mut next).await;
    assert!(waits.is_err(), "there are two leaders");
    let fence = leader.revision();
    drop(leader);
    let leader = next.await.unwrap();
    assert!(leader.revision() > fence);
    assert_eq!(value(observation.next().await.unwrap()), "three");
    leader.resign().await.unwrap();
    first.end().await.unwrap();
    server.stop().await;
}
