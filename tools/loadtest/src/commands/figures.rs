//! The figures that several subcommands report.

use std::time::Duration;

use revd_loadtest::generator::Outcome;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::cpu_time;
use revd_loadtest::servers::usage::Sample;
use revd_loadtest::workloads::keys::{self, Load, Operation};
use revd_measure::comparison::Figure;
use revd_measure::statistics::Latencies;

/// For up to this long, revd's fair admission keeps its window small for the clients of the
/// previous load.
pub(crate) const WARM_UP: Duration = Duration::from_secs(2);

/// The CPU time that some servers and this process have used so far.
pub(crate) struct CpuTimes<'a> {
    processes: &'a [u32],
    servers: Duration,
    client: Duration,
}

impl<'a> CpuTimes<'a> {
    pub(crate) fn now(processes: &'a [u32]) -> Result<Self, String> {
        let servers = processes.iter().copied().map(cpu_time).sum::<Result<_, _>>()?;
        Ok(Self { processes, servers, client: cpu_time(std::process::id())? })
    }

    /// The CPU time since then, for each of `count` units.
    pub(crate) fn per(&self, count: u64, unit: &str) -> Result<[Figure; 2], String> {
        let now = Self::now(self.processes)?;
        let used = [("server", now.servers - self.servers), ("client", now.client - self.client)];
        Ok(used.map(|(who, time)| {
            Figure::median(format!("{who} CPU, µs/{unit}"), time.as_secs_f64() * 1e6 / count as f64)
        }))
    }
}

/// Runs a load on these server processes. Returns its rate, latencies and CPU time per call.
pub(crate) fn of_load(
    label: &str,
    processes: &[u32],
    load: impl FnOnce() -> Result<Outcome, String>,
) -> Result<Vec<Figure>, String> {
    let before = CpuTimes::now(processes)?;
    of_outcome(label, &before, &load()?)
}

fn of_outcome(
    label: &str,
    before: &CpuTimes<'_>,
    outcome: &Outcome,
) -> Result<Vec<Figure>, String> {
    let mut figures = vec![Figure::median("calls/s", outcome.rate()).of(label)];
    figures.extend(percentiles(label, &outcome.latencies, [50.0, 99.0]));
    figures.extend(before.per(outcome.calls(), "call")?.map(|figure| figure.of(label)));
    Ok(figures)
}

/// As [`of_load`], after the same load has run for [`WARM_UP`] on the same connections, so that
/// the CPU time includes no TLS handshakes.
pub(crate) fn of_steady_load(
    label: &str,
    processes: &[u32],
    addresses: &[&str],
    operation: Operation,
    load: Load,
) -> Result<Vec<Figure>, String> {
    block_on(async {
        let connections = keys::connect(addresses, load).await?;
        keys::run_on(&connections, operation, Load { duration: WARM_UP, ..load }).await?;
        let samples = processes.iter().map(|process| Sample::of(&[*process]));
        let before = samples.clone().collect::<Result<Vec<_>, _>>()?;
        let times = CpuTimes::now(processes)?;
        let outcome = keys::run_on(&connections, operation, load).await?;
        let mut figures = of_outcome(label, &times, &outcome)?;
        let after = samples.collect::<Result<Vec<_>, _>>()?;
        let used = after.iter().zip(&before).map(|(after, before)| after.since(before));
        // Only one thread of a member's event loop runs Raft and applies entries at a time.
        if let Some(serial) = used.filter_map(|it| Some(it.threads.get("revd-core")?.cpu)).max() {
            let each = serial.as_secs_f64() * 1e6 / outcome.calls() as f64;
            figures.push(Figure::median("CPU of the busiest event loop, µs/call", each).of(label));
        }
        Ok(figures)
    })
}

pub(crate) fn percentiles<const N: usize>(
    label: &str,
    latencies: &Latencies,
    percents: [f64; N],
) -> [Figure; N] {
    percents.map(|percent| {
        let name = if percent < 100.0 { format!("p{percent}, ms") } else { "longest, ms".into() };
        Figure::median(name, latencies.milliseconds(percent / 100.0)).of(label)
    })
}

pub(crate) fn milliseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e3
}

pub(crate) fn mebibytes(name: &str, bytes: u64) -> Figure {
    Figure::median(format!("{name}, MiB"), bytes as f64 / f64::from(1 << 20))
}
