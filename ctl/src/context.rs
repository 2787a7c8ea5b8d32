//! What a command works with: the global flags, standard output and the cluster.

use revd_client::{Client, Connection};
use tokio::signal::unix::{SignalKind, signal};

use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::globals::Globals;
use crate::output::Output;

pub(crate) struct Context {
    pub(crate) globals: Globals,
    pub(crate) out: Output,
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
