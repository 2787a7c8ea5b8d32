//! Embeds a server without opening a socket, writes some keys, and receives their watch events.
//!
//! `cargo run -p revd-server --example in_process`

use std::error::Error;

use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{
    PutRequest, WatchCreateRequest, WatchRequest, kv_client::KvClient, watch_client::WatchClient,
};
use revd_server::{Config, Server};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let dir = tempfile::tempdir()?;
    let server = Server::start(Config::new("n1", dir.path())).await?;

    // The in-process channel works with the same gRPC clients as a network connection.
    let mut kv = KvClient::new(server.channel());
    let mut changes =
        WatchClient::new(server.channel()).watch(watch_prefix("app/")).await?.into_inner();
    for (key, value) in [("app/name", "revd"), ("app/colour", "blue"), ("other", "unseen")] {
        kv.put(PutRequest { key: key.into(), value: value.into(), ..Default::default() }).await?;
    }
    let mut seen = 0;
    while seen < 2 {
        let response = changes.message().await?.ok_or("the watch has ended")?;
        for event in response.decode_events()? {
            let kv = event.kv.unwrap_or_default();
            println!("{:?} = {:?} at revision {}", kv.key, kv.value, kv.mod_revision);
            seen += 1;
        }
    }
    drop(changes);

    // The application can also use the member directly, without protobuf messages.
    println!("{} keys", server.member().view().key_count());
    server.stop().await;
    Ok(())
}

/// A request to watch all keys with a prefix, which must end in a slash.
fn watch_prefix(prefix: &str) -> tokio_stream::Once<WatchRequest> {
    // `0` is the character after `/`.
    let end = prefix.replace('/', "0");
    let watch = WatchCreateRequest {
        key: prefix.to_owned().into(),
        range_end: end.into(),
        ..Default::default()
    };
    tokio_stream::once(WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch)) })
}
