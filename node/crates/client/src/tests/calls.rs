//! Tests of the typed calls.

use super::*;
use crate::authpb::permission;
use crate::etcdserverpb::alarm_request::AlarmAction;
use crate::etcdserverpb::downgrade_request::DowngradeAction;
use crate::etcdserverpb::{AlarmType, RangeRequest};
use crate::request::{delete, get, put};
use crate::scripted::{self, Reply};
use crate::testbed::{Cluster, backup};
use crate::{Connection, FailureKind, Options, Status, Txn, compare};

#[tokio::test]
async fn an_empty_range_deletes_nothing() {
    let (server, client) = start().await;
    for key in ["\0", "\x01", "a", "b"] {
        client.put(key, "value").await.unwrap();
    }
    for (first, end) in [("a", ""), ("\0", "\0"), ("", ""), ("a", "\0"), ("b", "a")] {
        assert_eq!(client.delete(Keys::between(first, end)).await.unwrap(), 0);
    }
    let mut parts = client.range_stream(get(Keys::from_on(""))).await.unwrap();
    let mut count = 0;
    while let Some(part) = parts.next().await.unwrap() {
        count += part.range_response.unwrap().kvs.iter().count();
    }
    assert_eq!(count, 4);
    server.stop().await;
}

#[tokio::test]
async fn comparisons_select_the_branches_of_nested_transactions() {
    let (server, client) = start().await;
    let created = client.put("k/1", "a").await.unwrap();
    let changed = client.put("k/1", "b").await.unwrap();
    client.put("k/2", "c").await.unwrap();
    for (comparison, holds) in [
        (compare::value("k/1").equal("b"), true),
        (compare::value("k/1").not_equal("b"), false),
        (compare::version("k/1").equal(2), true),
        (compare::version(Keys::prefix("k/")).greater(1), false),
        (compare::create_revision("k/1").less(changed), true),
        (compare::mod_revision("k/1").greater(created), true),
        (compare::lease("k/1").equal(0), true),
    ] {
        let inner =
            Txn::new().when(comparison.clone()).then(put("out", "")).otherwise(delete("out"));
        client.txn(Txn::new().then(inner)).await.unwrap();
        assert_eq!(client.get("out").await.unwrap().is_some(), holds, "{comparison:?}");
    }
    server.stop().await;
}

#[tokio::test]
async fn only_a_transaction_without_writes_is_repeated() {
    for (nested, is_repeated) in
        [(Txn::new().then(get("k")), true), (Txn::new().otherwise(delete("k")), false)]
    {
        let client = scripted::client(&["http://a", "http://b"], |url, _| match url {
            "http://a" => Reply::Error(Status::unavailable("etcdserver: request timed out")),
            _ => Reply::message(&[]),
        });
        assert_eq!(client.await.txn(Txn::new().then(nested)).await.is_ok(), is_repeated);
    }
}

#[tokio::test]
async fn leases_are_granted_renewed_listed_and_revoked() {
    let (server, client) = start().await;
    assert_eq!(client.lease_grant(600, 7).await.unwrap().id, 7);
    client.put_with(PutRequest { lease: 7, ..put("key", "value") }).await.unwrap();
    assert_eq!(client.lease_keep_alive(7).await.unwrap().ttl, 600);
    assert_eq!(client.lease_time_to_live(7, true).await.unwrap().keys, ["key"]);
    assert_eq!(client.lease_list().await.unwrap().leases[0].id, 7);
    client.lease_revoke(7).await.unwrap();
    assert_eq!(client.lease_keep_alive(7).await.unwrap().ttl, 0);
    server.stop().await;
}

#[tokio::test]
async fn users_and_roles_are_managed_and_their_errors_have_kinds() {
    let mut cluster = Cluster::start(1, false).await;
    let anonymous = cluster.client([0]).await;
    cluster.add_root().await;
    let root = cluster.client([0]).await;
    assert!(root.auth_status().await.unwrap().enabled);
    root.role_add("reader").await.unwrap();
    root.role_grant_permission("reader", permission::Type::Read, Keys::prefix("a/")).await.unwrap();
    root.user_add("ada", "old").await.unwrap();
    root.user_change_password("ada", "new").await.unwrap();
    root.user_grant_role("ada", "reader").await.unwrap();
    assert_eq!(root.user_get("ada").await.unwrap().roles, ["reader"]);
    assert_eq!(root.role_get("reader").await.unwrap().perm[0].range_end, "a0");

    let token = anonymous.authenticate("ada", "new").await.unwrap().token;
    let ada = Connection::builder(Options::new(&cluster.urls)).token(token).open().await.unwrap();
    let ada = Client::new(ada);
    ada.get("a/1").await.unwrap();
    assert_eq!(ada.put("a/1", "").await.unwrap_err().kind(), Some(FailureKind::PermissionDenied));
    let wrong = anonymous.authenticate("ada", "old").await.unwrap_err();
    assert_eq!(wrong.kind(), Some(FailureKind::WrongPassword));
    let missing = anonymous.get("a/1").await.unwrap_err();
    assert_eq!(missing.kind(), Some(FailureKind::CredentialsRequired));

    root.role_revoke_permission("reader", Keys::prefix("a/")).await.unwrap();
    root.user_revoke_role("ada", "reader").await.unwrap();
    root.role_delete("reader").await.unwrap();
    root.user_delete("ada").await.unwrap();
    assert_eq!(root.user_list().await.unwrap().users, ["root"]);
    assert!(!root.role_list().await.unwrap().roles.contains(&"reader".to_owned()));
    root.auth_disable().await.unwrap();
    anonymous.get("a/1").await.unwrap();
}

#[tokio::test]
async fn members_and_maintenance_have_typed_calls() {
    let cluster = Cluster::start(1, false).await;
    let client = cluster.client([0]).await;
    let own = client.status().await.unwrap().leader;
    let url = |name: &str| format!("unix://{}/{name}", cluster.dir.path().display());
    let learner = client.member_add([url("absent")], true).await.unwrap().member.unwrap().id;
    let members = client.member_update(learner, [url("moved")]).await.unwrap().members;
    assert!(members.iter().any(|member| member.peer_urls == [url("moved")]));
    let error = client.member_promote(learner).await.unwrap_err();
    assert!(error.to_string().contains("in sync with leader"), "{error}");
    client.member_remove(learner).await.unwrap();
    assert_eq!(client.member_list(true).await.unwrap().members.len(), 1);

    let revision = client.put("key", "value").await.unwrap();
    assert_eq!(client.hash_kv(0).await.unwrap().hash_revision, revision);
    assert!(client.hash().await.unwrap().header.is_some());
    client.compact(revision, true).await.unwrap();
    client.range(RangeRequest { revision: revision - 1, ..get("key") }).await.unwrap_err();
    client.defragment().await.unwrap();
    client.move_leader(own).await.unwrap();
    let error = client.downgrade(DowngradeAction::Validate, "1.0.0").await.unwrap_err();
    assert!(!error.is_transient(), "{error}");
    client.alarm(AlarmAction::Activate, own, AlarmType::Nospace).await.unwrap();
    assert_eq!(client.alarm_list().await.unwrap().alarms[0].member_id, own);
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_is_corrupt_or_stalls_is_an_error() {
    let download = async |end: Option<Status>| {
        let part = [&[0x1a, 40][..], &[7; 40]].concat();
        let reply = move |_: &str, _: &str| Reply::Stream(vec![part.clone()], end.clone());
        backup(&scripted::client(&["http://a"], reply).await).await.unwrap_err()
    };
    assert!(matches!(download(Some(Status::ok(""))).await, Error::SnapshotChecksum));
    assert_eq!(download(None).await.kind(), Some(FailureKind::Timeout));
}
