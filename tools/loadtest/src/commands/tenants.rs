//! Measures two teams beside a third that misbehaves, on three members with mutual TLS and users.
//!
//! Each way of misbehaving has three phases: without it, with it, and after the operator's one
//! command. etcd has no such command, so there the third phase repeats the second.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use futures_util::future::join_all;
use prost::Message;
use revd_api::etcdserverpb::watch_request::RequestUnion;
use revd_api::revdpb::{
    Limits, ListClientsRequest, ListClientsResponse, PrefixQuota, SetLimitsRequest, UserLimits,
};
use revd_api::{authpb, etcdserverpb as pb};
use revd_loadtest::client::{Connection, Requests, Responses};
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::cluster::{Cluster, SEPARATE_HTTP, Setup};
use revd_loadtest::servers::process::allow_open_files;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::keys::incompressible;
use revd_measure::comparison::Figure;
use tokio::time::{interval, sleep, timeout};

use super::figures::milliseconds;
use super::sides::Sides;

const TEAMS: [&str; 3] = ["bad", "good1", "good2"];
const QUOTA_BYTES: u64 = 1 << 30;

/// Each good team makes a call this often, alternately a put and a get.
const CALL_INTERVAL: Duration = Duration::from_millis(5);
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// The bad team has this many loops. Each pauses after an error, as etcd's Go client does.
const LOOPS: usize = 12;
const RETRY_DELAY: Duration = Duration::from_millis(25);
const LISTED_KEYS: u64 = 20_000;
const CONNECTIONS_MAX: usize = 9_000;

/// Compares revd with etcd on what one team's misbehaviour does to the calls of two others.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Seconds for each of the three phases.
    #[arg(long, default_value_t = 5, value_parser = super::positive::<u64>())]
    seconds: u64,
    /// Runs only these.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Fault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Fault {
    Fills,
    Overwrites,
    Lists,
    Watchers,
    Leases,
    Connections,
}

impl Fault {
    /// What the operator sets, with one `revctl quota set` or `revctl limit set`.
    fn remedy(self) -> Limits {
        let quota = PrefixQuota { prefix: "bad/".into(), write_rate: 100_000, ..<_>::default() };
        let user = UserLimits { user: "bad".to_owned(), ..<_>::default() };
        let (quotas, users) = match self {
            Self::Fills => (vec![PrefixQuota { bytes: 50_000_000, ..quota }], vec![]),
            Self::Overwrites => (vec![quota], vec![]),
            Self::Lists => (vec![], vec![UserLimits { work_rate: 10_000, ..user }]),
            Self::Watchers => (vec![], vec![UserLimits { watchers: 1_000, ..user }]),
            Self::Leases => (vec![], vec![UserLimits { leases: 1_000, ..user }]),
            Self::Connections => (vec![], vec![UserLimits { connections: 100, ..user }]),
        };
        Limits { quotas, users, cluster_bytes: 0 }
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    allow_open_files(CONNECTIONS_MAX as u64 + 1_000, "leave out the fault `connections`")?;
    let is_wanted = |it: &&Fault| arguments.only.is_empty() || arguments.only.contains(it);
    arguments.sides.compare(1, |program| {
        let faults = Fault::value_variants().iter().filter(is_wanted);
        let figures = faults.map(|fault| measure(program, *fault, arguments));
        Ok(figures.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
    })
}

fn measure(program: &Path, fault: Fault, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let flags = [SEPARATE_HTTP.to_owned(), format!("--quota-backend-bytes={QUOTA_BYTES}")];
    let cluster = Cluster::start_with(
        program,
        &arguments.sides.dir,
        3,
        Setup { has_tls: true, flags: &flags },
    )?;
    let (addresses, time) = (cluster.addresses(), Duration::from_secs(arguments.seconds));
    let phases = block_on(async {
        let anonymous = Connection::open_each(&addresses).await?;
        add_teams(&anonymous[0]).await?;
        let root = anonymous[0].with_token(&log_in(&anonymous[0], "root").await?)?;
        let bad = log_in(&anonymous[0], TEAMS[0]).await?;
        let mut good = Vec::new();
        for (team, address) in TEAMS.into_iter().zip(&addresses).skip(1) {
            let connection = Connection::open(address).await?;
            good.push((team, connection.with_token(&log_in(&connection, team).await?)?));
        }
        let alone = observe(&good, time).await;
        let loops =
            (0..LOOPS).map(|n| misbehave(fault, n, addresses[n % 3].to_owned(), bad.clone()));
        let loops = Vec::from_iter(loops.map(tokio::spawn));
        let beside = observe(&good, time).await;
        contain(&root, fault).await?;
        let contained = observe(&good, time).await;
        loops.iter().for_each(tokio::task::JoinHandle::abort);
        Ok::<_, String>([("alone", alone), ("beside it", beside), ("contained", contained)])
    })?;
    let name = format!("{fault:?}").to_lowercase();
    let p99 = |(phase, (p99, _)): &(_, _)| {
        Figure::median(format!("{name}: p99 {phase}, ms"), milliseconds(*p99))
    };
    let errors = Figure::median(
        format!("{name}: errors"),
        phases.iter().map(|it| it.1.1).sum::<usize>() as f64,
    );
    Ok(phases.iter().map(p99).chain([errors]).collect())
}

async fn add_teams(connection: &Connection) -> Result<(), String> {
    let value = incompressible(256);
    let put = move |n| pb::PutRequest {
        key: format!("bad/listed/{n}").into(),
        value: value.clone(),
        ..<_>::default()
    };
    fill::puts(std::slice::from_ref(connection), LISTED_KEYS, put).await?;
    let auth = |method: &str| connection.method(&format!("/etcdserverpb.Auth/{method}"));
    for name in TEAMS.into_iter().chain(["root"]).map(str::to_owned) {
        let (key, range_end) = (format!("{name}/").into(), format!("{name}0").into());
        let perm = Some(authpb::Permission {
            perm_type: authpb::permission::Type::Readwrite.into(),
            key,
            range_end,
        });
        let user =
            pb::AuthUserAddRequest { name: name.clone(), password: name.clone(), ..<_>::default() };
        auth("UserAdd").call(&user).await?;
        auth("RoleAdd").call(&pb::AuthRoleAddRequest { name: name.clone() }).await?;
        auth("RoleGrantPermission")
            .call(&pb::AuthRoleGrantPermissionRequest { name: name.clone(), perm })
            .await?;
        auth("UserGrantRole")
            .call(&pb::AuthUserGrantRoleRequest { user: name.clone(), role: name })
            .await?;
    }
    auth("AuthEnable").call(&pb::AuthEnableRequest {}).await?;
    Ok(())
}

async fn log_in(connection: &Connection, name: &str) -> Result<String, String> {
    let request = pb::AuthenticateRequest { name: name.to_owned(), password: name.to_owned() };
    let response = connection.method("/etcdserverpb.Auth/Authenticate").call(&request).await?;
    Ok(pb::AuthenticateResponse::decode(response).map_err(|e| e.to_string())?.token)
}

/// Does what `revctl top` and one further command do. Fails unless the bad team is listed first.
async fn contain(root: &Connection, fault: Fault) -> Result<(), String> {
    let listed =
        root.method("/revdpb.Tenancy/ListClients").call(&ListClientsRequest::default()).await;
    let list = match listed.map_err(String::from) {
        Err(why) if why.contains("unknown") => return Ok(()),
        listed => ListClientsResponse::decode(listed?).map_err(|e| e.to_string())?,
    };
    if list.clients.first().is_none_or(|first| first.user != TEAMS[0]) {
        return Err(format!("the bad team is not the first of {list:?}"));
    }
    let request = SetLimitsRequest { limits: Some(fault.remedy()), ..<_>::default() };
    root.method("/revdpb.Tenancy/SetLimits").call(&request).await?;
    // The calls in flight, and the burst that a rate allows.
    sleep(Duration::from_secs(1)).await;
    Ok(())
}

/// The p99 of the good teams' calls, and how many have failed.
async fn observe(teams: &[(&str, Connection)], time: Duration) -> (Duration, usize) {
    let of_team = async |(team, connection): &(&str, Connection)| {
        let (mut ticks, mut calls) = (interval(CALL_INTERVAL), Vec::new());
        for number in 0..time.as_millis() / CALL_INTERVAL.as_millis() {
            let due = ticks.tick().await.into_std();
            calls.push(tokio::spawn(call(
                connection.clone(),
                format!("{team}/key"),
                number % 2 == 0,
                due,
            )));
        }
        join_all(calls).await.into_iter().map(|call| call.ok().flatten())
    };
    let calls = Vec::from_iter(join_all(teams.iter().map(of_team)).await.into_iter().flatten());
    let mut times = Vec::from_iter(calls.iter().flatten().copied());
    times.sort_unstable();
    (times.get(times.len() * 99 / 100).copied().unwrap_or(CALL_TIMEOUT), calls.len() - times.len())
}

async fn call(connection: Connection, key: String, is_put: bool, due: Instant) -> Option<Duration> {
    // A get has the key in the same field.
    let value = if is_put { incompressible(256) } else { Default::default() };
    let request = pb::PutRequest { key: key.into(), value, ..<_>::default() };
    let mut method =
        connection.method(if is_put { "/etcdserverpb.KV/Put" } else { "/etcdserverpb.KV/Range" });
    timeout(CALL_TIMEOUT, method.call(&request)).await.ok()?.ok().map(|_| due.elapsed())
}

/// What a loop of the bad team has leaked.
#[derive(Default)]
struct Leaked {
    connections: Vec<Connection>,
    stream: Option<(Requests, Responses)>,
}

async fn misbehave(fault: Fault, number: usize, address: String, token: String) {
    let mut leaked = Leaked::default();
    for step in 0_u64.. {
        let key = if fault == Fault::Fills {
            format!("bad/{number}/{step}")
        } else {
            "bad/key".to_owned()
        };
        if misbehave_once(fault, key, &address, &token, &mut leaked).await.is_err() {
            sleep(RETRY_DELAY).await;
        }
    }
}

async fn misbehave_once(
    fault: Fault,
    key: String,
    address: &str,
    token: &str,
    leaked: &mut Leaked,
) -> Result<(), String> {
    if leaked.connections.is_empty() || fault == Fault::Connections {
        if leaked.connections.len() >= CONNECTIONS_MAX / LOOPS {
            return Err("out of descriptors".to_owned());
        }
        leaked.connections.push(Connection::open(address).await?.with_token(token)?);
    }
    let connection = leaked.connections.last().expect("one was just opened");
    let method = |name: &str| connection.method(&format!("/etcdserverpb.{name}"));
    let range = |key: &'static str, end: &'static str| pb::RangeRequest {
        key: key.into(),
        range_end: end.into(),
        ..<_>::default()
    };
    match fault {
        Fault::Fills | Fault::Overwrites => {
            let put = pb::PutRequest {
                key: key.into(),
                value: incompressible(100_000),
                ..<_>::default()
            };
            method("KV/Put").call(&put).await?
        }
        Fault::Lists => method("KV/Range").call(&range("bad/listed/", "bad/listed0")).await?,
        Fault::Connections => method("KV/Range").call(&range("bad/key", "")).await?,
        Fault::Leases => {
            method("Lease/LeaseGrant").call(&pb::LeaseGrantRequest { ttl: 3_600, id: 0 }).await?
        }
        Fault::Watchers => {
            let (requests, responses) = match &mut leaked.stream {
                Some(stream) => stream,
                none => none.insert(method("Watch/Watch").stream().await?),
            };
            let create = pb::WatchCreateRequest { key: key.into(), ..<_>::default() };
            requests.send(&pb::WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(create)),
            })?;
            let response = pb::WatchResponse::decode(&responses.latest().await?[..]);
            return response
                .is_ok_and(|it| !it.canceled)
                .then_some(())
                .ok_or("rejected".to_owned());
        }
    };
    Ok(())
}
