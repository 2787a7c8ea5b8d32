//! Per-peer network metrics: bytes, failures, snapshots and round-trip times.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_raft::SnapshotOutcome;

use super::latency::Latency;
use super::{EventHandler, PeerEvent};
use crate::metric::{Family, Histogram, Value};

/// The maximum number of tracked peers. Member IDs are never reused, so a long-running process may
/// see more peers than its cluster ever has at once.
const MEMBERS_MAX: usize = 1024;

/// The metrics of all peers. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Traffic(Arc<Mutex<BTreeMap<u64, Arc<PeerStats>>>>);

/// The metrics of one peer.
#[derive(Debug, Default)]
pub(super) struct PeerStats {
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    send_failures: AtomicU64,
    disconnections: AtomicU64,
    snapshots_sent: AtomicU64,
    snapshots_not_sent: AtomicU64,
    snapshots_started: AtomicU64,
    snapshots_received: AtomicU64,
    snapshots_not_received: AtomicU64,
    /// Round-trip times, with buckets from 0.1 ms to 3.3 s.
    pub(super) round_trips: Histogram<100_000, 16>,
    latency: Mutex<Latency>,
    last_response: Mutex<Option<Instant>>,
    /// The peer's revd version, if it has reported one since it last connected.
    version: Mutex<Option<String>>,
    /// The durations of completed snapshot transfers, with buckets from 0.1 s to 51 s.
    send_durations: Histogram<100_000_000, 10>,
    receive_durations: Histogram<100_000_000, 10>,
}

/// A point-in-time copy of one peer's counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounts {
    /// Message bytes sent to the peer, including those still buffered by the operating system.
    pub sent_bytes: u64,
    /// Message bytes received from the peer.
    pub received_bytes: u64,
    /// Outgoing streams that broke or could not be established, plus messages dropped because their
    /// queue was full.
    pub send_failures: u64,
    /// How many times the last stream from the peer has closed.
    pub disconnections: u64,
    /// Snapshots delivered to the peer.
    pub snapshots_sent: u64,
    /// Snapshots to the peer that failed or were cancelled.
    pub snapshots_not_sent: u64,
    /// Snapshots that are being sent to the peer.
    pub snapshots_under_way: u64,
    /// Snapshots received completely from the peer.
    pub snapshots_received: u64,
    /// Snapshot connections from the peer that closed before the snapshot was complete.
    pub snapshots_not_received: u64,
}

impl Traffic {
    /// Returns a peer's metrics, creating them if necessary.
    pub(super) fn of(&self, member: u64) -> Arc<PeerStats> {
        let mut all = self.0.lock();
        let is_full = all.len() >= MEMBERS_MAX;
        match all.get(&member) {
            Some(stats) => Arc::clone(stats),
            None if is_full => Arc::default(),
            None => Arc::clone(all.entry(member).or_default()),
        }
    }

    pub(super) fn retain(&self, keep: impl Fn(u64) -> bool) {
        self.0.lock().retain(|member, _| keep(*member));
    }

    /// Returns a peer's counters.
    #[must_use]
    pub fn counts(&self, member: u64) -> LinkCounts {
        self.0.lock().get(&member).map(|stats| stats.counts()).unwrap_or_default()
    }

    /// Returns a peer's round-trip time statistics.
    #[must_use]
    pub fn latency(&self, member: u64) -> Latency {
        self.0.lock().get(&member).map(|stats| *stats.latency.lock()).unwrap_or_default()
    }

    /// Returns the time since a peer last responded to a probe, if it ever has.
    pub(crate) fn since_last_response(&self, member: u64) -> Option<Duration> {
        self.0.lock().get(&member)?.last_response.lock().map(|at| at.elapsed())
    }

    /// Returns a peer's revd version, if it is known.
    pub(crate) fn version(&self, member: u64) -> Option<String> {
        self.0.lock().get(&member)?.version.lock().clone()
    }

    /// Returns the histograms of all peers.
    pub(crate) fn families(&self) -> Vec<Family> {
        let peers = self.0.lock();
        let rows = |label: &str, value: fn(&PeerStats) -> Option<Value>| {
            let row = |(id, stats): (&u64, &Arc<PeerStats>)| {
                Some((format!("{label}=\"{id:x}\""), value(stats)?))
            };
            peers.iter().filter_map(row).collect()
        };
        vec![
            Family {
                name: "etcd_network_peer_round_trip_time_seconds",
                help: "Round-trip time to peers.",
                rows: rows("To", |stats| stats.round_trips.seconds()),
            },
            Family {
                name: "etcd_network_snapshot_send_total_duration_seconds",
                help: "Duration of completed snapshot transfers to peers.",
                rows: rows("To", |stats| stats.send_durations.seconds()),
            },
            Family {
                name: "etcd_network_snapshot_receive_total_duration_seconds",
                help: "Duration of completed snapshot transfers from peers.",
                rows: rows("From", |stats| stats.receive_durations.seconds()),
            },
        ]
    }
}

impl PeerStats {
    pub(super) fn record_round_trip(&self, took: Duration) {
        self.round_trips.record(took);
        self.latency.lock().record(took);
        *self.last_response.lock() = Some(Instant::now());
    }

    /// Records the peer's version. Returns whether it has changed.
    pub(super) fn set_version(&self, version: &str) -> bool {
        self.version.lock().replace(version.to_owned()).as_deref() != Some(version)
    }

    pub(super) fn sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn record_send_failure(&self) {
        self.send_failures.fetch_add(1, Relaxed);
    }

    pub(super) fn disconnected(&self) {
        self.disconnections.fetch_add(1, Relaxed);
        // The peer may reconnect with a different version.
        *self.version.lock() = None;
    }

    /// Counts the start of an outgoing snapshot, and wraps `listener` to count its outcome.
    pub(super) fn track_outgoing_snapshot(self: Arc<Self>, listener: EventHandler) -> EventHandler {
        self.snapshots_started.fetch_add(1, Relaxed);
        let start = Instant::now();
        Arc::new(move |event| {
            if let PeerEvent::SnapshotSent { outcome, .. } = &event {
                if let SnapshotOutcome::Delivered(_) = outcome {
                    self.send_durations.record(start.elapsed());
                    self.snapshots_sent.fetch_add(1, Relaxed);
                } else {
                    self.snapshots_not_sent.fetch_add(1, Relaxed);
                }
            }
            listener(event)
        })
    }

    /// Wraps `listener` to count an incoming snapshot. The snapshot counts as failed if the guard
    /// is dropped before the listener has seen it.
    pub(super) fn track_incoming_snapshot(
        self: Arc<Self>,
        listener: EventHandler,
    ) -> (IncomingSnapshotGuard, EventHandler) {
        let guard = IncomingSnapshotGuard {
            stats: Arc::clone(&self),
            before: self.counts().snapshots_received,
        };
        let start = Instant::now();
        let counted: EventHandler = Arc::new(move |event| {
            if let PeerEvent::Snapshot { .. } = &event {
                self.receive_durations.record(start.elapsed());
                self.snapshots_received.fetch_add(1, Relaxed);
            }
            listener(event)
        });
        (guard, counted)
    }

    fn counts(&self) -> LinkCounts {
        let load = |number: &AtomicU64| number.load(Relaxed);
        let (sent, failed) = (load(&self.snapshots_sent), load(&self.snapshots_not_sent));
        LinkCounts {
            sent_bytes: load(&self.sent_bytes),
            received_bytes: load(&self.received_bytes),
            send_failures: load(&self.send_failures),
            disconnections: load(&self.disconnections),
            snapshots_sent: sent,
            snapshots_not_sent: failed,
            snapshots_under_way: load(&self.snapshots_started).saturating_sub(sent + failed),
            snapshots_received: load(&self.snapshots_received),
            snapshots_not_received: load(&self.snapshots_not_received),
        }
    }
}

/// Counts an incoming snapshot as failed unless it completes. A peer sends only one at a time.
pub(super) struct IncomingSnapshotGuard {
    stats: Arc<PeerStats>,
    before: u64,
}

impl Drop for IncomingSnapshotGuard {
    fn drop(&mut self) {
        if self.stats.counts().snapshots_received == self.before {
            self.stats.snapshots_not_received.fetch_add(1, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use revd_raft::NodeId;

    #[test]
    fn snapshots_are_counted_by_their_outcome() {
        let traffic = Traffic::default();
        let listener = traffic.of(7).track_outgoing_snapshot(Arc::new(|_| true));
        assert_eq!(traffic.counts(7).snapshots_under_way, 1);
        listener(PeerEvent::Unreachable(NodeId(7)));
        listener(PeerEvent::SnapshotSent { to: NodeId(7), outcome: SnapshotOutcome::Failed });
        let expected = LinkCounts { snapshots_not_sent: 1, ..LinkCounts::default() };
        assert_eq!(traffic.counts(7), expected);
        let (guard, _) = traffic.of(8).track_incoming_snapshot(Arc::new(|_| true));
        drop(guard);
        assert_eq!(traffic.counts(8).snapshots_not_received, 1);
    }

    #[test]
    fn each_member_has_its_own_round_trips() {
        let traffic = Traffic::default();
        traffic.of(0xa).sent(3);
        traffic.of(0xb).round_trips.record(std::time::Duration::from_millis(1));
        let families = traffic.families();
        let [(labels, Value::Histogram(times))] = &families[0].rows[..] else {
            panic!("{families:?}");
        };
        assert_eq!((labels.as_str(), times.sum, times.counts[4]), ("To=\"b\"", 0.001, 1));
        assert!(families[1..].iter().all(|family| family.rows.is_empty()));
    }

    #[test]
    fn members_beyond_the_limit_are_not_tracked() {
        let traffic = Traffic::default();
        for member in 0..=MEMBERS_MAX as u64 {
            traffic.of(member).sent(3);
        }
        assert_eq!(traffic.counts(0).sent_bytes, 3);
        assert_eq!(traffic.counts(MEMBERS_MAX as u64), LinkCounts::default());
    }
}
