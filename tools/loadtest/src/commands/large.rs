//! Benchmarks a member whose database is larger than its memory limit.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::memory::{MemoryLimit, evict};
use revd_loadtest::servers::process::Server;
use revd_loadtest::servers::usage::{allocated_bytes, read_bytes};
use revd_loadtest::workloads::keys::{self, Load, Operation, Order, PacedPuts, first_put};
use revd_measure::comparison::Figure;

use super::figures::percentiles;
use super::sides::Sides;

/// About the size of a pod.
const VALUE_BYTES: usize = 3_900;

const PUTS: PacedPuts = PacedPuts { rate: 200, value_bytes: 256, key_space: 100 };

/// Compares revd with etcd on restarts, random gets and puts with a database that is larger than
/// memory. Needs root and cgroup v1.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The number of keys, with values of 3,900 bytes.
    #[arg(long, default_value_t = 300_000, value_parser = super::positive::<u64>())]
    keys: u64,
    /// The server's memory limit in MiB, which includes its page cache.
    #[arg(long, default_value_t = 512, value_parser = super::positive::<u32>())]
    memory: u32,
    /// How often each server is killed, started with an empty page cache, and measured.
    #[arg(long, default_value_t = 3, value_parser = super::positive::<u64>())]
    starts: u64,
    /// Seconds of gets and puts after each start.
    #[arg(long, default_value_t = 8, value_parser = super::positive::<u64>())]
    seconds: u64,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    arguments.sides.compare(1, |program| measure(program, arguments))
}

fn measure(program: &Path, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let Arguments { keys: key_space, memory, .. } = *arguments;
    let limit = MemoryLimit::new(u64::from(memory) << 20)?;
    let mut server = Server::start(program, &arguments.sides.dir)?;
    // Single puts, because etcd keeps its last thousands of entries in memory, however large.
    let fill = Load { key_space, total: key_space, ..Load::new(10, 200, Duration::MAX) };
    keys::run(&[&server.address], Operation::Put, Load { value_bytes: VALUE_BYTES, ..fill })?;
    let mut figures = Vec::new();
    for start in 0..arguments.starts {
        server.kill();
        let data = &server.member.data_dir;
        figures.push(Figure::median("data directory, MB", allocated_bytes(data) as f64 / 1e6));
        evict(data).map_err(|e| format!("cannot evict {} from the cache: {e}", data.display()))?;
        let begun = Instant::now();
        let about = |error| format!("{} with --memory {memory}: {error}", program.display());
        server.launch_with(limit.command(program)).map_err(about)?;
        block_on(first_put(&server.address)).map_err(about)?;
        figures.push(Figure::median("restart to first put, s", begun.elapsed().as_secs_f64()));
        let gets = Load::new(8, 32, Duration::from_secs(arguments.seconds));
        figures.extend(serve(&server, Load { key_space, order: Order::Scattered(start), ..gets })?);
    }
    Ok(figures)
}

fn serve(server: &Server, load: Load) -> Result<Vec<Figure>, String> {
    let (address, before) = (&*server.address, read_bytes(server.id())?);
    let (gets, puts) = std::thread::scope(|scope| {
        let gets = scope.spawn(|| keys::run(&[address], Operation::Get, load));
        let puts =
            block_on(async { PUTS.run(&[Connection::open(address).await?], load.duration).await });
        (gets.join(), puts)
    });
    let (gets, puts) = (gets.map_err(|_| "the thread of the gets panicked")??, puts?);
    let kilobytes = (read_bytes(server.id())? - before) as f64 / 1e3;
    let mut figures = vec![
        Figure::median("gets: calls/s", gets.rate()),
        Figure::median("gets: disk reads, KB/call", kilobytes / gets.calls() as f64),
    ];
    figures.extend(percentiles("gets", &gets.latencies, [99.0]));
    figures.extend(percentiles("puts", &puts.latencies, [99.0]));
    Ok(figures)
}
