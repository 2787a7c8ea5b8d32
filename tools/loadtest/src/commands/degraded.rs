//! Benchmarks the clients of two healthy members, while the third member has a fault.

use std::cell::RefCell;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use revd_api::etcdserverpb::PutRequest;
use revd_loadtest::client::Connection;
use revd_loadtest::generator::open_loop;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::cluster::{Cluster, Setup};
use revd_loadtest::servers::degraded::{CpuQuota, SlowDisks};
use revd_loadtest::workloads::keys::incompressible;
use revd_measure::comparison::Figure;
use revd_measure::statistics::Latencies;

use super::figures::percentiles;
use super::sides::Sides;

const PUTS_PER_SECOND: f64 = 100.0;
const WARM_UP: Duration = Duration::from_secs(1);

/// A put that fails counts with this latency, so that a quick error is no good result.
const PUT_TIMEOUT: Duration = Duration::from_secs(3);

/// Compares revd with etcd on puts at the healthy members, from the moment at which the third
/// member gets a fault. Uses mutual TLS. Needs root and cgroup v1.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per fault.
    #[arg(long, default_value_t = 3, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// Seconds for which the fault lasts.
    #[arg(long, default_value_t = 6, value_parser = super::positive::<u64>())]
    seconds: u64,
    /// Give the fault to a follower instead of the leader.
    #[arg(long)]
    follower: bool,
    /// Measure only these faults.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Fault>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Fault {
    /// The disk completes 10 writes per second.
    SlowDisk,
    /// The disk completes no write.
    HungDisk,
    /// The member shares 10 ms of CPU time per 100 ms with a busy process.
    ThrottledCpu,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let faults = if arguments.only.is_empty() { Fault::value_variants() } else { &arguments.only };
    faults.iter().try_for_each(|fault| {
        arguments.sides.compare(arguments.rounds, |program| measure(program, arguments, *fault))
    })
}

fn measure(program: &Path, arguments: &Arguments, fault: Fault) -> Result<Vec<Figure>, String> {
    let dir = &arguments.sides.dir;
    let cluster = Cluster::start_with(program, dir, 3, Setup { has_tls: true, flags: &[] })?;
    let mut healthy = cluster.addresses();
    block_on(put(&healthy, WARM_UP))?;
    let faulty = (cluster.leader()? + usize::from(arguments.follower)) % 3;
    healthy.remove(faulty);
    let process = cluster.processes()[faulty];
    let (_disk, _cpu);
    match fault {
        Fault::SlowDisk => _disk = SlowDisks::new(dir, 10, &[process])?,
        Fault::HungDisk => _disk = SlowDisks::stalled(dir, &[process])?,
        Fault::ThrottledCpu => _cpu = CpuQuota::new(process, Duration::from_millis(10))?,
    }
    let puts = block_on(put(&healthy, Duration::from_secs(arguments.seconds)))?;
    let name = fault.to_possible_value().expect("no variant is skipped");
    let mut figures = percentiles(name.get_name(), &puts.latencies, [50.0, 99.0]).to_vec();
    figures.push(Figure::sum("failed puts, all rounds", puts.failed).of(name.get_name()));
    Ok(figures)
}

#[derive(Default)]
struct Puts {
    latencies: Latencies,
    failed: u64,
}

async fn put(addresses: &[&str], duration: Duration) -> Result<Puts, String> {
    let connections = Connection::open_each(addresses).await?;
    let results = Rc::new(RefCell::new(Puts::default()));
    let call = |n: u64, due: Instant| {
        let mut method = connections[n as usize % connections.len()].method("/etcdserverpb.KV/Put");
        let (key, results) = (n.to_be_bytes().to_vec().into(), Rc::clone(&results));
        let put = PutRequest { key, value: incompressible(256), ..PutRequest::default() };
        async move {
            let has_failed = method.call_within(PUT_TIMEOUT, &put).await.is_err();
            let mut results = results.borrow_mut();
            results.latencies.add(if has_failed { PUT_TIMEOUT } else { due.elapsed() });
            results.failed += u64::from(has_failed);
            Ok(())
        }
    };
    open_loop(PUTS_PER_SECOND, duration, std::future::pending::<()>(), call).await?;
    Ok(results.take())
}
