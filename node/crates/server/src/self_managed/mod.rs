//! Runs self-managed membership. `revd_replica::self_managed` makes the decisions and explains why
//! they are safe; this module performs the I/O.
//!
//! `inputs` reads the files that the settings name, and `exchange` sends and serves the requests.
//! `startup` runs until the process has a member, and `running` from then on. `force` passes an
//! operator's request to the running member. `archive` and `snapshots` find what to restore.

mod archive;
mod exchange;
pub(crate) mod force;
mod inputs;
mod running;
mod snapshots;
mod startup;
mod status;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac::Key;
use parking_lot::Mutex;
use revd_member::Handle;
use revd_member::peer::Deployment;
use revd_replica::self_managed::{MemberView, Process};

pub(crate) use archive::ArchiveLookup;
pub(crate) use inputs::{RestoreSource, read_size, read_text};
pub(crate) use startup::NewMember;
pub(crate) use status::MembershipStatus;

use crate::config::{Config, SelfManaged};

/// The time between two rounds of requests while something is to be done.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);

/// This process's part in self-managed membership. It outlives the server's instances. Cheap to
/// clone.
#[derive(Clone)]
pub(crate) struct Participant(Arc<Shared>);

struct Shared {
    config: Config,
    settings: SelfManaged,
    deployment: Deployment,
    status: MembershipStatus,
    state: Mutex<State>,
    archive: tokio::sync::Mutex<archive::ArchiveLookup>,
}

struct State {
    process: Process,
    /// Signs requests and responses. `None` until the secret has been read.
    key: Option<Key>,
    stage: Stage,
    restart: Option<Restart>,
    /// The nonces of the processes whose requests have arrived.
    callers: BTreeSet<u64>,
}

/// What the process responds with.
enum Stage {
    /// Nothing: it does not know yet what its data directory holds.
    Unknown,
    Empty(revd_replica::self_managed::Candidate),
    Member(MemberView),
    Removed(MemberView),
}

/// Why the member has stopped, which determines how the next instance starts.
pub(crate) enum Restart {
    /// The cluster has removed it.
    Removed(MemberView),
    /// Its founding has failed. The handle tells whether it was still unused when it stopped.
    Abandoned(Handle),
    /// It must not serve, because another process has the data of another cluster.
    Held(MemberView),
    /// An operator has asked for a new cluster with its data.
    Forced,
}

impl Participant {
    /// `None` unless the membership is self-managed.
    pub(crate) fn new(config: &Config) -> Option<Self> {
        let settings = config.self_managed.clone()?;
        let urls = config.initial_advertise_peer_urls.to_strings();
        let mut process = Process::new(config.name.clone(), random(), urls, 0);
        process.voters_max = settings.voters_max;
        let (status, archive, callers) = Default::default();
        let state = State { process, key: None, stage: Stage::Unknown, restart: None, callers };
        let (state, deployment) = (Mutex::new(state), Deployment::new(config.placement()));
        let config = config.clone();
        Some(Self(Arc::new(Shared { config, settings, deployment, status, state, archive })))
    }

    pub(crate) fn deployment(&self) -> &Deployment {
        &self.0.deployment
    }

    pub(crate) fn status(&self) -> &MembershipStatus {
        &self.0.status
    }

    fn set_stage(&self, stage: Stage) {
        self.0.state.lock().stage = stage;
    }

    /// Records that the member has stopped because its cluster has removed it.
    pub(crate) fn on_removed(&self) {
        let mut state = self.0.state.lock();
        if let Stage::Member(view) = &state.stage {
            state.restart = Some(Restart::Removed(view.clone()));
        }
    }

    /// Why the previous instance has stopped, if it was for a reason of this module.
    pub(crate) fn take_restart(&self) -> Option<Restart> {
        self.0.state.lock().restart.take()
    }
}

fn random() -> u64 {
    u64::from_le_bytes(crate::auth::random_bytes())
}
