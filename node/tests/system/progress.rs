//! An answer about progress promises that all events up to its revision have been sent. A
//! kube-apiserver answers lists from its cache on the strength of it, so a promise that comes too
//! early would give its clients stale lists without any error.
//!
//! Many watchers of all kinds ask a real server for progress each 100 ms, beside 2,000 puts a
//! second. Every answer is compared with the puts as the writer knows them.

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

/// The puts of one test: this many at once, this many times, each 10 ms.
const AT_ONCE: usize = 20;
const TIMES: usize = 250;
/// The size of a value. A thousand of them are sent in fragments.
const VALUE_BYTES: usize = 800;
const ASK_PERIOD: Duration = Duration::from_millis(100);
/// The id in a promise for all watchers of a stream.
const ALL: i64 = -1;

/// All puts: revision and key.
type Puts = BTreeMap<i64, String>;

/// What one client does.
struct Listener {
    /// Asked for at the beginning. Their ids count from 1.
    watchers: Vec<pb::WatchCreateRequest>,
    /// Asked for later, one after the other, with the ids that follow.
    more: Vec<pb::WatchCreateRequest>,
    /// How long the client takes for each message.
    pause: Duration,
}

fn watcher(key: &str, start_revision: i64) -> pb::WatchCreateRequest {
    let range_end = if key.ends_with('/') { key.replace('/', "0") } else { String::new() };
    let (key, range_end) = (key.to_owned().into(), range_end.into());
    pb::WatchCreateRequest { key, range_end, start_revision, ..Default::default() }
}

/// All keys and single ones, live and from the past, with and without what a watcher can ask for.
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
    // As a kube-apiserver does it: one stream for each kind of object.
    let alone = |prev_kv| vec![pb::WatchCreateRequest { prev_kv, ..watcher("k/", 2) }];
    all.extend((0..8).map(|n| one(alone(n % 2 == 0), Vec::new(), Duration::ZERO)));
    all
}

fn request(union: RequestUnion) -> pb::WatchRequest {
    pb::WatchRequest { request_union: Some(union) }
}

/// Puts keys, and returns all puts. Nobody else writes.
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

/// Watches until there is a promise for the last put, which `last` tells once it is known. Returns
/// all messages.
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
    let mut answers = client.watch(ReceiverStream::new(outgoing)).await.unwrap().into_inner();
    let (mut heard, mut ticks) = (Vec::new(), interval(ASK_PERIOD));
    let mut missing = listener.watchers.len() + listener.more.len();
    loop {
        tokio::select! {
            answer = answers.message() => {
                let answer = answer.unwrap().unwrap();
                missing -= usize::from(answer.created);
                let end = *last.borrow_and_update();
                let revision = answer.header.as_ref().unwrap().revision;
                let is_for_all = answer.watch_id == ALL && missing == 0;
                heard.push(answer);
                if is_for_all && (1..=revision).contains(&end) {
                    return heard;
                }
                if !listener.pause.is_zero() && end == 0 {
                    sleep(listener.pause).await;
                }
            }
            _ = ticks.tick() => {
                // The server takes no more requests while their answers wait for this client.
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
    fn new(asked: &pb::WatchCreateRequest, created_at: i64, puts: &Puts) -> Self {
        let first = if asked.start_revision == 0 { created_at + 1 } else { asked.start_revision };
        let is_wanted = |key: &str| match &asked.range_end[..] {
            b"" => key.as_bytes() == asked.key,
            end => (&asked.key[..]..end).contains(&key.as_bytes()),
        };
        let due = puts.range(first..).filter(|(_, key)| is_wanted(key));
        let due = due.map(|(revision, key)| (*revision, key.clone())).collect();
        Self { has_prev_kv: asked.prev_kv, due, received: 0 }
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

    /// Checks the promise that everything up to `revision` has been sent.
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

/// Compares all that a client has heard with what was put. Returns the number of promises for the
/// whole stream, of those for one watcher, and of fragments.
fn judge(
    asked: &[pb::WatchCreateRequest],
    heard: Vec<pb::WatchResponse>,
    puts: &Puts,
) -> Result<[usize; 3], String> {
    let mut watchers: BTreeMap<i64, Watcher> = BTreeMap::new();
    let mut counts = [0; 3];
    for answer in heard {
        let (id, revision) = (answer.watch_id, answer.header.as_ref().unwrap().revision);
        if answer.canceled {
            return Err(format!("watcher {id} was canceled: {answer:?}"));
        }
        if answer.created {
            let asked = &asked[usize::try_from(id).unwrap() - 1];
            watchers.insert(id, Watcher::new(asked, revision, puts));
        } else if answer.events.is_empty() {
            counts[usize::from(id != ALL)] += 1;
            let promised = watchers.iter().filter(|(of, _)| id == ALL || id == **of);
            for (of, watcher) in promised {
                watcher.check(revision).map_err(|why| format!("watcher {of}: {why}"))?;
            }
        } else {
            counts[2] += usize::from(answer.fragment);
            let watcher = watchers.get_mut(&id).ok_or("events of an unknown watcher")?;
            for event in answer.decode_events().unwrap() {
                watcher.receive(event, puts).map_err(|why| format!("watcher {id}: {why}"))?;
            }
        }
    }
    Ok(counts)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn progress_is_never_promised_ahead_of_events() {
    let mut config = Config::new("m0", "data");
    config.listen_client_urls = Urls::from(vec![Url::http(Ipv4Addr::LOCALHOST.into(), 0)]);
    config.watch_progress_interval = ASK_PERIOD;
    // Small requests lead to small fragments.
    config.max_request_bytes = 4096;
    let server = Server::start_on(Arc::new(Sim::new(1)), config).await.unwrap();
    let url = format!("http://{}", server.client_addresses()[0]);
    let connect = || Channel::from_shared(url.clone()).unwrap().connect_lazy();

    let (tell, last) = watch::channel(0);
    let mut clients = JoinSet::new();
    for listener in listeners() {
        let (channel, last) = (connect(), last.clone());
        clients.spawn(async move {
            let heard = listen(channel, &listener, last).await;
            ([listener.watchers, listener.more].concat(), heard)
        });
    }
    let puts = write(KvClient::new(connect())).await;
    tell.send_replace(*puts.keys().last().unwrap());
    let mut total = [0; 3];
    while let Some(done) = clients.join_next().await {
        let (asked, heard) = done.unwrap();
        let counts = judge(&asked, heard, &puts).unwrap_or_else(|why| panic!("{why}"));
        println!("{} watchers: {counts:?}", asked.len());
        total.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
    }
    assert!(total.iter().all(|count| *count > 10), "promises and fragments: {total:?}");
    server.stop().await;
}

/// The judge finds what the test is for.
#[test]
fn a_promise_ahead_of_an_event_is_found() {
    let puts: Puts = (2..5).map(|revision| (revision, "k/1".to_owned())).collect();
    let answer = |revision, watch_id| pb::WatchResponse {
        header: Some(pb::ResponseHeader { revision, ..Default::default() }),
        watch_id,
        ..Default::default()
    };
    let created = || pb::WatchResponse { created: true, ..answer(1, 1) };
    let event = |revision| {
        let kv = revd_api::mvccpb::KeyValue {
            key: "k/1".into(),
            mod_revision: revision,
            ..Default::default()
        };
        let event = revd_api::mvccpb::Event { kv: Some(kv), ..Default::default() };
        let events = vec![prost::Message::encode_to_vec(&event).into()];
        pb::WatchResponse { events, ..answer(revision, 1) }
    };
    let judge = |heard| judge(&[watcher("k/", 2)], heard, &puts);
    judge(vec![created(), event(2), answer(2, ALL), event(3), answer(3, 1)]).unwrap();
    for id in [1, ALL] {
        let early = judge(vec![created(), event(2), answer(3, id), event(3)]).unwrap_err();
        assert_eq!(early, "watcher 1: a promise up to 3 came before (3, \"k/1\")");
    }
    judge(vec![created(), event(3)]).unwrap_err();
    judge(vec![created(), event(2), event(2)]).unwrap_err();
    judge(vec![created(), event(2), event(3), answer(2, ALL)]).unwrap_err();
}
