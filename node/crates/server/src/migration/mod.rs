//! Live migration: this cluster replicates a running source cluster until cutover, when writes move
//! from the source to this cluster.
//!
//! ```text
//!  clients ──► services::forward ─────────────► source     calls about keys, leases and users
//!                                                 │
//!            all members ◄── log ◄── session ◄────┘        on the leader: the source's changes
//! ```
//!
//! | module | runs on | job |
//! | --- | --- | --- |
//! | `source`, `watch` | where needed | requests to the source |
//! | `monitor` | each member | probes the source; lag and metrics |
//! | `serving`, `callers` | each member | which calls are forwarded, served or rejected |
//! | `reports` | each member | reports the member's configuration to the leader |
//! | `leader` | each member | starts the migration; runs sessions while the member leads |
//! | `session`, `compare` | leader | replicates the source, and verifies that the data is equal |
//! | `preflight`, `clients`, `cutover` | leader | the checks before cutover, and cutover |
//! | `leases` | leader | after cutover, keeps leases that clients still renew at the source |
//!
//! A *session* is one run of replication on the leader: it copies the source's data and then
//! replays the source's changes. The progress of the migration is replicated through Raft
//! ([`MigrationState`]). A member's flags only say how that member connects to the source.

mod callers;
mod clients;
mod compare;
mod cutover;
mod error;
mod leader;
mod leases;
mod monitor;
mod preflight;
mod reports;
mod serving;
mod session;
mod source;
mod throttle;
mod watch;

pub(crate) use callers::{Privilege, forwarded_metadata, source_status};
pub(crate) use clients::ForwardedCall;
pub(crate) use cutover::{CutoverOptions, Outcome};
pub(crate) use error::Error;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use revd_member::CallError;
use revd_member::Handle;
use revd_net::tls::TlsContext;
use revd_replica::{Caller, Command, Follow, MigrationPhase, MigrationState};
use tokio::sync::mpsc;

use crate::config::Config;
use crate::limits::FreeSpace;
use clients::ForwardedCalls;
use cutover::Request;
use monitor::Monitor;
use source::Source;

/// How often a task checks the member's state while it waits for a change.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How many cutover requests may be queued.
const REQUESTS_MAX: usize = 4;

/// A member's part in a live migration. Every member has one, because a member without `--follow`
/// can be in a cluster that migrates. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Migration(Arc<Shared>);

struct Shared {
    member: Handle,
    /// `None` without `--follow`.
    source: Option<Source>,
    /// The member's directory, for snapshots of the source.
    dir: PathBuf,
    free_space: FreeSpace,
    monitor: Mutex<Monitor>,
    forwarded: ForwardedCalls,
    /// Why this member's last attempt to begin or replicate failed.
    last_error: Mutex<Option<String>>,
    is_over: tokio::sync::watch::Sender<bool>,
    requests: mpsc::Sender<Request>,
    /// Taken by [`Migration::run`].
    queued: Mutex<Option<mpsc::Receiver<Request>>>,
}

impl Migration {
    /// Does not connect yet. `tls` is the TLS context for the source.
    pub(crate) fn new(
        member: &Handle,
        config: &Config,
        tls: Option<TlsContext>,
        dir: &Path,
    ) -> Self {
        let (requests, queued) = mpsc::channel(REQUESTS_MAX);
        let forwarded = ForwardedCalls::default();
        let source = |(flags, tls)| Source::new(flags, tls, forwarded.clone());
        let migration = Self(Arc::new(Shared {
            member: member.clone(),
            source: config.follow.clone().zip(tls).map(source),
            dir: dir.to_owned(),
            free_space: FreeSpace::default(),
            monitor: Mutex::new(Monitor::new()),
            forwarded,
            last_error: Mutex::default(),
            is_over: tokio::sync::watch::Sender::new(false),
            requests,
            queued: Mutex::new(Some(queued)),
        }));
        migration.serve_reports();
        migration
    }

    /// Does this member's part of the live migration. Returns when there is nothing left to do.
    pub(crate) async fn run(self) {
        let migrate = async {
            self.run_until_cutover().await;
            self.0.is_over.send_replace(true);
            if let Some(source) = &self.0.source {
                self.keep_source_leases(source).await;
            }
        };
        tokio::join!(migrate, self.monitor_source());
    }

    /// Whether the source has the authoritative data: the cluster is migrating, or this member has
    /// `--follow` and cutover has not happened.
    pub(crate) fn is_on(&self) -> bool {
        let member = &self.0.member;
        member.is_following() || (self.0.source.is_some() && !member.has_followed())
    }

    /// As [`Self::is_on`], but linearizable. If true, the source has everything that was
    /// acknowledged before the call.
    pub(crate) async fn is_on_everywhere(&self) -> Result<bool, CallError> {
        self.0.member.ensure_linearizable().await?;
        Ok(self.is_on())
    }

    /// Whether `--follow` is set although the cluster has data that did not come from a migration.
    pub(crate) fn conflicts_with_own_data(&self) -> bool {
        self.0.source.is_some() && self.0.member.has_own_data()
    }

    fn has_begun(&self) -> bool {
        self.0.member.is_following() || self.0.member.has_followed()
    }

    /// `None` until the migration has begun. A migration that an earlier release began has no
    /// state until all members are upgraded, and its data has never been compared.
    fn phase(&self) -> Option<MigrationPhase> {
        let member = &self.0.member;
        let without_state = || match member.view().revision().0 {
            1 => MigrationPhase::Copying,
            _ => MigrationPhase::Unverified,
        };
        let phase = || member.migration().map_or_else(without_state, |state| state.phase);
        self.has_begun().then(phase)
    }

    /// Whether the cluster has had a complete copy.
    fn has_copy(&self) -> bool {
        self.phase().is_some_and(|phase| phase != MigrationPhase::Copying)
    }

    /// The term in which this member leads.
    fn term(&self) -> Option<u64> {
        let status = self.0.member.status();
        (status.leader == status.member_id).then_some(status.raft_term)
    }

    fn check_term(&self, term: u64) -> Result<(), Error> {
        (self.term() == Some(term)).then_some(()).ok_or(Error::NotLeader)
    }

    /// The endpoints of the source, for messages.
    pub(crate) fn endpoints(&self) -> String {
        let replicated = || self.0.member.migration().map(|state| state.endpoints.clone());
        self.0.source.as_ref().map(Source::endpoints).or_else(replicated).unwrap_or_default()
    }

    fn source(&self) -> Result<&Source, Error> {
        self.0.source.as_ref().ok_or_else(|| Error::NoSource { endpoints: self.endpoints() })
    }

    /// The revision of the source after everything that it has acknowledged.
    pub(crate) async fn source_revision(&self) -> Result<i64, Error> {
        Ok(self.source()?.header().await?.revision)
    }

    /// Resolves after cutover.
    pub(crate) async fn ended(&self) {
        // The sender is in `self`.
        let _ = self.0.is_over.subscribe().wait_for(|is_over| *is_over).await;
    }

    /// Proposes a step, and waits until it is applied.
    async fn propose(&self, step: Follow) -> Result<(), Error> {
        self.execute(Command::Migration(Box::new(step))).await
    }

    async fn execute(&self, command: Command) -> Result<(), Error> {
        self.0
            .member
            .write(&Caller::Internal, command)
            .await
            .map(drop)
            .map_err(|error| Error::Member(error.into()))
    }

    /// Changes the replicated state, if the migration has one.
    async fn record(
        &self,
        term: u64,
        change: impl FnOnce(&mut MigrationState),
    ) -> Result<(), Error> {
        let Some(old) = self.0.member.migration() else { return Ok(()) };
        self.check_term(term)?;
        let mut new = MigrationState::clone(&old);
        change(&mut new);
        if new == *old {
            return Ok(());
        }
        new.sequence += 1;
        self.execute(Command::MigrationState(Box::new(new))).await
    }
}
