//! Finds the leader, for requests that any member accepts but only the leader can serve.

use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use super::Handle;
use super::timeout::timeout;
use crate::error::CallError;

/// The delay between two attempts to find or reach the leader. etcd uses the same value.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The location of the leader.
#[derive(Clone, Debug)]
pub enum Leader {
    /// This member is the leader.
    Here,
    /// Another member is the leader, reachable at these URLs.
    At(Vec<String>),
}

/// The state of a retry loop that looks for the leader. It expires after the request timeout.
#[derive(Debug)]
pub struct Search {
    deadline: Instant,
    is_retry: bool,
}

impl Handle {
    /// Returns whether a leader has been known at any time since this member started.
    pub fn has_had_leader(&self) -> bool {
        self.shared.has_had_leader.load(Relaxed)
    }

    /// Returns for how long no leader has been known, or `None` if there is one.
    pub fn time_without_leader(&self) -> Option<Duration> {
        self.shared.cluster.read().leaderless_since.map(|since| since.elapsed())
    }

    /// Fails fast if no leader has been seen since startup and a request timeout has already
    /// passed. The other members are most likely down, so waiting would not help.
    pub(super) fn check_leader_seen(&self) -> Result<(), CallError> {
        if self.has_had_leader() || self.shared.opened_at.elapsed() < self.request_timeout() {
            return Ok(());
        }
        Err(self.no_leader())
    }

    /// Returns the leader, if one is known.
    pub fn leader(&self) -> Option<Leader> {
        let status = self.status();
        if status.leader == status.member_id {
            return Some(Leader::Here);
        }
        let routes = self.routes().to(status.leader);
        (!routes.is_empty()).then_some(Leader::At(routes))
    }

    /// Resolves once the member at `urls` is no longer known as the leader.
    pub(super) async fn leader_left(&self, urls: &[String]) {
        loop {
            timeout(RETRY_DELAY, std::future::pending::<()>()).await;
            if !matches!(self.leader(), Some(Leader::At(current)) if current == urls) {
                return;
            }
        }
    }

    /// Starts a search for the leader.
    pub fn search(&self) -> Search {
        Search { deadline: Instant::now() + self.request_timeout(), is_retry: false }
    }
}

impl Search {
    pub(super) fn remaining(&self) -> Duration {
        self.deadline.saturating_duration_since(Instant::now())
    }

    /// Returns the presumed leader. Call this again if that member was unreachable or was not the
    /// leader. Every call except the first sleeps for 50 ms before it checks.
    ///
    /// # Errors
    /// Once the search has expired: [`CallError::Timeout`], or [`CallError::NoLeader`] if no leader
    /// is known.
    pub async fn next(&mut self, handle: &Handle) -> Result<Leader, CallError> {
        loop {
            handle.check_leader_seen()?;
            if self.is_retry {
                if Instant::now() >= self.deadline {
                    let has_leader = handle.leader().is_some();
                    return Err(if has_leader { CallError::Timeout } else { CallError::NoLeader });
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            self.is_retry = true;
            if let Some(leader) = handle.leader() {
                return Ok(leader);
            }
        }
    }
}
