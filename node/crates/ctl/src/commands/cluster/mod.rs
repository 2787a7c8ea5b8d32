//! The commands that manage a cluster: members, endpoints, alarms and maintenance.

mod alarm;
pub(crate) mod arguments;
mod endpoint;
mod health;
mod maintenance;
mod member;

use crate::context::Context;
use crate::failure::Outcome;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List, add, change and remove members
    #[command(subcommand, after_help = "Examples:\n  revctl member list -w table")]
    Member(member::Command),
    /// Show the health, status or hash of each endpoint
    #[command(after_help = "Examples:\n  revctl endpoint status --cluster -w table")]
    Endpoint {
        #[command(subcommand)]
        command: endpoint::Command,
        #[command(flatten)]
        selection: endpoint::Selection,
    },
    /// List and disarm alarms
    #[command(subcommand, after_help = "Examples:\n  revctl alarm list")]
    Alarm(alarm::Command),
    /// Release the unused space of each endpoint, and erase its compacted values
    #[command(after_help = "Examples:\n  revctl defrag --cluster --command-timeout 5m")]
    Defrag(maintenance::Defrag),
    /// Make another member the leader
    #[command(after_help = "Examples:\n  revctl move-leader 8e9e05c52164694d")]
    MoveLeader {
        /// ID of the new leader, in hexadecimal
        #[arg(value_name = "ID")]
        arguments: Vec<String>,
    },
    /// Prepare etcd for running its previous release; revd needs no preparation
    #[command(subcommand, after_help = "Examples:\n  revctl downgrade validate 3.6")]
    Downgrade(maintenance::Downgrade),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Member(command) => command.run(context).await,
            Self::Endpoint { command, selection } => command.run(context, selection).await,
            Self::Alarm(command) => command.run(context).await,
            Self::Defrag(command) => command.run(context).await,
            Self::MoveLeader { arguments } => maintenance::move_leader(context, arguments).await,
            Self::Downgrade(command) => command.run(context).await,
        }
    }
}
