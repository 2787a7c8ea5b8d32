//! Looks up what founders need from an archive. That is slow and may hang, so it runs on a thread
//! of its own: a process must be able to join its cluster without the archive.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::oneshot;

use crate::archive::{OwnTimeline, Plan, Seed};
use crate::config::{Config, RestorePoint};

/// The age at which a result is refreshed, and at which it is no longer used meanwhile.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);
const AGE_MAX: Duration = Duration::from_secs(300);

/// How long one round of requests waits for the archive.
const WAIT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long a cluster that restores nothing waits for the listing of its own archive.
const EMPTY_START_TIMEOUT: Duration = Duration::from_secs(5);

type Found<T> = Result<Option<T>, String>;

#[derive(Default)]
pub(crate) struct ArchiveLookup {
    plan: Lookup<Arc<Plan>>,
    own: Lookup<OwnTimeline>,
}

struct Lookup<T> {
    running: Option<oneshot::Receiver<(Instant, Found<T>)>>,
    last: Option<(Instant, Found<T>)>,
}

impl ArchiveLookup {
    /// The state to restore. `None` means that the founders start empty.
    pub(super) async fn plan(&mut self, point: &RestorePoint, config: &Config) -> Found<Arc<Plan>> {
        let own = config.archive.as_ref().map(|archive| archive.location.clone());
        let (point, deployment) = (point.clone(), config.placement().tag());
        let find = move || {
            let found = Plan::for_founders(&point, own.as_ref(), deployment);
            found.map(|plan| plan.map(Arc::new)).map_err(|error| {
                error.to_string().replace(" --timeline", " --cluster-restore-timeline")
            })
        };
        self.plan.find(WAIT_TIMEOUT, find).await
    }

    /// Checks that a new cluster may start from `seed`. An empty one may unless its archive is
    /// known to have data, because a first start must not depend on the archive.
    pub(crate) async fn check_seed(&mut self, seed: Seed, config: &Config) -> Result<(), String> {
        let Some(archive) = &config.archive else { return Ok(()) };
        let (location, deployment) = (archive.location.clone(), config.placement().tag());
        let find = move || OwnTimeline::find(&location, deployment).map_err(|it| it.to_string());
        let own = match seed {
            Seed::Empty => {
                let timeout =
                    if self.own.is_unused() { EMPTY_START_TIMEOUT } else { Duration::ZERO };
                self.own.find(timeout, find).await.unwrap_or_default()
            }
            _ => self.own.find(WAIT_TIMEOUT, find).await.map_err(|why| {
                format!("cannot tell whether --archive-url has a newer state: {why}")
            })?,
        };
        let abandoned =
            config.self_managed.as_ref().and_then(|it| it.abandoned_timeline.as_deref());
        own.map_or(Ok(()), |own| own.check(seed, abandoned))
    }
}

impl<T> Default for Lookup<T> {
    fn default() -> Self {
        Self { running: None, last: None }
    }
}

impl<T: Clone + Send + 'static> Lookup<T> {
    const fn is_unused(&self) -> bool {
        self.running.is_none() && self.last.is_none()
    }

    /// Returns a recent result.
    async fn find(
        &mut self,
        timeout: Duration,
        find: impl FnOnce() -> Found<T> + Send + 'static,
    ) -> Found<T> {
        if self.recent(REFRESH_INTERVAL).is_none() {
            let running = self.running.get_or_insert_with(|| {
                let (sender, result) = oneshot::channel();
                // If the thread cannot start, the receiver reports that.
                drop(std::thread::Builder::new().name("revd-archive".into()).spawn(move || {
                    let found = find();
                    drop(sender.send((Instant::now(), found)));
                }));
                result
            });
            if let Ok(result) = tokio::time::timeout(timeout, running).await {
                let lost = |_| (Instant::now(), Err("the thread that reads it has failed".into()));
                (self.running, self.last) = (None, Some(result.unwrap_or_else(lost)));
            }
        }
        self.recent(AGE_MAX).unwrap_or_else(|| Err("still waiting for its listing".to_owned()))
    }

    fn recent(&self, age_max: Duration) -> Option<Found<T>> {
        self.last.clone().filter(|(at, _)| at.elapsed() < age_max).map(|(_, found)| found)
    }
}
