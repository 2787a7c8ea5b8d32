//! `check` and `bench`, which put a cluster under load.
//!
//! Both send requests through the `generator`, into a `scratch` prefix that they delete afterwards.

mod bench;
mod check;
mod generator;
mod quota;
mod report;
mod scratch;

use crate::context::Context;
use crate::failure::Outcome;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Test whether the cluster sustains a standard load
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  revctl check perf\n  revctl check datascale --load m")]
    Check(check::Check),
    /// Measure the throughput and the latency of one kind of request
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  revctl bench put --clients 100 --duration 30s")]
    Bench(bench::Workload),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Check(check) => check.run(context).await,
            Self::Bench(workload) => workload.run(context).await,
        }
    }
}
