//! The cases of watchers, and of the writes that they see.

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::watch_create_request::FilterType;
use revd_api::etcdserverpb::watch_request::RequestUnion;

use super::Case;
use super::client::{Client, Stream};
use super::world::{
    KEYS, REPEATS, VALUE, World, connect, key, key_watcher, name, prefix_watcher, put,
};
use crate::support::cluster::eventually;

pub const CASES: &[Case] = &[
    case!("Watch/Watch", "of one key, from the first revision", Constant, |w| {
        w.write("/recent/", 0..REPEATS, 0).await;
        w.repeat(async |n| {
            let watcher = resumed(key_watcher(key("/recent/", n)));
            w.client.request_watchers([watcher]).await.events(1).await;
        })
        .await
    }),
    case!("Watch/Watch", "of all keys, from the first revision, with prev_kv", Linear, |w| {
        let watcher = pb::WatchCreateRequest { prev_kv: true, ..resumed(prefix_watcher(KEYS)) };
        let read = async { w.client.request_watchers([watcher]).await.events(2 * w.many()).await };
        assert_eq!(w.measure(read).await.prev_kv.unwrap().value, VALUE);
    }),
    case!("Watch/Watch", "of quiet keys, resumed on many streams", Linear, |w| {
        w.write("/quiet/", 0..5 * w.some(), 0).await;
        resume(w, w.some(), 5, |n| key_watcher(key("/quiet/", n))).await
    }),
    case!("Watch/Watch", "of quiet prefixes, resumed on many streams", Linear, |w| {
        let prefix = |n| name("/prefixes/", n) + "/";
        let puts = (0..5 * w.some()).map(|n| put(key(&prefix(n), 0), 0));
        w.client.pipeline::<()>("KV/Put", puts).await;
        resume(w, w.some(), 5, |n| prefix_watcher(&prefix(n))).await
    }),
    case!("Watch/Watch", "of quiet keys, resumed on one stream", Linear, |w| {
        w.write("/crowded/", 0..w.many(), 0).await;
        resume(w, 1, w.many(), |n| key_watcher(key("/crowded/", n))).await
    }),
    case!("Watch/Watch", "of a busy prefix with NOPUT, resumed on many streams", Linear, |w| {
        w.write("/keys/deleted/", 0..1, 0).await;
        w.delete("/keys/deleted/").await;
        let filters = vec![FilterType::Noput.into()];
        let watcher = pb::WatchCreateRequest { filters, ..prefix_watcher(KEYS) };
        resume(w, w.some(), 1, |_| watcher.clone()).await
    }),
    case!("Watch/Watch", "that creates and cancels many watchers", Linear, create_and_cancel),
    case!("Watch/Watch", "that ends with many watchers", AtMostLinear, |w| {
        let stream = crowded_stream(w).await;
        w.measure(close(w, vec![stream])).await
    }),
    case!("Watch/Watch", "with progress requests for many watchers", Constant, progress),
    case!("KV/Put", "seen by one of many watchers", Constant, put_for_one),
    case!("KV/Put", "seen by many watchers of one stream", Linear, |w| {
        let mut stream = w.client.watch((0..w.many()).map(|_| prefix_watcher("/popular/"))).await;
        w.measure(async {
            w.client.call::<()>("KV/Put", put(key("/popular/", 0), 0)).await;
            stream.events(w.many()).await;
        })
        .await;
        close(w, vec![stream]).await
    }),
    case!("KV/DeleteRange", "of many keys, under narrow watchers", Linear, narrow_deletion),
    case!("KV/DeleteRange", "of many keys, under a watcher with prev_kv", Linear, |w| {
        w.write("/wide/", 0..w.many(), 0).await;
        let watcher = pb::WatchCreateRequest { prev_kv: true, ..prefix_watcher("/wide/") };
        let mut stream = w.client.watch([watcher].into_iter()).await;
        let (_, last) =
            w.measure(async { (w.delete("/wide/").await, stream.events(w.many()).await) }).await;
        assert_eq!(last.prev_kv.unwrap().value, VALUE);
    }),
    case!("KV/Put", "under stalled watchers", Constant, stalled),
];

fn resumed(watcher: pb::WatchCreateRequest) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest { start_revision: 1, ..watcher }
}

/// Opens streams with `each` numbered watchers.
pub async fn open(
    client: &Client,
    streams: usize,
    each: usize,
    watcher: impl Fn(usize) -> pb::WatchCreateRequest,
) -> Vec<Stream> {
    let mut opened = Vec::new();
    for stream in 0..streams {
        opened.push(client.watch((stream * each..(stream + 1) * each).map(&watcher)).await);
    }
    opened
}

/// Ends streams, and waits until the server has only those of the team.
pub async fn close(w: &World, streams: Vec<Stream>) {
    drop(streams);
    eventually(async || match w.meter.metric("etcd_debugging_mvcc_watch_stream_total").await {
        open if open == w.some() as u64 => Ok(()),
        open => Err(format!("{open} watch streams are open")),
    })
    .await;
}

pub async fn crowded_stream(w: &World) -> Stream {
    w.client.watch((0..w.many()).map(|n| key_watcher(key("/unwritten/", n)))).await
}

/// Each watcher must have one event, at the end of the history.
async fn resume(
    w: &World,
    streams: usize,
    each: usize,
    watcher: impl Fn(usize) -> pb::WatchCreateRequest,
) {
    let resume = async {
        let mut opened = Vec::new();
        for stream in 0..streams {
            let watchers = (stream * each..(stream + 1) * each).map(&watcher).map(resumed);
            opened.push(w.client.request_watchers(watchers).await);
        }
        for stream in &mut opened {
            stream.events(each).await;
        }
        opened
    };
    close(w, w.measure(resume).await).await;
}

async fn create_and_cancel(w: &World) {
    w.measure(async {
        let mut stream = crowded_stream(w).await;
        for watch_id in 0..w.many() as i64 {
            stream.send_watch(RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
        }
        for _ in 0..w.many() {
            assert!(stream.next::<pb::WatchResponse>().await.unwrap().canceled);
        }
    })
    .await;
}

async fn progress(w: &World) {
    let (stream, revision) = (crowded_stream(w).await, w.revision().await);
    let stream = tokio::sync::Mutex::new(stream);
    w.repeat(async |_| assert_eq!(stream.lock().await.progress().await, revision)).await;
    close(w, vec![stream.into_inner()]).await;
}

async fn put_for_one(w: &World) {
    let prefix = |n| name("/directories/", n) + "/";
    let stream = w.client.watch((0..w.many()).map(|n| prefix_watcher(&prefix(n)))).await;
    let stream = tokio::sync::Mutex::new(stream);
    w.repeat(async |n| {
        let key = key(&prefix(n * w.some()), 0);
        w.client.call::<()>("KV/Put", put(key.clone(), 0)).await;
        assert_eq!(stream.lock().await.events(1).await.kv.unwrap().key, key);
    })
    .await;
    close(w, vec![stream.into_inner()]).await;
}

async fn narrow_deletion(w: &World) {
    w.write("/narrow/", 0..w.many(), 0).await;
    let mut streams = open(&w.client, w.some(), 5, |n| key_watcher(key("/narrow/", 20 * n))).await;
    w.measure(async {
        assert_eq!(w.delete("/narrow/").await, w.many());
        for stream in &mut streams {
            stream.events(5).await;
        }
    })
    .await;
    close(w, streams).await;
}

async fn stalled(w: &World) {
    let channel = connect(&w.server.client_url, 1 << 16).await;
    let client = Client { channel, ..w.client.clone() };
    let streams = open(&client, w.some() / 10, 10, |_| prefix_watcher("/stalled/")).await;
    let large = Bytes::from(vec![b'v'; 256 << 10]);
    eventually(async || {
        let request = pb::PutRequest { value: large.clone(), ..put(key("/stalled/", 0), 0) };
        w.client.call::<()>("KV/Put", request).await;
        match w.meter.metric("etcd_debugging_mvcc_slow_watcher_total").await {
            behind if behind == w.some() as u64 => Ok(()),
            behind => Err(format!("only {behind} watchers are behind")),
        }
    })
    .await;
    // A watcher leaves the writer's index once it has missed 16 revisions.
    w.client.pipeline::<()>("KV/Put", (0..16).map(|n| put(key("/stalled/", n), 0))).await;
    w.repeat(async |n| w.client.call("KV/Put", put(key("/stalled/", n), 0)).await).await;
    close(w, streams).await;
}
