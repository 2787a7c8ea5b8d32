//! Registers this instance of a service, and prints all instances whenever they change.

use std::collections::BTreeMap;
use std::error::Error;
use std::time::Duration;

use etcd_client::{Client, EventType, GetOptions, PutOptions, WatchOptions};

type Outcome = Result<(), Box<dyn Error>>;

const PREFIX: &str = "/services/web/";
const TTL_SECONDS: i64 = 5;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Outcome {
    let [_, endpoint, name, address] = &Vec::from_iter(std::env::args())[..] else {
        return Err("usage: discovery ENDPOINT NAME ADDRESS".into());
    };
    let mut client = Client::connect([endpoint], None).await?;
    // Without renewals, the key disappears at most 5 s after this process ends.
    let lease = client.lease_grant(TTL_SECONDS, None).await?.id();
    let with_lease = PutOptions::new().with_lease(lease);
    client.put(format!("{PREFIX}{name}"), address.as_str(), Some(with_lease)).await?;
    tokio::try_join!(renew(client.clone(), lease), follow(client)).map(drop)
}

async fn renew(mut client: Client, lease: i64) -> Outcome {
    let (mut requests, mut responses) = client.lease_keep_alive(lease).await?;
    loop {
        requests.keep_alive().await?;
        if responses.message().await?.is_none_or(|response| response.ttl() <= 0) {
            return Err("the lease has expired; start this instance again".into());
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn follow(mut client: Client) -> Outcome {
    let list = client.get(PREFIX, Some(GetOptions::new().with_prefix())).await?;
    let mut instances = BTreeMap::new();
    for kv in list.kvs() {
        instances.insert(kv.key().to_vec(), kv.value_str()?.to_owned());
    }
    // The watch starts right after the revision of the list, so it misses no change.
    let next = list.header().ok_or("the response has no header")?.revision() + 1;
    let options = WatchOptions::new().with_prefix().with_start_revision(next);
    let mut changes = client.watch(PREFIX, Some(options)).await?;
    // The first response has no events.
    while let Some(response) = changes.message().await?.filter(|it| !it.canceled()) {
        for event in response.events() {
            let kv = event.kv().ok_or("an event has no key")?;
            match event.event_type() {
                EventType::Put => instances.insert(kv.key().to_vec(), kv.value_str()?.to_owned()),
                EventType::Delete => instances.remove(kv.key()),
            };
        }
        println!("instances: {}", Vec::from_iter(instances.values().cloned()).join(" "));
    }
    Err("the watch has ended; start this instance again".into())
}
