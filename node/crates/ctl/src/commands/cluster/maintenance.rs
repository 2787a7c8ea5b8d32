//! `defrag`, `move-leader` and `downgrade`.

use std::path::PathBuf;
use std::time::Instant;

use futures_util::{StreamExt, stream};
use revd_api::etcdserverpb::downgrade_request::DowngradeAction;
use revd_client::{Client, Connection};

use super::arguments::{Surplus, exactly, member_id};
use super::endpoint::{CONCURRENT_ENDPOINTS_MAX, Selection, client_of};
use crate::connect::Target;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::Format;
use crate::output::terminal::{Unit, note, progress};

#[derive(clap::Args)]
pub(crate) struct Defrag {
    #[command(flatten)]
    selection: Selection,
    // etcdctl had this flag up to 3.5, and runbooks still use it.
    #[arg(long, hide = true)]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    surplus: Surplus,
}

impl Defrag {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        if let Some(directory) = self.data_dir {
            return Err(Failure::error(format!(
                "defrag works on running members only; for the data directory of a stopped \
                 member, run `etcdutl defrag --data-dir {}`",
                revd_net::fields::shell::shell_path(directory)
            )));
        }
        self.surplus.reject()?;
        let target = context.target().await?;
        let endpoints = self.selection.endpoints(&target).await?;
        let mut failed = 0;
        // One at a time, because an etcd member serves no requests while it defragments.
        for (done, endpoint) in endpoints.iter().enumerate() {
            let bar = progress("Defragmenting", Unit::Items, Some(endpoints.len() as u64));
            bar.set_position(done as u64);
            let client = client_of(&target, endpoint).await?;
            let start = Instant::now();
            let result = client.defragment().await;
            let took = revd_net::fields::took(start.elapsed());
            drop(bar);
            if let Err(error) = result {
                note(format_args!("Failed to defragment {endpoint}: {}", describe(error)));
                failed += 1;
                continue;
            }
            let line = format!("Finished defragmenting etcd member[{endpoint}]. took {took}");
            context.out.line(line)?;
            context.out.flush()?;
        }
        match failed {
            0 => Ok(()),
            _ => Err(Failure::error(format!("{failed} of {} endpoints failed", endpoints.len()))),
        }
    }
}

fn describe(error: revd_client::Error) -> String {
    let remark = if error.is_uncertain() { " (the member may still be defragmenting)" } else { "" };
    format!("{}{remark}", Failure::from(error))
}

pub(super) async fn move_leader(context: &mut Context, arguments: Vec<String>) -> Outcome {
    let new = member_id(arguments)?;
    let (old, leader) = find_leader(&context.target().await?).await?;
    let response = leader.move_leader(new).await?;
    match context.out.format {
        Format::Simple => {
            context.out.line(format!("Leadership transferred from {old:x} to {new:x}"))
        }
        _ => context.out.message("MoveLeaderResponse", &response),
    }
}

/// Returns the leader's ID and a client for it, without waiting for the other endpoints.
async fn find_leader(target: &Target) -> Outcome<(u64, Client<Connection>)> {
    let queries = stream::iter(&target.endpoints).map(async |endpoint| -> Outcome<_> {
        let client = client_of(target, endpoint).await?;
        let status = client.status().await?;
        let id = status.header.unwrap_or_default().member_id;
        Ok((status.leader == id).then_some((id, client)))
    });
    let mut results = queries.buffer_unordered(CONCURRENT_ENDPOINTS_MAX);
    let mut failure = Failure::bad_arguments(format!(
        "the leader is not among the endpoints {}; list all members in --endpoints",
        target.endpoints.join(",")
    ));
    while let Some(result) = results.next().await {
        match result {
            Ok(Some(leader)) => return Ok(leader),
            Ok(None) => {}
            Err(cause) => {
                failure = Failure::new(cause.code, format!("cannot find the leader: {cause}"));
            }
        }
    }
    Err(failure)
}

#[derive(clap::Subcommand)]
pub(crate) enum Downgrade {
    /// Check that the cluster can be downgraded to a version
    #[command(after_help = "Examples:\n  revctl downgrade validate 3.6")]
    Validate(Version),
    /// Start a downgrade of etcd. For revd it only validates, because a rollback needs nothing
    #[command(after_help = "Examples:\n  revctl downgrade enable 3.6")]
    Enable(Version),
    /// Cancel the downgrade that is in progress
    #[command(after_help = "Examples:\n  revctl downgrade cancel")]
    Cancel(Surplus),
}

#[derive(clap::Args)]
pub(crate) struct Version {
    /// The previous release of revd, or for etcd the previous minor version
    #[arg(value_name = "VERSION")]
    arguments: Vec<String>,
}

impl Version {
    fn text(self) -> Outcome<String> {
        let [version] = exactly(self.arguments, "a version")?;
        match version.is_empty() {
            true => Err(Failure::bad_arguments("the version is empty; give one such as 3.6")),
            false => Ok(version),
        }
    }
}

impl Downgrade {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let (action, version) = match self {
            Self::Validate(version) => (DowngradeAction::Validate, version.text()?),
            Self::Enable(version) => (DowngradeAction::Enable, version.text()?),
            Self::Cancel(surplus) => {
                surplus.reject()?;
                (DowngradeAction::Cancel, String::new())
            }
        };
        let client = context.client().await?;
        let response = client.downgrade(action, &version).await?;
        if context.out.format != Format::Simple {
            return context.out.message("DowngradeResponse", &response);
        }
        let verb = action.as_str_name().to_lowercase();
        context.out.line(format!("Downgrade {verb} success, cluster version {}", response.version))
    }
}
