//! The commands for migrating from etcd, for restoring, and for rotating the token keys.

mod follow_status;
mod take_over;

use std::ffi::OsString;

use revd_api::revdpb::RotateKeysRequest;
use revd_api::revdpb::tokens_client::TokensClient;
use tonic::Code;

use self::follow_status::follow_status;
use self::take_over::{CutoverFlags, take_over};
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
        let text = match self {
            Self::Follow(raw) => return raw.pass_to("follow", context),
            Self::Restore(raw) => return raw.pass_to("restore", context),
            Self::RevertToEtcd(raw) => return raw.pass_to("revert-to-etcd", context),
            Self::FollowStatus { wait } => follow_status(&context.target().await?, wait).await,
            Self::TakeOver(flags) => {
                let target = context.target().await?;
                let _spinner = progress("Waiting for the leader", Unit::Items, None);
                take_over(target, flags).await
            }
            Self::RotateTokenKeys => {
                let (target, limit) = (context.target().await?, context.globals.request_timeout());
                let late = "no response within --command-timeout, so the keys may or may not have \
                            been rotated; check the cluster's health and retry";
                let rotation = tokio::time::timeout(limit, rotate_token_keys(&target));
                rotation.await.unwrap_or_else(|_| Err(Failure::error(late)))
            }
        };
        context.out.write(text?.as_bytes())
    }
}

async fn rotate_token_keys(target: &Target) -> Outcome<String> {
    let connection = target.connect(&target.endpoints).await?;
    match TokensClient::new(connection).rotate_keys(RotateKeysRequest {}).await {
        Ok(_) => Ok("The token keys were rotated. All earlier tokens are revoked.\n".to_owned()),
        Err(status) if status.code() == Code::Unimplemented => Err(Failure::error(
            "the server cannot rotate token keys: it runs etcd, or is in a live migration from it",
        )),
        Err(status) => Err(status.into()),
    }
}

fn not_revd(endpoint: &str) -> String {
    format!("{endpoint} is etcd: set --endpoints to members of the new cluster")
}
