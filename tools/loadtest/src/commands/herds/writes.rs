//! Writes that concern many watchers.

use std::time::Duration;

use prost::Message;
use revd_api::etcdserverpb::{
    DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    PutRequest,
};
use revd_loadtest::generator::closed_loop;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::herd::{self, Events, Watchers};
use revd_loadtest::workloads::keys::incompressible;
use revd_measure::comparison::Figure;
use tokio::time::{Instant, sleep_until};

use super::trial::{Trial, VALUE_BYTES, watch_below};

/// The number of calls in flight.
const WRITERS: usize = 50;

/// The TTL of the leases that expire: long enough to grant them and to create the watchers.
const TTL: Duration = Duration::from_secs(10);

/// How long before the first expiry the measurement starts.
const EXPIRY_MARGIN: Duration = Duration::from_millis(200);

/// The flow-control window of a watcher that does not read, in bytes.
const STALLED_WINDOW: u32 = 1 << 10;

/// Numbers of puts and their bytes that fill a server's buffers for a watcher that does not read.
/// Some buffers are limited in bytes, and others in responses.
const STALLING_PUTS: [(u64, usize); 2] = [(8, 16 << 10), (300, VALUE_BYTES)];

/// One in this many stalled watchers reads its events in the end. All would take minutes.
const CHECKED_EVERY: u64 = 100;

/// One request deletes all keys. Each watcher has its own prefix, with an equal share of them.
pub(super) async fn deletion(
    trial: &Trial,
    watchers: u64,
    keys: u64,
) -> Result<Vec<Figure>, String> {
    let each = keys.div_ceil(watchers);
    let key = move |n| format!("/jobs/{:05}/{n:07}", n / each);
    trial.fill(watchers * each, VALUE_BYTES, key).await?;
    let events = (0..watchers).map(|n| Events::of((n * each..(n + 1) * each).map(key)));
    let (events, connections) = (Vec::from_iter(events), trial.connect(watchers).await?);
    let synced = Watchers::create(&connections, |n| watch_below(&format!("/jobs/{n:05}"))).await?;
    let (key, range_end) = ("/jobs/".into(), "/jobs0".into());
    let delete =
        trial.call("KV/DeleteRange", DeleteRangeRequest { key, range_end, prev_kv: false });
    trial.settle().await?;
    let herd = async { Ok(tokio::try_join!(delete, synced.receive(|n| events[n as usize]))?.1) };
    trial.measure_watchers(herd).await
}

/// Leases with one key each expire together. Every watcher gets every deletion.
pub(super) async fn expiry(
    trial: &Trial,
    watchers: u64,
    leases: u64,
) -> Result<Vec<Figure>, String> {
    let (key, lease) = (|n| format!("/services/{n:05}"), |n| n as i64 + 1);
    let connections = trial.connect(watchers).await?;
    let grant = move |n| LeaseGrantRequest { id: lease(n), ttl: TTL.as_secs() as i64 };
    call_each(trial, "/etcdserverpb.Lease/LeaseGrant", leases, grant).await?;
    let put = move |n| PutRequest { key: key(n).into(), lease: lease(n), ..PutRequest::default() };
    fill::puts(std::slice::from_ref(&trial.connection), leases, put).await?;
    let synced = Watchers::create(&connections, |_| watch_below("/services")).await?;
    let (events, first_expiry) = (Events::of((0..leases).map(key)), Instant::now() + TTL);
    renew(trial, (0..leases).map(lease)).await?;
    sleep_until(first_expiry - EXPIRY_MARGIN).await;
    trial.measure_watchers(synced.receive(|_| events)).await
}

/// Renews all leases at once, so that they expire together.
async fn renew(trial: &Trial, leases: impl Iterator<Item = i64>) -> Result<(), String> {
    let mut method = trial.connection.method("/etcdserverpb.Lease/LeaseKeepAlive");
    let ((mut requests, mut responses), mut count) = (method.stream().await?, 0);
    for id in leases {
        requests.send(&LeaseKeepAliveRequest { id })?;
        count += 1;
    }
    let mut ttls = Vec::new();
    while ttls.len() < count {
        let ttl = |response: &[u8]| LeaseKeepAliveResponse::decode(response).map_or(0, |it| it.ttl);
        if !responses.read(|response| ttls.push(ttl(response))).await? {
            return Err("the server has ended the stream of renewals".to_owned());
        }
    }
    match ttls.iter().all(|ttl| *ttl > 0) {
        true => Ok(()),
        false => Err("leases have expired during the setup; use a smaller --scale".to_owned()),
    }
}

/// Puts into a prefix whose watchers have stopped reading.
pub(super) async fn stalled(
    trial: &Trial,
    watchers: u64,
    puts: u64,
) -> Result<Vec<Figure>, String> {
    let key = |n| format!("/busy/{:02}", n % 100);
    let put = |bytes| {
        let value = incompressible(bytes);
        move |n| PutRequest { key: key(n).into(), value: value.clone(), ..PutRequest::default() }
    };
    let connections = herd::connect(&trial.server.address, watchers, Some(STALLED_WINDOW)).await?;
    let mut stalled = Watchers::create(&connections, |_| watch_below("/busy")).await?;
    let mut events = Events::of((0..puts).map(key));
    for (count, bytes) in STALLING_PUTS {
        // One at a time, so that a server cannot merge their events into a few responses.
        for request in (0..count).map(put(bytes)) {
            trial.call("KV/Put", request).await?;
        }
        events = events + Events::of((0..count).map(key));
    }
    trial.settle().await?;
    let herd = call_each(trial, "/etcdserverpb.KV/Put", puts, put(VALUE_BYTES));
    let (figures, finished) = trial.measure(herd).await?;
    if finished.is_some() {
        let checked = stalled.take_every(CHECKED_EVERY);
        checked.receive(|_| events).await?.finish(&trial.connection).await?;
    }
    Ok(figures)
}

/// Sends the request of each number below `count`.
async fn call_each<M: Message>(
    trial: &Trial,
    path: &str,
    count: u64,
    request: impl Fn(u64) -> M + Clone + 'static,
) -> Result<(), String> {
    let clients = (0..WRITERS).map(|_| {
        let (mut method, request) = (trial.connection.method(path), request.clone());
        async move |n| Ok(method.call(&request(n)).await.map(drop)?)
    });
    closed_loop(count, Duration::MAX, clients).await.map(drop)
}
