//! The loads of the subcommands `kube`, `puts` and `idle`.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use benches::client::Connection;
use benches::cluster::Cluster;
use benches::comparison::Figure;
use benches::kube::{ControlPlane, Workload};
use benches::open_loop::{self, OpenLoop};
use benches::statistics::Latencies;
use clap::{Args, value_parser};
use tokio::time::{sleep, timeout};

use crate::cost::{self, Run};
use crate::{Arguments, duration, milliseconds};

/// The timeout for responses after the last put.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(crate) struct Kube {
    /// The number of Kubernetes nodes. 1,000 nodes cause 145 writes per second.
    #[arg(long, default_value_t = 5_000, value_parser = value_parser!(u32).range(1..))]
    nodes: u32,
    /// The number of pods of 4 KiB that are created for each node before the measurement.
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
        let figures = vec![
            Figure::sum("failed calls, all rounds", outcome.failed_calls),
            Figure::sum("missing events, all rounds", outcome.missing_events),
            percentile("write p50, ms", &outcome.write_latencies, 0.5),
            percentile("write p99, ms", &outcome.write_latencies, 0.99),
            percentile("write p99.9, ms", &outcome.write_latencies, 0.999),
            percentile("watch p50, ms", &outcome.watch_latencies, 0.5),
            percentile("watch p99, ms", &outcome.watch_latencies, 0.99),
            percentile("list of all pods p50, ms", &outcome.list_latencies, 0.5),
        ];
        Ok(Run { figures, writes: outcome.writes, payload_bytes: outcome.payload_bytes, cost })
    }
}

#[derive(Args)]
pub(crate) struct Puts {
    /// Puts per second.
    #[arg(long, default_value_t = 2_000, value_parser = value_parser!(u32).range(1..))]
    rate: u32,
    /// The bytes of a value. There are 100,000 keys of 8 bytes.
    #[arg(long, default_value_t = 512)]
    value_bytes: usize,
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
        self.put_for(&connections, self.settle).await?;
        let puts = self.put_for(&connections, arguments.duration());
        let (latencies, cost) = cost::of(cluster, &arguments.sides.dir, puts).await?;
        let figures = vec![
            percentile("put p50, ms", &latencies, 0.5),
            percentile("put p99, ms", &latencies, 0.99),
        ];
        let writes = latencies.count();
        Ok(Run { figures, writes, payload_bytes: writes * (8 + self.value_bytes as u64), cost })
    }

    async fn put_for(
        &self,
        connections: &[Connection],
        duration: Duration,
    ) -> Result<Latencies, String> {
        let load = OpenLoop { rate: self.rate, value_bytes: self.value_bytes, key_space: 100_000 };
        let is_over = Rc::new(Cell::new(false));
        let puts = open_loop::puts(connections, load, Rc::clone(&is_over));
        tokio::task::spawn_local(async move {
            sleep(duration).await;
            is_over.set(true);
        });
        let result = timeout(duration + DRAIN_TIMEOUT, puts).await;
        result.map_err(|_| format!("a put had no response within {DRAIN_TIMEOUT:?}"))?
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

fn percentile(name: &'static str, latencies: &Latencies, share: f64) -> Figure {
    // If no call has completed, zero would look like the best result.
    let latency = (latencies.count() > 0).then(|| latencies.percentile(share));
    Figure::median(name, latency.map_or(f64::INFINITY, milliseconds))
}
