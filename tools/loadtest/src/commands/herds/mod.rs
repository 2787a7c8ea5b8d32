//! Benchmarks herds: many clients that need work from the server at the same moment. Prints the
//! server's CPU time for each herd, and how long a bystander waits meanwhile.

mod resumption;
mod revocation;
mod scans;
mod trial;
mod writes;

use std::path::Path;
use std::time::Duration;

use clap::{Parser, ValueEnum};
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::allow_open_files;
use revd_measure::comparison::Figure;

use self::trial::Trial;
use super::sides::Sides;

/// The timeout for what precedes and follows a herd.
const SETUP_TIMEOUT: Duration = Duration::from_secs(600);

/// Compares revd with etcd on herds, such as thousands of watchers that resume at once: on the CPU
/// time, and on the slowest renewal, probe and list of another client.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per herd.
    #[arg(long, default_value_t = 1, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// Multiplies the numbers of clients, records, leases and permissions.
    #[arg(long, default_value_t = 1.0, value_parser = parse_scale)]
    scale: f64,
    /// Seconds after which a herd is ended. Its figures until then are reported, with a timeout.
    #[arg(long, default_value_t = 60, value_parser = super::positive::<u32>())]
    limit: u32,
    /// Measure only these herds.
    #[arg(long, value_delimiter = ',')]
    only: Vec<Herd>,
}

#[derive(Clone, Copy, ValueEnum)]
enum Herd {
    /// 2,000 quiet watchers resume over 200,000 records.
    Resume,
    /// 10,000 quiet watchers resume over 1,000,000 records.
    LargeResume,
    /// Three API servers resume 200 prefixes each, over 100,000 records of three prefixes.
    Kubernetes,
    /// 1,000 watchers resume behind the gRPC proxy over 150,000 records, after a restart.
    Proxy,
    /// One deletion of 200,000 keys under 2,000 watchers, each with its own prefix.
    Deletion,
    /// 4,000 leases expire under 3,000 watchers of their prefix.
    Expiry,
    /// 5,000 puts under 2,000 watchers that have stopped reading.
    Stalled,
    /// 24 clients ask for the 10 largest of 200,000 values.
    Scans,
    /// A role of 300 users, each with a watcher, loses one of 1,000 permissions.
    Revocation,
    /// Not a herd: the events that one client gets if it resumes after each response's header.
    Headers,
}

impl Herd {
    /// The number of clients, each with a connection, and of the records, leases or permissions.
    fn sizes(self, scale: f64) -> [u64; 2] {
        let sizes = match self {
            Self::Resume | Self::Deletion => [2_000, 200_000],
            Self::LargeResume => [10_000, 1_000_000],
            Self::Kubernetes => [600, 100_000],
            Self::Proxy => [1_000, 150_000],
            Self::Expiry => [3_000, 4_000],
            Self::Stalled => [2_000, 5_000],
            Self::Scans => [24, 200_000],
            Self::Revocation => [300, 1_000],
            Self::Headers => [1, 1],
        };
        sizes.map(|size| (f64::from(size) * scale).round().max(1.0) as u64)
    }
}

fn parse_scale(text: &str) -> Result<f64, &'static str> {
    let scale = text.parse().ok().filter(|scale| *scale > 0.0 && *scale <= 100.0);
    scale.ok_or("expected a number above 0 and at most 100")
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let herds = if arguments.only.is_empty() { Herd::value_variants() } else { &arguments.only };
    let clients = herds.iter().map(|herd| herd.sizes(arguments.scale)[0]).max().unwrap_or(0);
    allow_open_files(clients + 200, "use a smaller --scale")?;
    herds.iter().try_for_each(|&herd| {
        let value = herd.to_possible_value().expect("no herd is hidden");
        let name = value.get_name();
        arguments.sides.compare(arguments.rounds, |program| {
            let timeout = SETUP_TIMEOUT + Duration::from_secs(arguments.limit.into());
            let figures = block_on(async {
                let figures = tokio::time::timeout(timeout, measure(arguments, program, herd));
                figures.await.map_err(|_| format!("no result after {timeout:?}"))?
            });
            let figures = figures.map_err(|e| format!("{name} on {}: {e}", program.display()))?;
            Ok(figures.into_iter().map(|figure| figure.of(name)).collect())
        })
    })
}

async fn measure(arguments: &Arguments, program: &Path, herd: Herd) -> Result<Vec<Figure>, String> {
    let limit = Duration::from_secs(arguments.limit.into());
    let mut trial = Trial::start(program, &arguments.sides.dir, limit).await?;
    let [clients, size] = herd.sizes(arguments.scale);
    match herd {
        Herd::Resume | Herd::LargeResume => resumption::quiet(&trial, clients, size).await,
        Herd::Kubernetes => resumption::kubernetes(&trial, clients, size).await,
        Herd::Proxy => resumption::behind_proxy(&mut trial, program, clients, size).await,
        Herd::Deletion => writes::deletion(&trial, clients, size).await,
        Herd::Expiry => writes::expiry(&trial, clients, size).await,
        Herd::Stalled => writes::stalled(&trial, clients, size).await,
        Herd::Scans => scans::sorted(&trial, clients, size).await,
        Herd::Revocation => revocation::from_role(&mut trial, clients, size).await,
        Herd::Headers => resumption::from_headers(&trial).await,
    }
}
