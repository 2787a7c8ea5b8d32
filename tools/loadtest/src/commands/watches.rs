//! Benchmarks revd and etcd with many watchers, in alternating runs.

use std::time::Duration;

use clap::{Parser, ValueEnum};
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::watches;
use revd_loadtest::workloads::watches::{Watching, Written};
use revd_measure::comparison::Figure;

use super::figures::{CpuTimes, mebibytes, percentiles};
use super::sides::Sides;

/// Compares revd with etcd on CPU time per event, on puts with idle watchers, and on how unread
/// streams affect other watchers. Prints the medians of alternating runs.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server per row.
    #[arg(long, default_value_t = 3, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// Seconds for each run.
    #[arg(long, default_value_t = 4, value_parser = super::positive::<u64>())]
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

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    let scenarios = match &arguments.only[..] {
        [] => Scenario::value_variants(),
        only => only,
    };
    arguments.sides.compare(arguments.rounds, |program| {
        let mut figures = Vec::new();
        for scenario in scenarios {
            let name = scenario.to_possible_value().expect("no variant is skipped");
            let server = Server::start(program, &arguments.sides.dir)?;
            let results = measure(&server, load(arguments, *scenario))?;
            figures.extend(results.into_iter().map(|figure| figure.of(name.get_name())));
        }
        Ok(figures)
    })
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

fn measure(server: &Server, load: Watching) -> Result<Vec<Figure>, String> {
    // Warms up: waits for the first leader, and excludes one-time work of the first puts.
    let warm = Watching {
        streams: 0,
        written: Written::Others(100),
        rate: 0,
        duration: Duration::from_millis(1500),
        ..load
    };
    block_on(watches::run(&server.address, warm, || Ok(())))?;
    let processes = [server.id()];
    let run = watches::run(&server.address, load, || CpuTimes::now(&processes));
    let (watches::Outcome { puts, events, event_time, event_latencies }, cpu) = block_on(run)?;
    let mut figures = vec![Figure::median("puts/s", puts.rate())];
    figures.extend(percentiles("puts", &puts.latencies, [99.0]));
    if events > 0 {
        figures.push(Figure::median("events/s", events as f64 / event_time.as_secs_f64()));
        figures.extend(percentiles("events", &event_latencies, [50.0, 99.0]));
        figures.extend(cpu.per(events, "event")?);
    } else {
        figures.extend(cpu.per(puts.calls(), "put")?);
    }
    figures.push(mebibytes("peak resident memory", server.peak_memory()?));
    Ok(figures)
}
