//! Benchmarks the cost of TLS and of authentication in revd and in etcd.
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p benches --bin secure-beside-etcd
//! ```

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use benches::client::{self, Connection};
use benches::load::{self, Load, Operation, Order};
use benches::process::Server;
use benches::sides::Sides;
use benches::statistics::median;
use clap::Parser;
use prost::Message;
use revd_api::etcdserverpb as pb;

/// How many clients connect or log in at the same time.
const CONCURRENCY: usize = 16;

/// How many users log in for the first time.
const USERS: usize = 60;

/// Compares revd with etcd on calls over TLS, handshakes and logins. Prints the medians of
/// alternating runs and their ratios.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per row.
    #[arg(long, default_value_t = 5)]
    rounds: usize,
    /// Seconds for each run.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
}

/// Figures of one kind: their name, and the value in each run of each server.
type Row = (String, Vec<Vec<f64>>);

/// All rows, in insertion order.
#[derive(Default)]
struct Table(Vec<Row>);

impl Table {
    fn add(&mut self, label: &str, side: usize, value: f64) {
        let at = self.0.iter().position(|(known, _)| known == label).unwrap_or_else(|| {
            self.0.push((label.to_owned(), vec![Vec::new(); 2]));
            self.0.len() - 1
        });
        self.0[at].1[side].push(value);
    }

    fn print(&self) {
        println!("| figure | revd | etcd | ratio |\n|---|---:|---:|---:|");
        for (label, values) in &self.0 {
            let [revd, etcd] = [0, 1].map(|side| values[side].as_slice());
            let (revd, etcd) = (median(revd), if etcd.is_empty() { 0.0 } else { median(etcd) });
            println!("| {label} | {revd:.1} | {etcd:.1} | {:.2} |", revd / etcd);
        }
    }
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let programs = arguments.sides.programs()?;
    let files = tempfile::tempdir().map_err(|e| e.to_string())?;
    let certificate = certify(files.path()).map_err(|e| e.to_string())?;
    let mut table = Table::default();
    for round in 0..arguments.rounds {
        for turn in 0..programs.len() {
            let side = (round + turn) % programs.len();
            let (program, dir) = (programs[side], &arguments.sides.dir);
            let time = Duration::from_secs(arguments.seconds);
            for secure in [None, Some(certificate.clone())] {
                let server = Server::start_with(program, dir, secure.clone())?;
                calls(&server, secure.is_some(), time, |label, value| {
                    table.add(label, side, value);
                })?;
                if secure.is_some() {
                    handshakes(&server, time, |label, value| table.add(label, side, value))?;
                    log_ins(&server, time, |label, value| table.add(label, side, value))?;
                }
            }
        }
    }
    table.print();
    Ok(())
}

/// Generates a certificate and its key, and makes the client trust it.
fn certify(dir: &Path) -> Result<(PathBuf, PathBuf), Box<dyn std::error::Error>> {
    let names = vec!["localhost".to_owned(), "127.0.0.1".to_owned()];
    let made = rcgen::generate_simple_self_signed(names)?;
    let (certificate, key) = (dir.join("server.crt"), dir.join("server.key"));
    std::fs::write(&certificate, made.cert.pem())?;
    std::fs::write(&key, made.signing_key.serialize_pem())?;
    client::trust(made.cert.der().clone())?;
    Ok((certificate, key))
}

fn address(server: &Server, is_secure: bool) -> String {
    if is_secure { format!("https://{}", server.address) } else { server.address.clone() }
}

/// Puts and gets by 1 client and by 1,000.
fn calls(
    server: &Server,
    is_secure: bool,
    duration: Duration,
    mut add: impl FnMut(&str, f64),
) -> Result<(), String> {
    let address = address(server, is_secure);
    let way = if is_secure { "TLS" } else { "plain" };
    for (connections, clients) in [(1, 1), (100, 1000)] {
        for (name, operation) in [("put", Operation::Put), ("get", Operation::Get)] {
            let mut load = Load {
                connections,
                clients,
                value_bytes: 256,
                key_space: 10_000,
                order: Order::InTurn,
                duration: Duration::from_secs(20),
                total: 2000,
            };
            load::run(&[&address], operation, load)?;
            (load.duration, load.total) = (duration, u64::MAX);
            let before = server.processor_time()?;
            let outcome = load::run(&[&address], operation, load)?;
            let cpu = (server.processor_time()? - before).as_secs_f64() * 1e6;
            let label = format!("{way}: {name}, {clients} clients");
            add(&format!("{label}: calls/s"), outcome.rate());
            add(&format!("{label}: server CPU, µs"), cpu / outcome.calls as f64);
        }
    }
    Ok(())
}

/// Repeatedly connects, sends one request, and disconnects.
fn handshakes(
    server: &Server,
    duration: Duration,
    mut add: impl FnMut(&str, f64),
) -> Result<(), String> {
    let address = address(server, true);
    let range = pb::RangeRequest { key: "a".into(), ..Default::default() };
    let before = server.processor_time()?;
    let (count, took) = again_and_again(duration, || async {
        let connection = Connection::open(&address).await.map_err(|e| e.to_string())?;
        call_unary(&connection, "/etcdserverpb.KV/Range", &range).await
    })?;
    let cpu = (server.processor_time()? - before).as_secs_f64() * 1e6;
    add("handshakes/s", count as f64 / took.as_secs_f64());
    add("handshake: server CPU, µs", cpu / count as f64);
    Ok(())
}

/// Measures first logins of many users, and then repeated logins of one user.
fn log_ins(
    server: &Server,
    duration: Duration,
    mut add: impl FnMut(&str, f64),
) -> Result<(), String> {
    let address = address(server, true);
    let name = |n: usize| if n == 0 { "root".to_owned() } else { format!("user{n}") };
    run(async {
        let connection = Connection::open(&address).await.map_err(|e| e.to_string())?;
        let auth = |method: &str| format!("/etcdserverpb.Auth/{method}");
        for n in 0..=USERS {
            let (name, password) = (name(n), "wonder".to_owned());
            let user = pb::AuthUserAddRequest { name, password, ..Default::default() };
            call_unary(&connection, &auth("UserAdd"), &user).await?;
        }
        let role = pb::AuthRoleAddRequest { name: "root".into() };
        call_unary(&connection, &auth("RoleAdd"), &role).await?;
        let grant = pb::AuthUserGrantRoleRequest { user: "root".into(), role: "root".into() };
        call_unary(&connection, &auth("UserGrantRole"), &grant).await?;
        call_unary(&connection, &auth("AuthEnable"), &pb::AuthEnableRequest {}).await
    })?;
    let log_in = |n| pb::AuthenticateRequest { name: name(n), password: "wonder".into() };
    let path = "/etcdserverpb.Auth/Authenticate";
    let begun = Instant::now();
    run(async {
        let mut asked = Vec::new();
        for n in 1..=USERS {
            let (address, request) = (address.clone(), log_in(n));
            asked.push(tokio::spawn(async move {
                let connection = Connection::open(&address).await.map_err(|e| e.to_string())?;
                call_unary(&connection, path, &request).await
            }));
        }
        for asked in asked {
            asked.await.map_err(|e| e.to_string())??;
        }
        Ok(())
    })?;
    add("first log-ins/s", USERS as f64 / begun.elapsed().as_secs_f64());
    let again = log_in(0);
    let (count, took) = again_and_again(duration, || async {
        let connection = Connection::open(&address).await.map_err(|e| e.to_string())?;
        call_unary(&connection, path, &again).await
    })?;
    add("log-ins of one user/s", count as f64 / took.as_secs_f64());
    Ok(())
}

async fn call_unary(
    connection: &Connection,
    path: &str,
    message: &impl Message,
) -> Result<(), String> {
    connection.method(path).call(message).await.map(drop).map_err(|e| format!("{path}: {e}"))
}

fn run<T>(task: impl Future<Output = Result<T, String>>) -> Result<T, String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.map_err(|e| format!("cannot start a runtime: {e}"))?.block_on(task)
}

/// Repeats an operation for some time, with [`CONCURRENCY`] running concurrently. Returns how often
/// it completed, and the elapsed time.
fn again_and_again<F: Future<Output = Result<(), String>>>(
    duration: Duration,
    once: impl Fn() -> F,
) -> Result<(u64, Duration), String> {
    let begun = Instant::now();
    let worker = || async {
        let mut count = 0_u64;
        while begun.elapsed() < duration {
            once().await?;
            count += 1;
        }
        Ok::<u64, String>(count)
    };
    run(async {
        let workers: Vec<_> = (0..CONCURRENCY).map(|_| Box::pin(worker())).collect();
        let mut sum = 0;
        for count in join(workers).await {
            sum += count?;
        }
        Ok((sum, begun.elapsed()))
    })
}

/// Runs these futures concurrently and waits for all of them.
async fn join<F: Future + Unpin>(mut tasks: Vec<F>) -> Vec<F::Output> {
    let mut done: Vec<Option<F::Output>> = tasks.iter().map(|_| None).collect();
    std::future::poll_fn(|cx| {
        for (task, done) in tasks.iter_mut().zip(&mut done) {
            if done.is_none()
                && let std::task::Poll::Ready(output) = std::pin::Pin::new(task).poll(cx)
            {
                *done = Some(output);
            }
        }
        match done.iter().all(Option::is_some) {
            true => std::task::Poll::Ready(()),
            false => std::task::Poll::Pending,
        }
    })
    .await;
    done.into_iter().flatten().collect()
}
