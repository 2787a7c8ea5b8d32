//! Replaces a server's instance when its member has lost data, or when self-managed membership
//! needs a restart.

use std::sync::Arc;

use parking_lot::RwLock;
use revd_disk::Disk;
use revd_member::Ended;
use revd_net::fields::causes;
use tokio::sync::{oneshot, watch};

use super::instance::ServerInstance;
use super::{CurrentInstance, StartError};
use crate::config::{Config, Reloadable};
use crate::self_managed::{Participant, Restart};

/// The maximum number of instances in the lifetime of a server, apart from those that self-managed
/// membership asks for. A member that keeps losing data stays down, so that an operator
/// investigates.
const INSTANCES_MAX: u32 = 4;

pub(super) struct Supervisor {
    disk: Arc<dyn Disk>,
    pub(super) config: Config,
    participant: Option<Participant>,
    started: u32,
}

impl Supervisor {
    pub(super) fn new(disk: Arc<dyn Disk>, config: Config) -> Self {
        Self { disk, participant: Participant::new(&config), config, started: 0 }
    }

    /// Starts the next instance, and retries if the member must be restarted during startup.
    ///
    /// # Errors
    /// [`StartError`]; [`StartError::LostTooOften`] after [`INSTANCES_MAX`] instances in total.
    pub(super) async fn next(&mut self) -> Result<ServerInstance, StartError> {
        let participant = self.participant.as_ref();
        loop {
            let restart = participant.and_then(Participant::take_restart);
            self.started += u32::from(restart.is_none());
            if self.started > INSTANCES_MAX {
                return Err(StartError::LostTooOften);
            }
            let (disk, mut config) = (Arc::clone(&self.disk), self.config.clone());
            let forced = participant.filter(|_| matches!(restart, Some(Restart::Forced)));
            config.member.force_new_cluster |= forced.is_some();
            let outcome = ServerInstance::start(disk, config, participant, restart).await;
            if let Some(participant) = forced {
                let error = outcome.as_ref().err().map(|error| causes(error));
                participant.respond_to_force(error.as_deref().map_or(Ok(()), Err));
            }
            match (outcome, participant) {
                (Err(StartError::Lost), _) => {}
                (Err(StartError::Removed), Some(participant)) => participant.on_removed(),
                // The member continues as it was, and the operator chooses another one.
                (Err(_), _) if forced.is_some() => {}
                (outcome, _) => return outcome,
            }
        }
    }

    /// Runs the server until it is stopped or fails.
    pub(super) async fn run(
        mut self,
        mut instance: ServerInstance,
        current_instance: &RwLock<CurrentInstance>,
        mut stopping: oneshot::Receiver<()>,
        mut reloads: watch::Receiver<Reloadable>,
        end: oneshot::Sender<Result<Ended, String>>,
    ) {
        let outcome = loop {
            let ended = tokio::select! {
                signal = &mut stopping => return match signal {
                    Ok(()) => instance.stop().await,
                    // The server was dropped. Dropping the instance unlocks the data directory.
                    Err(_) => drop(instance),
                },
                Ok(()) = reloads.changed() => {
                    // A later instance starts with them too.
                    self.config.reloadable = reloads.borrow_and_update().clone();
                    instance.member().reload(self.config.reloadable.clone());
                    instance.ports().reload(&self.config.reloadable);
                    continue;
                }
                ended = instance.ended() => ended,
            };
            match (&ended, &self.participant) {
                (Ok(Ended::Lost), _) => {}
                (Ok(Ended::Removed), Some(participant)) => participant.on_removed(),
                _ => break (Some(instance), ended),
            }
            instance.stop().await;
            let next = tokio::select! {
                _ = &mut stopping => return,
                next = self.next() => next,
            };
            match next {
                Ok(next) => instance = next,
                Err(StartError::Removed) => break (None, Ok(Ended::Removed)),
                Err(error) => break (None, Err(causes(&error))),
            }
            *current_instance.write() = CurrentInstance::of(&instance);
        };
        let (instance, ended) = outcome;
        // The server may have been dropped; then `stopping` resolves at once.
        let _ = end.send(ended);
        let _ = stopping.await;
        if let Some(instance) = instance {
            instance.stop().await;
        }
    }
}
