//! Tests how a member responds while its core thread (which runs Raft and applies entries) waits
//! for the disk, and before the member is elected leader.

use std::pin::Pin;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::response_op::Response::ResponseRange;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Request, Status};

use crate::api_semantics::member::Member;
use crate::api_semantics::requests::{
    EMPTY_KEY, FUTURE, NO_LEADER, SORT_OPTION, all, assert_rejected, range, range_op, success,
};

type Call<T> = Pin<Box<dyn Future<Output = Result<T, Status>>>>;

/// Starts a `Range` call.
fn read(member: &Member, request: pb::RangeRequest) -> Call<pb::RangeResponse> {
    let mut kv = member.kv();
    Box::pin(async move { Ok(kv.range(request).await?.into_inner()) })
}

fn serializable(request: pb::RangeRequest) -> pb::RangeRequest {
    pb::RangeRequest { serializable: true, ..request }
}

/// Awaits `other`, and asserts that `call` does not complete first.
async fn waits_for<T>(call: &mut Call<pb::RangeResponse>, other: impl Future<Output = T>) -> T {
    tokio::select! {
        biased;
        done = call => panic!("the call did not wait: {done:?}"),
        done = other => done,
    }
}

/// Runs all tasks until they block. The runtime has one thread and no external input.
async fn settle() {
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
}

fn value(response: &pb::RangeResponse) -> Vec<u8> {
    response.kvs.iter().next().unwrap().unwrap().value.to_vec()
}

/// A request that requires a leader.
fn with_leader<T>(message: T) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    request
}

#[tokio::test]
async fn rule_2_20_reads_are_linearizable_unless_they_say_otherwise() {
    let member = Member::start().await;
    let revision = member.put("a", "1").await;
    // Until the member is the leader again, it does not know which write was acknowledged last.
    let member = member.restart_before_election().await;

    let at_revision = pb::RangeRequest { revision, ..range("a", "") };
    let mut now = read(&member, range("a", ""));
    let mut then = read(&member, at_revision.clone());
    for call in [&mut now, &mut then] {
        let local = waits_for(call, read(&member, serializable(range("a", "")))).await.unwrap();
        assert_eq!((value(&local), local.header.unwrap().revision), (b"1".to_vec(), revision));
    }
    let local = success(vec![range_op(serializable(at_revision))]);
    let local = member.kv().txn(local).await.unwrap().into_inner();
    let Some(ResponseRange(local)) = &local.responses[0].response else { panic!("{local:?}") };
    assert_eq!(value(local), b"1");

    member.gate.open();
    let now = now.await.unwrap();
    assert_eq!((value(&now), now.header.unwrap().revision), (b"1".to_vec(), revision));
    assert_eq!(value(&then.await.unwrap()), b"1");
}

/// A put that waits for the disk is not acknowledged, so the old value is still the newest.
#[tokio::test]
async fn a_single_member_serves_reads_while_it_waits_for_its_disk() {
    let member = Member::start().await;
    let revision = member.put("a", "old").await;
    let put = member.hold_up_put("a", "new").await;
    let during = read(&member, range("a", "")).await.unwrap();
    assert_eq!((value(&during), during.header.unwrap().revision), (b"old".to_vec(), revision));

    member.gate.open();
    put.await.unwrap();
    let after = read(&member, range("a", "")).await.unwrap();
    assert_eq!((value(&after), after.header.unwrap().revision), (b"new".to_vec(), revision + 1));
}

#[tokio::test]
async fn a_single_member_renews_leases_while_it_waits_for_its_disk() {
    let member = Member::start().await;
    member.lease().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 2 }).await.unwrap();
    let put = member.hold_up_put("a", "1").await;
    // The disk hangs for longer than the TTL.
    let mut interval = tokio::time::interval(std::time::Duration::from_millis(500));
    for _ in 0..6 {
        interval.tick().await;
        assert_eq!(member.handle.keep_alive(7).await, Ok(Some(2)));
    }
    member.gate.open();
    put.await.unwrap();
    assert_eq!(member.handle.keep_alive(7).await, Ok(Some(2)));
}

#[tokio::test]
async fn rule_2_21_serializable_reads_need_no_leader() {
    let member = Member::start().await;
    let revision = member.put("a", "1").await;
    let member = member.restart_before_election().await;
    assert_eq!(member.handle.status().leader, 0);

    let mut linearizable = read(&member, range("a", ""));
    let local = read(&member, serializable(range("a", "")));
    let local = waits_for(&mut linearizable, local).await.unwrap();
    assert_eq!(value(&local), b"1");
    assert_eq!(local.header.unwrap().revision, member.handle.view().revision().0);
    assert_eq!(local.header.unwrap().revision, revision);

    member.gate.open();
    assert_eq!(value(&linearizable.await.unwrap()), b"1");
}

#[tokio::test]
async fn rule_1_16_headers_show_the_term_of_the_last_applied_entry() {
    let member = Member::start().await;
    member.put("a", "1").await;
    let before = member.kv().range(all()).await.unwrap().into_inner().header.unwrap().raft_term;

    // The member campaigns in a new term. No entry of that term is applied yet.
    let member = member.restart_before_election().await;
    let during = read(&member, serializable(all())).await.unwrap();
    assert_eq!(during.header.unwrap().raft_term, before);
    let status = member.maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!((status.raft_term, status.header.unwrap().raft_term), (before, before));

    member.gate.open();
    let after = read(&member, all()).await.unwrap();
    assert_eq!(after.header.unwrap().raft_term, before + 1);
    let status = member.maintenance().status(pb::StatusRequest {}).await.unwrap().into_inner();
    assert_eq!(status.raft_term, before + 1);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn rule_2_23_errors_are_checked_in_the_order_fields_leader_revision() {
    let member = Member::start().await;
    let member = member.restart_before_election().await;

    // The fields are validated first: no linearizable read could complete now.
    let future = || pb::RangeRequest { revision: 100, ..all() };
    assert_rejected(
        read(&member, pb::RangeRequest { revision: 100, ..range("", "") }).await,
        EMPTY_KEY,
    );
    for (sort_order, sort_target) in [(3, 0), (0, 5), (-1, 0), (0, -1)] {
        let request = pb::RangeRequest { sort_order, sort_target, ..future() };
        assert_rejected(read(&member, request).await, SORT_OPTION);
    }
    // The leader comes second, the revision third.
    let mut linearizable = read(&member, future());
    let local = waits_for(&mut linearizable, read(&member, serializable(future()))).await;
    assert_rejected(local, FUTURE);

    // Without a leader, any read times out, even one with an invalid token.
    let mut with_token = Request::new(future());
    with_token.metadata_mut().insert("token", "bad".parse().unwrap());
    let timed_out = member.kv().range(with_token).await;
    assert_rejected(timed_out, (Code::Unavailable, "etcdserver: request timed out"));

    // By now, reads fail at once until the member has a leader.
    member.gate.open();
    let election = async {
        while member.handle.barrier().await.is_err() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(crate::support::cluster::WAIT_TIMEOUT, election).await.unwrap();
    assert_rejected(read(&member, future()).await, FUTURE);
}

#[tokio::test]
#[ignore = "full tier: cargo xtask full"]
async fn rule_6_17_and_6_27_lease_calls_fail_without_a_leader() {
    let member = Member::start().await;
    member.lease().lease_grant(pb::LeaseGrantRequest { id: 7, ttl: 1000 }).await.unwrap();
    let member = member.restart_before_election().await;
    let mut lease = member.lease();
    let renewals = tokio_stream::iter([pb::LeaseKeepAliveRequest { id: 7 }; 2]);
    let mut responses = lease.lease_keep_alive(renewals).await.unwrap().into_inner();
    let query = lease.lease_time_to_live(pb::LeaseTimeToLiveRequest { id: 7, keys: false });
    let (remaining, renewal) = tokio::join!(query, responses.message());
    assert_rejected(remaining, NO_LEADER);
    assert_rejected(renewal, NO_LEADER);
    member.gate.open();
    assert_eq!(responses.message().await.unwrap(), None, "the error has ended the stream");
}

/// A learner also rejects this, but testing that needs several members.
#[tokio::test]
async fn rule_2_32_a_range_stream_that_requires_a_leader_is_rejected_without_one() {
    let member = Member::start().await;
    let member = member.restart_before_election().await;
    let mut kv = member.kv();
    assert_rejected(kv.range(with_leader(serializable(all()))).await, NO_LEADER);
    let rejection = kv.range_stream(with_leader(serializable(all()))).await;
    assert_rejected(rejection.map(drop), NO_LEADER);
    let mut stream = kv.range_stream(serializable(all())).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();

    member.gate.open();
    let mut stream = kv.range_stream(all()).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();
    let mut stream = kv.range_stream(with_leader(all())).await.unwrap().into_inner();
    stream.message().await.unwrap().unwrap();
}

#[tokio::test]
async fn rule_3_20_a_put_whose_client_has_gone_is_still_applied() {
    let member = Member::start().await;
    let revision = member.put("a", "1").await;
    let put = member.hold_up_put("a", "2").await;
    // This happens when the client's deadline passes while the entry is on its way to the log.
    drop(put);
    member.gate.open();
    // The core handles this after the put.
    member.handle.barrier().await.unwrap();
    let response = read(&member, range("a", "")).await.unwrap();
    assert_eq!(
        (value(&response), response.header.unwrap().revision),
        (b"2".to_vec(), revision + 1)
    );
}

#[tokio::test]
async fn rule_1_21_a_renewal_reports_the_revision_at_its_arrival() {
    let member = Member::start().await;
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 1000 };
    member.lease().lease_grant(grant).await.unwrap();
    let (requests, stream) = tokio::sync::mpsc::channel(1);
    let responses = member.lease().lease_keep_alive(ReceiverStream::new(stream)).await;
    let mut responses = responses.unwrap().into_inner();
    let revision = member.put("a", "1").await;

    // The response is read after the put, but its header was made before it.
    let put = member.hold_up_put("a", "2").await;
    requests.send(pb::LeaseKeepAliveRequest { id: 7 }).await.unwrap();
    settle().await;
    member.gate.open();
    put.await.unwrap();
    let renewal = responses.message().await.unwrap().unwrap();
    assert_eq!((renewal.id, renewal.ttl), (7, 1000));
    assert_eq!(renewal.header.unwrap().revision, revision);
    assert_eq!(member.handle.view().revision().0, revision + 1);

    // The next renewal may show that revision, but no newer one.
    requests.send(pb::LeaseKeepAliveRequest { id: 7 }).await.unwrap();
    let renewal = responses.message().await.unwrap().unwrap();
    assert_eq!(renewal.header.unwrap().revision, revision + 1);
}
