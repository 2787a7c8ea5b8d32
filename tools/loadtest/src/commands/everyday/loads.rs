//! The loads of the subcommands `kube`, `puts` and `idle`.

use std::time::Duration;

use clap::Args;
use revd_loadtest::client::Connection;
use revd_loadtest::servers::cluster::Cluster;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::keys::PacedPuts;
use revd_loadtest::workloads::kube::{ControlPlane, Workload};
use revd_measure::comparison::Figure;
use tokio::time::sleep;

use super::cost::{self, Run};
use super::{Arguments, duration};
use crate::commands::figures::percentiles;
use crate::commands::positive;

#[derive(Args)]
pub(crate) struct Kube {
    /// The number of Kubernetes nodes. 1,000 nodes cause 145 writes per second.
    #[arg(long, default_value_t = 5_000, value_parser = positive::<u32>())]
    nodes: u32,
    /// The number of pods of 4 to 12 KiB that are created for each node before the measurement.
    #[arg(long, default_value_t = 5)]
    pods_per_node: u8,
    /// The interval between lists of all pods.
    #[arg(long, default_value = "20s", value_parser = duration)]
    list_every: Duration,
    /// The interval between compactions.
    #[arg(long, default_value = "20s", value_parser = duration)]
    compact_every: Duration,
}

impl Kube {
    pub(crate) async fn run(
        &self,
        arguments: &Arguments,
        cluster: &Cluster,
    ) -> Result<Run, String> {
        let workload = Workload {
            nodes: self.nodes as usize,
            pods: self.nodes as usize * usize::from(self.pods_per_node),
            list_interval: self.list_every,
            compaction_interval: self.compact_every,
            duration: arguments.duration(),
        };
        let plane = ControlPlane::prepare(&cluster.addresses(), workload).await?;
        let ((), cost) = cost::of(cluster, &arguments.sides.dir, plane.run()).await?;
        let outcome = plane.finish().await;
        if let Some(error) = &outcome.first_error {
            eprintln!("{} calls failed; the first: {error}", outcome.failed_calls);
        }
        let mut figures = vec![
            Figure::sum("failed calls, all rounds", outcome.failed_calls),
            Figure::sum("missing events, all rounds", outcome.missing_events),
        ];
        figures.extend(percentiles("writes", &outcome.write_latencies, [50.0, 99.0, 99.9]));
        figures.extend(percentiles("watches", &outcome.watch_latencies, [50.0, 99.0]));
        figures.extend(percentiles("lists of all pods", &outcome.list_latencies, [50.0]));
        Ok(Run { figures, writes: outcome.writes, payload_bytes: outcome.payload_bytes, cost })
    }
}

#[derive(Args)]
pub(crate) struct Puts {
    /// Puts per second.
    #[arg(long, default_value_t = 2_000, value_parser = positive::<u32>())]
    rate: u32,
    /// The bytes of a value. There are 100,000 keys of 8 bytes.
    #[arg(long, default_value_t = 512)]
    value_bytes: usize,
    /// Megabytes that are written first, so that the WAL has begun to reuse its files.
    #[arg(long, default_value_t = 0)]
    preload_mb: u32,
    /// How long the load runs before the measurement.
    #[arg(long, default_value = "3s", value_parser = duration)]
    settle: Duration,
}

impl Puts {
    pub(crate) async fn run(
        &self,
        arguments: &Arguments,
        cluster: &Cluster,
    ) -> Result<Run, String> {
        let connections = Connection::open_each(&cluster.addresses()).await?;
        fill::records(&connections, u64::from(self.preload_mb) * 250, 1_000, 4_000).await?;
        let load = PacedPuts { rate: self.rate, value_bytes: self.value_bytes, key_space: 100_000 };
        load.run(&connections, self.settle).await?;
        let puts = load.run(&connections, arguments.duration());
        let (outcome, cost) = cost::of(cluster, &arguments.sides.dir, puts).await?;
        let figures = percentiles("puts", &outcome.latencies, [50.0, 99.0]).to_vec();
        let writes = outcome.calls();
        Ok(Run { figures, writes, payload_bytes: writes * (8 + self.value_bytes as u64), cost })
    }
}

#[derive(Args)]
pub(crate) struct Idle {
    /// The time between the first election and the measurement.
    #[arg(long, default_value = "10s", value_parser = duration)]
    settle: Duration,
}

impl Idle {
    pub(crate) async fn run(
        &self,
        arguments: &Arguments,
        cluster: &Cluster,
    ) -> Result<Run, String> {
        sleep(self.settle).await;
        let wait = async {
            sleep(arguments.duration()).await;
            Ok(())
        };
        let ((), cost) = cost::of(cluster, &arguments.sides.dir, wait).await?;
        Ok(Run { figures: Vec::new(), writes: 0, payload_bytes: 0, cost })
    }
}
