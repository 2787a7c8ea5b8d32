//! Leases and locks, beyond the limits of one response.

use revd_client::{Client, request};

use super::*;

#[tokio::test]
async fn the_pages_have_every_lease_and_lock_and_the_oldest_key_holds_it() {
    let (mut cluster, [console]) = start(&[]).await;
    let client = Client::new(cluster.connect(0).await);
    for lease in (1..=130).rev() {
        client.lease_grant(600, lease).await.unwrap();
        for name in [format!("own/{lease:03}"), "shared".to_owned()] {
            let put = pb::PutRequest { lease, ..request::put(format!("{name}/{lease:x}"), "") };
            client.put_with(put).await.unwrap();
        }
        client.put(format!("plain/{lease:x}"), "").await.unwrap();
    }
    let texts = |all: &[Value], name: &str| {
        Vec::from_iter(all.iter().map(|it| it[name].as_str().unwrap().to_owned()))
    };
    let leases = console.all_pages("leases", "leases", json!({})).await;
    assert_eq!(texts(&leases, "id"), Vec::from_iter((1..=130).map(|id| format!("{id:x}"))));
    assert!(leases.iter().all(|it| it["keyCount"] == 2 && it["grantedTtl"] == 600));

    let mut locks = console.all_pages("locks", "locks", json!({ "prefix": "" })).await;
    locks.dedup_by_key(|lock| lock["key"].clone());
    let shared = locks.pop().unwrap();
    assert_eq!(texts(&locks, "key"), Vec::from_iter((1..=130).map(|n| format!("own/{n:03}"))));
    let oldest = Vec::from_iter((121..=130).rev().map(|id| format!("{id:x}")));
    assert_eq!(texts(shared["queue"].as_array().unwrap(), "lease"), oldest);
    assert_eq!(shared["length"], 130);
}
