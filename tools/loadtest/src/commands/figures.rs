//! The figures that several subcommands report.

use std::time::Duration;

use revd_loadtest::generator::Outcome;
use revd_loadtest::servers::process::cpu_time;
use revd_loadtest::workloads::keys::Load;
use revd_measure::comparison::Figure;
use revd_measure::statistics::Latencies;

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
    let outcome = load()?;
    let mut figures = vec![Figure::median("calls/s", outcome.rate()).of(label)];
    figures.extend(percentiles(label, &outcome.latencies, [50.0, 99.0]));
    figures.extend(before.per(outcome.calls(), "call")?.map(|figure| figure.of(label)));
    Ok(figures)
}

/// As [`of_load`], after [`warm_up`].
pub(crate) fn of_warm_load(
    label: &str,
    processes: &[u32],
    load: Load,
    run: impl Fn(Load) -> Result<Outcome, String>,
) -> Result<Vec<Figure>, String> {
    warm_up(load, &run)?;
    of_load(label, processes, || run(load))
}

/// Excludes the first election and other one-time work from the next measurement.
pub(crate) fn warm_up(
    load: Load,
    run: impl Fn(Load) -> Result<Outcome, String>,
) -> Result<(), String> {
    run(Load { total: 2_000, duration: Duration::from_secs(5), ..load }).map(drop)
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
