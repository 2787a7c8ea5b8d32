//! Plays a session to etcd and to revd, and compares both answers with each other and with what the
//! client relies on.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tokio::task::JoinSet;
use tokio::time::{MissedTickBehavior, interval};

use crate::differential::expected::KUBERNETES;
use crate::differential::kubernetes::{Ask, Part, Step};
use crate::differential::requests::{Rpc, progress, put, range};
use crate::differential::servers::Server;
use crate::differential::trial::{Both, Report, element_of, merged};
use crate::differential::wire::{Answer, Client, Fields, Metadata, Stream};
use crate::support::etcds::Release;

const WATCH: &str = "etcdserverpb.Watch/Watch";
const RANGE: &str = "etcdserverpb.KV/Range";
const RANGE_STREAM: &str = "etcdserverpb.KV/RangeStream";
/// What the client says about itself, and what it asks of the stream.
const METADATA: Metadata<'static> = &[("client-api-version", b"3.7"), ("hasleader", b"true")];

/// The longest wait for a message. One of them tells that a lease of 15 s has ended.
const MESSAGE_LIMIT: Duration = Duration::from_secs(60);
/// The time between two questions for progress.
const PROGRESS_PERIOD: Duration = Duration::from_millis(100);

/// What other clients do meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Others {
    /// They read, 100 times a second.
    Read,
    /// They write, 2,000 times a second. The session's revisions are then not those of the server.
    Write,
}

/// What a server has given in a session.
pub struct Known {
    others: Others,
    /// The revisions of the session's own changes. The first is that of the empty store.
    revisions: Vec<i64>,
    leases: Vec<i64>,
}

impl Known {
    /// The server's revision for one of the session. The revisions after the last change have yet
    /// to come.
    pub fn revision(&self, of_session: i64) -> i64 {
        if self.others == Others::Read {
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
            Others::Read => revision,
            Others::Write => self.revisions.partition_point(|own| *own <= revision) as i64,
        }
    }

    /// Learns from the answer to a step. If the session wants a new revision, it has made a change.
    fn learn(&mut self, step: &Step, answer: &Answer) {
        if answer.number("ID") != 0 {
            self.leases.push(answer.number("ID"));
        }
        let next = self.revisions.len() + 1;
        if wanted(step).any(|(path, value)| path == "header.revision" && value == next.to_string())
        {
            self.revisions.push(answer.number("header.revision"));
        }
    }

    /// The fields of an answer with the revisions and leases of the session.
    fn translated(&self, answer: &Answer) -> Fields {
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
        answer.fields().into_iter().map(translate).collect()
    }
}

/// The fields that a step wants in its answer.
fn wanted(step: &Step) -> impl Iterator<Item = (&'static str, &'static str)> + use<> {
    let fields = step.answer.split("; ").filter(|field| !field.is_empty());
    fields.map(|field| field.split_once('=').expect("path=value"))
}

/// The session with one of the servers.
struct Player {
    name: &'static str,
    client: Client,
    known: Known,
    streams: BTreeMap<&'static str, Stream>,
}

impl Player {
    fn new(server: &Server, others: Others) -> Self {
        let known = Known { others, revisions: vec![1], leases: Vec::new() };
        let (name, client) = (server.name, server.client.clone());
        Self { name, client, known, streams: BTreeMap::new() }
    }

    /// Takes one step. Returns the method that was called, and the translated answer.
    async fn take(&mut self, step: Step, wrong: &mut Vec<String>) -> (&'static str, Answer) {
        let (method, answer) = self.ask(&step.ask).await;
        self.known.learn(&step, &answer);
        let fields = self.known.translated(&answer);
        for (path, value) in wanted(&step) {
            let found = fields.get(path).map_or("", String::as_str);
            if found != value {
                let name = self.name;
                wrong.push(format!("{}: {path} of {name} is `{found}`, not `{value}`", step.name));
            }
        }
        match answer {
            Answer::Message(_) => (method, Answer::Message(fields)),
            other => (method, other),
        }
    }

    async fn ask(&mut self, ask: &Ask) -> (&'static str, Answer) {
        let answer = match ask {
            Ask::Call(method, body) => {
                return (*method, self.client.unary(method, body.clone().into(), METADATA).await);
            }
            Ask::Stream(body) if matches!(self.client, Client::Json(_)) => {
                // The gateway has no such streams, and older API servers read ranges at once, too.
                return (RANGE, self.client.unary(RANGE, body.clone().into(), METADATA).await);
            }
            Ask::Stream(body) => {
                let (answer, _) = merged(&self.client, RANGE_STREAM, body.clone().into()).await;
                return (RANGE_STREAM, answer);
            }
            Ask::Watch(name, request) => {
                let client = &self.client;
                let stream =
                    self.streams.entry(name).or_insert_with(|| client.open(WATCH, METADATA));
                stream.send(request.encode_to_vec().into()).await;
                stream.next(MESSAGE_LIMIT).await
            }
            Ask::Events(name, count) => events(self.stream(name), *count).await,
            Ask::Next(name) => self.stream(name).next(MESSAGE_LIMIT).await,
            Ask::Progress(name) => progress_of(self.stream(name)).await,
            Ask::Quiet(name) => self.stream(name).next(3 * PROGRESS_PERIOD).await,
        };
        (WATCH, answer)
    }

    fn stream(&mut self, name: &str) -> &mut Stream {
        self.streams.get_mut(name).expect("an earlier step opens the stream")
    }
}

/// Receives messages until `count` events have come, and joins them to one.
async fn events(stream: &mut Stream, count: usize) -> Answer {
    let (mut joined, mut received) = (Fields::new(), 0);
    while received < count {
        let fields = match stream.next(MESSAGE_LIMIT).await {
            Answer::Message(fields) => fields,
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
            return Answer::Message(joined);
        }
    }
    Answer::Message(joined)
}

/// Asks for progress until there is an answer: none comes while a watcher is behind.
async fn progress_of(stream: &mut Stream) -> Answer {
    loop {
        stream.send(progress().encode_to_vec().into()).await;
        match stream.next(PROGRESS_PERIOD).await {
            Answer::Silence => {}
            answer => return answer,
        }
    }
}

/// Makes the same call again and again: `at_once` of them each 10 ms, if the server keeps up.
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
        for answer in calls.join_all().await {
            assert!(matches!(answer, Answer::Message(_)), "{} fails: {answer:?}", R::METHOD);
        }
    }
}

/// Plays a session to new servers, while others use them, too.
pub async fn play(parts: &[Part], others: Others) {
    let etcd = Server::start("etcd", &Release::Newest.program("etcd")).await;
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await;
    play_to(&etcd, &revd, parts, others).await;
}

/// The same in JSON.
pub async fn play_in_json(parts: &[Part], others: Others) {
    let etcd = Server::start("etcd", &Release::Newest.program("etcd")).await.in_json();
    let revd = Server::start("revd", env!("CARGO_BIN_EXE_revd").as_ref()).await.in_json();
    play_to(&etcd, &revd, parts, others).await;
}

async fn play_to(etcd: &Server, revd: &Server, parts: &[Part], others: Others) {
    let mut clients = JoinSet::new();
    for server in [etcd, revd] {
        let client = server.client.clone();
        match others {
            Others::Read => clients.spawn(repeat(client, range("others", ""), 1)),
            Others::Write => clients.spawn(repeat(client, put("others", "x"), 20)),
        };
    }
    let [mut etcd_player, mut revd_player] = [etcd, revd].map(|s| Player::new(s, others));
    let mut report = Report::new(KUBERNETES);
    let steps = |part: &Part| (0..part(&revd_player.known).len()).zip(std::iter::repeat(*part));
    for (n, part) in parts.iter().flat_map(steps).collect::<Vec<_>>() {
        let [for_etcd, for_revd] =
            [&etcd_player, &revd_player].map(|player| part(&player.known).swap_remove(n));
        let name = for_revd.name;
        let (mut wrong, mut wrong_too) = (Vec::new(), Vec::new());
        let ((method, etcd), (_, revd)) = tokio::join!(
            etcd_player.take(for_etcd, &mut wrong),
            revd_player.take(for_revd, &mut wrong_too),
        );
        wrong.into_iter().chain(wrong_too).for_each(|what| report.fail(what));
        report.compare(name, method, &Both { etcd, revd });
        assert!(clients.try_join_next().is_none(), "{name}: another client's call has failed");
    }
    report.finish(&[], &[]);
}
