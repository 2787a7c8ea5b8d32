//! Live migration cutover: writes move from the source cluster to this one.
//!
//! This cluster's leader raises a CORRUPT alarm at the source. Once the source has applied the
//! alarm, it rejects writes. The leader then verifies that both clusters have the same data, and
//! proposes a final Raft entry that ends the migration.
//!
//! Even if a process fails during cutover, exactly one of the two clusters accepts writes
//! afterwards:
//!
//! - the final entry takes effect only in the term of the leader that proposed it;
//! - before a leader starts to replicate the source, it waits until the entries of earlier leaders
//!   are applied. If the migration has not ended by then, no earlier cutover attempt can end it, so
//!   the leader clears the alarms of those attempts, and the source accepts writes again;
//! - each attempt raises its own alarm, so a delayed request to clear an earlier attempt's alarm
//!   does not unblock writes during a later attempt.

use std::ops::ControlFlow;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::ResponseHeader;
use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_replica::{Follow, MigrationPhase};
use tokio::sync::oneshot;

use super::compare::Hashing;
use super::reports::name;
use super::session::Session;
use super::source::{Source, first_listening};
use super::{Error, Migration, POLL_INTERVAL};

/// How long the source's writes may be blocked, in addition to three times the duration of the last
/// comparison.
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(10);

/// The TTLs of all leases are read before writes are blocked, and again afterwards if that takes no
/// longer than this.
const BLOCKED_TTL_READS_MAX: Duration = Duration::from_millis(100);

/// The timeout of the final check of the users. Lease renewals at the source are not honoured until
/// it completes.
const USERS_CHECK_TIMEOUT: Duration = Duration::from_millis(500);

/// How long a repeated request waits for a source that may have been stopped.
const COMPLETED_CHECK_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct CutoverOptions {
    pub(crate) dry_run: bool,
    /// Overrides the checks for clients and v2 keys at the source.
    pub(crate) force: bool,
    pub(crate) source_gone: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    /// The source's last revision; 0 unless this request performed the cutover.
    pub(crate) revision: i64,
    /// How long writes were blocked.
    pub(crate) blocked: Duration,
    pub(crate) checks: Vec<String>,
    pub(crate) warnings: Vec<String>,
}

/// A cutover request, queued for the leader's session.
pub(super) struct Request {
    options: CutoverOptions,
    response: oneshot::Sender<Result<Outcome, Error>>,
}

impl Request {
    pub(super) fn respond(self, result: Result<Outcome, Error>) {
        // Sending fails if the caller has cancelled.
        let _ = self.response.send(result);
    }
}

/// The member id of an attempt's alarm, which no member of the source has: 32 bits of this
/// cluster's id, 24 of the term, and the number of the attempt.
fn alarm_id(cluster: u64, term: u64, attempt: u8) -> u64 {
    cluster << 32 | (term & 0xff_ffff) << 8 | u64::from(attempt)
}

impl Migration {
    /// Serves a cutover request. It waits for a first copy that is in progress.
    pub(crate) async fn cut_over(&self, options: CutoverOptions) -> Result<Outcome, Error> {
        let result = match self.term() {
            _ if self.conflicts_with_own_data() => Err(Error::OwnData),
            None => Err(Error::NotLeader),
            Some(term) if options.source_gone => self.promote(term, options.dry_run).await,
            Some(_) => {
                let (response, result) = oneshot::channel();
                // If the session has ended, the request is dropped, which is handled below.
                let _ = self.0.requests.send(Request { options, response }).await;
                result.await.unwrap_or(Err(Error::NotLeader))
            }
        };
        match result {
            // An earlier or concurrent request has completed the cutover.
            Err(_) if self.0.member.has_followed() => self.repeat_cutover().await,
            result => result,
        }
    }

    /// Serves a cutover request while no migration runs.
    pub(crate) async fn repeat_cutover(&self) -> Result<Outcome, Error> {
        match self.0.member.has_followed() {
            true => self.check_completed().await.map(|()| Outcome::default()),
            false => Err(Error::NotMigrating),
        }
    }

    /// After cutover, checks that a source that still runs has no data that this cluster lacks.
    pub(super) async fn check_completed(&self) -> Result<(), Error> {
        let Some(source) = &self.0.source else { return Ok(()) };
        match tokio::time::timeout(COMPLETED_CHECK_TIMEOUT, source.header()).await {
            Ok(Ok(header)) => self.check_source_unchanged(&header),
            _ => Ok(()),
        }
    }

    pub(super) fn check_source_unchanged(&self, header: &ResponseHeader) -> Result<(), Error> {
        let Some(state) = self.0.member.migration() else { return Ok(()) };
        let (then, now) = (state.cutover_revision, header.revision);
        if then == 0 || (state.source_cluster_id, then) == (header.cluster_id, now) {
            return Ok(());
        }
        Err(Error::Precondition(format!(
            "this cluster cut over from cluster {:x} at revision {then} and has copied nothing \
             since, but --follow points to cluster {:x}, which is at revision {now}. Stop that \
             cluster; or, to migrate its data, start all members on empty data directories",
            state.source_cluster_id, header.cluster_id
        )))
    }

    /// Ends the migration without contacting a running source (`--source-gone`).
    async fn promote(&self, term: u64, dry_run: bool) -> Result<Outcome, Error> {
        let rejected = |why: String| Err(Error::Precondition(format!("cannot promote: {why}")));
        self.0.member.barrier().await.map_err(Error::Member)?;
        let reached = self.reports().await.into_iter().find(|(member, report)| {
            member.id != self.0.member.status().member_id
                && report.as_ref().is_ok_and(|report| report.source_cluster_id.is_some())
        });
        let stop = "stop all its members first, or cut over without --source-gone";
        if let Some((member, _)) = reached {
            return rejected(format!(
                "the source cluster still responds to requests from {}; {stop}",
                name(&member)
            ));
        }
        if let Some(source) = &self.0.source
            && source.responds().await
        {
            return rejected(format!("the source cluster still responds; {stop}"));
        }
        // Missing or mistyped flags must not make a running source look gone.
        let recorded = self.0.member.migration().map(|state| state.endpoints.clone());
        let own = self.0.source.as_ref().map(Source::endpoints);
        if let Some(recorded) = recorded.filter(|recorded| own.as_ref() != Some(recorded))
            && let Some(url) = first_listening(&recorded).await
        {
            return rejected(format!(
                "the source's endpoint {url} accepts connections; stop it, or restart the leader \
                 with --follow={recorded} so that the leader can check that endpoint"
            ));
        }
        let revision = self.0.member.view().revision().0;
        let lost = format!("whatever the source accepted after revision {revision} is lost");
        let mut outcome = Outcome { warnings: vec![lost], ..Outcome::default() };
        match (self.phase(), self.check_mismatch()) {
            (Some(MigrationPhase::Verified), _) => {}
            (Some(MigrationPhase::Unverified), Ok(())) => outcome
                .warnings
                .push("the copy was not compared after its last interruption".to_owned()),
            _ => return rejected("the copy is incomplete or wrong; restore a backup".to_owned()),
        }
        if !dry_run {
            self.end(term, revision).await?;
            tracing::warn!(revision, "promoted the cluster without its source");
            outcome.revision = revision;
        }
        Ok(outcome)
    }

    /// Clears the alarms of failed attempts. No final step of this term or an earlier one may be in
    /// flight.
    pub(super) async fn unblock_source(&self, source: &Source, term: u64) -> Result<(), Error> {
        let cluster = self.0.member.status().cluster_id;
        let mut ours = source.alarm(AlarmAction::Get, 0).await?;
        ours.retain(|id| id >> 32 == alarm_id(cluster, 0, 0) >> 32);
        if !ours.is_empty() {
            // If this member still leads, no later leader has raised any of them.
            self.0.member.barrier().await.map_err(Error::Member)?;
            self.check_term(term)?;
        }
        for id in ours {
            source.alarm(AlarmAction::Deactivate, id).await?;
            tracing::warn!("cutover did not complete; the source cluster accepts writes again");
        }
        Ok(())
    }

    /// Checks that none of the source's CORRUPT alarms is another cluster's.
    pub(super) fn check_source_alarms(&self, alarms: &[u64]) -> Result<(), String> {
        let own = alarm_id(self.0.member.status().cluster_id, 0, 0) >> 32;
        match alarms.iter().all(|id| id >> 32 == own) {
            true => Ok(()),
            false => Err("the source has a CORRUPT alarm, so another cluster may have cut over \
                          from it and have newer data: make sure that none runs, then run `etcdctl \
                          alarm disarm` at the source"
                .to_owned()),
        }
    }

    /// Proposes the final step. Once it may be in flight, this fails only after the term has ended.
    async fn end(&self, term: u64, revision: i64) -> Result<(), Error> {
        self.record(term, |state| state.cutover_revision = revision).await?;
        loop {
            match self.propose(Follow::EndIn { term }).await {
                Ok(()) => return Ok(()),
                Err(_) if self.0.member.has_followed() => return Ok(()),
                Err(error) if self.term() != Some(term) => {
                    return Err(Error::Unknown(Box::new(error)));
                }
                Err(_) => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }
}

impl Session<'_> {
    /// Serves a cutover request. Breaks if the session must end, because it failed or may have
    /// blocked the source's writes.
    pub(super) async fn serve(&mut self, request: Request) -> ControlFlow<()> {
        if request.response.is_closed() {
            return ControlFlow::Continue(());
        }
        let prepared = self.prepare(request.options).await;
        let (result, flow) = match prepared {
            Ok(outcome) if !request.options.dry_run && !request.response.is_closed() => {
                (self.block_and_end(outcome).await, ControlFlow::Break(()))
            }
            Ok(_) | Err(Error::Precondition(_) | Error::Account(_)) => {
                (prepared, ControlFlow::Continue(()))
            }
            Err(_) => (prepared, ControlFlow::Break(())),
        };
        request.respond(result);
        flow
    }

    /// Runs the preflight checks, and does everything slow while the source still accepts writes.
    async fn prepare(&mut self, options: CutoverOptions) -> Result<Outcome, Error> {
        let migration = self.migration;
        self.catch_up(self.source.header().await?.revision).await?;
        let mut outcome = self.preflight(options).await?;
        if migration.0.member.migration().is_none() {
            // All members have been upgraded, so the next session records a state.
            return Err(Error::Upgraded);
        }
        let users = self.users_version().await?;
        self.compare_users(users).await?;
        outcome.checks.push("users and roles are equal".to_owned());
        if options.dry_run || migration.check_copy().is_err() {
            let revision = self.verify().await?;
            let took = self.history.comparison.took;
            outcome.checks.push(format!(
                "the histories are equal up to revision {revision}; comparing them took \
                 {took:.0?}, and cutover blocks writes for at most about as long"
            ));
        }
        Ok(outcome)
    }

    /// Performs the cutover. After an error, the next session unblocks the source.
    async fn block_and_end(&mut self, mut outcome: Outcome) -> Result<Outcome, Error> {
        let started = Instant::now();
        self.sync_leases(true).await?;
        let (rereads_ttls, started) = (started.elapsed() < BLOCKED_TTL_READS_MAX, Instant::now());
        let (history, has_version) = (&*self.history, self.history.users.is_some());
        let mut timeout = BLOCKED_TIMEOUT + 3 * (history.comparison.took + history.lease_sync.took);
        if !has_version {
            timeout += 3 * history.user_copy;
        }
        let proved = tokio::time::timeout(timeout, self.block_and_compare(rereads_ttls)).await;
        let late = format!(
            "comparing the two clusters timed out after {timeout:.0?}; run the command again"
        );
        outcome.revision = proved.unwrap_or(Err(Error::Precondition(late)))?;
        self.migration.end(self.term, outcome.revision).await?;
        outcome.blocked = started.elapsed();
        tracing::info!(revision = outcome.revision, took = ?outcome.blocked, "completed cutover");
        // etcd accepts user and role changes despite the alarm.
        let users = tokio::time::timeout(USERS_CHECK_TIMEOUT, self.source.users_version()).await;
        if matches!(users, Ok(Ok(now @ Some(_))) if has_version && now != self.history.users) {
            let text = "users or roles changed at the source during cutover: repeat the change \
                        in this cluster";
            outcome.warnings.push(text.to_owned());
        }
        Ok(outcome)
    }

    /// Blocks the source's writes, and verifies that the data is equal. Returns the source's last
    /// revision.
    async fn block_and_compare(&mut self, rereads_ttls: bool) -> Result<i64, Error> {
        self.history.attempt = self.history.attempt.wrapping_add(1);
        let cluster = self.migration.0.member.status().cluster_id;
        let alarm = alarm_id(cluster, self.term, self.history.attempt);
        self.source.alarm(AlarmAction::Activate, alarm).await?;
        let revision = self.compare_history(Hashing::AtSource).await?;
        let leases = self.sync_leases(rereads_ttls).await?;
        self.compare_leases(leases)?;
        let users = self.users_version().await?;
        if users.is_none() || users != self.history.users {
            self.compare_users(users).await?;
        }
        // `etcdctl alarm disarm`, for example in a maintenance job, clears every alarm.
        let alarms = self.source.alarm(AlarmAction::Get, 0).await?;
        self.migration.check_source_alarms(&alarms).map_err(Error::Precondition)?;
        match alarms.contains(&alarm) && self.source.header().await?.revision == revision {
            true => Ok(revision),
            false => Err(Error::Precondition(
                "the source's alarm was disarmed during cutover; run the command again".to_owned(),
            )),
        }
    }
}
