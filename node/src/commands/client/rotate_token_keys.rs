//! `revd rotate-token-keys`: replaces the keys that sign simple auth tokens.

use clap::{Command, CommandFactory};
use revd_ctl::migration;

use super::Failure;
use super::connection::ConnectionFlags;

pub(super) const NAME: &str = "rotate-token-keys";

#[derive(clap::Parser)]
pub(super) struct Arguments {
    #[command(flatten)]
    cluster: ConnectionFlags,
}

pub(crate) fn command() -> Command {
    Arguments::command()
        .name(NAME)
        .about("Replace the keys that sign simple auth tokens")
        .after_help("This revokes all simple tokens, so every client must authenticate again.")
}

pub(super) async fn run(Arguments { cluster }: Arguments) -> Result<String, Failure> {
    migration::rotate_token_keys(&cluster).await
}
