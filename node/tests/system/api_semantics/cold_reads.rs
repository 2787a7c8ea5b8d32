//! A page cache miss delays only the request that needs the page. All calls share the test's one
//! thread, so a call that waited for the disk there would block the others.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::compare::{CompareTarget, TargetUnion};
use revd_api::etcdserverpb::watch_request::RequestUnion::CreateRequest;
use revd_mvcc::{Compare, Put, Txn};
use revd_replica::{Caller, Command, Response};

use crate::api_semantics::member::Member;
use crate::api_semantics::requests::{put, put_op, range, range_op, success};
use crate::api_semantics::watches;

/// It fills its blocks, and so is stored outside its leaf.
fn value() -> String {
    "v".repeat(8_192)
}

/// Starts a member whose keys `cold` and `hot` are in a checkpoint, and closes its gate for reads.
/// Only the value of `cold` is missing from the page cache.
async fn evicted() -> Member {
    let member = Member::start().await;
    member.lease().lease_grant(pb::LeaseGrantRequest { id: 1, ttl: 3_600 }).await.unwrap();
    member.put("cold", &value()).await;
    member.put("hot", &value()).await;
    let member = member.restart_before_election().await;
    member.gate.open();
    member.handle.barrier().await.unwrap();
    member.evict();
    member.kv().range(range("hot", "")).await.unwrap();
    member.reads.close();
    member
}

async fn read_and_renew(member: &Member) {
    for range in [range("hot", ""), range("h", "i")] {
        assert_eq!(member.kv().range(range).await.unwrap().into_inner().count, 1);
    }
    let renewal = tokio_stream::once(pb::LeaseKeepAliveRequest { id: 1 });
    let mut renewed = member.lease().lease_keep_alive(renewal).await.unwrap().into_inner();
    assert_eq!(renewed.message().await.unwrap().unwrap().ttl, 3_600);
    // The core thread itself responds to this.
    member.handle.hashes().await.unwrap();
}

/// Runs `others` while `call` waits for the disk.
async fn beside<T>(member: &Member, call: impl Future<Output = T>, others: impl Future) -> T {
    tokio::pin!(call);
    tokio::select! {
        _ = &mut call => panic!("the call did not wait for the disk"),
        _ = async { member.reads.reached().await; others.await } => member.reads.open(),
    }
    call.await
}

async fn delays_no_other_call<T>(call: impl AsyncFnOnce(&Member) -> T) -> T {
    let member = evicted().await;
    let others = async {
        read_and_renew(&member).await;
        member.put("other", "value").await
    };
    beside(&member, call(&member), others).await
}

#[tokio::test]
async fn cold_ranges_delay_no_other_call() {
    let short = pb::RangeRequest { limit: 1, ..range("c", "d") };
    let sorted = pb::RangeRequest { sort_order: 2, ..range("c", "d") };
    for range in [range("cold", ""), range("c", "d"), short, sorted] {
        let done = delays_no_other_call(async |it| it.kv().range(range).await).await;
        assert_eq!(done.unwrap().into_inner().kvs.decode().unwrap()[0].value, value());
    }
    let stream = async |it: &Member| {
        it.kv().range_stream(range("c", "d")).await.unwrap().into_inner().message().await
    };
    let chunk = delays_no_other_call(stream).await.unwrap().unwrap().range_response.unwrap();
    assert_eq!(chunk.kvs.decode().unwrap()[0].value, value());
}

#[tokio::test]
async fn cold_transactions_delay_no_other_call() {
    let if_unchanged = |ops| {
        let compare = pb::Compare {
            key: "cold".into(),
            target: CompareTarget::Value as i32,
            target_union: Some(TargetUnion::Value(value().into())),
            ..Default::default()
        };
        pb::TxnRequest { compare: vec![compare], ..success(ops) }
    };
    for txn in [
        if_unchanged(vec![]),
        if_unchanged(vec![put_op("a", "b")]),
        success(vec![range_op(range("cold", ""))]),
        success(vec![put_op("a", "b"), range_op(range("cold", ""))]),
    ] {
        let done = delays_no_other_call(async |it| it.kv().txn(txn).await).await;
        assert!(done.unwrap().into_inner().succeeded);
    }
}

#[tokio::test]
async fn puts_that_need_a_cold_value_delay_no_other_call() {
    for ignore_value in [false, true] {
        let put = pb::PutRequest { prev_kv: true, ignore_value, ..put("cold", "") };
        let done = delays_no_other_call(async |it| it.kv().put(put).await).await;
        assert_eq!(done.unwrap().into_inner().prev_kv.unwrap().value, value());
    }
}

#[tokio::test]
async fn watchers_that_need_a_cold_value_delay_no_other_call() {
    for start_revision in [0, 2] {
        let watch = async |member: &Member| {
            let key = "cold".into();
            let create =
                pb::WatchCreateRequest { key, start_revision, prev_kv: true, ..Default::default() };
            let (_requests, mut responses) =
                watches::open(member, Some(CreateRequest(create)), false).await.unwrap();
            assert!(responses.message().await.unwrap().unwrap().created);
            member.put("cold", "new").await;
            responses.message().await.unwrap().unwrap().events
        };
        assert!(delays_no_other_call(watch).await[0].ends_with(value().as_bytes()));
    }
}

/// Proposing through the handle skips the service's prefetch, as an entry from a peer does.
#[tokio::test]
async fn a_committed_entry_waits_for_its_pages_without_blocking_the_event_loop() {
    let member = evicted().await;
    let txn = Txn::new().when(Compare::value("cold", value())).then(Put::new("a", "b"));
    let call = member.handle.write(&Caller::Internal, Command::Txn(txn));
    let applied = beside(&member, call, read_and_renew(&member)).await.unwrap();
    assert!(matches!(applied.response, Response::Txn(done) if done.succeeded));
}
