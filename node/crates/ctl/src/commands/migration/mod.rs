//! The commands for migrating from etcd, and the other commands that `revd` has too.

pub mod operations;

use std::ffi::OsString;

use revd_client::{Connection, Status, StatusKind};

use self::operations::{AnyError, Cluster, CutoverFlags, User};
use crate::connect::Target;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{Unit, progress};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Start a member for a live migration from etcd
    #[command(override_usage = "revctl follow <URLS> [SERVER FLAGS]")]
    #[command(after_help = "Examples:\n  revctl follow http://10.0.0.1:2379 --data-dir new\n\n\
                            This is 'revd follow'. 'revd help follow' lists its flags.")]
    Follow(ServerArguments),
    /// Show the progress of a live migration
    #[command(after_help = "Examples:\n  revctl follow-status --wait\n\n\
                            The exit code is 1 if the migration has a problem.")]
    FollowStatus {
        /// Keep showing progress until the copy is verified and has caught up with the source
        /// cluster
        #[arg(long)]
        wait: bool,
    },
    /// Complete a live migration: cut over to revd
    #[command(after_help = "Examples:\n  revctl take-over --dry-run\n  revctl take-over\n\n\
                            List all members of the revd cluster in --endpoints, because only the \
                            leader can cut over.")]
    TakeOver(CutoverFlags),
    /// Create a member of a new cluster from a snapshot or an archive
    #[command(override_usage = "revctl restore <FILE|URL> [OPTIONS] [SERVER FLAGS]")]
    #[command(after_help = "Examples:\n  revctl restore backup.db --data-dir restored\n\n\
                            This is 'revd restore'. 'revd help restore' lists its flags.")]
    Restore(ServerArguments),
    /// Restore etcd's files, discarding all writes made by revd
    #[command(override_usage = "revctl revert-to-etcd --data-dir <DIR> [--wal-dir <DIR>]")]
    #[command(after_help = "Examples:\n  revctl revert-to-etcd --data-dir /var/lib/etcd\n\n\
                            This is 'revd revert-to-etcd'. See 'revd help revert-to-etcd'.")]
    RevertToEtcd(ServerArguments),
    /// Replace the keys that sign simple auth tokens
    #[command(after_help = "Examples:\n  revctl --user root rotate-token-keys\n\n\
                            This revokes all simple tokens, so every client must authenticate \
                            again.")]
    RotateTokenKeys,
}

#[derive(clap::Args)]
pub(crate) struct ServerArguments {
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, hide = true)]
    arguments: Vec<OsString>,
}

impl ServerArguments {
    fn pass_to(self, command: &str, context: &mut Context) -> Outcome {
        context.server_arguments = Some([vec![command.into()], self.arguments].concat());
        Ok(())
    }
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        let result = match self {
            Self::Follow(raw) => return raw.pass_to("follow", context),
            Self::Restore(raw) => return raw.pass_to("restore", context),
            Self::RevertToEtcd(raw) => return raw.pass_to("revert-to-etcd", context),
            Self::FollowStatus { wait } => {
                operations::follow_status(&context.target().await?, wait).await
            }
            Self::TakeOver(flags) => {
                let target = context.target().await?;
                let _spinner = progress("Waiting for the leader", Unit::Items, None);
                operations::take_over(&target, flags).await
            }
            Self::RotateTokenKeys => {
                let (target, limit) = (context.target().await?, context.globals.request_timeout());
                let late = "no response within --command-timeout, so the keys may or may not have \
                            been rotated; check the cluster's health and retry";
                let rotation = tokio::time::timeout(limit, operations::rotate_token_keys(&target));
                rotation.await.unwrap_or_else(|_| Err(late.into()))
            }
        };
        let text = result.map_err(|error| match error.downcast::<Failure>() {
            Ok(failure) => *failure,
            Err(error) => Failure::from_error(&*error),
        })?;
        context.out.write(text.as_bytes())
    }
}

impl Cluster for Target {
    fn endpoints(&self) -> &[String] {
        &self.endpoints
    }

    fn user(&self) -> Result<User, AnyError> {
        Ok(self.user.clone())
    }

    async fn open(&self, endpoints: &[String], user: User) -> Result<Connection, AnyError> {
        let mut target = self.clone();
        target.user = user;
        Ok(target.connect(endpoints).await?)
    }

    /// Only wrong credentials are the same on all members.
    fn unavailability(error: &AnyError) -> Option<String> {
        match error.downcast_ref::<Failure>().and_then(|failure| failure.kind) {
            Some(StatusKind::AuthFailed | StatusKind::NoPasswordUser) => None,
            _ => Some(error.to_string()),
        }
    }

    fn describe(status: Status) -> AnyError {
        Failure::from(status).into()
    }
}
