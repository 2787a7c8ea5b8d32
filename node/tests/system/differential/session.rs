//! Runs a scripted sequence of client calls against etcd and revd, and compares their responses
//! with each other and with the fields that the client relies on.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::differential::comparison::{Both, Report, element_of, merged};
use crate::differential::expected::KUBERNETES;
use crate::differential::kubernetes::{Action, Part, Step};
use crate::differential::requests::{Rpc, progress, put, range};
use crate::differential::servers::Server;
use crate::differential::wire::{Client, Fields, Metadata, Response, Stream};
use crate::support::etcds::Release;

const WATCH: &str = "etcdserverpb.Watch/Watch";
const RANGE: &str = "etcdserverpb.KV/Range";
const RANGE_STREAM: &str = "etcdserverpb.KV/RangeStream";
/// The metadata of each call: the client's API version, and that it requires a leader.
const METADATA: Metadata<'static> = &[("client-api-version", b"3.7"), ("hasleader", b"true")];

/// The timeout for a message. One of them reports the expiry of a 15 s lease.
const MESSAGE_LIMIT: Duration = Duration::from_secs(60);
/// The interval between progress requests.
const PROGRESS_PERIOD: Duration = Duration::from_millis(100);

/// What other clients do meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackgroundLoad {
    /// They read, 100 times a second.
    Read,
    /// They write, 2,000 times a second. The session's revisions are then not those of the server.
    Write,
}

/// The revisions and lease ids that a server has returned in a session.
pub struct Observed {
    others: BackgroundLoad,
    /// The revisions of the session's own changes. The first is that of the empty store.
    revisions: Vec<i64>,
    leases: Vec<i64>,
}

impl Observed {
    /// Maps a session revision to the server's revision. Future revisions are extrapolated.
    pub fn revision(&self, of_session: i64) -> i64 {
        if self.others == BackgroundLoad::Read {
            return of_session;
        }
        let last = self.revisions.len();
        let place = usize::try_from(of_session).expect("revisions count from 1");
        let beyond = place.saturating_sub(last);
        self.revisions[place - beyond - 1] + beyond as i64
    }

    /// The id of a lease; 0 if it has not been granted yet.
    pub fn lease(&self, number: usize) -> i64 {
        self.leases.get(number).copied().unwrap_or(0)
    }

    /// The last change of the session up to a revision of the server.
    fn of_session(&self, revision: i64) -> i64 {
        match self.others {
            BackgroundLoad::Read => revision,
            BackgroundLoad::Write => self.revisions.partition_point(|own| *own <= revision) as i64,
        }
    }

    /// Records the lease id and revision of a response. A step that expects a new revision has made
    /// a change.
    fn learn(&mut self, step: &Step, response: &Response) {
        if response.number("ID") != 0 {
            self.leases.push(response.number("ID"));
        }
        let next = self.revisions.len() + 1;
        if wanted(step).any(|(path, value)| path == "header.revision" && value == next.to_string())
        {
            self.revisions.push(response.number("header.revision"));
        }
    }

    /// The fields of a response, with revisions and lease ids mapped to those of the session.
    fn translated(&self, response: &Response) -> Fields {
        let translate = |(path, value): (String, String)| {
            let name = path.rsplit('.').next().unwrap_or(&path);
            let number = || value.parse().expect("a number");
            let value = match name {
                "revision" | "mod_revision" | "create_revision" | "compact_revision" => {
                    self.of_session(number()).to_string()
                }
                "lease" | "ID" => match self.leases.iter().position(|id| *id == number()) {
                    Some(place) => format!("lease {place}"),
                    None => value,
                },
                _ => value,
            };
            (path, value)
        };
        response.fields().into_iter().map(translate).collect()
    }
}

/// The response fields that a step expects.
fn wanted(step: &Step) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
    let fields = step.response.split("; ").filter(|field| !field.is_empty());
    fields.map(|field| field.split_once('=').expect("path=value"))
}

/// The session with one of the servers.
struct Runner {
    name: &'static str,
    client: Client,
    known: Observed,
    streams: BTreeMap<&'static str, Stream>,
}

impl Runner {
    fn new(server: &Server, others: BackgroundLoad) -> Self {
        let known = Observed { others, revisions: vec![1], leases: Vec::new() };
        let (name, client) = (server.name, server.client.clone());
        Self { name, client, known, streams: BTreeMap::new() }
    }

    /// Runs one step. Returns the method that was called, and the translated response.
    async fn take(&mut self, step: Step, wrong: &mut Vec<String>) -> (&'static str, Response) {
        let (method, response) = self.perform(&step.action).await;
        self.known.learn(&step, &response);
        let fields = self.known.translated(&response);
        for (path, value) in wanted(&step) {
            let found = fields.get(path).map_or("", String::as_str);
            if found != value {
                let name = self.name;
                wrong.push(format!("{}: {path} of {name} is `{found}`, not `{value}`", step.name));
            }
        }
        match response {
            Response::Message(_) => (method, Response::Message(fields)),
            other => (method, other),
        }
    }

    async fn perform(&mut self, action: &Action) -> (&'static str, Response) {
        let response = match action {
            Action::Call(method, body) => {
                return (*method, self.client.unary(method, body.clone().into(), METADATA).await);
            }
            Action::Stream(body) if matches!(self.client, Client::Json(_)) => {
                // The gateway has no `RangeStream`. Older API servers use a plain `Range` too.
                return (RANGE, self.client.unary(RANGE, body.clone().into(), METADATA).await);
            }
            Action::Stream(body) => {
                let (response, _) = merged(&self.client, RANGE_STREAM, body.clone().into()).await;
                return (RANGE_STREAM, response);
            }
            Action::Watch(name, request) => {
                let client = &self.client;
                let stream =
                    self.streams.entry(name).or_insert_with(|| client.open(WATCH, METADATA));
                stream.send(request.encode_to_vec().into()).await;
                stream.next(MESSAGE_LIMIT).await
            }
            Action::Events(name, count) => events(self.stream(name), *count).await,
            Action::Next(name) => self.stream(name).next(MESSAGE_LIMIT).await,
            Action::Progress(name) => progress_of(self.stream(name)).await,
            Action::Quiet(name) => self.stream(name).next(3 * PROGRESS_PERIOD).await,
        };
        (WATCH, response)
    }

    fn stream(&mut self, name: &str) -> &mut Stream {
        self.streams.get_mut(name).expect("an earlier step opens the stream")
    }
}

/// Receives messages until `count` events have come, and joins them to one.
async fn events(stream: &mut Stream, count: usize) -> Response {
    let (mut joined, mut received) = (Fields::new(), 0);
    while received < count {
        let fields = match stream.next(MESSAGE_LIMIT).await {
            Response::Message(fields) => fields,
            other => return other,
        };
        let before = received;
        for (path, value) in fields {
            let path = match element_of("events", &path) {
                Some((place, rest)) => {
                    received = received.max(before + place + 1);
                    format!("events[{}]{rest}", before + place)
                }
                None => path,
            };
            joined.insert(path, value);
        }
        if received == before {
            return Response::Message(joined);
        }
    }
    Response::Message(joined)
}

/// Repeats a progress request until there is a response: none is sent while a watcher lags.
async fn progress_of(stream: &mut Stream) -> Response {
    loop {
        stream.send(progress().encode_to_vec().into()).await;
        match stream.next(PROGRESS_PERIOD).await {
            Response::Silence => {}
            response => return response,
        }
    }
}

/// Repeats a call forever: `at_once` calls every 10 ms, if the server keeps up.
async fn repeat<R: Rpc>(client: Client, request: R, at_once: usize) {
    let body = Bytes::from(request.encode_to_vec());
    let mut ticks = interval(Duration::from_millis(10));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let mut calls = JoinSet::new();
        for _ in 0..at_once {
            let (client, body) = (client.clone(), body.clone());
            calls.spawn(async move { client.unary(R::METHOD, body, &[]).await });
        }
        for response in calls.join_all().await {
            assert!(matches!(response, Response::Message(_)), "{} fails: {response:?}", R::METHOD);
        }
    }
}

/// Runs a session against new servers, with concurrent load from other clients.
pub async fn run_scenario(parts: &[Part], others: BackgroundLoad) {
    let etcd = Server::start("etcd", &Release::Newest.program("etcd")).await;
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await;
    run_against(&etcd, &revd, parts, others).await;
}

/// The same in JSON.
pub async fn run_in_json(parts: &[Part], others: BackgroundLoad) {
    let etcd = Server::start("etcd", &Release::Newest.program("etcd")).await.in_json();
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await.in_json();
    run_against(&etcd, &revd, parts, others).await;
}

async fn run_against(etcd: &Server, revd: &Server, parts: &[Part], others: BackgroundLoad) {
    let mut clients = JoinSet::new();
    for server in [etcd, revd] {
        let client = server.client.clone();
        match others {
            BackgroundLoad::Read => clients.spawn(repeat(client, range("others", ""), 1)),
            BackgroundLoad::Write => clients.spawn(repeat(client, put("others", "x"), 20)),
        };
    }
    let [mut etcd_runner, mut revd_runner] = [etcd, revd].map(|s| Runner::new(s, others));
    let mut report = Report::new(KUBERNETES);
    let steps = |part: &Part| (0..part(&revd_runner.known).len()).zip(std::iter::repeat(*part));
    for (n, part) in parts.iter().flat_map(steps).collect::<Vec<_>>() {
        let [for_etcd, for_revd] =
            [&etcd_runner, &revd_runner].map(|runner| part(&runner.known).swap_remove(n));
        let name = for_revd.name;
        let (mut wrong, mut wrong_too) = (Vec::new(), Vec::new());
        let ((method, etcd), (_, revd)) = tokio::join!(
            etcd_runner.take(for_etcd, &mut wrong),
            revd_runner.take(for_revd, &mut wrong_too),
        );
        wrong.into_iter().chain(wrong_too).for_each(|what| report.fail(what));
        report.compare(name, method, &Both { etcd, revd });
        assert!(clients.try_join_next().is_none(), "{name}: another client's call has failed");
    }
    report.finish(&[], &[]);
}
