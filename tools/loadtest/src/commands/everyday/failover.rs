//! The subcommand `failover`. Each sample has a new cluster, because a frozen leader that resumes
//! changes how quickly its followers suspect the next one.

use std::time::Duration;

use clap::{Args, value_parser};
use revd_loadtest::interrupt;
use revd_loadtest::servers::metrics;
use revd_loadtest::workloads::light_load::LightLoad;
use revd_measure::comparison::{Comparison, Figure, alternating};
use rustix::process::Signal;

use super::{Arguments, duration, milliseconds};
use crate::commands::positive;

#[derive(Args)]
pub(crate) struct Options {
    /// The number of samples for each server.
    #[arg(long, default_value_t = 10, value_parser = positive::<u32>())]
    times: u32,
    /// The minimum time for which a cluster runs before its leader is frozen.
    #[arg(long, default_value = "60s", value_parser = duration)]
    calm: Duration,
    /// The maximum number of clusters that run at the same time.
    #[arg(long, default_value_t = 10, value_parser = positive::<u32>())]
    concurrent: u32,
    /// Puts per second in each cluster, and as many linearizable gets.
    #[arg(long, default_value_t = 10, value_parser = value_parser!(u32).range(1..=1_000))]
    rate: u32,
}

pub(crate) fn compare(arguments: &Arguments, options: &Options) -> Result<(), String> {
    let (programs, mut comparison) = (arguments.sides.programs()?, Comparison::default());
    let mut remaining = [options.times; 2];
    for side in alternating(options.times.div_ceil(options.concurrent), programs.len()) {
        let count = remaining[side].min(options.concurrent);
        remaining[side] -= count;
        eprintln!("{count} clusters of {}", programs[side].display());
        comparison.add(side, &measure(arguments, options, side, count)?);
    }
    print!("{comparison}");
    Ok(())
}

fn measure(
    arguments: &Arguments,
    options: &Options,
    side: usize,
    count: u32,
) -> Result<Vec<Figure>, String> {
    let (mut clusters, mut loads, mut figures) = (Vec::new(), Vec::new(), Vec::new());
    for _ in 0..count {
        let cluster = arguments.start(side, 3)?;
        loads.push((cluster.term()?, LightLoad::start(&cluster.addresses(), options.rate)));
        clusters.push(cluster);
    }
    interrupt::sleep(options.calm)?;
    // All clusters stay until the end, because removing their files would delay the others' syncs.
    for (cluster, (term, load)) in clusters.iter_mut().zip(&loads) {
        let thresholds = match arguments.tls {
            true => "not read with --tls".to_owned(),
            false => metrics::failover_thresholds(&cluster.addresses())?,
        };
        let (elections, calls) = (cluster.term()? - term, load.take());
        let took = milliseconds(cluster.lose_leader(Signal::STOP)?);
        eprintln!("  {took:.0} ms; failover thresholds in ms: {thresholds}");
        figures.extend([
            Figure::median("from SIGSTOP to a put at another member, ms", took),
            Figure::sum("calls before SIGSTOP", calls.count),
            Figure::sum("failed calls before SIGSTOP", calls.errors.len() as u64),
            Figure::sum("elections before SIGSTOP", elections),
        ]);
    }
    Ok(figures)
}
