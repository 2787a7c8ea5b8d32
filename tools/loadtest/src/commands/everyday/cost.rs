//! Measures and reports the CPU time, disk writes and memory that a cluster uses for a load.

use std::collections::BTreeSet;
use std::path::Path;

use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::cluster::Cluster;
use revd_loadtest::servers::usage::{Counters, Sample, Usage};
use revd_measure::comparison::{Comparison, Figure, alternating};
use revd_measure::statistics::{median, number};

use super::{Arguments, milliseconds};
use crate::commands::sides::volume;

/// The results of one load on one cluster.
pub(crate) struct Run {
    /// The figures that are specific to the load.
    pub(crate) figures: Vec<Figure>,
    pub(crate) writes: u64,
    pub(crate) payload_bytes: u64,
    pub(crate) cost: Cost,
}

/// The resources that were used during a load.
pub(crate) struct Cost {
    members: Usage,
    generator: Usage,
    kernel: Usage,
    /// NaN if the directory has no block device.
    device_bytes: f64,
    memory_bytes: Vec<u64>,
}

/// Runs `load`, and measures its cost.
pub(crate) async fn of<T>(
    cluster: &Cluster,
    dir: &Path,
    load: impl Future<Output = Result<T, String>>,
) -> Result<(T, Cost), String> {
    let (processes, own) = (cluster.processes(), [std::process::id()]);
    let volume = volume(dir)?;
    let device = volume.written_bytes();
    let (kernel, generator) = (Sample::of_kernel_threads(), Sample::of(&own)?);
    let members = Sample::of(&processes)?;
    let outcome = load.await?;
    let cost = Cost {
        members: Sample::of(&processes)?.since(&members),
        generator: Sample::of(&own)?.since(&generator),
        kernel: Sample::of_kernel_threads().since(&kernel),
        memory_bytes: cluster.anonymous_memory()?,
        device_bytes: volume.written_since(device),
    };
    Ok((outcome, cost))
}

/// Runs `load` on new clusters of each server, and prints the results.
pub(crate) fn compare(
    arguments: &Arguments,
    load: impl AsyncFn(&Cluster) -> Result<Run, String>,
) -> Result<(), String> {
    let programs = arguments.sides.programs()?;
    let (mut comparison, mut runs) = (Comparison::default(), [Vec::new(), Vec::new()]);
    for side in alternating(arguments.rounds, programs.len()) {
        eprintln!("round {}: {}", runs[side].len() + 1, programs[side].display());
        let cluster = arguments.start(side, arguments.members.into())?;
        let term = cluster.term()?;
        let run = block_on(load(&cluster))?;
        comparison.add(side, &[Figure::sum("elections, all rounds", cluster.term()? - term)]);
        comparison.add(side, &run.figures);
        if run.writes > 0 {
            comparison.add(side, &run.write_figures());
        }
        comparison.add(side, &run.cost.figures());
        runs[side].push(run);
    }
    print!("{comparison}");
    if arguments.threads {
        programs.iter().zip(&runs).for_each(|(program, runs)| print_threads(program, runs));
    }
    Ok(())
}

impl Cost {
    fn per_second(&self, count: u64) -> f64 {
        count as f64 / self.members.elapsed.as_secs_f64()
    }

    fn figures(&self) -> [Figure; 7] {
        let cpu = |usage: &Usage| match usage.threads.is_empty() {
            true => f64::NAN,
            false => milliseconds(usage.total().cpu) / usage.elapsed.as_secs_f64(),
        };
        let total = self.members.total();
        let memory = self.memory_bytes.iter().copied().max().unwrap_or_default();
        let device = self.device_bytes / self.members.elapsed.as_secs_f64();
        [
            ("CPU of all members, ms/s", cpu(&self.members)),
            ("wakeups of all members per s", self.per_second(total.wakeups)),
            ("disk writes, MB/s", device / 1e6),
            ("writes charged to the members, MB/s", self.per_second(total.written_bytes) / 1e6),
            ("anonymous memory of the largest member, MB", memory as f64 / 1e6),
            ("CPU of the load generator, ms/s", cpu(&self.generator)),
            ("whole machine: CPU of kernel threads, ms/s", cpu(&self.kernel)),
        ]
        .map(|(name, value)| Figure::median(name, value))
    }
}

impl Run {
    fn write_figures(&self) -> [Figure; 6] {
        let (total, writes) = (self.cost.members.total(), self.writes as f64);
        let replicated = self.payload_bytes as f64 * self.cost.memory_bytes.len() as f64;
        [
            ("writes/s", self.cost.per_second(self.writes)),
            ("payload (keys and values), MB/s", self.cost.per_second(self.payload_bytes) / 1e6),
            ("disk writes, KB/write", self.cost.device_bytes / 1e3 / writes),
            ("disk bytes per payload byte and member", self.cost.device_bytes / replicated),
            ("CPU of all members, µs/write", milliseconds(total.cpu) * 1e3 / writes),
            ("wakeups of all members per write", total.wakeups as f64 / writes),
        ]
        .map(|(name, value)| Figure::median(name, value))
    }

    /// The columns of [`print_threads`].
    fn thread_figures(&self, name: &str) -> [f64; 6] {
        let Usage { elapsed, threads } = &self.cost.members;
        let Counters { cpu, wakeups, written_bytes } =
            threads.get(name).copied().unwrap_or_default();
        let (wakeups, cpu, bytes) = (wakeups as f64, milliseconds(cpu), written_bytes as f64);
        let (seconds, writes) = (elapsed.as_secs_f64(), self.writes as f64);
        [
            wakeups / seconds,
            wakeups / writes,
            cpu / seconds,
            cpu * 1e3 / writes,
            bytes / 1e6 / seconds,
            bytes / writes,
        ]
    }
}

fn print_threads(program: &Path, runs: &[Run]) {
    println!("\nThreads of {}, summed over all members:\n", program.display());
    println!("| thread | wakeups/s | per write | CPU ms/s | µs/write | charged MB/s | B/write |");
    println!("|---|---:|---:|---:|---:|---:|---:|");
    let names: BTreeSet<_> = runs.iter().flat_map(|run| run.cost.members.threads.keys()).collect();
    for name in names {
        let cells: [String; 6] = std::array::from_fn(|column| {
            let values = runs.iter().map(|run| run.thread_figures(name)[column]);
            number(median(&values.collect::<Vec<_>>()))
        });
        println!("| {name} | {} |", cells.join(" | "));
    }
}
