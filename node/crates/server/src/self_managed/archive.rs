//! Looks up the archived state that founders would restore. That is slow and may hang, so it runs
//! on a thread of its own: a process must be able to join its cluster without the archive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::archive::Plan;
use crate::config::{Config, RestorePoint};

/// The age at which a result is refreshed, and at which it is no longer used meanwhile.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const AGE_MAX: Duration = Duration::from_secs(300);

/// How long one round of requests waits for the archive.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);

type Found = Result<Option<Arc<Plan>>, String>;

#[derive(Default)]
pub(super) struct ArchiveLookup {
    running: Option<oneshot::Receiver<(Instant, Found)>>,
    last: Option<(Instant, Found)>,
}

impl ArchiveLookup {
    /// Returns a recent result. `None` means that the founders start empty.
    pub(super) async fn find(&mut self, point: &RestorePoint, config: &Config) -> Found {
        if self.recent(REFRESH_INTERVAL).is_none() {
            let running = self.running.get_or_insert_with(|| start(point.clone(), config));
            if let Ok(result) = tokio::time::timeout(WAIT_TIMEOUT, running).await {
                let lost = |_| (Instant::now(), Err("the thread that reads it has failed".into()));
                (self.running, self.last) = (None, Some(result.unwrap_or_else(lost)));
            }
        }
        self.recent(AGE_MAX).unwrap_or_else(|| Err("still waiting for its listing".to_owned()))
    }

    fn recent(&self, age_max: Duration) -> Option<Found> {
        self.last.clone().filter(|(at, _)| at.elapsed() < age_max).map(|(_, found)| found)
    }
}

fn start(point: RestorePoint, config: &Config) -> oneshot::Receiver<(Instant, Found)> {
    let (sender, result) = oneshot::channel();
    let own = config.archive.as_ref().map(|archive| archive.location.clone());
    let deployment = config.placement().tag();
    // If the thread cannot start, the receiver reports that.
    drop(std::thread::Builder::new().name("revd-archive".into()).spawn(move || {
        let found = Plan::for_founders(&point, own.as_ref(), deployment);
        let found = found.map(|plan| plan.map(Arc::new)).map_err(|error| {
            error.to_string().replace(" --timeline", " --cluster-restore-timeline")
        });
        drop(sender.send((Instant::now(), found)));
    }));
    result
}
