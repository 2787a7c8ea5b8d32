//! Compares revd and etcd at loads that do not saturate them, and measures failover.

mod cost;
mod disturbance;
mod disturbed;
mod failover;
#[cfg(target_os = "linux")]
mod floor;
mod footprint;
mod loads;

use std::time::Duration;

use clap::{Parser, Subcommand};
use revd_loadtest::servers::cluster::{Cluster, SEPARATE_HTTP, Setup};

use crate::commands::figures::milliseconds;
use crate::commands::positive;
use crate::commands::sides::Sides;

/// Compares revd and etcd at everyday loads. Each run has a new cluster.
#[derive(Parser)]
#[command(mut_args(|argument| argument.global(true)))]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// The number of runs for each server (kube, puts, idle, floor, footprint).
    #[arg(long, default_value_t = 3, value_parser = positive::<u32>())]
    rounds: u32,
    /// The length of each run (kube, puts, idle, floor) [default: 60 for kube, otherwise 20]
    #[arg(long, value_parser = positive::<u32>())]
    seconds: Option<u32>,
    /// The number of members (kube, puts, idle, floor).
    #[arg(long, default_value_t = 3, value_parser = positive::<u8>())]
    members: u8,
    /// Use mutual TLS for clients and peers (kube, puts, idle, failover).
    #[arg(long)]
    tls: bool,
    /// Serve HTTP on a port of its own, which makes etcd's gRPC over TLS faster (as for --tls).
    #[arg(long)]
    separate_http: bool,
    /// Also print wakeups, CPU time and disk writes for each thread name (kube, puts, idle).
    #[arg(long)]
    threads: bool,
    /// A further flag for the members that run `--revd`; may be repeated.
    #[arg(long, allow_hyphen_values = true)]
    revd_flag: Vec<String>,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// The load of a Kubernetes control plane.
    Kube(loads::Kube),
    /// Evenly paced puts, distributed over all members.
    Puts(loads::Puts),
    /// A cluster without clients.
    Idle(loads::Idle),
    /// The cost of only the system calls that a write needs; runs no server.
    #[cfg(target_os = "linux")]
    Floor(floor::Options),
    /// The disk space of a new member, and the time to its first put.
    Footprint(footprint::Options),
    /// The time from SIGSTOP of the leader to the next put at another member.
    Failover(failover::Options),
    /// Elections and failed calls of revd with and without fast failover, with saturated CPUs, CPU
    /// throttling and disk stalls. Needs root and cgroup v1.
    Disturbed(disturbed::Options),
}

impl Arguments {
    fn flags(&self, side: usize) -> &[String] {
        if side == 0 { &self.revd_flag } else { &[] }
    }

    fn start(&self, side: usize, members: usize) -> Result<Cluster, String> {
        let mut flags = self.flags(side).to_vec();
        flags.extend(self.separate_http.then(|| SEPARATE_HTTP.to_owned()));
        Cluster::start_with(
            self.sides.programs()?[side],
            &self.sides.dir,
            members,
            Setup { has_tls: self.tls, flags: &flags },
        )
    }

    fn duration(&self) -> Duration {
        let default = if matches!(self.command, Command::Kube(_)) { 60 } else { 20 };
        Duration::from_secs(self.seconds.unwrap_or(default).into())
    }
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    match &arguments.command {
        Command::Kube(load) => cost::compare(arguments, async |c| load.run(arguments, c).await),
        Command::Puts(load) => cost::compare(arguments, async |c| load.run(arguments, c).await),
        Command::Idle(load) => cost::compare(arguments, async |c| load.run(arguments, c).await),
        #[cfg(target_os = "linux")]
        Command::Floor(options) => floor::measure(arguments, options),
        Command::Footprint(options) => footprint::compare(arguments, options),
        Command::Failover(options) => failover::compare(arguments, options),
        Command::Disturbed(options) => disturbed::compare(arguments, options),
    }
}

/// Parses a positive duration. A number without a unit means seconds.
fn duration(text: &str) -> Result<Duration, &'static str> {
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("", 1_000)];
    let parsed = units.into_iter().find_map(|(unit, milliseconds)| {
        let count: u32 = text.strip_suffix(unit)?.parse().ok()?;
        (count > 0).then(|| Duration::from_millis(milliseconds) * count)
    });
    parsed.ok_or("expected a positive duration such as 500ms, 60s or 2m")
}
