//! The subcommand `disturbed`: counts the elections and failed calls of a cluster with fast
//! failover and of one without. Both run at the same time, so that both get the same disturbances.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum, value_parser};
use revd_loadtest::interrupt::sleep;
use revd_loadtest::servers::cluster::{Cluster, Setup};
use revd_loadtest::servers::metrics::failover_thresholds;
use revd_loadtest::workloads::light_load::{Calls, LightLoad};

use super::disturbance::{Disturbance, Intensity};
use super::{Arguments, duration};

/// The flag of each cluster.
const FLAGS: [&str; 2] = ["--fast-failover=true", "--fast-failover=false"];

/// The number of additional elections that fast failover may cause in a run that passes.
const EXTRA_ELECTIONS_MAX: u64 = 2;

const COLUMNS: &str = "elections | failed calls | calls | slowest call, ms";

#[derive(Args)]
pub(crate) struct Options {
    /// How long the phases repeat after the calm start. Each phase runs at least once.
    #[arg(long, default_value_t = 60)]
    minutes: u32,
    /// The time before the first disturbance.
    #[arg(long, default_value = "70s", value_parser = duration)]
    calm: Duration,
    /// The calm time after each disturbance, which is reported as part of its phase.
    #[arg(long, default_value = "10s", value_parser = duration)]
    gap: Duration,
    /// The phases, in order and separated by commas [default: all]
    #[arg(long, value_delimiter = ',')]
    phases: Vec<Disturbance>,
    /// Puts per second in each cluster, and as many linearizable gets.
    #[arg(long, default_value_t = 20, value_parser = value_parser!(u32).range(1..=1_000))]
    rate: u32,
    #[command(flatten)]
    intensity: Intensity,
}

/// The results of one cluster in some period.
#[derive(Clone, Copy, Default)]
struct Counts {
    elections: u64,
    failed_calls: u64,
    calls: u64,
    slowest_ms: u64,
}

impl Counts {
    fn add(&mut self, elections: u64, calls: &Calls) {
        self.elections += elections;
        self.failed_calls += calls.errors.len() as u64;
        self.calls += calls.count;
        self.slowest_ms = self.slowest_ms.max(calls.slowest.as_millis() as u64);
    }
}

/// The [`COLUMNS`] for both clusters.
fn cells(counts: [Counts; 2]) -> String {
    let [on, off] = counts.map(|c| [c.elections, c.failed_calls, c.calls, c.slowest_ms]);
    on.iter().zip(off).map(|(on, off)| format!("{on} / {off}")).collect::<Vec<_>>().join(" | ")
}

/// Prints each phase when it ends, and keeps the sums.
struct Report<'a> {
    clusters: &'a [Cluster; 2],
    start: Instant,
    terms: [u64; 2],
    phases: BTreeMap<&'static str, [Counts; 2]>,
    total: [Counts; 2],
}

impl<'a> Report<'a> {
    fn new(clusters: &'a [Cluster; 2]) -> Result<Self, String> {
        println!("Cells show {}.\n", FLAGS.join(" / "));
        println!("| end, s | phase | {COLUMNS} | failover thresholds, ms | effect |");
        println!("|---:|---|---:|---:|---:|---:|---|---|");
        let (terms, start) = ([clusters[0].term()?, clusters[1].term()?], Instant::now());
        Ok(Self { clusters, start, terms, phases: BTreeMap::new(), total: Default::default() })
    }

    fn add(&mut self, phase: &'static str, calls: [Calls; 2], effect: &str) -> Result<(), String> {
        let (mut counts, mut thresholds) = ([Counts::default(); 2], Vec::new());
        for (n, (cluster, calls)) in self.clusters.iter().zip(calls).enumerate() {
            let elections = cluster.term()? - self.terms[n];
            self.terms[n] += elections;
            for sums in [&mut counts, self.phases.entry(phase).or_default(), &mut self.total] {
                sums[n].add(elections, &calls);
            }
            thresholds.push(failover_thresholds(&cluster.addresses())?);
            if let Some(error) = calls.errors.first() {
                eprintln!("first failed call with {} ({phase}): {error}", FLAGS[n]);
            }
        }
        let (second, thresholds) = (self.start.elapsed().as_secs(), thresholds.join(" / "));
        println!("| {second} | {phase} | {} | {thresholds} | {effect} |", cells(counts));
        Ok(())
    }

    fn print_sums(&self) {
        println!("\n| phase | {COLUMNS} |\n|---|---:|---:|---:|---:|");
        for (phase, counts) in self.phases.iter().chain([(&"total", &self.total)]) {
            println!("| {phase} | {} |", cells(*counts));
        }
    }
}

pub(crate) fn compare(arguments: &Arguments, options: &Options) -> Result<(), String> {
    let start = |flag: &str| {
        let flags = [arguments.flags(0), &[flag.to_owned()]].concat();
        Cluster::start_with(
            &arguments.sides.revd,
            &arguments.sides.dir,
            3,
            Setup { flags: &flags, has_tls: false },
        )
        .map_err(|e| format!("cannot start a cluster with {flag}: {e}"))
    };
    let clusters = [start(FLAGS[0])?, start(FLAGS[1])?];
    let mut report = Report::new(&clusters)?;
    let result = run_phases(arguments, options, &mut report);
    // The sums of a long run are useful even if it was interrupted.
    report.print_sums();
    result?;
    let [on, off] = report.total;
    let (failed, extra) = (on.failed_calls, on.elections.saturating_sub(off.elections));
    let summary = format!("{failed} failed calls and {extra} more elections with fast failover");
    if failed > 0 || extra > EXTRA_ELECTIONS_MAX {
        return Err(format!("{summary}; the limits are 0 and {EXTRA_ELECTIONS_MAX}"));
    }
    println!("\nPassed: {summary}.");
    Ok(())
}

fn run_phases(
    arguments: &Arguments,
    options: &Options,
    report: &mut Report<'_>,
) -> Result<(), String> {
    let clusters = report.clusters;
    let loads = clusters.each_ref().map(|c| LightLoad::start(&c.addresses(), options.rate));
    sleep(options.calm)?;
    report.add("calm start", loads.each_ref().map(LightLoad::take), "")?;
    let phases =
        if options.phases.is_empty() { Disturbance::value_variants() } else { &options.phases };
    let end = Instant::now() + Duration::from_secs(60) * options.minutes;
    let mut unapplied = 0;
    for (n, phase) in phases.iter().cycle().enumerate() {
        // A failure in the first cycle is probably permanent. A later one does not end a long run.
        if n >= phases.len() && Instant::now() >= end || n <= phases.len() && unapplied > 0 {
            break;
        }
        let effect = phase.apply(clusters, &arguments.sides.dir, &options.intensity);
        unapplied += u32::from(effect.is_err());
        let effect = effect.unwrap_or_else(|error| format!("NOT APPLIED: {error}"));
        sleep(options.gap)?;
        report.add(phase.name(), loads.each_ref().map(LightLoad::take), &effect)?;
    }
    let [on, off] = loads.map(LightLoad::finish);
    report.add("last calls in flight", [on?, off?], "")?;
    match unapplied {
        0 => Ok(()),
        _ => Err(format!("{unapplied} of the disturbances could not be applied; see the table")),
    }
}
