//! A live migration's replication session: the leader copies a snapshot of the source and then
//! replays its changes, until an error or cutover.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use prost::Message;
use revd_api::etcdserverpb::WatchResponse;
use revd_etcd::follow::{Next, Replicator, account_steps};
use revd_net::task::spawn_blocking;
use revd_replica::MigrationPhase;
use revd_replica::auth::Accounts;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use super::clients::{ForwardedCall, OtherClients};
use super::cutover::Request;
use super::source::{Source, SourceHash, within};
use super::throttle::{Rate, Throttle};
use super::watch::Watch;
use super::{Error, Migration};

/// How often the session checks whether periodic work is due.
const TICK: Duration = Duration::from_millis(250);

/// For leases, users and the compaction revision, which a watch does not report.
const SYNC_RATE: Rate = Rate { interval: Duration::from_secs(1), factor: 50 };

/// For comparisons. Each downloads a snapshot.
const COMPARE_RATE: Rate = Rate { interval: Duration::from_secs(30), factor: 1_000 };

/// For the comparison after an interruption, until which reads are forwarded.
const RESUME_COMPARE_RATE: Rate = Rate { interval: Duration::ZERO, factor: 100 };

/// For counting the source's other clients.
const CLIENTS_RATE: Rate = Rate { interval: Duration::from_secs(15), factor: 100 };

/// A session without a replicated state ends after this time, to check for upgraded members.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(30);

/// A greater lag is copied with a snapshot. For each 1,000 revisions that etcd sends to a lagging
/// watcher, it decodes all that are left.
const WATCH_LAG_REVISIONS_MAX: i64 = 10_000;

/// Buffered watch responses are combined up to this size, so that they share proposals.
const COMBINED_BYTES_MAX: usize = 4 << 20;

/// How long the source may send nothing although it has newer revisions.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The auth revision of the source, and whether authentication is on, which does not change it.
pub(super) type UsersVersion = (u64, bool);

type Work = Box<dyn FnOnce(&mut Replicator) -> Result<(), revd_etcd::Error> + Send>;

/// State that survives across sessions on this member, so that retries do not add to the source's
/// load.
#[derive(Default)]
pub(super) struct History {
    /// The number of the last attempt to cut over.
    pub(super) attempt: u8,
    pub(super) comparison: Throttle,
    pub(super) lease_sync: Throttle,
    user_sync: Throttle,
    /// How long the last copy of the users took.
    pub(super) user_copy: Duration,
    client_count: Throttle,
    /// The last two counts of other clients, the older one first.
    pub(super) other_clients: [Option<(Instant, OtherClients)>; 2],
    /// The version of the users that were copied last.
    pub(super) users: Option<UsersVersion>,
    /// Whether a snapshot is needed, because a watch cannot deliver the missing changes.
    needs_copy: bool,
}

pub(super) struct Session<'a> {
    pub(super) migration: &'a Migration,
    pub(super) source: &'a Source,
    /// The term in which this member leads.
    pub(super) term: u64,
    pub(super) history: &'a mut History,
    /// `None` while a blocking task owns it. A session that is cancelled then must not be used
    /// again.
    replicator: Option<Replicator>,
    /// The hash of the snapshot that was just copied, and how long getting both took.
    pub(super) copy_hash: Option<(SourceHash, Duration)>,
    watch: Watch,
    _watch_call: ForwardedCall,
}

impl<'a> Session<'a> {
    /// Continues from the cluster's state. No step of an earlier session may be in flight.
    pub(super) async fn open(
        migration: &'a Migration,
        source: &'a Source,
        term: u64,
        history: &'a mut History,
    ) -> Result<Self, Error> {
        let view = migration.0.member.view().clone();
        let (here, there) = (view.revision().0, source.header().await?.revision);
        if there < here {
            let why = format!(
                "its revision went back from {here} to {there}; the source may have been restored \
                 from a backup"
            );
            return Err(migration.diverge(term, why).await);
        }
        let replicator = spawn_blocking(move || Replicator::new(&view)).await?;
        let phase = migration.phase().unwrap_or_default();
        let needs_copy = history.needs_copy
            || matches!(phase, MigrationPhase::Copying | MigrationPhase::Recopying)
            || there - here > WATCH_LAG_REVISIONS_MAX;
        let phase = match phase {
            MigrationPhase::Copying => phase,
            _ if needs_copy => MigrationPhase::Recopying,
            _ => MigrationPhase::Unverified,
        };
        migration.record(term, |state| state.phase = phase).await?;
        // During a copy, the watch buffers the changes that come after the snapshot.
        let start = if needs_copy { there + 1 } else { replicator.watch_from() };
        let _watch_call = migration.count_call("etcdserverpb.Watch", "Watch");
        let (watch, replicator) = (Watch::open(source, start).await?, Some(replicator));
        let copy_hash = None;
        let mut session =
            Self { migration, source, term, history, replicator, copy_hash, watch, _watch_call };
        if needs_copy {
            session.copy(there).await?;
        }
        Ok(session)
    }

    /// Replicates until an error, or until an attempt to cut over has blocked the source's writes.
    pub(super) async fn run(mut self, requests: &mut mpsc::Receiver<Request>) -> Result<(), Error> {
        let (started, mut tick) = (Instant::now(), tokio::time::interval(TICK));
        tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        self.do_periodic_work().await?;
        *self.migration.0.last_error.lock() = None;
        while self.migration.0.member.migration().is_some() || started.elapsed() < UPGRADE_INTERVAL
        {
            tokio::select! {
                response = self.watch.next() => self.replicate(response).await?,
                _ = tick.tick() => self.do_periodic_work().await?,
                Some(request) = requests.recv() => {
                    if Box::pin(self.serve(request)).await.is_break() {
                        break;
                    }
                }
            }
        }
        Ok(())
    }

    async fn do_periodic_work(&mut self) -> Result<(), Error> {
        self.migration.check_term(self.term)?;
        let (now, member) = (Instant::now(), &self.migration.0.member);
        let is_compare_due = member.migration().is_some_and(|state| match state.phase {
            MigrationPhase::Verified => self.history.comparison.is_due(COMPARE_RATE, now),
            _ if self.copy_hash.is_some() => true,
            MigrationPhase::Copying => true,
            _ => self.history.comparison.is_due(RESUME_COMPARE_RATE, now),
        });
        if is_compare_due {
            self.verify().await?;
        }
        // The compactions that follow would make it useless.
        self.copy_hash = None;
        if self.history.lease_sync.is_due(SYNC_RATE, now) {
            if let Some(floor) = self.source.compaction_above(member.view().compacted()).await? {
                self.compact(floor).await?;
            }
            self.sync_leases(false).await?;
        }
        if self.history.user_sync.is_due(SYNC_RATE, now) {
            let (started, version) = (Instant::now(), self.users_version().await?);
            let auth = self.migration.0.monitor.lock().recent_auth();
            let has_changed = match version {
                Some(_) => version != self.history.users,
                None => auth.is_some_and(|is_on| is_on != member.permissions().is_enabled()),
            };
            if has_changed {
                self.copy_users(version).await?;
            }
            self.history.user_sync = Throttle::after(started.elapsed());
        }
        if self.history.client_count.is_due(CLIENTS_RATE, now) {
            // The source may apply the alarm of a failed attempt after this session has begun.
            self.migration.unblock_source(self.source, self.term).await?;
            let (started, counted) = (Instant::now(), self.count_other_clients().await?);
            let [_, last] = self.history.other_clients;
            self.history.other_clients = [last, counted.ok().map(|counted| (started, counted))];
            self.history.client_count = Throttle::after(started.elapsed());
        }
        Ok(())
    }

    /// Runs slow work in a separate task, and keeps replicating meanwhile.
    pub(super) async fn during<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(Source) -> BoxFuture<'static, T>,
    ) -> Result<T, Error> {
        let mut task = JoinSet::new();
        task.spawn(work(self.source.clone()));
        loop {
            tokio::select! {
                Some(done) = task.join_next() => return Ok(done?),
                response = self.watch.next() => Box::pin(self.replicate(response)).await?,
            }
        }
    }

    /// Runs work on a blocking thread, because its cost grows with the data.
    async fn on_thread(&mut self, work: Work) -> Result<(), Error> {
        let mut replicator =
            self.replicator.take().expect("a session is never used after it was cancelled");
        let done = spawn_blocking(move || (work(&mut replicator), replicator));
        let (result, replicator) = done.await?;
        self.replicator = Some(replicator);
        Ok(result?)
    }

    fn replicator(&mut self) -> &mut Replicator {
        self.replicator.as_mut().expect("a session is never used after it was cancelled")
    }

    /// Copies a snapshot. The watch has everything after the revision `watched_after`.
    async fn copy(&mut self, watched_after: i64) -> Result<(), Error> {
        let users = self.source.users_version().await?;
        let started = Instant::now();
        let (snapshot, hash) = self.source.hashed_snapshot(&self.migration.0.dir).await?;
        self.copy_hash = hash.zip(Some(started.elapsed()));
        let (migration, runtime) = (self.migration.clone(), tokio::runtime::Handle::current());
        self.on_thread(Box::new(move |replicator| {
            let member = &migration.0.member;
            let mut propose = |step| {
                let proposed = runtime.block_on(migration.propose(step));
                proposed.map_err(|error| revd_etcd::Error::Ended(error.to_string()))
            };
            replicator.load(&snapshot, (member.view(), &member.permissions().auth()), &mut propose)
        }))
        .await?;
        (self.history.users, self.history.needs_copy) = (users, false);
        let revision = self.replicator().revision();
        if revision < watched_after {
            // The snapshot came from a member that lags.
            self.watch = Watch::open(self.source, revision).await?;
        }
        let bumped = self.replicator().bumped_revision().unwrap_or(0).unsigned_abs();
        let copied = self.migration.record(self.term, |state| {
            state.bumped_revision = bumped;
            if state.phase == MigrationPhase::Recopying {
                state.phase = MigrationPhase::Unverified;
            }
        });
        copied.await?;
        tracing::info!(revision, "copied the state of the other cluster");
        Ok(())
    }

    /// Replicates a watch response, and those that are buffered after it.
    async fn replicate(&mut self, first: Result<WatchResponse, Error>) -> Result<(), Error> {
        let result = self.take_responses(first).await;
        self.history.needs_copy |= matches!(
            result,
            Err(Error::WatchOverflow | Error::Etcd(revd_etcd::Error::Behind { .. }))
        );
        result?;
        self.propose_steps().await
    }

    async fn take_responses(&mut self, first: Result<WatchResponse, Error>) -> Result<(), Error> {
        let (mut next, mut bytes) = (Some(first?), 0);
        while let Some(response) = next {
            bytes += response.encoded_len();
            if bytes > COMBINED_BYTES_MAX {
                return self
                    .on_thread(Box::new(move |replicator| replicator.watched(&response)))
                    .await;
            }
            self.replicator().watched(&response)?;
            next = self.watch.try_next()?;
        }
        Ok(())
    }

    /// Proposes the replicator's steps, fetching the lease TTLs that they need from the source.
    async fn propose_steps(&mut self) -> Result<(), Error> {
        loop {
            let mut ids = Vec::new();
            while let Some(next) = self.replicator().next_step() {
                match next {
                    Next::Propose(step) => self.migration.propose(step).await?,
                    Next::Ask(id) => ids.push(id),
                }
            }
            if ids.is_empty() {
                return Ok(());
            }
            let leases = self.source.leases(ids.clone()).await?;
            let granted = leases.into_iter().map(|lease| lease.map(|lease| lease.granted));
            self.replicator().leases(&ids.into_iter().zip(granted).collect::<Vec<_>>());
        }
    }

    /// Replicates up to a revision that the source has.
    pub(super) async fn catch_up(&mut self, revision: i64) -> Result<(), Error> {
        while self.migration.0.member.view().revision().0 < revision {
            let next = async { Ok(self.watch.next().await) };
            let response = within(CATCH_UP_TIMEOUT, "Watch", next).await?;
            self.replicate(response).await?;
        }
        Ok(())
    }

    /// Compacts as soon as the cluster has the revision.
    pub(super) async fn compact(&mut self, revision: i64) -> Result<(), Error> {
        self.replicator().compacted(revision);
        self.propose_steps().await
    }

    /// Grants and revokes leases to match the source, and returns the source's lease ids. A lease
    /// may have been granted again with another TTL; only `rereads_ttls` detects that.
    pub(super) async fn sync_leases(&mut self, rereads_ttls: bool) -> Result<Vec<i64>, Error> {
        let started = Instant::now();
        let ids = self.during(|source| Box::pin(async move { source.lease_ids().await })).await??;
        let (listing, listed) = (started.elapsed(), ids.clone());
        let mut ttls = Vec::new();
        if rereads_ttls {
            let ids = ids.clone();
            ttls =
                self.during(|source| Box::pin(async move { source.leases(ids).await })).await??;
        }
        let (started, view) = (Instant::now(), self.migration.0.member.view().clone());
        self.on_thread(Box::new(move |replicator| {
            let ttls = ttls.into_iter().map(|lease| lease.map(|lease| lease.granted));
            let ttls = ttls.chain(std::iter::repeat(None));
            replicator.listed(&listed.into_iter().zip(ttls).collect::<BTreeMap<_, _>>(), &view);
            Ok(())
        }))
        .await?;
        self.history.lease_sync = Throttle::after(listing + started.elapsed());
        self.propose_steps().await?;
        Ok(ids)
    }

    pub(super) async fn users_version(&mut self) -> Result<Option<UsersVersion>, Error> {
        self.during(|source| Box::pin(async move { source.users_version().await })).await?
    }

    /// Copies users and roles, whose version was read before. Only a snapshot has the passwords.
    pub(super) async fn copy_users(
        &mut self,
        version: Option<UsersVersion>,
    ) -> Result<Accounts, Error> {
        let (started, dir) = (Instant::now(), self.migration.0.dir.clone());
        let snapshot = self.during(|source| Box::pin(async move { source.snapshot(&dir).await }));
        let snapshot = snapshot.await??;
        let accounts = spawn_blocking(move || snapshot.accounts()).await??;
        let steps = account_steps(&self.migration.0.member.permissions().auth(), &accounts);
        for step in steps {
            self.migration.propose(step).await?;
        }
        (self.history.users, self.history.user_copy) = (version, started.elapsed());
        Ok(accounts)
    }

    pub(super) async fn count_other_clients(
        &mut self,
    ) -> Result<Result<OtherClients, String>, Error> {
        let migration = self.migration.clone();
        self.during(|source| Box::pin(async move { migration.other_clients(&source).await })).await
    }
}

impl Source {
    /// `None` if the source does not report it. etcd 3.4 has it only in its metrics.
    pub(super) async fn users_version(&self) -> Result<Option<UsersVersion>, Error> {
        if let Some(status) = self.auth_status().await? {
            return Ok(Some((status.auth_revision, status.enabled)));
        }
        // After this linearizable read, a snapshot also contains all earlier acknowledged writes.
        self.header().await?;
        let members = self.metrics().await.unwrap_or_default();
        let revision = members.iter().filter_map(|metrics| metrics.auth_revision).max();
        Ok(revision.zip(Some(self.is_auth_on().await?)))
    }
}
