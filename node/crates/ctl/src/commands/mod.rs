//! The commands, in groups. Each group has a clap enum `Command` with a method `run`.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod concurrency;
pub(crate) mod doctor;
pub(crate) mod du;
pub(crate) mod history;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod load;
pub(crate) mod migration;
pub(crate) mod mirror;
pub(crate) mod offline;
mod source;
pub(crate) mod tenancy;
pub(crate) mod transfer;
pub(crate) mod v2;

use crate::context::Context;
use crate::failure::Outcome;

/// The commands of `revctl`, in the order of its help.
#[derive(clap::Subcommand)]
pub(crate) enum Command {
    #[command(flatten)]
    Kv(kv::Command),
    #[command(flatten)]
    Lease(lease::Command),
    #[command(flatten)]
    Concurrency(concurrency::Command),
    #[command(flatten)]
    Cluster(cluster::Command),
    #[command(flatten)]
    Auth(auth::Command),
    #[command(flatten)]
    Mirror(mirror::Command),
    #[command(flatten)]
    Load(load::Command),
    #[command(flatten)]
    Offline(offline::Command),
    #[command(flatten)]
    Doctor(doctor::Command),
    #[command(flatten)]
    Du(du::Command),
    #[command(flatten)]
    Tenancy(tenancy::Command),
    #[command(flatten)]
    Transfer(transfer::Command),
    #[command(flatten)]
    History(history::Command),
    #[command(flatten)]
    Migration(migration::Command),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Kv(command) => command.run(context).await,
            Self::Lease(command) => command.run(context).await,
            Self::Concurrency(command) => command.run(context).await,
            Self::Cluster(command) => command.run(context).await,
            Self::Auth(command) => command.run(context).await,
            Self::Mirror(command) => command.run(context).await,
            Self::Load(command) => command.run(context).await,
            Self::Offline(command) => command.run(context).await,
            Self::Doctor(command) => command.run(context).await,
            Self::Du(command) => command.run(context).await,
            Self::Tenancy(command) => command.run(context).await,
            Self::Transfer(command) => command.run(context).await,
            Self::History(command) => command.run(context).await,
            Self::Migration(command) => command.run(context).await,
        }
    }
}
