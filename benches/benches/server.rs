//! Benchmarks gRPC puts to real `revd` processes on loopback.

use std::path::PathBuf;
use std::time::Duration;

use criterion::Criterion;
use revd_loadtest::interrupt;
use revd_loadtest::servers::cluster::Cluster;
use revd_loadtest::workloads::keys::{self, Load, Operation, Order};

use crate::Bench;
use crate::harness::{Durability, SERVER, WriteGroup, data_dir};

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[puts];

const PUT_BYTES: u64 = 8 + 256;

fn puts(c: &mut Criterion) {
    interrupt::handle_signals().expect("signal handlers");
    let description = "Server: gRPC puts of 264 B; each client waits for its response";
    let mut group = WriteGroup::new(c, "server/put", Durability::Synced, description);
    for (size, members) in [("1 member", 1), ("3 members", 3)] {
        for (name, connections, clients) in [("1 client", 1, 1), ("256 clients", 9, 256)] {
            let (mut round, load) = (0, Load::new(connections, clients, Duration::MAX));
            let start = || start(members).expect("a cluster");
            group.bench(&format!("{size}, {name}"), 1, PUT_BYTES, start, |cluster, total| {
                // A single client always uses the leader, so that runs are comparable.
                let mut addresses = cluster.addresses();
                addresses.rotate_left(cluster.leader().expect("a leader"));
                round += 1;
                let load = Load { total, order: Order::Scattered(round), ..load };
                keys::run(&addresses, Operation::Put, load).expect("puts").took
            });
        }
    }
}

/// Starts a cluster, and writes each key once.
fn start(members: usize) -> Result<Cluster, String> {
    let binary = PathBuf::from(std::env::var_os(SERVER).unwrap_or_default());
    let cluster = Cluster::start(&binary, &data_dir(), members)?;
    let load = Load::new(9, 256, Duration::from_secs(10));
    keys::run(&cluster.addresses(), Operation::Put, Load { total: load.key_space, ..load })?;
    Ok(cluster)
}
