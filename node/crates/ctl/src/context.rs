//! What a command works with: the global flags, standard output and the cluster.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use revd_client::{Client, Connection};
use revd_etcd::RestoreHandle;
use tokio::signal::unix::{SignalKind, signal};

use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::globals::Globals;
use crate::output::Output;

/// What `snapshot restore` asks of the server's code. The fields are etcdutl's flags.
#[derive(Debug)]
pub struct RestoreOptions {
    /// The snapshot, or `-`.
    pub file: PathBuf,
    /// `--data-dir`
    pub data_dir: PathBuf,
    /// `--wal-dir`
    pub wal_dir: Option<PathBuf>,
    /// `--name`
    pub name: String,
    /// `--initial-cluster`
    pub initial_cluster: String,
    /// `--initial-cluster-token`
    pub initial_cluster_token: String,
    /// `--initial-advertise-peer-urls`
    pub initial_advertise_peer_urls: String,
    /// `--skip-hash-check`
    pub skip_hash_check: bool,
    /// `--bump-revision`, which implies `--mark-compacted` unless it is 0.
    pub bump_revision: Option<u64>,
}

/// The commands that need the server's code, on which this crate does not depend.
#[derive(Clone, Copy, Debug)]
pub struct ServerCommands {
    pub(crate) run: fn(&[OsString]) -> ExitCode,
    pub(crate) restore: fn(RestoreOptions, &RestoreHandle) -> Result<(), String>,
}

impl ServerCommands {
    /// `run` acts as `revd ARGUMENTS`, and is called outside of any async runtime. `restore` prints
    /// nothing, and returns its error.
    #[must_use]
    pub const fn new(
        run: fn(&[OsString]) -> ExitCode,
        restore: fn(RestoreOptions, &RestoreHandle) -> Result<(), String>,
    ) -> Self {
        Self { run, restore }
    }
}

pub(crate) struct Context {
    pub(crate) globals: Globals,
    pub(crate) out: Output,
    pub(crate) server: ServerCommands,
    /// The arguments of a `revd` command to run afterwards. It starts a runtime of its own.
    pub(crate) server_arguments: Option<Vec<OsString>>,
}

impl Context {
    /// Resolves the endpoints and the credentials. Call it once, because it may prompt for a
    /// password.
    pub(crate) async fn target(&self) -> Outcome<Target> {
        Target::new(&self.globals).await
    }

    /// A client for the cluster, whose requests time out after `--command-timeout`.
    pub(crate) async fn client(&self) -> Outcome<Client<Connection>> {
        self.target().await?.client().await
    }
}

/// Replaces the default action of SIGINT and SIGTERM, which ends the process. The future completes
/// when either signal arrives.
pub(crate) fn interruption() -> Outcome<impl Future<Output = ()>> {
    let listen = |kind| {
        signal(kind).map_err(|error| Failure::error(format!("cannot handle signals: {error}")))
    };
    let mut interrupt = listen(SignalKind::interrupt())?;
    let mut terminate = listen(SignalKind::terminate())?;
    Ok(async move {
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
        }
    })
}
