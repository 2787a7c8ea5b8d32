//! Runs the authorization tests for one server configuration (mode): sends every request as every
//! kind of caller, and compares the responses with the expected outcomes.
//!
//! Requests that must fail come first. The user `root` reads the server's whole state before and
//! after them, to check that they changed nothing. Then each request that must succeed is sent,
//! after the data that it needs has been set up.

use std::collections::BTreeMap;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;
use tokio::time::sleep;

use super::admin::Variables;
use super::callers::Credential::{Basic, Token};
use super::callers::{CALLERS, Identity, PASSWORD, Permission};
use super::deployment::{Deployment, Target};
use super::messages;
use super::modes::{Cell, Expected, Mode, Port};
use super::operations::{GATEWAY_PREFIXES, OPERATIONS, Operation, SECRET};
use super::transport::{Protocol, Request, Response};
use crate::support::cluster::WAIT_TIMEOUT;

/// A request that the member cannot serve may get no response. It is abandoned once the member has
/// responded to this many later probes, so that a slow machine does not hide a wrong success.
const PROBES: u64 = 5;
const PROBE_INTERVAL: Duration = Duration::from_millis(10);

/// The maximum number of concurrent requests, and of those that only wait for their timeout.
const IN_FLIGHT_MAX: usize = 16;
const WAITING_MAX: usize = 200;

/// The maximum number of operations that a failure report lists.
const REPORTED_MAX: usize = 40;

/// The protocols and paths by which an operation is reached.
fn paths(operation: &Operation) -> Vec<(Protocol, String)> {
    if let Some((_, path)) = operation.route() {
        return vec![(Protocol::Http1, path.to_owned())];
    }
    let method = messages::method(operation.name);
    let mut paths = vec![(Protocol::Grpc, messages::grpc_path(&method))];
    let bindings = messages::gateway_paths(&method);
    paths.extend(bindings.first().map(|path| (Protocol::WebSocket, path.clone())));
    for path in bindings {
        // Each HTTP version has its own code path to the gateway, but they share the prefix lookup.
        let protocols = [Protocol::Http1, Protocol::Http2].into_iter().cycle();
        let prefixed = GATEWAY_PREFIXES.map(|prefix| path.replacen("/v3/", prefix, 1));
        paths.extend(protocols.zip(prefixed));
    }
    paths
}

/// Every caller sends every operation in every mode, over gRPC and over HTTP/1.1. Two kinds of cell
/// are sampled to save time:
///
/// - The gateway's websockets and older prefix share everything after the headers with its other
///   requests. All callers send them to the leader, and three callers in the other modes.
/// - An operation that a port lacks is sent by five callers, in the first mode that has the port.
fn is_sent(mode: Mode, cell: &Cell) -> bool {
    let is_first = Mode::ALL.iter().find(|it| it.ports().contains(&cell.port)) == Some(&mode);
    let credentials = (cell.caller.certificate, cell.caller.headers);
    let is_sample = matches!(credentials, (None, [] | [Token("reader" | "root")]));
    let is_root =
        matches!(credentials, (Some(Identity::Root), []) | (None, [Basic("root", PASSWORD)]));
    match cell.protocol {
        _ if !cell.exists() => is_first && (is_sample || is_root),
        Protocol::Grpc | Protocol::Http1 => true,
        Protocol::Http2 | Protocol::WebSocket => mode == Mode::Leader || is_sample,
    }
}

/// The cells of one operation.
fn cells(mode: Mode, operation: &'static Operation) -> Vec<Cell> {
    let mut cells = Vec::new();
    for (protocol, path) in paths(operation) {
        for &port in mode.ports() {
            let cell = |caller| Cell { operation, caller, port, protocol, path: path.clone() };
            cells.extend(CALLERS.iter().map(cell).filter(|cell| is_sent(mode, cell)));
        }
    }
    for cell in &mut cells {
        // Without TLS, a port without gRPC has no HTTP/2.
        let lacks_http2 = cell.port == Port::HttpOnly && cell.caller.certificate.is_none();
        if lacks_http2 && cell.protocol == Protocol::Http2 {
            cell.protocol = Protocol::Http1;
        }
    }
    cells
}

/// Returns what is wrong with a response.
fn check(mode: Mode, cell: &Cell, response: &Response) -> Result<(), &'static str> {
    let expected = mode.expected(cell);
    let may_read =
        matches!(expected, Expected::Success(_)) && mode.identity(cell).has(Permission::Read);
    if response.contains(PASSWORD) || (!may_read && response.contains(SECRET)) {
        return Err("leaks protected data");
    }
    let error = response.error.as_deref();
    let has = |text: &str| error.is_some_and(|error| error.contains(text));
    let closes_connection =
        matches!(cell.port, Port::Peer | Port::Metrics | Port::HttpOnly | Port::Console)
            && matches!(cell.protocol, Protocol::Grpc | Protocol::Http2);
    let is_met = match expected {
        Expected::Success(_) if error.is_some() || response.timed_out => return Err("fails"),
        Expected::Success(text) => text.is_none_or(|text| response.contains(text)),
        _ if !response.messages.is_empty() => return Err("succeeds"),
        Expected::Error(text) => has(text),
        Expected::Rejected(texts) => texts.iter().any(|text| has(text)),
        Expected::Absent if cell.port == Port::Console && has("POST below /api/") => true,
        Expected::Absent => has("404 ") || (closes_connection && has("connection failed")),
        Expected::Unavailable { .. } => true,
    };
    if is_met { Ok(()) } else { Err("has an unexpected response") }
}

/// A cell whose response is wrong.
struct Failure {
    cell: Cell,
    problem: &'static str,
    response: Response,
}

/// Sends the request of a cell. Without `shared` variables, it gets its own setup and cleanup.
async fn send(
    mode: Mode,
    target: Arc<Target>,
    cell: Cell,
    shared: Option<Arc<Variables>>,
) -> Option<Failure> {
    let (admin, operation) = (&target.admin, cell.operation);
    let variables = match &shared {
        Some(variables) => Arc::clone(variables),
        None => Arc::new(admin.prepare(operation.setup).await),
    };
    let is_migration = operation.name.starts_with("Migration/");
    if operation.name == "Migration/Cutover" && mode.is_migrating() && shared.is_none() {
        // Earlier rows have added members that never start, which fail the preflight.
        admin.remove_learners().await;
    }
    let (path, body) = (variables.expand(&cell.path), variables.expand(operation.request));
    let headers = if cell.port == Port::Console && cell.exists() && mode.has_console_logins() {
        admin.console_headers(&target.urls[&cell.port][0], cell.caller.headers).await
    } else {
        admin.headers(cell.caller.headers, cell.protocol)
    };
    let mut request = match operation.route() {
        Some((method, _)) => Request::http(method, &path, &body, headers),
        None => Request::rpc(operation.name, cell.protocol, &path, &body, headers),
    };
    request.until = operation.returns.filter(|_| operation.is_endless);
    let timeout = async || {
        let mut probes = target.probes.subscribe();
        let enough = *probes.borrow() + PROBES;
        match mode.expected(&cell) {
            Expected::Unavailable { .. } => drop(probes.wait_for(|count| *count > enough).await),
            _ => sleep(WAIT_TIMEOUT).await,
        }
    };
    let url = &target.urls[&cell.port][usize::from(cell.caller.certificate.is_some())];
    let begun = Instant::now();
    let response = loop {
        let response =
            target.clients[&cell.caller.certificate].send(url, &request, timeout()).await;
        // The row before has turned authentication off and on at the source of a migration. The
        // member accepts certificates again once it has replicated that. If its probe of the source
        // ran in between, the preflight fails until it has logged in again.
        let is_transient = |why: &String| {
            ["cannot identify", "does not reach the source"].iter().any(|text| why.contains(text))
        };
        let is_behind = is_migration
            && matches!(mode.expected(&cell), Expected::Success(_))
            && response.error.as_ref().is_some_and(is_transient);
        if !is_behind || begun.elapsed() > WAIT_TIMEOUT {
            break response;
        }
        sleep(Duration::from_millis(20)).await;
    };
    if let (None, Some(message)) = (shared, response.messages.first()) {
        let mut variables = Arc::unwrap_or_clone(variables);
        variables.update(message);
        admin.run(operation.cleanup, &mut variables).await;
    }
    check(mode, &cell, &response).err().map(|problem| Failure { cell, problem, response })
}

/// Counts the member's responses to a request that it always serves.
async fn probe(target: Arc<Target>) {
    let Some([url, _]) = target.urls.get(&Port::Client) else { return pending().await };
    let request = Request::http("GET", "/version", "", Vec::new());
    loop {
        let response = target.clients[&None].send(url, &request, sleep(WAIT_TIMEOUT)).await;
        assert!(!response.messages.is_empty(), "the member does not respond: {response:?}");
        target.probes.send_modify(|count| *count += 1);
        sleep(PROBE_INTERVAL).await;
    }
}

/// An operation with its cells, and with the setup that its failing requests share.
struct Row {
    cells: Vec<Cell>,
    variables: Arc<Variables>,
}

struct Run {
    mode: Mode,
    target: Arc<Target>,
    in_flight: JoinSet<Option<Failure>>,
    failures: Vec<Failure>,
    sent: usize,
}

impl Run {
    async fn wait_until_fewer_than(&mut self, count: usize) {
        while self.in_flight.len() >= count {
            self.failures.extend(self.in_flight.join_next().await.unwrap().unwrap());
        }
    }

    async fn spawn(&mut self, cell: &Cell, shared: Option<Arc<Variables>>, limit: usize) {
        self.in_flight.spawn(send(self.mode, Arc::clone(&self.target), cell.clone(), shared));
        self.sent += 1;
        self.wait_until_fewer_than(limit).await;
    }

    /// Sends the requests that must fail and are selected.
    async fn send_failing(&mut self, rows: &[Row], select: impl Fn(Expected) -> bool) {
        let probes = probe(Arc::clone(&self.target));
        let requests = async {
            for Row { cells, variables } in rows {
                for cell in cells {
                    let expected = self.mode.expected(cell);
                    let waits = matches!(expected, Expected::Unavailable { .. });
                    let limit = if waits { WAITING_MAX } else { IN_FLIGHT_MAX };
                    if select(expected) {
                        self.spawn(cell, Some(Arc::clone(variables)), limit).await;
                    }
                }
            }
            self.wait_until_fewer_than(1).await;
        };
        tokio::select! {
            () = requests => {}
            () = probes => {}
        }
    }

    /// Sends the requests that must pass authorization, one operation after the other: a change of
    /// users or roles fails the key requests that are in flight.
    async fn send_authorized(&mut self, rows: &[Row]) {
        for Row { cells, .. } in rows {
            for cell in cells {
                if matches!(self.mode.expected(cell), Expected::Success(_) | Expected::Error(_)) {
                    let limit = if cell.operation.is_serial { 1 } else { IN_FLIGHT_MAX };
                    self.spawn(cell, None, limit).await;
                }
            }
            self.wait_until_fewer_than(1).await;
            if self.mode == Mode::Jwt
                && cells.iter().any(|cell| cell.operation.name.contains("Auth"))
            {
                self.target.admin.log_all_in().await;
            }
        }
    }

    /// Fails the test if a response was wrong. Lists one example for each operation and problem.
    fn assert_no_failures(&self) {
        let mut groups: BTreeMap<_, Vec<&Failure>> = BTreeMap::new();
        for failure in &self.failures {
            groups.entry((failure.problem, failure.cell.operation.name)).or_default().push(failure);
        }
        let describe = |group: &Vec<&Failure>| {
            let Failure { cell, problem, response } = group[0];
            let Cell { operation: Operation { name, request, .. }, port, protocol, .. } = cell;
            let (count, expected) = (group.len(), self.mode.expected(cell));
            format!(
                "{name} {{{request}}} {problem} in {count} cells, such as {protocol:?} at \
                 {port:?}\n  {:?}\n  expected {expected:?}, got {:.300}\n",
                cell.caller,
                format!("{response:?}"),
            )
        };
        let report: String = groups.values().take(REPORTED_MAX).map(describe).collect();
        assert!(report.is_empty(), "{:?}: {} cells:\n{report}", self.mode, self.failures.len());
    }
}

/// Tests the matrix in one mode.
pub async fn run(mode: Mode) {
    let (mut deployment, target) = Deployment::start(mode).await;
    let target = Arc::new(target);
    let mut rows = Vec::new();
    for operation in OPERATIONS {
        let variables = Arc::new(target.admin.prepare(operation.setup).await);
        rows.push(Row { cells: cells(mode, operation), variables });
        if operation.setup.iter().any(|(name, _)| name.starts_with("Auth/")) {
            // A change of users or roles makes JSON Web Tokens stale.
            target.admin.log_all_in().await;
        }
    }
    let (in_flight, failures) = (JoinSet::new(), Vec::new());
    let mut run = Run { mode, target: Arc::clone(&target), in_flight, failures, sent: 0 };
    let is_postponed = |expected| expected == Expected::Unavailable { is_authorized: true };

    let before = target.admin.state().await;
    if deployment.has_outage() {
        deployment.begin_outage(&target).await;
    }
    run.send_failing(&rows, |expected| {
        !matches!(expected, Expected::Success(_) | Expected::Error(_)) && !is_postponed(expected)
    })
    .await;
    run.assert_no_failures();
    if deployment.has_outage() {
        deployment.end_outage();
    }
    for (before, after) in before.iter().zip(target.admin.state().await) {
        assert_eq!(*before, after, "{mode:?}: a rejected request had an effect");
    }

    if deployment.has_outage() {
        deployment.begin_outage(&target).await;
    }
    run.send_authorized(&rows).await;
    // An authorized request that has timed out may still take effect, so these come last.
    run.send_failing(&rows, is_postponed).await;
    run.assert_no_failures();
    assert_eq!(run.sent, rows.iter().map(|row| row.cells.len()).sum::<usize>());
    println!("{mode:?}: {} requests", run.sent);
}
