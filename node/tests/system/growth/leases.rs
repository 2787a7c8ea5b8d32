//! The cases of the Lease service.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_create_request::FilterType;
use tokio::task::JoinSet;

use super::Case;
use super::auth::change_roles;
use super::watches::{close, open};
use super::world::{LARGE_LEASE, LEASE_TTL, REPEATS, World, key, key_watcher, prefix_watcher, put};

pub const CASES: &[Case] = &[
    case!("Lease/LeaseGrant", "of one lease", Constant, |w| {
        w.repeat(async |_| assert_eq!(grant(w, 1).await.len(), 1)).await
    }),
    case!("Lease/LeaseTimeToLive", "of a large lease", Constant, |w| {
        w.repeat(async |_| assert_eq!(time_to_live(w, false).await.granted_ttl, LEASE_TTL)).await
    }),
    case!("Lease/LeaseTimeToLive", "with the keys of a large lease", Linear, |w| {
        assert_eq!(w.measure(time_to_live(w, true)).await.keys.len(), w.many())
    }),
    case!("Lease/LeaseLeases", "of many leases", Linear, |w| {
        let request = pb::LeaseGrantRequest { id: i64::MAX, ttl: LEASE_TTL / 2 };
        w.client.call::<()>("Lease/LeaseGrant", request).await;
        let listed: pb::LeaseLeasesResponse =
            w.measure(w.client.call("Lease/LeaseLeases", ())).await;
        assert!(listed.leases.len() > w.many());
        assert_eq!(listed.leases[0].id, i64::MAX, "the next to expire comes first");
    }),
    case!("Lease/LeaseKeepAlive", "of a large lease", Constant, |w| {
        // The first renewal authorizes the client for all keys of the lease.
        renew(w, &[LARGE_LEASE]).await;
        w.measure(renew(w, &[LARGE_LEASE; REPEATS])).await
    }),
    case!("Lease/LeaseKeepAlive", "of a large lease, after a change of roles", AtMostLinear, |w| {
        change_roles(w, "before-renewal").await;
        w.measure(renew(w, &[LARGE_LEASE; REPEATS])).await
    }),
    case!("Lease/LeaseKeepAlive", "of many leases on one stream", Linear, |w| {
        w.measure(renew(w, &Vec::from_iter(1..=w.many() as i64))).await
    }),
    case!("Lease/LeaseKeepAlive", "of leases with several keys, on one stream", Linear, |w| {
        // The server does not cache the authorization of so few keys.
        let ids = grant(w, 1).await;
        w.write("/renewed/", 0..15, ids[0]).await;
        w.measure(renew(w, &ids.repeat(w.many() / 10))).await
    }),
    case!("Lease/LeaseRevoke", "of a lease with one key", Constant, |w| {
        let ids = leases_with_a_key(w, "/revoked/", REPEATS).await;
        w.repeat(async |n| revoke(w, &ids[n..=n]).await).await;
        assert_eq!(w.count("/revoked/").await, 0);
    }),
    case!("Lease/LeaseRevoke", "of a large lease, under narrow watchers", Linear, revoke_large),
    case!("Lease/LeaseRevoke", "of leases that all watchers see", Product, revoke_watched),
    case!("Lease/LeaseGrant", "of leases that expire under narrow watchers", Linear, expire),
];

async fn grant(w: &World, count: usize) -> Vec<i64> {
    let requests = vec![pb::LeaseGrantRequest { id: 0, ttl: LEASE_TTL }; count];
    let granted: Vec<pb::LeaseGrantResponse> =
        w.client.pipeline("Lease/LeaseGrant", requests).await;
    granted.iter().map(|lease| lease.id).collect()
}

async fn leases_with_a_key(w: &World, prefix: &str, count: usize) -> Vec<i64> {
    let ids = grant(w, count).await;
    let puts = ids.iter().enumerate().map(|(n, id)| put(key(prefix, n), *id));
    w.client.pipeline::<()>("KV/Put", puts).await;
    ids
}

async fn revoke(w: &World, ids: &[i64]) {
    let requests = ids.iter().map(|&id| pb::LeaseRevokeRequest { id });
    w.client.pipeline::<()>("Lease/LeaseRevoke", requests).await;
}

async fn time_to_live(w: &World, keys: bool) -> pb::LeaseTimeToLiveResponse {
    let request = pb::LeaseTimeToLiveRequest { id: LARGE_LEASE, keys };
    w.client.call("Lease/LeaseTimeToLive", request).await
}

async fn renew(w: &World, ids: &[i64]) {
    let request = |id: &i64| pb::LeaseKeepAliveRequest { id: *id };
    let mut stream = w.client.bidi_stream("Lease/LeaseKeepAlive", request(&ids[0])).await;
    ids[1..].iter().for_each(|id| stream.send(request(id)));
    for id in ids {
        let response: pb::LeaseKeepAliveResponse = stream.next().await.unwrap();
        assert_eq!((response.id, response.ttl), (*id, LEASE_TTL));
    }
}

async fn revoke_large(w: &World) {
    let ids = grant(w, 1).await;
    w.write("/leased/", 0..w.many(), ids[0]).await;
    let mut streams = open(&w.client, w.some(), 5, |n| key_watcher(key("/leased/", 20 * n))).await;
    w.measure(async {
        revoke(w, &ids).await;
        for stream in &mut streams {
            stream.events(5).await;
        }
    })
    .await;
    close(w, streams).await;
}

async fn revoke_watched(w: &World) {
    let ids = leases_with_a_key(w, "/rack/", w.some()).await;
    let mut streams = open(&w.client, w.some() / 2, 1, |_| prefix_watcher("/rack/")).await;
    w.measure(async {
        revoke(w, &ids).await;
        for stream in &mut streams {
            stream.events(ids.len()).await;
        }
    })
    .await;
    close(w, streams).await;
}

async fn expire(w: &World) {
    let deletions = |n| pb::WatchCreateRequest {
        filters: vec![FilterType::Noput.into()],
        ..key_watcher(key("/expiring/", n))
    };
    let mut streams = open(&w.client, w.some(), 5, deletions).await;
    w.measure(async {
        let mut owners = JoinSet::new();
        for n in 0..5 * w.some() {
            let client = w.client.clone();
            owners.spawn(async move {
                // On a busy machine, a lease may expire before it has its key.
                loop {
                    let request = pb::LeaseGrantRequest { id: 0, ttl: 1 };
                    let lease: pb::LeaseGrantResponse =
                        client.call("Lease/LeaseGrant", request).await;
                    match client.try_call("KV/Put", put(key("/expiring/", n), lease.id)).await {
                        Ok(()) => return,
                        Err(status) => assert_eq!(status.code(), tonic::Code::NotFound),
                    }
                }
            });
        }
        owners.join_all().await;
        for stream in &mut streams {
            stream.events(5).await;
        }
    })
    .await;
    close(w, streams).await;
}
