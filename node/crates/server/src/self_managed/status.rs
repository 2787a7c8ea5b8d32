//! What a self-managed process waits for, as shown in its log, in `/readyz` and in its metrics.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use revd_member::metric::{Metric, Value};
use revd_replica::self_managed::Reason;

/// A reason is logged only once it has lasted this long, because most end with the next round.
const LOG_DELAY: Duration = Duration::from_millis(900);

/// How often an unchanged reason is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The current reason, and when to log it. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub(crate) struct MembershipStatus(Arc<Mutex<Option<(Reason, Instant)>>>);

impl MembershipStatus {
    pub(super) fn set(&self, reason: Option<Reason>) {
        let (mut current, now) = (self.0.lock(), Instant::now());
        let unchanged = current.take().filter(|(before, _)| Some(before) == reason.as_ref());
        *current = unchanged.or(reason.map(|reason| (reason, now + LOG_DELAY)));
        let Some((reason, due)) = current.as_mut().filter(|(_, due)| *due <= now) else { return };
        *due = now + LOG_INTERVAL;
        match reason.needs_operator {
            true => tracing::warn!(reason = reason.text, "self-managed membership is blocked"),
            false => tracing::info!(reason = reason.text, "self-managed membership is waiting"),
        }
    }

    pub(crate) fn reason(&self) -> Option<Reason> {
        self.0.lock().as_ref().map(|(reason, _)| reason.clone())
    }

    pub(crate) fn metric(&self) -> Metric {
        Metric {
            name: "revd_membership_blocked",
            help: "Whether self-managed membership needs an operator; /readyz?verbose says why.",
            value: Value::Gauge(self.reason().is_some_and(|it| it.needs_operator).into()),
        }
    }
}
