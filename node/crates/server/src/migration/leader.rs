//! The control loop of a live migration: starts the migration, and replicates the source cluster
//! while this member is the leader.

use std::time::{Duration, Instant};

use revd_replica::{Command, MigrationPhase, MigrationState};
use tokio::sync::mpsc;

use super::cutover::Request;
use super::reports::name;
use super::session::{History, Session};
use super::source::Source;
use super::{Error, Migration, POLL_INTERVAL};

/// The backoff after an error, and the poll interval of a member without `--follow`.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How often an unchanged error is logged again.
const LOG_INTERVAL: Duration = Duration::from_secs(30);

impl Migration {
    /// Returns after cutover, or when the cluster can never migrate.
    pub(super) async fn run_until_cutover(&self) {
        let Some(mut requests) = self.0.queued.lock().take() else { return };
        let (mut history, mut logged_at) = (History::default(), Instant::now());
        while !self.0.member.has_followed() {
            let result = match self.term() {
                _ if !self.is_on() && self.0.member.has_own_data() => return,
                _ if !self.is_on() => {
                    tokio::time::sleep(RETRY_INTERVAL).await;
                    continue;
                }
                _ if !self.has_begun() => self.begin().await,
                Some(term) => self.lead(term, &mut history, &mut requests).await,
                None => match self.check_source() {
                    Err(error @ (Error::NoSource { .. } | Error::OtherCluster { .. })) => {
                        Err(error)
                    }
                    _ => Err(Error::NotLeader),
                },
            };
            let error = match result {
                Err(error) if !self.0.member.has_followed() => error,
                _ => continue,
            };
            let is_failure = !matches!(error, Error::NotLeader);
            let text = is_failure.then(|| error.to_string());
            let previous = std::mem::replace(&mut *self.0.last_error.lock(), text.clone());
            if is_failure && (previous != text || logged_at.elapsed() > LOG_INTERVAL) {
                tracing::warn!(%error, "cannot replicate the source cluster; retrying");
                logged_at = Instant::now();
            }
            while let Ok(request) = requests.try_recv() {
                request.respond(Err(match self.term() {
                    Some(_) if is_failure => {
                        Error::Precondition(format!("cannot cut over: {error}"))
                    }
                    _ => Error::NotLeader,
                }));
            }
            tokio::time::sleep(if is_failure { RETRY_INTERVAL } else { POLL_INTERVAL }).await;
        }
    }

    /// Starts the migration. Any member with `--follow` does this, so that a leader without the
    /// flag accepts no writes.
    async fn begin(&self) -> Result<(), Error> {
        if self.0.member.status().leader == 0 {
            return Err(Error::NotLeader);
        }
        self.0.member.barrier().await.map_err(Error::Member)?;
        if self.0.member.has_own_data() {
            return Err(Error::OwnData);
        }
        match self.propose_first_state().await {
            // Another member was faster.
            Err(_) if self.has_begun() => Ok(()),
            result => result,
        }
    }

    async fn propose_first_state(&self) -> Result<(), Error> {
        let mut state = MigrationState::default();
        (state.sequence, state.endpoints) = (1, self.source()?.endpoints());
        if self.has_copy() {
            // The earlier release may not have completed its copy.
            state.phase = MigrationPhase::Recopying;
        }
        self.execute(Command::MigrationState(Box::new(state.clone()))).await?;
        tracing::info!(source = state.endpoints, "began a live migration");
        Ok(())
    }

    /// Replicates in one term, until an error or an attempt to cut over.
    async fn lead(
        &self,
        term: u64,
        history: &mut History,
        requests: &mut mpsc::Receiver<Request>,
    ) -> Result<(), Error> {
        // After the barrier, each proposal of an earlier leader has been applied or never will be.
        self.0.member.barrier().await.map_err(Error::Member)?;
        self.check_term(term)?;
        if self.0.member.has_followed() {
            return Ok(());
        }
        if self.0.member.migration().is_none() {
            // This fails while a member runs the release that began the migration.
            let _ = self.propose_first_state().await;
        }
        let source = match self.identify_source(term).await {
            Ok(source) => source,
            Err(error) => {
                self.transfer_to_member_with_source().await;
                return Err(error);
            }
        };
        self.unblock_source(source, term).await?;
        self.check_mismatch()?;
        let session = Box::pin(Session::open(self, source, term, history)).await?;
        Box::pin(session.run(requests)).await
    }

    /// Checks the cluster id of the source, or records it if no member reaches another one.
    async fn identify_source(&self, term: u64) -> Result<&Source, Error> {
        let source = self.source()?;
        let found = source.header().await?.cluster_id;
        if self.0.member.migration().is_some_and(|state| state.source_cluster_id == 0) {
            for (member, report) in self.reports().await {
                if report.is_ok_and(|it| it.source_cluster_id.is_some_and(|id| id != found)) {
                    let first = format!("the leader's --follow={}", source.endpoints());
                    let second = format!("the --follow of {}", name(&member));
                    return Err(Error::TwoSources { first, second });
                }
            }
            let endpoints = source.endpoints();
            self.record(term, |it| (it.source_cluster_id, it.endpoints) = (found, endpoints))
                .await?;
        }
        self.check_cluster_id(found)?;
        Ok(source)
    }

    pub(super) fn check_cluster_id(&self, found: u64) -> Result<(), Error> {
        match self.0.member.migration().map(|state| state.source_cluster_id) {
            Some(expected) if expected != 0 && expected != found => {
                Err(Error::OtherCluster { found, expected })
            }
            _ => Ok(()),
        }
    }

    /// Transfers leadership to a member that reaches the source, if this one does not. Only the
    /// leader replicates.
    async fn transfer_to_member_with_source(&self) {
        let is_right = |id: Option<u64>| id.is_some_and(|id| self.check_cluster_id(id).is_ok());
        if is_right(self.report().source_cluster_id) {
            return;
        }
        for (member, report) in self.reports().await {
            if !member.is_learner && report.is_ok_and(|report| is_right(report.source_cluster_id)) {
                tracing::warn!(to = member.name, "cannot use the source; transferring leadership");
                // The next attempt to replicate retries a failed transfer.
                let _ = self.0.member.transfer(member.id).await;
                return;
            }
        }
    }
}
