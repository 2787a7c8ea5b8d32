//! The subcommands. Each starts its own servers, runs workloads, and prints a table.

mod clusters;
mod compaction;
mod crowd;
mod ctl;
mod degraded;
mod everyday;
#[cfg(target_os = "linux")]
mod exhaustion;
mod fairness;
mod herds;
#[cfg(target_os = "linux")]
mod large;
mod leases;
mod migration;
mod recovery;
mod report;
mod restart;
mod scale;
mod secure;
mod sequential;
mod single;
mod tenants;
mod watches;

mod figures;
mod sides;
mod timed;

use clap::Parser;

/// Load tests of revd and etcd. Each starts its own servers on loopback.
#[derive(Parser)]
#[command(bin_name = "cargo loadtest")]
pub(crate) enum Command {
    Single(single::Arguments),
    Clusters(clusters::Arguments),
    Everyday(everyday::Arguments),
    Crowd(crowd::Arguments),
    #[cfg(target_os = "linux")]
    Exhaustion(exhaustion::Arguments),
    Fairness(fairness::Arguments),
    Tenants(tenants::Arguments),
    Sequential(sequential::Arguments),
    Secure(secure::Arguments),
    Restart(restart::Arguments),
    Scale(scale::Arguments),
    Watches(watches::Arguments),
    Herds(herds::Arguments),
    Leases(leases::Arguments),
    Compaction(compaction::Arguments),
    #[cfg(target_os = "linux")]
    Large(large::Arguments),
    Degraded(degraded::Arguments),
    Migration(migration::Arguments),
    Recovery(recovery::Arguments),
    Ctl(ctl::Arguments),
    Report(report::Arguments),
}

/// Parses a number for which 0 makes no sense.
fn positive<T: TryFrom<u64>>() -> clap::builder::RangedU64ValueParser<T> {
    clap::builder::RangedU64ValueParser::new().range(1..)
}

impl Command {
    pub(crate) fn run(&self) -> Result<(), String> {
        match self {
            Self::Single(arguments) => single::run(arguments),
            Self::Clusters(arguments) => clusters::run(arguments),
            Self::Everyday(arguments) => everyday::run(arguments),
            Self::Crowd(arguments) => crowd::run(arguments),
            #[cfg(target_os = "linux")]
            Self::Exhaustion(arguments) => exhaustion::run(arguments),
            Self::Fairness(arguments) => fairness::run(arguments),
            Self::Tenants(arguments) => tenants::run(arguments),
            Self::Sequential(arguments) => sequential::run(arguments),
            Self::Secure(arguments) => secure::run(arguments),
            Self::Restart(arguments) => restart::run(arguments),
            Self::Scale(arguments) => scale::run(arguments),
            Self::Watches(arguments) => watches::run(arguments),
            Self::Herds(arguments) => herds::run(arguments),
            Self::Leases(arguments) => leases::run(arguments),
            Self::Compaction(arguments) => compaction::run(arguments),
            #[cfg(target_os = "linux")]
            Self::Large(arguments) => large::run(arguments),
            Self::Degraded(arguments) => degraded::run(arguments),
            Self::Migration(arguments) => migration::run(arguments),
            Self::Recovery(arguments) => recovery::run(arguments),
            Self::Ctl(arguments) => ctl::run(arguments),
            Self::Report(arguments) => report::run(arguments),
        }
    }
}
