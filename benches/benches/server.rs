//! Benchmarks gRPC puts to a real server on loopback, with 1 client and with 256.
//!
//! The server is the `revd` binary in the build directory; `cargo build --release` builds it.

use std::path::Path;
use std::time::Duration;

use benches::load::{self, Load, Order};
use benches::process::{Server, is_in_memory};
use criterion::{Criterion, Throughput};

use crate::Bench;
use crate::write_group::WriteGroup;

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[puts];

fn puts(c: &mut Criterion) {
    let base = Path::new(env!("CARGO_TARGET_TMPDIR"));
    assert!(!is_in_memory(base), "{} is in memory, where syncs are free", base.display());
    let binary = base.with_file_name("release").join("revd");
    if !binary.exists() {
        println!("Skipped: {} does not exist. Run: cargo build --release", binary.display());
        return;
    }
    let server = Server::start(&binary, base).expect("the server starts");
    // The initial preallocation must not count as writes of the first benchmark.
    std::thread::sleep(Duration::from_secs(2));
    let mut group = WriteGroup::new(c, "server/put");
    group.process = server.id();
    group.criterion.sample_size(10).measurement_time(Duration::from_secs(10));
    group.criterion.throughput(Throughput::Elements(1));
    for (connections, clients) in [(1, 1), (8, 256)] {
        group.bench(Some("clients"), clients, |b, payload| {
            b.iter_custom(|iterations| {
                let load = Load {
                    connections,
                    clients,
                    value_bytes: 256,
                    key_space: 100_000,
                    order: Order::InTurn,
                    duration: Duration::from_secs(60),
                    // Each client needs a few calls, even if criterion requests fewer iterations.
                    total: iterations.max(clients as u64 * 10),
                };
                let outcome = load::puts(&server.address, load).expect("the puts succeed");
                payload.add(outcome.calls * (8 + load.value_bytes as u64));
                outcome.took.mul_f64(iterations as f64 / outcome.calls as f64)
            });
        });
    }
}
