//! Counters of the connections with each other member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_raft::SnapshotOutcome;

use super::latency::Latency;
use super::{Event, Listener};
use crate::metric::{Family, Histogram, Value};

/// Most members that are counted. Further ones are not. Ids are never used again, so a process may
/// see more members in its life than a cluster ever has at one time.
const MEMBERS: usize = 1024;

/// The counters of all other members; cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct Traffic(Arc<Mutex<BTreeMap<u64, Arc<Link>>>>);

/// The counters of one other member.
#[derive(Debug, Default)]
pub(super) struct Link {
    sent_bytes: AtomicU64,
    received_bytes: AtomicU64,
    send_failures: AtomicU64,
    disconnections: AtomicU64,
    snapshots_sent: AtomicU64,
    snapshots_not_sent: AtomicU64,
    snapshots_begun: AtomicU64,
    snapshots_received: AtomicU64,
    snapshots_not_received: AtomicU64,
    /// How long the member takes to answer: 0.1 ms to 3.3 s.
    pub(super) round_trips: Histogram<100_000, 16>,
    latency: Mutex<Latency>,
    last_response: Mutex<Option<Instant>>,
    /// The member's revd version, once it has responded since it last connected.
    version: Mutex<Option<String>>,
    /// How long complete snapshots took to the member, and from it: 0.1 s to 51 s.
    sending: Histogram<100_000_000, 10>,
    receiving: Histogram<100_000_000, 10>,
}

/// The numbers of one other member at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkCounts {
    /// Bytes of messages that were sent to the member, or handed to the operating system for that.
    pub sent_bytes: u64,
    /// Bytes of messages that were received from the member.
    pub received_bytes: u64,
    /// Streams to the member that broke or could not be made, and messages that found their queue
    /// full.
    pub send_failures: u64,
    /// How often the last stream of the member has ended.
    pub disconnections: u64,
    /// Snapshots that the member has received completely.
    pub snapshots_sent: u64,
    /// Snapshots for the member that were given up.
    pub snapshots_not_sent: u64,
    /// Snapshots on their way to the member.
    pub snapshots_under_way: u64,
    /// Snapshots that were received completely from the member.
    pub snapshots_received: u64,
    /// Connections for a snapshot from the member that ended before the snapshot was complete.
    pub snapshots_not_received: u64,
}

impl Traffic {
    /// The counters of a member.
    pub(super) fn of(&self, member: u64) -> Arc<Link> {
        let mut all = self.0.lock();
        let is_full = all.len() >= MEMBERS;
        match all.get(&member) {
            Some(link) => Arc::clone(link),
            None if is_full => Arc::default(),
            None => Arc::clone(all.entry(member).or_default()),
        }
    }

    /// The numbers of a member.
    #[must_use]
    pub fn counts(&self, member: u64) -> LinkCounts {
        self.0.lock().get(&member).map(|link| link.counts()).unwrap_or_default()
    }

    /// How long a member takes to answer.
    #[must_use]
    pub fn latency(&self, member: u64) -> Latency {
        self.0.lock().get(&member).map(|link| *link.latency.lock()).unwrap_or_default()
    }

    /// The time since a member last responded to a round-trip probe, if it ever has.
    pub(crate) fn since_last_response(&self, member: u64) -> Option<Duration> {
        self.0.lock().get(&member)?.last_response.lock().map(|at| at.elapsed())
    }

    /// The revd version of a member, if it is known.
    pub(crate) fn version(&self, member: u64) -> Option<String> {
        self.0.lock().get(&member)?.version.lock().clone()
    }

    /// The durations of all members, for monitoring.
    pub(crate) fn families(&self) -> Vec<Family> {
        let links = self.0.lock();
        let rows = |label: &str, value: fn(&Link) -> Option<Value>| {
            let row = |(id, link): (&u64, &Arc<Link>)| {
                Some((format!("{label}=\"{id:x}\""), value(link)?))
            };
            links.iter().filter_map(row).collect()
        };
        vec![
            Family {
                name: "etcd_network_peer_round_trip_time_seconds",
                help: "How long other members take to answer.",
                rows: rows("To", |link| link.round_trips.seconds()),
            },
            Family {
                name: "etcd_network_snapshot_send_total_duration_seconds",
                help: "How long complete snapshots took to other members.",
                rows: rows("To", |link| link.sending.seconds()),
            },
            Family {
                name: "etcd_network_snapshot_receive_total_duration_seconds",
                help: "How long complete snapshots took from other members.",
                rows: rows("From", |link| link.receiving.seconds()),
            },
        ]
    }
}

impl Link {
    pub(super) fn answered(&self, took: Duration) {
        self.round_trips.record(took);
        self.latency.lock().record(took);
        *self.last_response.lock() = Some(Instant::now());
    }

    /// Returns whether this is news.
    pub(super) fn set_version(&self, version: &str) -> bool {
        self.version.lock().replace(version.to_owned()).as_deref() != Some(version)
    }

    pub(super) fn sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn not_sent(&self) {
        self.send_failures.fetch_add(1, Relaxed);
    }

    pub(super) fn disconnected(&self) {
        self.disconnections.fetch_add(1, Relaxed);
        // The member may come back upgraded.
        *self.version.lock() = None;
    }

    /// Counts a snapshot that begins now, and its outcome when `listener` is told.
    pub(super) fn sends_snapshot(self: Arc<Self>, listener: Listener) -> Listener {
        self.snapshots_begun.fetch_add(1, Relaxed);
        let begun = Instant::now();
        Arc::new(move |event| {
            if let Event::SnapshotSent { outcome, .. } = &event {
                if let SnapshotOutcome::Delivered(_) = outcome {
                    self.sending.record(begun.elapsed());
                    self.snapshots_sent.fetch_add(1, Relaxed);
                } else {
                    self.snapshots_not_sent.fetch_add(1, Relaxed);
                }
            }
            listener(event)
        })
    }

    /// Counts a snapshot that is being received. It has failed if `listener` was not told of it
    /// before the returned value is dropped.
    pub(super) fn receives_snapshot(self: Arc<Self>, listener: Listener) -> (Arrival, Listener) {
        let arrival = Arrival { link: Arc::clone(&self), before: self.counts().snapshots_received };
        let begun = Instant::now();
        let counted: Listener = Arc::new(move |event| {
            if let Event::Snapshot { .. } = &event {
                self.receiving.record(begun.elapsed());
                self.snapshots_received.fetch_add(1, Relaxed);
            }
            listener(event)
        });
        (arrival, counted)
    }

    fn counts(&self) -> LinkCounts {
        let load = |number: &AtomicU64| number.load(Relaxed);
        let (sent, not_sent) = (load(&self.snapshots_sent), load(&self.snapshots_not_sent));
        LinkCounts {
            sent_bytes: load(&self.sent_bytes),
            received_bytes: load(&self.received_bytes),
            send_failures: load(&self.send_failures),
            disconnections: load(&self.disconnections),
            snapshots_sent: sent,
            snapshots_not_sent: not_sent,
            snapshots_under_way: load(&self.snapshots_begun).saturating_sub(sent + not_sent),
            snapshots_received: load(&self.snapshots_received),
            snapshots_not_received: load(&self.snapshots_not_received),
        }
    }
}

/// A snapshot that is being received. A member sends one at a time.
pub(super) struct Arrival {
    link: Arc<Link>,
    before: u64,
}

impl Drop for Arrival {
    fn drop(&mut self) {
        if self.link.counts().snapshots_received == self.before {
            self.link.snapshots_not_received.fetch_add(1, Relaxed);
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
        let listener = traffic.of(7).sends_snapshot(Arc::new(|_| true));
        assert_eq!(traffic.counts(7).snapshots_under_way, 1);
        listener(Event::Unreachable(NodeId(7)));
        listener(Event::SnapshotSent { to: NodeId(7), outcome: SnapshotOutcome::Failed });
        let expected = LinkCounts { snapshots_not_sent: 1, ..LinkCounts::default() };
        assert_eq!(traffic.counts(7), expected);
        let (arrival, _) = traffic.of(8).receives_snapshot(Arc::new(|_| true));
        drop(arrival);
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
    fn members_past_the_bound_are_not_counted() {
        let traffic = Traffic::default();
        for member in 0..=MEMBERS as u64 {
            traffic.of(member).sent(3);
        }
        assert_eq!(traffic.counts(0).sent_bytes, 3);
        assert_eq!(traffic.counts(MEMBERS as u64), LinkCounts::default());
    }
}
