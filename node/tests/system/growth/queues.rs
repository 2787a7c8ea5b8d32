//! The cases of the Lock and Election services.
//!
//! Their queues are ordinary keys, which any client may write. The head of a queue is its key with
//! the lowest create revision, so finding it is a sorted range, and linear in the queue.

use revd_api::{v3electionpb as election, v3lockpb as lock};
use tokio::task::JoinSet;

use super::Case;
use super::client::Stream;
use super::world::{KEYS, REPEATS, VALUE, World, key, name};
use crate::support::cluster::eventually;

/// The election whose candidates are all keys under [`KEYS`].
const CROWDED: &str = "/keys";

pub const CASES: &[Case] = &[
    case!("Lock/Lock", "that is free", Constant, |w| {
        w.repeat(async |n| assert!(acquire(w, "/free/", n).await.key.starts_with(b"/free/"))).await;
        assert_eq!(w.delete("/free/").await, REPEATS);
    }),
    case!("Lock/Unlock", "without a contender", Constant, |w| {
        let mut keys = Vec::new();
        for n in 0..REPEATS {
            keys.push(lock::UnlockRequest { key: acquire(w, "/held/", n).await.key });
        }
        w.repeat(async |n| w.client.call("Lock/Unlock", keys[n].clone()).await).await;
        assert_eq!(w.count("/held/").await, 0);
    }),
    case!("Lock/Lock", "behind many contenders", Linear, lock_behind_many),
    case!("Lock/Lock", "by contenders that each read the queue", Product, contend),
    case!("Election/Campaign", "without a rival", Constant, |w| {
        w.repeat(async |n| assert!(campaign(w, name("/won/", n), 1).await.rev > 0)).await;
        assert_eq!(w.delete("/won/").await, REPEATS);
    }),
    case!("Election/Proclaim", "to many observers", Linear, proclaim),
    case!("Election/Resign", "without an observer", Constant, |w| {
        let mut requests = Vec::new();
        for n in 0..REPEATS {
            let leader = Some(campaign(w, name("/resigned/", n), 1).await);
            requests.push(election::ResignRequest { leader });
        }
        w.repeat(async |n| w.client.call("Election/Resign", requests[n].clone()).await).await;
        assert_eq!(w.count("/resigned/").await, 0);
    }),
    case!("Election/Leader", "of many candidates", Linear, |w| {
        let request = election::LeaderRequest { name: CROWDED.into() };
        let leader: election::LeaderResponse =
            w.measure(w.client.call("Election/Leader", request)).await;
        assert!(leader.kv.unwrap().key.starts_with(KEYS.as_bytes()));
    }),
    case!("Election/Observe", "of many candidates", Linear, |w| {
        w.measure(observe(w, CROWDED, 1)).await;
    }),
    case!("Election/Observe", "of a new leader, by many observers", Linear, succession),
];

async fn acquire(w: &World, prefix: &str, number: usize) -> lock::LockResponse {
    w.client.call("Lock/Lock", lock::LockRequest { name: key(prefix, number), lease: 1 }).await
}

async fn campaign(w: &World, name: String, lease: i64) -> election::LeaderKey {
    let request = election::CampaignRequest { name: name.into(), lease, value: VALUE };
    w.client.call::<election::CampaignResponse>("Election/Campaign", request).await.leader.unwrap()
}

/// Starts observers, and reads the current leader from each.
async fn observe(w: &World, name: &'static str, observers: usize) -> Vec<Stream> {
    let mut streams = Vec::new();
    for _ in 0..observers {
        let request = election::LeaderRequest { name: name.into() };
        let mut stream = w.client.server_stream("Election/Observe", request).await;
        assert_eq!(
            stream.next::<election::LeaderResponse>().await.unwrap().kv.unwrap().value,
            VALUE
        );
        streams.push(stream);
    }
    streams
}

/// Starts contenders that unlock as soon as they have the lock, and waits until all are queued.
async fn enqueue(w: &World, name: &'static str, contenders: usize) -> JoinSet<()> {
    let (prefix, mut calls) = (format!("{name}/"), JoinSet::new());
    let expected = w.count(&prefix).await + contenders;
    for lease in 1..=contenders as i64 {
        let client = w.client.clone();
        calls.spawn(async move {
            let request = lock::LockRequest { name: name.into(), lease };
            let held: lock::LockResponse = client.call("Lock/Lock", request).await;
            client.call("Lock/Unlock", lock::UnlockRequest { key: held.key }).await
        });
    }
    eventually(async || match w.count(&prefix).await {
        queued if queued == expected => Ok(()),
        queued => Err(format!("{queued} of {expected} contenders are queued")),
    })
    .await;
    calls
}

async fn lock_behind_many(w: &World) {
    w.write("/long/others/", 0..w.many(), 0).await;
    let contender = w.measure(enqueue(w, "/long", 1)).await;
    w.delete("/long/others/").await;
    contender.join_all().await;
}

async fn contend(w: &World) {
    w.write("/contended/holder/", 0..1, 0).await;
    w.measure(async {
        let contenders = enqueue(w, "/contended", w.some()).await;
        w.delete("/contended/holder/").await;
        contenders.join_all().await;
    })
    .await;
    assert_eq!(w.count("/contended/").await, 0);
}

async fn proclaim(w: &World) {
    let leader = Some(campaign(w, "/proclaimed".to_owned(), 1).await);
    w.write("/proclaimed/", 0..w.some(), 0).await;
    let mut observers = observe(w, "/proclaimed", w.some()).await;
    w.measure(async {
        for value in (0..5).map(|n| key("value", n)) {
            let request =
                election::ProclaimRequest { leader: leader.clone(), value: value.clone() };
            w.client.call::<()>("Election/Proclaim", request).await;
            for observer in &mut observers {
                let seen: election::LeaderResponse = observer.next().await.unwrap();
                assert_eq!(seen.kv.unwrap().value, value);
            }
        }
    })
    .await;
    w.delete("/proclaimed/").await;
}

async fn succession(w: &World) {
    let leader = Some(campaign(w, "/observed".to_owned(), 1).await);
    w.write("/observed/", 0..1, 0).await;
    w.write("/observed/", 1..w.some(), 0).await;
    let mut observers = observe(w, "/observed", w.some()).await;
    w.measure(async {
        w.client.call::<()>("Election/Resign", election::ResignRequest { leader }).await;
        for observer in &mut observers {
            let seen: election::LeaderResponse = observer.next().await.unwrap();
            assert_eq!(seen.kv.unwrap().key, key("/observed/", 0));
        }
    })
    .await;
}
