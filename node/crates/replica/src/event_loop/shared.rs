//! The decisions that callers make on their own threads, without waking the event loop.

use std::sync::atomic::Ordering::{Acquire, Relaxed};
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::{Mutex, MutexGuard};
use revd_mvcc::Quota;
use revd_mvcc::store::Lease;

use super::{Calls, Config, Request, Responder};
use crate::lease::lessor::by_deadline;
use crate::planted::{Bug, planted};
use crate::v2::Moment;
use crate::{Leases, Now, RequestId};

/// How many leases are looked up while renewals wait for the lock.
const LOOKUP_LEASES_MAX: usize = 1024;

/// The state that the event loop keeps current for these decisions.
pub struct Shared<C: Calls> {
    /// The event loop expires leases, but any thread may renew them.
    pub leases: Mutex<Leases<Responder<C, Option<i64>>>>,
    pub(super) quota: AtomicU64,
    pub(super) quota_bytes: AtomicU64,
    pub(super) is_compacting: AtomicBool,
    /// Whether the policy for space rejects all writes that need any.
    pub(super) rejects_writes: AtomicBool,
    pub(super) is_single_member: AtomicBool,
    pub(super) revocations_from: AtomicU64,
    next_request: AtomicU64,
}

impl<C: Calls> Shared<C> {
    /// The state of a member that was opened with these leases. `random` must be drawn for this
    /// start; see [`Shared::next_request_id`].
    pub fn new(config: &Config, leases: Vec<(i64, Lease)>, random: u64) -> Self {
        Self {
            leases: Mutex::new(Leases::new(config.lessor, leases)),
            quota: AtomicU64::new(config.limits.quota.unwrap_or(Quota::UNLIMITED.bytes())),
            quota_bytes: AtomicU64::new(0),
            is_compacting: AtomicBool::new(false),
            rejects_writes: AtomicBool::new(false),
            is_single_member: AtomicBool::new(false),
            revocations_from: AtomicU64::new(0),
            next_request: AtomicU64::new(random),
        }
    }

    /// Returns the ID for a write.
    ///
    /// An entry does not name the member that proposed it, so its result goes to any call that
    /// waits with its ID. The IDs therefore count up from a random number. The 64 bits cannot hold
    /// a member ID beside a counter, and clocks and stored counters can be set back. Two counters
    /// that together issue n IDs meet with a probability of at most n / 2⁶⁴, even if one of them
    /// starts at a number that is not random, as in releases up to 0.1.4.
    pub fn next_request_id(&self) -> RequestId {
        match self.next_request.fetch_add(1, Relaxed) {
            // No call waits for an entry with this ID.
            0 => self.next_request_id(),
            id => RequestId(id),
        }
    }

    /// Replaces the random start of the request IDs, if such a bug is planted.
    pub(super) fn plant_request_ids(&self, member: u64, time: Moment) {
        let count = (time.0 / 1_000_000) << 8;
        if planted(Bug::RequestIdsAsInEtcd) {
            self.next_request.store((member << 48) | count, Relaxed);
        } else if planted(Bug::RequestIdsFromClock) {
            self.next_request.store(member.reverse_bits() ^ count, Relaxed);
        }
    }

    /// Whether a linearizable read needs no read index; see [`crate::consensus::single_member`].
    pub fn is_single_member(&self) -> bool {
        self.is_single_member.load(Acquire)
    }

    /// Renews a lease, and returns its TTL. On `None`, send [`Request::KeepAlive`].
    pub fn renew_at_once(&self, id: i64, now: Now) -> Option<i64> {
        // Do not block: a new leader with many leases holds this lock for a long time.
        let mut leases = self.leases.try_lock()?;
        if self.is_single_member() {
            leases.confirm_single_member(now);
        }
        leases.renew_at_once(id, now)
    }

    /// Sorts leases as [`Request::LeaseIds`] does, but lets renewals and the event loop continue.
    pub fn sort_by_deadline(&self, ids: &mut [i64]) {
        let deadlines = ids.chunks(LOOKUP_LEASES_MAX).flat_map(|batch| {
            let leases = self.leases.lock();
            let found = Vec::from_iter(batch.iter().map(|&id| (leases.lessor().deadline(id), id)));
            MutexGuard::unlock_fair(leases);
            found
        });
        ids.copy_from_slice(&by_deadline(deadlines));
    }

    /// The response to a revocation waits until this time; see [`crate::RevocationDelay`].
    pub fn revocations_from(&self) -> Now {
        Now(self.revocations_from.load(Relaxed))
    }

    pub(super) fn quota(&self) -> Quota {
        Quota::new(self.quota.load(Relaxed))
    }

    /// If a write of this cost is to be rejected at once for lack of space, returns the request
    /// that reports that. The event loop checks the other writes again.
    pub fn shortage(&self, cost: u64) -> Option<Request<C>> {
        // The write waits for a compaction that is running.
        let is_over_quota = !self.quota().admits(self.quota_bytes.load(Relaxed), cost)
            && !self.is_compacting.load(Relaxed);
        let is_rejected = cost > 0 && (is_over_quota || self.rejects_writes.load(Relaxed));
        is_rejected.then_some(Request::OutOfSpace { is_over_quota })
    }
}
