//! Watchers that resume from an old revision.

use std::path::Path;
use std::time::Duration;

use prost::Message;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use revd_launcher::{Process, command, free_port};
use revd_loadtest::interrupt;
use revd_loadtest::workloads::herd::{self, Events, Watchers};
use revd_measure::comparison::Figure;
use rustix::process::Signal;

use super::trial::{Trial, VALUE_BYTES, watch_below};

/// The revision of a store's first write.
const FIRST_REVISION: i64 = 2;

/// The number of keys that a history overwrites in each prefix.
const KEYS: u64 = 10_000;

const API_SERVERS: u64 = 3;
const BUSY_PREFIXES: u64 = 3;
const OBJECT_BYTES: usize = 300;

const PROXY_START_TIMEOUT: Duration = Duration::from_secs(20);

/// The changes that the client of [`from_headers`] has missed, and the other writes after each.
const CHANGES: usize = 3;
const WRITES_PER_CHANGE: u64 = 3_000;

fn unwatched(n: u64) -> String {
    format!("/other/{:05}", n % KEYS)
}

/// Each watcher has its own prefix, with one event at the end of the history.
pub(super) async fn quiet(
    trial: &Trial,
    watchers: u64,
    records: u64,
) -> Result<Vec<Figure>, String> {
    let key = |n| format!("/quiet/{n:05}/key");
    trial.fill(records, VALUE_BYTES, unwatched).await?;
    trial.fill(watchers, VALUE_BYTES, key).await?;
    let connections = trial.connect(watchers).await?;
    let resume = |n| WatchCreateRequest {
        start_revision: FIRST_REVISION,
        ..watch_below(&format!("/quiet/{n:05}"))
    };
    trial.settle().await?;
    let herd = async {
        Watchers::request(&connections, resume).await?.receive(|n| Events::of([key(n)])).await
    };
    trial.measure_watchers(herd).await
}

/// Each API server watches all prefixes. A few have the whole history, and each has a last event.
pub(super) async fn kubernetes(
    trial: &Trial,
    watchers: u64,
    records: u64,
) -> Result<Vec<Figure>, String> {
    let prefixes = watchers.div_ceil(API_SERVERS);
    let object = |n| format!("/registry/{:03}/{:05}", n % BUSY_PREFIXES, n / BUSY_PREFIXES % KEYS);
    let last = |prefix| format!("/registry/{prefix:03}/last");
    trial.fill(records, OBJECT_BYTES, object).await?;
    trial.fill(prefixes, OBJECT_BYTES, last).await?;
    let events = Vec::from_iter((0..prefixes).map(|prefix| {
        let end = if prefix < BUSY_PREFIXES { records } else { 0 };
        Events::of((prefix..end).step_by(BUSY_PREFIXES as usize).map(object).chain([last(prefix)]))
    }));
    let connections = trial.connect(watchers).await?;
    let resume = |n| WatchCreateRequest {
        start_revision: FIRST_REVISION,
        prev_kv: true,
        progress_notify: true,
        ..watch_below(&format!("/registry/{:03}", n % prefixes))
    };
    trial.settle().await?;
    let herd = async {
        let watchers = Watchers::request(&connections, resume).await?;
        watchers.receive(|n| events[(n % prefixes) as usize]).await
    };
    trial.measure_watchers(herd).await
}

/// The server restarts, and the proxy resumes its watchers. Each has its own key.
pub(super) async fn behind_proxy(
    trial: &mut Trial,
    program: &Path,
    watchers: u64,
    records: u64,
) -> Result<Vec<Figure>, String> {
    let key = |n| format!("/quiet/{n:05}");
    let (proxy, address) = start_proxy(trial, program)?;
    trial.proxy = Some(proxy.id());
    let connections = herd::connect(&address, watchers, None).await?;
    let watch = |n| WatchCreateRequest { key: key(n).into(), ..WatchCreateRequest::default() };
    let created = Watchers::create(&connections, watch).await?;
    // A proxy may confirm a watcher before the server has it. An event shows that it does.
    trial.fill(watchers, VALUE_BYTES, key).await?;
    let synced = created.receive(|n| Events::of([key(n)])).await?;
    trial.fill(records, VALUE_BYTES, unwatched).await?;
    // Otherwise the proxy would resume during the server's recovery, before the bystander starts.
    proxy.signal(Signal::STOP)?;
    trial.restart().await?;
    trial.fill(watchers, VALUE_BYTES, key).await?;
    trial.settle().await?;
    let herd = async {
        proxy.signal(Signal::CONT)?;
        synced.receive(|n| Events::of([key(n)])).await
    };
    trial.measure_watchers(herd).await
}

fn start_proxy(trial: &Trial, program: &Path) -> Result<(Process, String), String> {
    let (address, dir) = (format!("127.0.0.1:{}", free_port()?), &trial.server.member.dir);
    let mut command = command(program);
    command.args(["grpc-proxy", "start", "--endpoints", &trial.server.address]);
    command.args(["--listen-addr", &address, "--advertise-client-url", &address]);
    command.arg("--data-dir").arg(dir.join("proxy"));
    let mut proxy = Process::spawn(&mut command, &dir.join("proxy.log"))?;
    proxy.wait_until_listening(&address, PROXY_START_TIMEOUT, interrupt::check)?;
    Ok((proxy, address))
}

/// A client reads one response with events, and watches again after that response's header.
pub(super) async fn from_headers(trial: &Trial) -> Result<Vec<Figure>, String> {
    const KEY: &str = "/watched";
    let mut changes = Vec::new();
    for _ in 0..CHANGES {
        changes.push(trial.fill(1, VALUE_BYTES, |_| KEY.to_owned()).await?);
        trial.fill(WRITES_PER_CHANGE, VALUE_BYTES, unwatched).await?;
    }
    let (mut start_revision, mut received) = (FIRST_REVISION, Vec::new());
    while changes.iter().any(|revision| *revision >= start_revision) {
        let create = WatchCreateRequest { key: KEY.into(), start_revision, ..<_>::default() };
        let response = first_events(trial, create).await?;
        let events = response.decode_events().map_err(|e| e.to_string())?;
        received.extend(events.iter().flat_map(|it| &it.kv).map(|kv| kv.mod_revision));
        let header = response.header.map_or(0, |header| header.revision);
        if header < start_revision {
            return Err(format!("events from revision {start_revision} have the header {header}"));
        }
        start_revision = header + 1;
    }
    let count = changes.iter().filter(|revision| received.contains(revision)).count();
    Ok(vec![Figure::median("events received, %", 100.0 * count as f64 / CHANGES as f64)])
}

async fn first_events(trial: &Trial, create: WatchCreateRequest) -> Result<WatchResponse, String> {
    let mut method = trial.connection.method("/etcdserverpb.Watch/Watch");
    let (mut requests, mut responses) = method.stream().await?;
    requests.send(&WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) })?;
    let mut decoded = Vec::new();
    while responses.read(|response| decoded.push(WatchResponse::decode(response))).await? {
        for response in decoded.drain(..) {
            let response = response.map_err(|e| e.to_string())?;
            if response.canceled {
                return Err(format!("the watcher was canceled: {response:?}"));
            }
            if !response.events.is_empty() {
                return Ok(response);
            }
        }
    }
    Err("the server has ended the stream".to_owned())
}
