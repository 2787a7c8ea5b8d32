//! `revd follow-status`: shows the progress of a live migration.

use clap::{Command, CommandFactory};
use revd_ctl::migration;

use super::Failure;
use super::connection::ConnectionFlags;

pub(super) const NAME: &str = "follow-status";

#[derive(clap::Parser)]
pub(super) struct Arguments {
    /// Keep showing progress until the copy is verified and has caught up with the source cluster
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    cluster: ConnectionFlags,
}

pub(crate) fn command() -> Command {
    Arguments::command()
        .name(NAME)
        .about("Show the progress of a live migration")
        .after_help("The exit code is 1 if the migration has a problem.")
}

pub(super) async fn run(Arguments { wait, cluster }: Arguments) -> Result<String, Failure> {
    migration::follow_status(&cluster, wait).await
}
