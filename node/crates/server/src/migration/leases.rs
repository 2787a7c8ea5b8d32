//! After the cutover of a live migration, keeps each lease alive in this cluster for as long as it
//! is alive in the source cluster.
//!
//! The source still acknowledges lease renewals from clients that have not switched to this
//! cluster. If such a lease expired here, this cluster could give a lock to another client while
//! the first client believes that it still holds the lock.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::{Duration, Instant};

use super::source::{Source, SourceLease};
use super::{Migration, POLL_INTERVAL};

/// How many leases are checked at a time.
const BATCH_LEASES_MAX: usize = 128;

/// How long a batch waits for the source. The shortest leases have about 1 s left by then.
const BATCH_TIMEOUT: Duration = Duration::from_millis(500);

/// The source may have run for this long after it last responded to a probe.
const PROBE_GAP: Duration = Duration::from_secs(5);

const CHECK_INTERVAL_MIN: Duration = Duration::from_millis(200);

/// Keeps deadlines from overflowing.
const CHECK_INTERVAL_MAX: Duration = Duration::from_secs(3_600);

/// When a lease is checked next, when it was checked last, and its id.
type Check = Reverse<(Instant, Instant, i64)>;

/// The next check of a lease that has this many seconds left here.
fn next_check(id: i64, seconds: i64, now: Instant) -> Check {
    let half = Duration::from_secs(seconds.unsigned_abs()) / 2;
    Reverse((now + half.clamp(CHECK_INTERVAL_MIN, CHECK_INTERVAL_MAX), now, id))
}

impl Migration {
    /// Never returns.
    pub(super) async fn keep_source_leases(&self, source: &Source) {
        loop {
            let now = Instant::now();
            match self.term().filter(|_| self.may_have_run_since(now)) {
                Some(term) => self.keep_leases_in(term, source).await,
                None => tokio::time::sleep(5 * POLL_INTERVAL).await,
            }
        }
    }

    /// Whether the source may have acknowledged a renewal after an instant.
    fn may_have_run_since(&self, since: Instant) -> bool {
        let header = self.0.monitor.lock().header;
        header.is_some_and(|(at, header)| {
            at + PROBE_GAP > since && self.check_cluster_id(header.cluster_id).is_ok()
        })
    }

    /// Returns when the term has ended.
    async fn keep_leases_in(&self, term: u64, source: &Source) {
        let (view, now) = (self.0.member.view(), Instant::now());
        // A new leader starts each lease with its TTL, or with what a checkpoint has left of it.
        let first_check = |id: revd_mvcc::LeaseId| {
            let lease = view.lease(id)?;
            let seconds = if lease.remaining > 0 { lease.remaining } else { lease.ttl };
            Some(next_check(id.0, seconds, now))
        };
        let mut checks: BinaryHeap<_> =
            view.lease_ids().into_iter().filter_map(first_check).collect();
        while self.term() == Some(term) {
            let (now, mut due) = (Instant::now(), Vec::new());
            while due.len() < BATCH_LEASES_MAX
                && let Some(&Reverse((at, last, id))) = checks.peek()
                && at <= now
            {
                checks.pop();
                due.push((last, id));
            }
            if due.is_empty() {
                tokio::time::sleep(5 * POLL_INTERVAL).await;
                continue;
            }
            let mut found = None;
            if self.may_have_run_since(now) {
                let request = source.leases(due.iter().map(|(_, id)| *id).collect());
                found =
                    tokio::time::timeout(BATCH_TIMEOUT, request).await.ok().and_then(Result::ok);
            }
            let mut batch = Vec::new();
            for (n, (last, id)) in due.into_iter().enumerate() {
                batch.push(self.keep(id, last, found.as_ref().map(|found| found[n])));
            }
            checks.extend(futures_util::future::join_all(batch).await.into_iter().flatten());
        }
    }

    /// Renews a lease here if it may outlive its local deadline at the source. `there` is `None` if
    /// the source did not respond. Returns the next check, unless the lease has expired or was
    /// revoked in either cluster.
    async fn keep(
        &self,
        id: i64,
        last: Instant,
        there: Option<Option<SourceLease>>,
    ) -> Option<Check> {
        let (member, now) = (&self.0.member, Instant::now());
        let remaining_there = match there {
            Some(lease) => lease.filter(|lease| lease.remaining >= 0)?.remaining,
            // A client may have renewed it just before the source stopped responding.
            None if self.may_have_run_since(last) => i64::MAX,
            None => i64::MIN,
        };
        let retry = Some(Reverse((now + CHECK_INTERVAL_MIN, last, id)));
        let Ok(here) = member.remaining_here(id).await else { return retry };
        let (mut seconds, _) = here?;
        // Both TTLs are rounded down.
        if seconds <= remaining_there.saturating_add(1) {
            let Ok(renewed) = member.renew_here(id).await else { return retry };
            seconds = renewed?;
        }
        Some(next_check(id, seconds, now))
    }
}
