//! Benchmarks revd and etcd with many watchers, in alternating runs.
//!
//! ```text
//! cargo build --profile dist
//! cargo run --release -p benches --bin watches-beside-etcd
//! ```

use std::path::Path;
use std::time::Duration;

use benches::process::{Server, processor_time};
use benches::sides::Sides;
use benches::statistics::median;
use benches::watching::{self, Watching, Written};
use clap::{Parser, ValueEnum};

/// Compares revd with etcd on CPU time per event, on puts with idle watchers, and on how unread
/// streams affect other watchers. Prints the medians of alternating runs.
#[derive(Parser)]
struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per row.
    #[arg(long, default_value_t = 3)]
    rounds: usize,
    /// Seconds for each run.
    #[arg(long, default_value_t = 4)]
    seconds: u64,
    /// Measure only these scenarios.
    #[arg(long)]
    only: Vec<Scenario>,
    /// Puts per second to the watched key, in scenarios with a fixed rate.
    #[arg(long, default_value_t = 300)]
    rate: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Scenario {
    /// 1,000 watchers on one key, with puts at a fixed rate.
    FanOut,
    /// The same, with puts as fast as possible.
    Flood,
    /// Puts to other keys, while 10,000 watchers wait for different keys.
    Idle,
    /// The same puts without watchers.
    Alone,
    /// 1,000 watchers on 100 streams, all of which are read.
    Read,
    /// The same, but 10% of the streams are not read.
    Stopped,
}

/// The figures of one run.
struct Run {
    puts: f64,
    put_p99: f64,
    events: f64,
    event_p50: f64,
    event_p99: f64,
    /// The server's CPU time in µs per event, or per put if there are no events.
    cpu: f64,
    client_cpu: f64,
    /// The peak resident memory of the server, in MiB.
    peak: f64,
}

fn main() -> Result<(), String> {
    let arguments = Arguments::parse();
    let binaries = arguments.sides.programs()?;
    let scenarios: Vec<_> = Scenario::value_variants()
        .iter()
        .filter(|scenario| arguments.only.is_empty() || arguments.only.contains(scenario))
        .collect();
    // Runs that are compared follow each other directly: each scenario for both servers, then the
    // next scenario.
    let mut runs: Vec<Vec<Run>> = Vec::new();
    runs.resize_with(scenarios.len() * binaries.len(), Vec::new);
    for round in 0..arguments.rounds {
        eprintln!("round {} of {}", round + 1, arguments.rounds);
        for turn in 0..runs.len() {
            let row = (round + turn) % runs.len();
            let (scenario, binary) = (row / binaries.len(), row % binaries.len());
            runs[row].push(measure(binaries[binary], &arguments, *scenarios[scenario])?);
        }
    }
    println!(
        "| scenario | server | puts/s | put p99 µs | events/s | event p50 µs | p99 µs | \
         server CPU µs | client CPU µs | peak MiB |\n\
         |---|---|---:|---:|---:|---:|---:|---:|---:|---:|"
    );
    for (row, runs) in runs.iter().enumerate() {
        print_row(*scenarios[row / binaries.len()], binaries[row % binaries.len()], runs);
    }
    Ok(())
}

fn load(arguments: &Arguments, scenario: Scenario) -> Watching {
    let fan_out = Watching {
        connections: 10,
        streams: 10,
        watchers: 100,
        watched: 1,
        unread: 0,
        prev_kv: false,
        written: Written::Watched,
        clients: 4,
        rate: arguments.rate,
        duration: Duration::from_secs(arguments.seconds),
        value_bytes: 256,
    };
    let others = Written::Others(100_000);
    let idle = Watching {
        streams: 100,
        watched: 10_000,
        written: others,
        clients: 200,
        rate: 0,
        ..fan_out
    };
    let read = Watching { streams: 100, watchers: 10, ..fan_out };
    match scenario {
        Scenario::FanOut => fan_out,
        Scenario::Flood => Watching { rate: 0, ..fan_out },
        Scenario::Idle => idle,
        Scenario::Alone => Watching { streams: 0, ..idle },
        Scenario::Read => read,
        Scenario::Stopped => Watching { unread: 10, ..read },
    }
}

fn measure(binary: &Path, arguments: &Arguments, scenario: Scenario) -> Result<Run, String> {
    let server = Server::start(binary, &arguments.sides.dir)?;
    let load = load(arguments, scenario);
    // Warms up: waits for the first leader, and excludes one-time work of the first puts.
    let warm = Watching {
        streams: 0,
        written: Written::Others(100),
        rate: 0,
        duration: Duration::from_millis(1500),
        ..load
    };
    watching::run(&server.address, warm, || Ok(()))?;
    let times = || Ok::<_, String>((server.processor_time()?, processor_time(std::process::id())?));
    let (outcome, before) = watching::run(&server.address, load, times)?;
    let after = times()?;
    let micros = |d: Duration| d.as_secs_f64() * 1e6;
    let count = if outcome.events > 0 { outcome.events } else { outcome.puts } as f64;
    Ok(Run {
        puts: outcome.puts as f64 / outcome.put_time.as_secs_f64(),
        put_p99: micros(outcome.put_latencies.percentile(0.99)),
        events: outcome.events as f64 / outcome.event_time.as_secs_f64().max(1e-9),
        event_p50: micros(outcome.event_latencies.percentile(0.5)),
        event_p99: micros(outcome.event_latencies.percentile(0.99)),
        cpu: micros(after.0 - before.0) / count,
        client_cpu: micros(after.1 - before.1) / count,
        peak: server.peak_memory()? as f64 / f64::from(1 << 20),
    })
}

fn print_row(scenario: Scenario, binary: &Path, runs: &[Run]) {
    let value = |of: fn(&Run) -> f64| median(&runs.iter().map(of).collect::<Vec<f64>>());
    let name = scenario.to_possible_value().map_or(String::new(), |v| v.get_name().to_owned());
    let server = binary.file_name().unwrap_or_default().to_string_lossy();
    println!(
        "| {name} | {server} | {:.0} | {:.0} | {:.0} | {:.0} | {:.0} | {:.3} | {:.3} | {:.0} |",
        value(|r| r.puts),
        value(|r| r.put_p99),
        value(|r| r.events),
        value(|r| r.event_p50),
        value(|r| r.event_p99),
        value(|r| r.cpu),
        value(|r| r.client_cpu),
        value(|r| r.peak),
    );
}
