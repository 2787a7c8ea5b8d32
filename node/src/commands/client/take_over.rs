//! `revd take-over`: requests the cutover that completes a live migration.

use clap::{Command, CommandFactory};
use revd_ctl::migration::{self, CutoverFlags};

use super::Failure;
use super::connection::ConnectionFlags;

pub(super) const NAME: &str = "take-over";

#[derive(clap::Parser)]
pub(super) struct Arguments {
    #[command(flatten)]
    flags: CutoverFlags,
    #[command(flatten)]
    cluster: ConnectionFlags,
}

pub(crate) fn command() -> Command {
    Arguments::command().name(NAME).about("Complete a live migration: cut over to revd").after_help(
        "The leader runs the preflight checks, blocks writes at the source cluster, verifies that \
         both clusters have the same data, and then accepts writes itself. List all members of the \
         revd cluster in --endpoints, because only the leader can cut over.",
    )
}

pub(super) async fn run(Arguments { flags, cluster }: Arguments) -> Result<String, Failure> {
    migration::take_over(&cluster, flags).await
}
