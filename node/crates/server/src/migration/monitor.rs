//! Probes the source cluster from each member: its cluster id, whether authentication is on, and
//! the replication lag.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use http::HeaderMap;
use revd_api::etcdserverpb::ResponseHeader;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_client::ConnectError;
use revd_member::metric::{Metric, Value};
use tonic::Code;

use super::source::{Source, TIMEOUT, empty_range, within};
use super::{Error, Migration, forwarded_metadata};

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The delay after a rejected login. Each attempt makes the source hash a password.
const LOGIN_BACKOFF: Duration = Duration::from_secs(5);

/// Observations older than this are ignored.
const OBSERVATION_LIFETIME: Duration = Duration::from_secs(10);

/// How often a member warns that the source still runs after cutover.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// How many revisions of the source are kept to compute the lag. Beyond that it is overestimated.
const SAMPLES_MAX: usize = 3_600;

pub(super) struct Monitor {
    /// The last header of the source.
    pub(super) header: Option<(Instant, ResponseHeader)>,
    /// Whether the source had authentication on.
    pub(super) auth: Option<(Instant, bool)>,
    /// Why the last probe failed.
    pub(super) error: Option<String>,
    /// Revisions of the source that this member does not have yet.
    samples: VecDeque<(Instant, i64)>,
    /// When the source last had a revision that this member has.
    caught_up_at: Instant,
}

impl Monitor {
    pub(super) fn new() -> Self {
        let (samples, caught_up_at) = (VecDeque::new(), Instant::now());
        Self { header: None, auth: None, error: None, samples, caught_up_at }
    }

    /// Whether the source has authentication on, if that was observed recently.
    pub(super) fn recent_auth(&self) -> Option<bool> {
        self.auth.filter(|(at, _)| at.elapsed() < OBSERVATION_LIFETIME).map(|(_, is_on)| is_on)
    }

    /// Whether a whole probe has succeeded recently.
    pub(super) fn is_current(&self) -> bool {
        let is_recent = self.header.is_some_and(|(at, _)| at.elapsed() < OBSERVATION_LIFETIME);
        is_recent && self.recent_auth().is_some()
    }

    /// The cluster id of the source, if the last probe succeeded.
    pub(super) fn reached_cluster(&self) -> Option<u64> {
        self.header.filter(|_| self.error.is_none()).map(|(_, header)| header.cluster_id)
    }

    fn observe(&mut self, at: Instant, header: ResponseHeader) {
        self.header = Some((at, header));
        if self.samples.len() == SAMPLES_MAX {
            self.samples.pop_back();
        }
        self.samples.push_back((at, header.revision));
    }

    /// The lag of a member that has this revision. It grows while the source does not respond.
    fn lag(&mut self, revision: i64, now: Instant) -> Duration {
        while let Some((at, _)) = self.samples.pop_front_if(|(_, sample)| *sample <= revision) {
            self.caught_up_at = at;
        }
        match self.samples.is_empty() && self.reached_cluster().is_some() {
            true => Duration::ZERO,
            false => now - self.caught_up_at,
        }
    }
}

/// How far a member is behind the source.
pub(crate) struct Lag {
    pub(crate) revision: i64,
    pub(crate) source_revision: i64,
    pub(crate) seconds: i64,
}

/// Whether the source has rejected a request for its credentials, so authentication is on.
fn demands_user(error: &Error) -> bool {
    let (Error::Connect(ConnectError::LogIn { status, .. }) | Error::Source { status, .. }) = error
    else {
        return false;
    };
    let codes = [Code::InvalidArgument, Code::PermissionDenied, Code::FailedPrecondition];
    codes.contains(&status.code())
}

impl Source {
    pub(super) async fn is_auth_on(&self) -> Result<bool, Error> {
        if let Some(status) = self.auth_status().await? {
            return Ok(status.enabled);
        }
        // etcd 3.4 rejects anonymous reads while authentication is on.
        let mut request = tonic::Request::new(empty_range(true));
        *request.metadata_mut() = forwarded_metadata(&HeaderMap::new());
        let mut client = KvClient::new(self.callers_connection().await?);
        let _counted = self.count_call(super::clients::RANGE);
        match within(TIMEOUT, "Range", client.range(request)).await {
            Ok(_) => Ok(false),
            Err(error) if demands_user(&error) => Ok(true),
            Err(error) => Err(error),
        }
    }
}

impl Migration {
    /// Probes the source for as long as the member runs.
    pub(super) async fn monitor_source(&self) {
        let Some(source) = &self.0.source else { return };
        let mut warned_at = None;
        loop {
            let (started, is_on) = (Instant::now(), self.is_on());
            let probed = self.probe(source, is_on).await;
            self.0.monitor.lock().error = probed.as_ref().err().map(Error::to_string);
            if !is_on {
                self.warn_of_running_source(probed.as_ref().ok(), &mut warned_at);
            }
            if probed.as_ref().is_err_and(demands_user) {
                self.0.monitor.lock().auth = Some((started, true));
                source.disconnect().await;
                tokio::time::sleep(LOGIN_BACKOFF).await;
            } else {
                tokio::time::sleep(PROBE_INTERVAL).await;
            }
        }
    }

    async fn probe(&self, source: &Source, with_auth: bool) -> Result<ResponseHeader, Error> {
        let started = Instant::now();
        let header = source.header().await?;
        self.0.monitor.lock().observe(started, header);
        // Drops the samples that the member has reached.
        self.lag();
        if with_auth {
            let is_on = source.is_auth_on().await?;
            self.0.monitor.lock().auth = Some((started, is_on));
        }
        Ok(header)
    }

    fn warn_of_running_source(&self, header: Option<&ResponseHeader>, last: &mut Option<Instant>) {
        let source = self.endpoints();
        let Some(header) = header else {
            if last.take().is_some() {
                tracing::info!(source, "the source cluster has stopped; --follow can be removed");
            }
            return;
        };
        if last.is_some_and(|last| last.elapsed() < WARNING_INTERVAL) {
            return;
        }
        *last = Some(Instant::now());
        match self.check_source_unchanged(header) {
            Ok(()) => tracing::warn!(
                source,
                "the source cluster still runs after cutover, and gives its clients stale data; \
                 stop it"
            ),
            Err(error) => tracing::error!(source, %error, "the source cluster is still in use"),
        }
    }

    pub(crate) fn lag(&self) -> Lag {
        let revision = self.0.member.view().revision().0;
        let mut monitor = self.0.monitor.lock();
        let seconds = monitor.lag(revision, Instant::now()).as_secs() as i64;
        let source_revision = monitor.header.map_or(0, |(_, header)| header.revision);
        Lag { revision, source_revision, seconds }
    }

    /// The migration metrics; empty on a member that is not involved in a live migration.
    pub(crate) fn metrics(&self) -> Vec<Metric> {
        let gauge = |name, help, value| Metric { name, help, value: Value::Gauge(value) };
        let mut all = Vec::new();
        if self.0.source.is_some() {
            let is_up = self.0.monitor.lock().reached_cluster().is_some();
            let help = "Whether the source cluster responds to this member.";
            all.push(gauge("revd_migration_source_up", help, is_up.into()));
        }
        if self.is_on() {
            let Lag { revision, source_revision, seconds } = self.lag();
            let help = "Revisions of the source cluster that this member lacks.";
            all.push(gauge(
                "revd_migration_lag_revisions",
                help,
                (source_revision - revision).max(0),
            ));
            let help = "Seconds since this member was last known to be caught up with the source.";
            all.push(gauge("revd_migration_lag_seconds", help, seconds));
            let help = "Whether the copy was verified against the source cluster.";
            all.push(gauge("revd_migration_verified", help, self.check_copy().is_ok().into()));
        }
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lag_is_the_age_of_the_newest_source_revision_that_the_member_has() {
        let mut monitor = Monitor::new();
        let start = monitor.caught_up_at;
        let at = |seconds: u64| start + Duration::from_secs(seconds);
        for n in 1..=2 * SAMPLES_MAX as u64 {
            monitor
                .observe(at(n), ResponseHeader { revision: 10 * n as i64, ..Default::default() });
        }
        assert_eq!(monitor.samples.len(), SAMPLES_MAX);
        let now = at(8_000);
        assert_eq!(monitor.lag(1, now).as_secs(), 8_000);
        assert_eq!(monitor.lag(35, now).as_secs(), 7_997);
        assert_eq!(monitor.lag(72_000, now), Duration::ZERO);
        monitor.error = Some("down".to_owned());
        assert_eq!(monitor.lag(72_000, now).as_secs(), 800);
    }
}
