//! Tests that a watch progress notification for revision R is sent only after all events up to R.
//!
//! A kube-apiserver relies on this guarantee to serve lists from its cache. An early notification
//! would give its clients stale lists without any error.
//!
//! Many watchers of all kinds request progress from a real server every 100 ms, under a load of
//! 2,000 puts/s. Every response is compared with the writer's record of its puts.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::watch_client::WatchClient;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_disk::Sim;
use revd_server::config::{Url, Urls};
use revd_server::{Config, Server};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;

/// The load: `AT_ONCE` concurrent puts every 10 ms, repeated `TIMES` times.
const AT_ONCE: usize = 20;
const TIMES: usize = 250;
/// The size of a value. A batch of 1,000 such events is sent in fragments.
const VALUE_BYTES: usize = 800;
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// The watch id of a progress notification for the whole stream.
const ALL: i64 = -1;

/// All puts: revision and key.
type Puts = BTreeMap<i64, String>;

/// The watchers and the read speed of one client.
struct Listener {
    /// Created at the start, with ids from 1.
    watchers: Vec<pb::WatchCreateRequest>,
    /// Created later, one at a time, with the following ids.
    more: Vec<pb::WatchCreateRequest>,
    /// The client's delay after each message.
    pause: Duration,
}

fn watcher(key: &str, start_revision: i64) -> pb::WatchCreateRequest {
    let range_end = if key.ends_with('/') { key.replace('/', "0") } else { String::new() };
    let (key, range_end) = (key.to_owned().into(), range_end.into());
    pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

/// Watchers on the prefix and on single keys, live and from history, with a mix of options.
fn mixed(count: usize) -> Vec<pb::WatchCreateRequest> {
    let one = |n: usize| {
        let key = match n % 4 {
            0 => "k/".to_owned(),
            1 => "rare".to_owned(),
            _ => format!("k/{n:02}"),
        };
        let mut watcher = watcher(&key, if n.is_multiple_of(3) { 2 } else { 0 });
        watcher.prev_kv = n.is_multiple_of(2);
        watcher.fragment = n % 5 < 3;
        watcher.progress_notify = n % 4 < 2;
        watcher
    };
    (0..count).map(one).collect()
}

fn listeners() -> Vec<Listener> {
    let ms = Duration::from_millis;
    let one = |watchers, more, pause| Listener { watchers, more, pause };
    let mut all = vec![
        one(mixed(30), mixed(8), Duration::ZERO),
        one(mixed(12), mixed(4), ms(3)),
        one(mixed(1), Vec::new(), ms(20)),
    ];
    // Like a kube-apiserver: one stream for each kind of object.
    let alone = |prev_kv| vec![pb::WatchCreateRequest { prev_kv, ..watcher("k/", 2) }];
    all.extend((0..8).map(|n| one(alone(n % 2 == 0), Vec::new(), Duration::ZERO)));
    all
}

fn request(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(union) }
}

/// Puts keys as the only writer, and returns all puts.
async fn write(kv: KvClient<Channel>) -> Puts {
    let mut puts = Puts::new();
    let mut ticks = interval(Duration::from_millis(10));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    for turn in 0..TIMES {
        ticks.tick().await;
        let mut calls = JoinSet::new();
        for n in 0..AT_ONCE {
            let key = match (turn % 25, n) {
                (0, 0) => "rare".to_owned(),
                _ => format!("k/{:02}", (turn * AT_ONCE + n) % 50),
            };
            let put = pb::PutRequest {
                key: key.clone().into(),
                value: vec![b'v'; VALUE_BYTES].into(),
                ..Default::default()
            };
            let mut kv = kv.clone();
            calls.spawn(async move {
                (kv.put(put).await.unwrap().into_inner().header.unwrap().revision, key)
            });
        }
        puts.extend(calls.join_all().await);
    }
    puts
}

/// Watches until a progress notification covers the last put, whose revision arrives in `last`.
/// Returns all messages.
async fn listen(
    channel: Channel,
    listener: &Listener,
    mut last: watch::Receiver<i64>,
) -> Vec<pb::WatchResponse> {
    let (requests, outgoing) = mpsc::channel(64);
    let mut wanted = listener.watchers.iter().chain(&listener.more).cloned().zip(1..);
    let mut create = || {
        let (watcher, watch_id) = wanted.next()?;
        Some(request(RequestUnion::CreateRequest(pb::WatchCreateRequest { watch_id, ..watcher })))
    };
    for _ in &listener.watchers {
        requests.send(create().unwrap()).await.unwrap();
    }
    let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
    let mut responses = client.watch(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
    let (mut messages, mut ticks) = (Vec::new(), interval(PROGRESS_INTERVAL));
    let mut missing = listener.watchers.len() + listener.more.len();
    loop {
        tokio::select! {
            response = responses.message() => {
                let response = response.unwrap().unwrap();
                missing -= usize::from(response.created);
                let end = *last.borrow_and_update();
                let revision = response.header.as_ref().unwrap().revision;
                let is_for_all = response.watch_id == ALL && missing == 0;
                messages.push(response);
                if is_for_all && (1..=revision).contains(&end) {
                    return messages;
                }
                if !listener.pause.is_zero() && end == 0 {
                    sleep(listener.pause).await;
                }
            }
            _ = ticks.tick() => {
                // Backpressure: the server reads no more requests while responses wait for this
                // client.
                if let Ok(place) = requests.try_reserve() {
                    let progress = RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
                    place.send(create().unwrap_or_else(|| request(progress)));
                }
            }
        }
    }
}

/// A watcher from the client's point of view.
struct Watcher {
    has_prev_kv: bool,
    /// The events that it must get, in order: revision and key.
    due: Vec<(i64, String)>,
    received: usize,
}

impl Watcher {
    fn new(requested: &pb::WatchCreateRequest, created_at: i64, puts: &Puts) -> Self {
        let first =
            if requested.start_revision == 0 { created_at + 1 } else { requested.start_revision };
        let is_wanted = |key: &str| match &requested.range_end[..] {
            b"" => key.as_bytes() == requested.key,
            end => (&requested.key[..]..end).contains(&key.as_bytes()),
        };
        let due = puts.range(first..).filter(|(_, key)| is_wanted(key));
        let due = due.map(|(revision, key)| (*revision, key.clone())).collect();
        Self { has_prev_kv: requested.prev_kv, due, received: 0 }
    }

    fn receive(&mut self, event: revd_api::mvccpb::Event, puts: &Puts) -> Result<(), String> {
        let kv = event.kv.unwrap();
        let key = String::from_utf8(kv.key.to_vec()).unwrap();
        let due = self.due.get(self.received);
        if due != Some(&(kv.mod_revision, key.clone())) {
            return Err(format!("{key} at {} came instead of {due:?}", kv.mod_revision));
        }
        self.received += 1;
        let before = puts.range(..kv.mod_revision).rev().find(|(_, other)| **other == key);
        let before = before.map(|(revision, _)| *revision).filter(|_| self.has_prev_kv);
        match event.prev_kv.map(|kv| kv.mod_revision) {
            found if found == before => Ok(()),
            found => Err(format!("{key}: previous version {found:?}, and it is {before:?}")),
        }
    }

    /// Checks a progress notification: exactly the events up to `revision` must have arrived.
    fn check(&self, revision: i64) -> Result<(), String> {
        let (sent, left) = self.due.split_at(self.received);
        match (sent.last(), left.first()) {
            (_, Some(next)) if next.0 <= revision => {
                Err(format!("a promise up to {revision} came before {next:?}"))
            }
            (Some(last), _) if last.0 > revision => {
                Err(format!("a promise up to {revision} came after {last:?}"))
            }
            _ => Ok(()),
        }
    }
}

/// Compares a client's messages with the puts. Returns the numbers of stream-wide progress
/// notifications, of per-watcher ones, and of fragments.
fn check_responses(
    requested: &[pb::WatchCreateRequest],
    messages: Vec<pb::WatchResponse>,
    puts: &Puts,
) -> Result<[usize; 3], String> {
    let mut watchers: BTreeMap<i64, Watcher> = BTreeMap::new();
    let mut counts = [0; 3];
    for response in messages {
        let (id, revision) = (response.watch_id, response.header.as_ref().unwrap().revision);
        if response.canceled {
            return Err(format!("watcher {id} was canceled: {response:?}"));
        }
        if response.created {
            let requested = &requested[usize::try_from(id).unwrap() - 1];
            watchers.insert(id, Watcher::new(requested, revision, puts));
        } else if response.events.is_empty() {
            counts[usize::from(id != ALL)] += 1;
            let promised = watchers.iter().filter(|(of, _)| id == ALL || id == **of);
            for (of, watcher) in promised {
                watcher.check(revision).map_err(|why| format!("watcher {of}: {why}"))?;
            }
        } else {
            counts[2] += usize::from(response.fragment);
            let watcher = watchers.get_mut(&id).ok_or("events of an unknown watcher")?;
            for event in response.decode_events().unwrap() {
                watcher.receive(event, puts).map_err(|why| format!("watcher {id}: {why}"))?;
            }
        }
    }
    Ok(counts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_notifications_never_precede_their_events() {
    let mut config = Config::new("m0", "data");
    config.listen_client_urls = Urls::from(vec![Url::http(Ipv4Addr::LOCALHOST.into(), 0)]);
    config.watch_progress_interval = PROGRESS_INTERVAL;
    // Small requests lead to small fragments.
    config.member.max_request_bytes = 4096;
    let server = Server::start_on(Arc::new(Sim::new(1)), config).await.unwrap();
    let url = format!("http://{}", server.client_addresses()[0]);
    let connect = || Channel::from_shared(url.clone()).unwrap().connect_lazy();

    let (tell, last) = watch::channel(0);
    let mut clients = JoinSet::new();
    for listener in listeners() {
        let (channel, last) = (connect(), last.clone());
        clients.spawn(async move {
            let messages = listen(channel, &listener, last).await;
            ([listener.watchers, listener.more].concat(), messages)
        });
    }
    let puts = write(KvClient::new(connect())).await;
    tell.send_replace(*puts.keys().last().unwrap());
    let mut total = [0; 3];
    while let Some(done) = clients.join_next().await {
        let (requested, messages) = done.unwrap();
        let counts =
            check_responses(&requested, messages, &puts).unwrap_or_else(|why| panic!("{why}"));
        println!("{} watchers: {counts:?}", requested.len());
        total.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
    }
    assert!(total.iter().all(|count| *count > 10), "promises and fragments: {total:?}");
    server.stop().await;
}

/// Tests the checker itself.
#[test]
fn an_early_progress_notification_is_detected() {
    let puts: Puts = (2..5).map(|revision| (revision, "k/1".to_owned())).collect();
    let response = |revision, watch_id| pb::WatchResponse {
        header: Some(pb::ResponseHeader { revision, ..Default::default() }),
        watch_id,
        ..Default::default()
    };
    let created = || pb::WatchResponse { created: true, ..response(1, 1) };
    let event = |revision| {
        let kv = revd_api::mvccpb::KeyValue {
            key: "k/1".into(),
            mod_revision: revision,
            ..Default::default()
        };
        let event = revd_api::mvccpb::Event { kv: Some(kv), ..Default::default() };
        let events = vec![prost::Message::encode_to_vec(&event).into()];
        pb::WatchResponse { events, ..response(revision, 1) }
    };
    let check_responses = |messages| check_responses(&[watcher("k/", 2)], messages, &puts);
    check_responses(vec![created(), event(2), response(2, ALL), event(3), response(3, 1)]).unwrap();
    for id in [1, ALL] {
        let early =
            check_responses(vec![created(), event(2), response(3, id), event(3)]).unwrap_err();
        assert_eq!(early, "watcher 1: a promise up to 3 came before (3, \"k/1\")");
    }
    check_responses(vec![created(), event(3)]).unwrap_err();
    check_responses(vec![created(), event(2), event(2)]).unwrap_err();
    check_responses(vec![created(), event(2), event(3), response(2, ALL)]).unwrap_err();
}
