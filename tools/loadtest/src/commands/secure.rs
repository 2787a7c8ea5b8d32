//! Benchmarks the cost of TLS and of authentication in revd and in etcd.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Parser;
use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_loadtest::client::{Connection, trust};
use revd_loadtest::generator::{Outcome, closed_loop};
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::keys::{Load, Operation};
use revd_measure::comparison::Figure;

use super::figures::{of_load, of_steady_load};
use super::sides::Sides;

/// How many clients connect or log in at the same time.
const CONCURRENCY: usize = 16;

/// How many users log in for the first time.
const USERS: usize = 60;

/// Compares revd with etcd on calls over TLS, handshakes and logins. Prints the medians of
/// alternating runs and their ratios.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per row.
    #[arg(long, default_value_t = 5, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// Seconds for each run.
    #[arg(long, default_value_t = 4, value_parser = super::positive::<u64>())]
    seconds: u64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let files = tempfile::tempdir().map_err(|e| e.to_string())?;
    let (certificate, key) = certify(files.path()).map_err(|e| e.to_string())?;
    let (dir, duration) = (&arguments.sides.dir, Duration::from_secs(arguments.seconds));
    arguments.sides.compare(arguments.rounds, |program| {
        let plain = Server::start(program, dir)?;
        let mut figures = puts_and_gets("plain", &plain, &plain.address, duration)?;
        drop(plain);
        let mut server = Server::new(program, dir)?;
        server.member.client_scheme = "https";
        server.member.flags.push(format!("--cert-file={}", certificate.display()));
        server.member.flags.push(format!("--key-file={}", key.display()));
        server.launch()?;
        let address = server.member.client_url();
        figures.extend(puts_and_gets("TLS", &server, &address, duration)?);

        let get = |_| pb::RangeRequest { key: "a".into(), ..Default::default() };
        let repeated = Load::new(CONCURRENCY, CONCURRENCY, duration);
        let handshakes = || reconnecting(&address, repeated, "/etcdserverpb.KV/Range", get);
        figures.extend(of_load("new TLS connections", &[server.id()], handshakes)?);

        block_on(add_users(&address))?;
        let path = "/etcdserverpb.Auth/Authenticate";
        let once = Load { total: USERS as u64, ..Load::new(USERS, USERS, Duration::MAX) };
        let first = || reconnecting(&address, once, path, |n| login(n + 1));
        figures.extend(of_load("first logins", &[server.id()], first)?);
        let again = || reconnecting(&address, repeated, path, |_| login(0));
        figures.extend(of_load("repeated logins of one user", &[server.id()], again)?);
        Ok(figures)
    })
}

/// Generates a certificate and its key, and makes the client trust it.
fn certify(dir: &Path) -> Result<(PathBuf, PathBuf), Box<dyn std::error::Error>> {
    let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let made = rcgen::generate_simple_self_signed(names)?;
    let (certificate, key) = (dir.join("server.crt"), dir.join("server.key"));
    std::fs::write(&certificate, made.cert.pem())?;
    std::fs::write(&key, made.signing_key.serialize_pem())?;
    trust(made.cert.der().clone(), None)?;
    Ok((certificate, key))
}

fn puts_and_gets(
    transport: &str,
    server: &Server,
    address: &str,
    duration: Duration,
) -> Result<Vec<Figure>, String> {
    let mut figures = Vec::new();
    for (connections, clients) in [(1, 1), (100, 1000)] {
        for (name, operation) in [("put", Operation::Put), ("get", Operation::Get)] {
            let load = Load { key_space: 10_000, ..Load::new(connections, clients, duration) };
            let label = format!("{transport} {name} {connections}×{clients}");
            figures.extend(of_steady_load(&label, &[server.id()], &[address], operation, load)?);
        }
    }
    Ok(figures)
}

/// A closed-loop load that opens a new connection for each call.
fn reconnecting<M: Message + 'static>(
    address: &str,
    load: Load,
    path: &'static str,
    request: fn(u64) -> M,
) -> Result<Outcome, String> {
    let clients = (0..load.clients).map(|_| {
        let address = address.to_owned();
        async move |n| {
            Connection::open(&address).await?.method(path).call(&request(n)).await?;
            Ok(())
        }
    });
    block_on(closed_loop(load.total, load.duration, clients))
}

fn login(user: u64) -> pb::AuthenticateRequest {
    let name = if user == 0 { "root".to_owned() } else { format!("user{user}") };
    pb::AuthenticateRequest { name, password: "wonder".into() }
}

async fn add_users(address: &str) -> Result<(), String> {
    let connection = Connection::open(address).await?;
    let auth = |method: &str| connection.method(&format!("/etcdserverpb.Auth/{method}"));
    for pb::AuthenticateRequest { name, password } in (0..=USERS as u64).map(login) {
        let user = pb::AuthUserAddRequest { name, password, ..Default::default() };
        auth("UserAdd").call(&user).await?;
    }
    auth("RoleAdd").call(&pb::AuthRoleAddRequest { name: "root".into() }).await?;
    let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
    auth("UserGrantRole").call(&grant).await?;
    auth("AuthEnable").call(&pb::AuthEnableRequest {}).await?;
    Ok(())
}
