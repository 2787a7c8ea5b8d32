//! Sends each call to both revd and etcd, and compares the responses field by field.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tonic::Code;

use crate::differential::expected::{Row, rows};
use crate::differential::requests::{Rpc, revoke};
use crate::differential::servers::Server;
use crate::differential::wire::{Client, Fields, Metadata, Response, Stream};
use crate::support::etcds::Release;

/// The timeout for the next message of a stream. etcd syncs lagging watchers every 100 ms.
const NEXT_LIMIT: Duration = Duration::from_secs(5);
/// How long to listen to a stream that must stay silent.
const QUIET: Duration = Duration::from_millis(350);

/// Both servers, and the result of the comparison.
pub struct Comparison {
    release: Release,
    etcd: Server,
    revd: Server,
    /// All findings so far.
    pub report: Report,
}

/// The responses of both servers.
pub struct Both {
    pub etcd: Response,
    pub revd: Response,
}

impl Both {
    /// The revision in the header. If the two differ, that has been reported already.
    pub fn revision(&self) -> i64 {
        self.revd.number("header.revision")
    }
}

/// The same stream, open to both servers.
pub struct Streams {
    method: &'static str,
    etcd: Stream,
    revd: Stream,
}

impl Streams {
    /// Sends a message to both servers.
    pub async fn send<M: Message>(&mut self, message: M) {
        self.send_raw(message.encode_to_vec()).await;
    }

    /// Sends bytes to both servers, which need not be a valid message.
    pub async fn send_raw(&mut self, body: Vec<u8>) {
        let body = Bytes::from(body);
        self.etcd.send(body.clone()).await;
        self.revd.send(body).await;
    }

    /// Closes the client's side of both streams.
    pub fn half_close(&mut self) {
        self.etcd.half_close();
        self.revd.half_close();
    }
}

impl Comparison {
    /// Prepares to compare a server of this release with revd.
    pub fn new(release: Release, etcd: Server, revd: Server) -> Self {
        let report = Report::new(rows(release));
        Self { release, etcd, revd, report }
    }

    /// Kills etcd, and starts revd on its data directory.
    pub async fn move_etcd_to(mut self, revd: &Path) -> Self {
        self.etcd = self.etcd.restart_with(revd).await;
        self
    }

    /// Makes a call, and compares the responses.
    pub async fn call<R: Rpc>(&mut self, case: &str, request: R) -> Both {
        self.call_with(case, request, &[]).await
    }

    /// The same, with metadata.
    pub async fn call_with<R: Rpc>(
        &mut self,
        case: &str,
        request: R,
        metadata: Metadata<'_>,
    ) -> Both {
        self.raw(case, R::METHOD, request.encode_to_vec(), metadata).await
    }

    /// Calls any method, with any bytes as the request.
    pub async fn raw(
        &mut self,
        case: &str,
        method: &str,
        body: Vec<u8>,
        metadata: Metadata<'_>,
    ) -> Both {
        let body = Bytes::from(body);
        let (mut etcd, revd) = tokio::join!(
            self.etcd.client.unary(method, body.clone(), metadata),
            self.revd.client.unary(method, body.clone(), metadata),
        );
        if matches!(etcd, Response::Silence) {
            // During a member promotion, a single-member etcd 3.4 sometimes looks for a leader
            // other than itself until the call times out.
            etcd = self.etcd.client.unary(method, body, metadata).await;
        }
        let both = Both { etcd, revd };
        self.report.compare(case, method, &both);
        self.assert_alive(case);
        both
    }

    /// Makes a call that crashes every etcd release. Only revd gets it, and must reject it with
    /// this status.
    pub async fn call_only_revd<R: Rpc>(
        &mut self,
        case: &str,
        request: R,
        metadata: Metadata<'_>,
        rejection: (Code, &str),
    ) {
        let body = Bytes::from(request.encode_to_vec());
        let revd = self.revd.client.unary(R::METHOD, body, metadata).await;
        self.report.expect_revd_only(case, R::METHOD, revd, rejection);
    }

    /// Makes a call that crashes etcd 3.4. Against that release only revd gets the call, and must
    /// reject it with this status.
    pub async fn call_except_3_4<R: Rpc>(
        &mut self,
        case: &str,
        request: R,
        metadata: Metadata<'_>,
        rejection: (Code, &str),
    ) {
        match self.release {
            Release::Debian => self.call_only_revd(case, request, metadata, rejection).await,
            Release::Newest => drop(self.call_with(case, request, metadata).await),
        }
    }

    /// Revokes leases whose ids the servers have chosen.
    pub async fn revoke_chosen(&mut self, case: &str, granted: &Both) {
        let body = |response: &Response| Bytes::from(revoke(response.number("ID")).encode_to_vec());
        let method = "etcdserverpb.Lease/LeaseRevoke";
        let etcd = self.etcd.client.unary(method, body(&granted.etcd), &[]).await;
        let revd = self.revd.client.unary(method, body(&granted.revd), &[]).await;
        self.report.compare(case, method, &Both { etcd, revd });
    }

    /// Reads a range as a stream, and compares the merged messages. etcd 3.4 has no `RangeStream`,
    /// and gets a plain `Range`. Returns the number of revd's messages.
    pub async fn range_as_stream(&mut self, case: &str, request: impl Rpc) -> usize {
        let method = "etcdserverpb.KV/RangeStream";
        let body = Bytes::from(request.encode_to_vec());
        let (revd, pieces) = merged(&self.revd.client, method, body.clone()).await;
        let etcd = match self.release {
            Release::Debian => self.etcd.client.unary("etcdserverpb.KV/Range", body, &[]).await,
            Release::Newest => {
                let (etcd, etcds_pieces) = merged(&self.etcd.client, method, body).await;
                if etcds_pieces != pieces {
                    self.report.fail(format!("{case}: etcd {etcds_pieces} pieces, revd {pieces}"));
                }
                etcd
            }
        };
        self.report.compare(case, method, &Both { etcd, revd });
        pieces
    }

    /// Opens a stream to each server.
    pub fn open(
        &self,
        method: &'static str,
        metadata: &'static [(&'static str, &'static [u8])],
    ) -> Streams {
        let etcd = self.etcd.client.open(method, metadata);
        Streams { method, etcd, revd: self.revd.client.open(method, metadata) }
    }

    /// Receives the next message of both streams, or their ends, which must be equal.
    pub async fn next(&mut self, case: &str, streams: &mut Streams) -> Both {
        let (etcd, revd) =
            tokio::join!(streams.etcd.next(NEXT_LIMIT), streams.revd.next(NEXT_LIMIT));
        let both = Both { etcd, revd };
        self.report.compare(case, streams.method, &both);
        self.assert_alive(case);
        both
    }

    /// Receives messages from both streams until each has sent `count` events. Each watcher must
    /// get the same events in the same order, while the order of the watchers is free.
    pub async fn events(&mut self, case: &str, streams: &mut Streams, count: usize) {
        let etcd = collect_events(&mut streams.etcd, count).await;
        let revd = collect_events(&mut streams.revd, count).await;
        self.report.compare(case, streams.method, &Both { etcd, revd });
    }

    /// Checks that neither stream sends anything.
    pub async fn quiet(&mut self, case: &str, streams: &mut Streams) {
        let (etcd, revd) = tokio::join!(streams.etcd.next(QUIET), streams.revd.next(QUIET));
        if !matches!(etcd, Response::Silence) {
            self.report.fail(format!("{case}: the case expects silence, etcd sent {etcd:?}"));
        }
        self.report.compare(case, streams.method, &Both { etcd, revd });
    }

    fn assert_alive(&mut self, case: &str) {
        for server in [&mut self.etcd, &mut self.revd] {
            let is_alive = server.is_alive();
            assert!(is_alive, "{case}: {} died:\n{}", server.name, server.log());
        }
    }
}

/// Reads a range as a stream. Returns the merged response and the number of messages.
pub async fn merged(client: &Client, method: &'static str, body: Bytes) -> (Response, usize) {
    let mut stream = client.open(method, &[]);
    stream.send(body).await;
    stream.half_close();
    let (mut merged, mut kvs, mut messages) = (Fields::new(), 0, 0);
    loop {
        let fields = match stream.next(NEXT_LIMIT).await {
            Response::Message(fields) => fields,
            Response::Status(Code::Ok, _) => return (Response::Message(merged), messages),
            other => return (other, messages),
        };
        messages += 1;
        let first = kvs;
        for (path, value) in fields {
            let Some(path) = path.strip_prefix("range_response.") else { continue };
            let path = match element_of("kvs", path) {
                Some((i, rest)) => {
                    kvs = kvs.max(first + i + 1);
                    format!("kvs[{}]{rest}", first + i)
                }
                None => path.to_owned(),
            };
            if let Some(earlier) = merged.insert(path.clone(), value) {
                merged.insert(format!("{path} (repeated)"), earlier);
            }
        }
    }
}

/// Collects `count` events, numbered consecutively for each watcher.
async fn collect_events(stream: &mut Stream, count: usize) -> Response {
    let mut all = Fields::new();
    let mut next_of: BTreeMap<String, usize> = BTreeMap::new();
    while next_of.values().sum::<usize>() < count {
        let fields = match stream.next(NEXT_LIMIT).await {
            Response::Message(fields) => fields,
            other => {
                all.insert("events".to_owned(), format!("end with {other:?}"));
                break;
            }
        };
        let watcher = fields.get("watch_id").cloned().unwrap_or_default();
        let next = next_of.entry(watcher.clone()).or_default();
        let first = *next;
        for (path, value) in fields {
            if let Some((i, rest)) = element_of("events", &path) {
                *next = (*next).max(first + i + 1);
                all.insert(format!("watcher[{watcher}].events[{}]{rest}", first + i), value);
            }
        }
    }
    Response::Message(all)
}

/// Whether the field is the revision of a watcher that is still behind. etcd reports the store's
/// there, and revd an earlier one, after which the client can resume.
fn is_resume_point(path: &str, etcd: &Fields, revd: &Fields) -> bool {
    let Some(response) = path.strip_suffix("header.revision") else { return false };
    let revision = |fields: &Fields| {
        fields.get(path).map_or(Some(0), |it| it.trim_matches('"').parse::<i64>().ok())
    };
    let has = |name| revd.contains_key(&format!("{response}{name}"));
    (has("created") || has("fragment"))
        && revision(revd).zip(revision(etcd)).is_some_and(|(ours, theirs)| ours < theirs)
}

/// Index and remainder of a path into a repeated field.
pub fn element_of<'a>(field: &str, path: &'a str) -> Option<(usize, &'a str)> {
    let (index, rest) = path.strip_prefix(field)?.strip_prefix('[')?.split_once(']')?;
    Some((index.parse().ok()?, rest))
}

/// The result of the comparison: what was compared, and what differed.
#[derive(Default)]
pub struct Report {
    /// The expected differences.
    rows: &'static [Row],
    compared: BTreeMap<String, usize>,
    differences: Vec<String>,
    used: BTreeSet<usize>,
    texts: BTreeSet<String>,
    /// The number of calls that were sent only to revd.
    revd_only: usize,
}

impl Report {
    /// An empty report that expects the differences in `rows`.
    pub fn new(rows: &'static [Row]) -> Self {
        Self { rows, ..Self::default() }
    }

    /// Compares two responses. Each difference must have a row in the table of expected
    /// differences.
    pub fn compare(&mut self, case: &str, method: &str, both: &Both) {
        *self.compared.entry(method.to_owned()).or_default() += 1;
        if let Response::Status(_, text) = &both.revd {
            self.texts.insert(text.clone());
        }
        let (etcd, revd) = (both.etcd.fields(), both.revd.fields());
        self.texts.extend(revd.get("cancel_reason").cloned());
        if etcd.contains_key("status") != revd.contains_key("status") {
            let status = |fields: &Fields| match fields.get("status") {
                Some(status) => visible(method, "status", status).to_owned(),
                None => "0 OK".to_owned(),
            };
            self.differ(case, method, "status", &status(&etcd), &status(&revd));
            return;
        }
        let paths: BTreeSet<&String> = etcd.keys().chain(revd.keys()).collect();
        for path in paths {
            let of = |fields: &Fields| {
                let value = fields.get(path).map_or("", String::as_str);
                visible(method, path, value).to_owned()
            };
            if !is_resume_point(path, &etcd, &revd) {
                self.differ(case, method, path, &of(&etcd), &of(&revd));
            }
        }
    }

    /// Checks the response to a call that was sent only to revd.
    fn expect_revd_only(
        &mut self,
        case: &str,
        method: &str,
        revd: Response,
        rejection: (Code, &str),
    ) {
        self.revd_only += 1;
        let seen = revd.fields().remove("status").unwrap_or_default();
        let wanted = format!("{} {}", rejection.0 as i32, rejection.1);
        self.texts.insert(rejection.1.to_owned());
        if seen != wanted {
            self.fail(format!("{case} [{method}]: revd `{seen}`, and it should be `{wanted}`"));
        }
    }

    fn differ(&mut self, case: &str, method: &str, path: &str, etcd: &str, revd: &str) {
        if etcd == revd {
            return;
        }
        let expected = self.rows.iter().position(|row| is_for(row, case, method, path, etcd, revd));
        match expected {
            Some(row) => drop(self.used.insert(row)),
            None => {
                let (etcd, revd) = (shortened(etcd), shortened(revd));
                self.fail(format!("{case} [{method}] {path}: etcd `{etcd}`, revd `{revd}`"));
            }
        }
    }

    /// Records a failure.
    pub fn fail(&mut self, what: String) {
        println!("DIFFERENT {what}");
        self.differences.push(what);
    }

    /// Prints the totals. Panics on an unexpected difference, or if an expected difference or one
    /// of `methods` or `texts` never occurred.
    pub fn finish(mut self, methods: &[&str], texts: &[&str]) {
        for method in methods {
            if !self.compared.contains_key(*method) {
                self.fail(format!("{method} was never called"));
            }
        }
        for text in texts {
            if !self.texts.contains(*text) {
                self.fail(format!("the text `{text}` was never seen"));
            }
        }
        for (i, row) in self.rows.iter().enumerate() {
            if !self.used.contains(&i) {
                self.fail(format!(
                    "the expected difference of rule {} did not show: {row:?}",
                    row.rule
                ));
            }
        }
        for (method, count) in &self.compared {
            println!("{count:>6}  {method}");
        }
        let calls: usize = self.compared.values().sum();
        println!(
            "{calls:>6}  responses compared, {} methods, {} error texts, {} of {} expected \
             differences seen, {} unexpected; {} calls that crash etcd sent only to revd",
            self.compared.len(),
            self.texts.len(),
            self.used.len(),
            self.rows.len(),
            self.differences.len(),
            self.revd_only
        );
        let differences = self.differences;
        assert!(differences.is_empty(), "revd differs:\n{}", differences.join("\n"));
    }
}

/// The part of a value that is compared, without what changes from run to run.
fn visible<'a>(method: &str, path: &str, value: &'a str) -> &'a str {
    let name = path.rsplit('.').next().unwrap_or(path);
    match name {
        "raft_term" | "raftTerm" | "raftIndex" | "raftAppliedIndex" => "",
        "dbSize" | "dbSizeInUse" => "",
        // The remaining seconds of a lease: positive or -1.
        "TTL" if method.ends_with("/LeaseTimeToLive") || method.ends_with("/timetolive") => {
            match value.starts_with('-') {
                true => value,
                false => "",
            }
        }
        // Chosen by the server: a large number, while the clients of this test choose small ones.
        "ID" if method.ends_with("/LeaseGrant") && is_chosen(value) => "chosen",
        // The code is the same, but the text is made by the gRPC library.
        "status" if value.starts_with("13 ") => "13",
        "status" if value.starts_with("12 unknown ") || value == "12 " => "12",
        _ => value,
    }
}

/// Truncates a value for a report.
fn shortened(value: &str) -> String {
    value.chars().take(200).collect()
}

fn is_chosen(lease: &str) -> bool {
    lease.parse::<i64>().is_ok_and(|id| id > 1 << 32 && id != i64::MAX)
}

fn is_for(row: &Row, case: &str, method: &str, path: &str, etcd: &str, revd: &str) -> bool {
    method.ends_with(row.method)
        && case.starts_with(row.case)
        && matches(row.field, path)
        && matches(row.etcd, etcd)
        && matches(row.revd, revd)
}

/// Whether a text matches a pattern, in which `*` stands for any characters or none.
fn matches(pattern: &str, text: &str) -> bool {
    match pattern.split_once('*') {
        None => pattern == text,
        Some((start, rest)) => text.strip_prefix(start).is_some_and(|tail| {
            (0..=tail.len()).any(|i| tail.is_char_boundary(i) && matches(rest, &tail[i..]))
        }),
    }
}
