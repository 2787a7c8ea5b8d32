//! The proxy's own Prometheus metrics, served at `/proxy/metrics`.

use std::fmt::Write as _;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

/// A gauge or counter.
#[derive(Debug, Default)]
pub(super) struct Metric(AtomicUsize);

impl Metric {
    pub(super) fn set(&self, value: usize) {
        self.0.store(value, Relaxed);
    }

    pub(super) fn add(&self, amount: usize) {
        self.0.fetch_add(amount, Relaxed);
    }

    pub(super) fn sub(&self, amount: usize) {
        self.0.fetch_sub(amount, Relaxed);
    }

    pub(super) fn raise(&self, value: usize) {
        // Threads rarely have to write, and so keep the value in their caches.
        if value > self.get() {
            self.0.fetch_max(value, Relaxed);
        }
    }

    fn get(&self) -> usize {
        self.0.load(Relaxed)
    }
}

#[derive(Debug, Default)]
pub(super) struct Metrics {
    /// Open client connections.
    pub(super) clients: Metric,
    /// Client watchers, and the server watches that they share.
    pub(super) watches: Metric,
    pub(super) broadcasts: Metric,
    /// Event deliveries saved by coalescing: each event counts once per additional watcher.
    pub(super) shared_events: Metric,
    /// Lease renewals requested from the proxy, and those that it sent to the servers.
    pub(super) renewals: Metric,
    pub(super) sent_renewals: Metric,
    /// The most units of work in one poll of a client's connection.
    pub(super) longest_turn: Metric,
}

impl Metrics {
    /// Renders the metrics in the Prometheus text format. The first five have etcd's names. The
    /// proxy has no cache, so the cache metrics are always 0.
    pub(super) fn exposition(&self) -> String {
        let gauge = "gauge";
        let counter = "counter";
        let rows = [
            ("etcd_grpc_proxy_cache_hits_total", gauge, "Always 0: nothing is cached.", 0),
            ("etcd_grpc_proxy_cache_keys_total", gauge, "Always 0: nothing is cached.", 0),
            ("etcd_grpc_proxy_cache_misses_total", gauge, "Always 0: nothing is cached.", 0),
            (
                "etcd_grpc_proxy_watchers_coalescing_total",
                gauge,
                "Total number of current watchers coalescing",
                self.watches.get(),
            ),
            (
                "etcd_grpc_proxy_events_coalescing_total",
                counter,
                "Total number of events coalescing",
                self.shared_events.get(),
            ),
            ("revd_proxy_clients", gauge, "Open client connections.", self.clients.get()),
            (
                "revd_proxy_server_watches",
                gauge,
                "Watches open on the servers, shared by all client watchers.",
                self.broadcasts.get(),
            ),
            (
                "revd_proxy_renewals_total",
                counter,
                "Lease renewals requested by clients.",
                self.renewals.get(),
            ),
            (
                "revd_proxy_server_renewals_total",
                counter,
                "Lease renewals sent to the servers.",
                self.sent_renewals.get(),
            ),
            (
                "revd_proxy_longest_turn_work_units",
                gauge,
                "The most work that one client connection has done without yielding its thread.",
                self.longest_turn.get(),
            ),
            (
                "process_resident_memory_bytes",
                gauge,
                "Resident memory size in bytes.",
                resident_memory(),
            ),
        ];
        let mut text = String::new();
        for (name, kind, help, value) in rows {
            writeln!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}")
                .expect("writing to a String cannot fail");
        }
        text
    }
}

/// The resident set size in bytes, or 0 if the system does not report it.
fn resident_memory() -> usize {
    let monitoring = revd_net::system::kernel_file("/proc/self/statm");
    let monitoring =
        monitoring.split(' ').nth(1).and_then(|monitoring| monitoring.parse::<usize>().ok());
    monitoring.unwrap_or(0) * rustix::param::page_size()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: /proc")]
    fn metrics_are_rendered_with_their_current_values() {
        let metrics = Metrics::default();
        metrics.watches.add(3);
        metrics.watches.sub(1);
        let text = metrics.exposition();
        assert!(text.contains("\netcd_grpc_proxy_watchers_coalescing_total 2\n"), "{text}");
        assert!(!text.contains("process_resident_memory_bytes 0"), "{text}");
    }
}
