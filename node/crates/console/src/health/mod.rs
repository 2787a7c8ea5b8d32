//! The cluster's health: `observe` collects the members' reports, and `describe` runs the checks of
//! `revctl doctor` on them.

mod describe;
mod observe;

use std::time::{Duration, Instant};

use serde_json::Value;

use crate::host::Host;

/// All browsers share one result for this long, so their number does not affect other members.
const AGE_MAX: Duration = Duration::from_millis(1500);

#[derive(Default)]
pub(crate) struct Health {
    last: tokio::sync::Mutex<Option<Examination>>,
    changed_at: parking_lot::Mutex<Option<Instant>>,
}

struct Examination {
    started: Instant,
    ended: Instant,
    result: Value,
}

impl Health {
    /// `local` is the ID of this member, and `leader` that of its leader.
    pub(crate) async fn get(&self, host: &dyn Host, local: u64, leader: u64) -> Value {
        let mut last = self.last.lock().await;
        let changed_at = *self.changed_at.lock();
        match &*last {
            Some(it) if it.ended.elapsed() < AGE_MAX && changed_at < Some(it.started) => {
                it.result.clone()
            }
            _ => {
                let started = Instant::now();
                let result = describe::cluster(&observe::cluster(host).await, local, leader);
                last.insert(Examination { started, ended: Instant::now(), result }).result.clone()
            }
        }
    }

    /// Makes the next result show the effect of a write.
    pub(crate) fn invalidate(&self) {
        *self.changed_at.lock() = Some(Instant::now());
    }
}
