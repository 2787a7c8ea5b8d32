//! Statistics for the v2 API's `/v2/stats` endpoints.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use revd_raft::{RaftMessage, Rpc};
use revd_replica::v2::Moment;

use super::{Handle, moment};
use crate::metric::Counter;

/// The Raft statistics that only the v2 API reports.
#[derive(Debug, Default)]
pub struct Statistics {
    /// The number of append messages received.
    pub appends_received: Counter,
    /// The number of append messages sent.
    pub appends_sent: Counter,
    leader_since: AtomicU64,
}

impl Statistics {
    pub(crate) fn received(&self, message: &RaftMessage) {
        self.appends_received.add(u64::from(is_append(message)));
    }

    pub(crate) fn sent(&self, messages: &[RaftMessage]) {
        if !messages.is_empty() {
            let appends = messages.iter().filter(|message| is_append(message));
            self.appends_sent.add(appends.count() as u64);
        }
    }

    pub(crate) fn record_leader_change(&self) {
        self.leader_since.store(moment().0, Relaxed);
    }

    /// Returns when this member first saw the current leader.
    #[must_use]
    pub fn leader_since(&self) -> Moment {
        Moment(self.leader_since.load(Relaxed))
    }
}

const fn is_append(message: &RaftMessage) -> bool {
    matches!(message.body, Rpc::Append { .. })
}

impl Handle {
    /// Returns the statistics for the v2 API.
    #[must_use]
    pub fn statistics(&self) -> &Statistics {
        &self.shared.statistics
    }

    /// Returns the wall-clock time at which the member started.
    #[must_use]
    pub fn opened_at(&self) -> Moment {
        let age = u64::try_from(self.shared.opened_at.elapsed().as_nanos()).unwrap_or(u64::MAX);
        Moment(moment().0.saturating_sub(age))
    }
}
