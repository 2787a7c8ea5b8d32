//! The commands for a cluster that teams share: `top`, `disconnect`, `quota` and `limit`.

mod limits;
mod top;

use std::time::Duration;

use revd_api::revdpb::tenancy_client::TenancyClient;
use revd_api::revdpb::{self as pb, DisconnectRequest};
use revd_client::Connection;
use tonic::{Code, Response, Status};

use super::transfer::counted;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::text::quote;
use crate::output::{Format, Output};

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Show what the clients of all members do, from the busiest
    #[command(after_help = "Examples:\n  revctl top\n  revctl top --by address --once\n  \
                            revctl top -w json\n\n\
                            On a terminal it refreshes until Ctrl-C. The counts are per second.")]
    Top(top::Top),
    /// Close the connections of a user or an address, at all members
    #[command(after_help = "Examples:\n  revctl disconnect user billing\n  \
                            revctl disconnect address 10.0.0.7\n\n\
                            Clients can connect again. To keep them out, set a limit first.")]
    Disconnect {
        /// What names the connections
        kind: Kind,
        /// The user, or an IP address with or without a port
        name: String,
    },
    /// Manage the quotas of prefixes and of the cluster
    #[command(subcommand)]
    #[command(
        after_help = "Examples:\n  revctl quota set billing/ --bytes 100MB\n  revctl quota list"
    )]
    Quota(limits::Quota),
    /// Manage the limits of users
    #[command(subcommand)]
    #[command(
        after_help = "Examples:\n  revctl limit set billing --watchers 1000\n  revctl limit list"
    )]
    Limit(limits::Limit),
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Kind {
    User,
    Address,
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        if matches!(context.out.format, Format::Fields | Format::Protobuf) {
            return Err(context.out.unsupported());
        }
        let tenancy = Tenancy::connect(context).await?;
        match self {
            Self::Top(top) => top.run(&tenancy, &mut context.out).await,
            Self::Disconnect { kind, name } => {
                disconnect(&tenancy, &mut context.out, kind, name).await
            }
            Self::Quota(command) => command.run(&tenancy, &mut context.out).await,
            Self::Limit(command) => command.run(&tenancy, &mut context.out).await,
        }
    }
}

/// The service, with `--command-timeout`.
pub(crate) struct Tenancy {
    pub(crate) connection: Connection,
    timeout: Duration,
}

impl Tenancy {
    pub(crate) async fn connect(context: &Context) -> Outcome<Self> {
        let target = context.target().await?;
        let connection = target.connect(&target.endpoints).await?;
        Ok(Self { connection, timeout: context.globals.request_timeout() })
    }

    async fn call<T>(
        &self,
        call: impl AsyncFnOnce(&mut TenancyClient<Connection>) -> Result<Response<T>, Status>,
    ) -> Outcome<T> {
        let mut client = TenancyClient::new(self.connection.clone());
        match tokio::time::timeout(self.timeout, call(&mut client)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) if status.code() == Code::Unimplemented => Err(Failure::error(
                "this needs revd 0.1.6 or later, and the server is etcd or an earlier release",
            )),
            Ok(Err(status)) => Err(status.into()),
            Err(_) => Err(Failure::error(
                "no response within --command-timeout, and any change may still take effect; \
                 check the cluster with `revctl doctor`, and retry",
            )),
        }
    }

    /// The leases that a user owns.
    pub(crate) async fn leases(&self, user: &str) -> Outcome<Vec<i64>> {
        let mut ids = Vec::new();
        loop {
            let after = ids.last().copied().unwrap_or(0);
            let request = pb::UserLeasesRequest { user: user.to_owned(), after };
            match self.call(async |it| it.user_leases(request).await).await?.ids {
                page if page.is_empty() => return Ok(ids),
                page => ids.extend(page),
            }
        }
    }
}

async fn disconnect(tenancy: &Tenancy, out: &mut Output, kind: Kind, name: String) -> Outcome {
    let request = match kind {
        Kind::User => DisconnectRequest { user: name, ..DisconnectRequest::default() },
        Kind::Address => DisconnectRequest { address: name, ..DisconnectRequest::default() },
    };
    let done = tenancy.call(async |it| it.disconnect(request).await).await?;
    match out.format {
        Format::Json => out.json(&serde_json::json!({ "connections": done.connections }))?,
        _ => out.line(format_args!("Closed {}.", counted(done.connections, "connection")))?,
    }
    match done.errors.is_empty() {
        true => Ok(()),
        false => Err(Failure::error(format!("connections may remain: {}", done.errors.join("; ")))),
    }
}

/// A name that takes one cell, whatever characters it has.
fn cell(name: &[u8]) -> String {
    let quoted = quote(name);
    let is_plain = quoted.len() == name.len() + 2 && !name.contains(&b' ');
    if is_plain { String::from_utf8_lossy(name).into() } else { quoted }
}

/// Writes a table, with borders only in the `table` format. The first and the last column are text.
fn table(out: &mut Output, header: &[&str], rows: &[Vec<String>]) -> Outcome {
    if out.format == Format::Table {
        return out.rows(header, rows);
    }
    let header = Vec::from_iter(header.iter().map(|name| (*name).to_owned()));
    let all = || [&header].into_iter().chain(rows);
    let width = |at: usize| all().map(|row| row[at].chars().count()).max().unwrap_or(0);
    let widths = Vec::from_iter((0..header.len()).map(width));
    all().try_for_each(|row| {
        let cells = row.iter().zip(&widths).enumerate().map(|(at, (cell, width))| match at {
            _ if at == 0 || at + 1 == row.len() => format!("{cell:<width$}"),
            _ => format!("{cell:>width$}"),
        });
        out.line(Vec::from_iter(cells).join("  ").trim_end())
    })
}

/// Adds a prefix to a JSON object, in base64 if it is not text.
fn with_prefix(mut object: serde_json::Value, name: &str, prefix: &[u8]) -> serde_json::Value {
    match std::str::from_utf8(prefix) {
        Ok(text) => object[name] = text.into(),
        Err(_) => object[format!("{name}_base64")] = crate::output::json::base64(prefix).into(),
    }
    object
}
