//! The conditions under which a member forwards or serves calls during a live migration.
//!
//! | for a member to | this must hold |
//! | --- | --- |
//! | forward calls | its `--follow` endpoints belong to the source cluster recorded in the replicated state |
//! | report that it is ready | in addition, the initial copy of the source's data is complete, no difference from the source was found, and the source has responded recently |
//! | serve reads and backups itself | in addition, the copy has been verified against the source |

use std::time::{Duration, Instant};

use revd_replica::MigrationPhase;

use super::{Error, Migration, POLL_INTERVAL};

/// How long a call waits for a condition that normally holds within a second.
const WAIT_TIMEOUT: Duration = Duration::from_secs(5);

/// Retries a check while it fails with a transient error, for at most [`WAIT_TIMEOUT`].
async fn wait_for(check: impl Fn() -> Result<(), Error>) -> Result<(), Error> {
    let started = Instant::now();
    loop {
        match check() {
            Err(Error::NotBegun | Error::NotCopied | Error::Probe(_))
                if started.elapsed() < WAIT_TIMEOUT => {}
            result => return result,
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl Migration {
    /// Checks that all members that forward calls forward them to the same cluster.
    pub(super) fn check_source(&self) -> Result<(), Error> {
        self.source()?;
        if !self.has_begun() {
            return Err(if self.0.member.has_own_data() {
                Error::OwnData
            } else {
                Error::NotBegun
            });
        }
        let Some(state) = self.0.member.migration() else { return Ok(()) };
        let header = self.0.monitor.lock().header;
        let (_, header) = header.ok_or_else(|| self.probe_error())?;
        if state.source_cluster_id == 0 {
            return Err(Error::NotBegun);
        }
        self.check_cluster_id(header.cluster_id)
    }

    pub(super) fn probe_error(&self) -> Error {
        let error = self.0.monitor.lock().error.clone();
        Error::Probe(error.unwrap_or_else(|| format!("{} has not responded", self.endpoints())))
    }

    pub(super) fn check_mismatch(&self) -> Result<(), Error> {
        match self.0.member.migration() {
            Some(state) if !state.mismatch.is_empty() => {
                Err(Error::Mismatch(state.mismatch.clone()))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the local data is verified to equal a past state of the source.
    pub(super) fn check_copy(&self) -> Result<(), Error> {
        self.check_mismatch()?;
        (self.phase() == Some(MigrationPhase::Verified)).then_some(()).ok_or(Error::NotCopied)
    }

    /// The readiness check: whether clients should be sent to this member.
    pub(crate) fn check_ready(&self) -> Result<(), Error> {
        if !self.is_on() {
            return Ok(());
        }
        self.check_source()?;
        self.check_mismatch()?;
        let is_current = self.0.monitor.lock().is_current();
        is_current.then_some(()).ok_or_else(|| self.probe_error())?;
        self.has_copy().then_some(()).ok_or(Error::NotCopied)
    }

    /// Whether any caller may read the copy: it is verified, and both clusters are known to have
    /// authentication off.
    pub(crate) fn is_open_to_all(&self) -> bool {
        let auth = self.0.monitor.lock().recent_auth();
        auth == Some(false)
            && !self.0.member.permissions().is_enabled()
            && self.check_copy().is_ok()
            && self.check_source().is_ok()
    }

    /// Waits briefly until this member may forward calls.
    pub(super) async fn prepare_forwarding(&self) -> Result<(), Error> {
        wait_for(|| self.check_source()).await
    }

    /// Waits briefly until a backup of this member would contain everything that the source has
    /// acknowledged. If the source is down, the copy is the best backup available.
    pub(crate) async fn prepare_backup(&self) -> Result<(), Error> {
        wait_for(|| self.check_copy()).await?;
        if !self.source()?.responds().await {
            return Ok(());
        }
        self.prepare_forwarding().await?;
        let revision = self.source_revision().await?;
        let has_all = || self.0.member.view().revision().0 >= revision;
        wait_for(|| has_all().then_some(()).ok_or(Error::NotCopied)).await
    }

    /// The phase and the current problem, if any, for `revctl follow-status`.
    pub(crate) async fn describe(&self) -> (&'static str, Option<String>) {
        if !self.is_on() {
            let phase = if self.has_begun() { "completed" } else { "none" };
            return (phase, self.check_completed().await.err().map(|error| error.to_string()));
        }
        let phase = match self.phase() {
            _ if self.check_mismatch().is_err() => "diverged",
            None => "starting",
            Some(MigrationPhase::Verified) => "in-sync",
            Some(MigrationPhase::Unverified) => "verifying",
            Some(_) => "copying",
        };
        let problem = match self.check_ready() {
            Ok(()) | Err(Error::NotBegun | Error::NotCopied) => self.replication_error().await,
            Err(error) => Some(error.to_string()),
        };
        (phase, problem)
    }
}
