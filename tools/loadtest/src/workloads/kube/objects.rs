//! The keys and values of the simulated Kubernetes objects.

use std::cell::Cell;
use std::time::{Duration, Instant};

use bytes::Bytes;

pub(super) const NODE_LEASE_BYTES: usize = 480;
const POD_BYTES_MIN: usize = 4 << 10;
const POD_BYTES_MAX: usize = 12 << 10;
pub(super) const EVENT_BYTES: usize = 700;

/// The resources that the load writes.
pub(super) const RESOURCES: [&str; 3] = ["pods", "leases", "events"];

const NAMESPACES: usize = 200;

pub(super) fn node_lease_key(node: usize) -> Bytes {
    format!("/registry/leases/kube-node-lease/node-{node:06}").into()
}

pub(super) fn pod_key(pod: usize) -> Bytes {
    // Generated pod names are unordered. An odd factor permutes the numbers without collisions.
    let suffix = (pod as u32).wrapping_mul(0x9e37_79b1);
    format!("/registry/pods/team-{:03}/web-{suffix:08x}", pod % NAMESPACES).into()
}

/// The sizes of pods are spread evenly, and do not follow the order of their keys.
pub(super) fn pod_bytes(pod: usize) -> usize {
    POD_BYTES_MIN + pod * 5_063 % (POD_BYTES_MAX - POD_BYTES_MIN + 1)
}

pub(super) fn event_key(event: usize) -> Bytes {
    format!("/registry/events/team-{:03}/event-{event}", event % NAMESPACES).into()
}

/// The `key` and `range_end` that select all objects of a resource.
pub(super) fn range_of(resource: &str) -> (Bytes, Bytes) {
    (format!("/registry/{resource}/").into(), format!("/registry/{resource}0").into())
}

/// Generates values. Each starts with its creation time, from which a watcher computes its latency.
/// Only 8 of every 32 bytes differ between values, so that they are compressible like real objects.
pub(super) struct Values {
    template: Vec<u8>,
    rng: Cell<u64>,
    epoch: Instant,
}

impl Values {
    pub(super) fn new() -> Self {
        let letters =
            crate::workloads::keys::incompressible(182).into_iter().map(|byte| b'a' + byte % 26);
        let template =
            letters.collect::<Vec<u8>>().into_iter().cycle().take(POD_BYTES_MAX).collect();
        Self { template, rng: Cell::new(0x1319_8a2e_0370_7344), epoch: Instant::now() }
    }

    pub(super) fn generate(&self, bytes: usize) -> Bytes {
        let (mut value, mut rng) = (self.template[..bytes].to_vec(), self.rng.get());
        let (time, body) = value.split_at_mut(8);
        for chunk in body.as_chunks_mut::<32>().0 {
            rng ^= rng << 13;
            rng ^= rng >> 7;
            rng ^= rng << 17;
            chunk[..8].copy_from_slice(&rng.to_le_bytes());
        }
        self.rng.set(rng);
        time.copy_from_slice(&(self.epoch.elapsed().as_nanos() as u64).to_le_bytes());
        value.into()
    }

    /// The time since a value was generated.
    pub(super) fn age(&self, value: &[u8]) -> Option<Duration> {
        let created = Duration::from_nanos(u64::from_le_bytes(*value.first_chunk()?));
        self.epoch.elapsed().checked_sub(created)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_differ_in_a_quarter_of_their_bytes_and_have_an_age() {
        let (values, start) = (Values::new(), Instant::now());
        let (first, second) = (values.generate(4_096), values.generate(4_096));
        let different = first.iter().zip(&second).filter(|(a, b)| a != b).count();
        assert!((990..=1_024).contains(&different), "{different}");
        assert!(values.age(&first).is_some_and(|age| age <= start.elapsed()));
        assert_eq!(values.age(&[]), None);
    }

    #[test]
    fn pods_have_all_sizes_from_4_to_12_kib() {
        let mut counts = [0; 8];
        (0..800).for_each(|pod| counts[(pod_bytes(pod) - POD_BYTES_MIN).min(8_191) >> 10] += 1);
        assert!(counts.iter().all(|count| (90..=110).contains(count)), "{counts:?}");
    }

    #[test]
    fn each_key_is_in_the_range_of_its_resource() {
        let keys = [pod_key(7), node_lease_key(7), event_key(7)];
        for ((start, end), key) in RESOURCES.map(range_of).into_iter().zip(keys) {
            assert!((start..end).contains(&key), "{key:?}");
        }
    }
}
