//! `lease`: grants, revokes, renews, inspects and lists leases.

mod print;

use std::sync::mpsc::{self, SyncSender};
use std::time::Duration;

use futures_util::{StreamExt, TryStreamExt, stream};
use revd_api::etcdserverpb::{LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseStatus};
use revd_client::{Client, Connection, StatusKind};
use tokio::time::{Instant, sleep_until};

use crate::commands::cluster::arguments::reject_surplus;
use crate::commands::tenancy::Tenancy;
use crate::commands::transfer::counted;
use crate::context::Context;
use crate::failure::{Failure, Outcome, code};
use crate::output::Format;
use print::hex_id;

/// A lease is renewed after a third of its TTL, so two renewals may fail.
const RENEWALS_PER_TTL: u32 = 3;

const RETRY_INTERVAL: Duration = Duration::from_millis(500);

const CONCURRENT_REVOCATIONS: usize = 64;

const UNPRINTED_RENEWALS_MAX: usize = 16;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Manage leases, which delete their keys when they expire
    #[command(subcommand)]
    #[command(after_help = "Examples:\n  revctl lease grant 60\n  revctl lease list")]
    Lease(Action),
}

#[derive(clap::Subcommand)]
pub(crate) enum Action {
    /// Create a lease and print its ID
    #[command(after_help = "Examples:\n  revctl lease grant 60")]
    Grant {
        /// Time to live, in seconds
        ttl: Vec<String>,
    },
    /// End a lease and delete its keys
    #[command(after_help = "Examples:\n  revctl lease revoke 694d7a1c2b3e4f05\n  \
                            revctl lease revoke --owner billing")]
    Revoke {
        /// Lease ID, in hexadecimal
        id: Vec<String>,
        /// Revoke all leases that this user was granted, in place of one. Needs the role root
        #[arg(long, value_name = "USER", conflicts_with = "id")]
        owner: Option<String>,
    },
    /// Show how long a lease has left
    #[command(after_help = "Examples:\n  revctl lease timetolive --keys 694d7a1c2b3e4f05")]
    Timetolive {
        /// Lease ID, in hexadecimal
        id: Vec<String>,
        /// Also list the lease's keys
        #[arg(long)]
        keys: bool,
    },
    /// List the IDs of all leases
    #[command(after_help = "Examples:\n  revctl lease list")]
    List {
        #[arg(hide = true)]
        surplus: Vec<String>,
        /// List only the leases that this user was granted. Needs the role root
        #[arg(long, value_name = "USER")]
        owner: Option<String>,
    },
    /// Renew a lease until it is revoked or revctl is stopped
    #[command(after_help = "Examples:\n  revctl lease keep-alive 694d7a1c2b3e4f05")]
    KeepAlive {
        /// Lease ID, in hexadecimal
        id: Vec<String>,
        /// Renew the lease once and exit
        #[arg(long)]
        once: bool,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        let Self::Lease(action) = self;
        match action {
            Action::Grant { ttl } => {
                let ttl = number(&ttl, 10, "a TTL in whole seconds, such as 60")?;
                let granted = context.client().await?.lease_grant(ttl, 0).await?;
                print::granted(&mut context.out, &granted)
            }
            Action::Revoke { owner: Some(user), .. } => revoke_all(context, &user).await,
            Action::Revoke { id, .. } => {
                let id = lease_id(&id)?;
                let revoked = context.client().await?.lease_revoke(id).await?;
                print::revoked(&mut context.out, id, &revoked)
            }
            Action::Timetolive { id, keys } => {
                let id = lease_id(&id)?;
                let lease = context.client().await?.lease_time_to_live(id, keys).await;
                print::time_to_live(&mut context.out, &lease.map_err(failure)?, keys)
            }
            Action::List { surplus, owner } => {
                reject_surplus(&surplus)?;
                let leases = list(context, owner).await?;
                print::list(&mut context.out, &leases)
            }
            Action::KeepAlive { id, once: true } => renew_once(context, lease_id(&id)?).await,
            Action::KeepAlive { id, once: false } => keep_alive(context, lease_id(&id)?).await,
        }
    }
}

async fn list(context: &Context, owner: Option<String>) -> Outcome<LeaseLeasesResponse> {
    let Some(user) = owner else {
        return context.client().await?.lease_list().await.map_err(failure);
    };
    let ids = Tenancy::connect(context).await?.leases(&user).await?;
    Ok(LeaseLeasesResponse {
        header: None,
        leases: ids.into_iter().map(|id| LeaseStatus { id }).collect(),
    })
}

async fn revoke_all(context: &mut Context, user: &str) -> Outcome {
    let tenancy = Tenancy::connect(context).await?;
    let client = Client::new(tenancy.connection.clone());
    let client = client.with_call_timeout(context.globals.request_timeout());
    let revoke = async |id| match client.lease_revoke(id).await {
        Err(error) if error.is(StatusKind::LeaseNotFound) => Ok(0),
        revoked => revoked.map(|_| 1),
    };
    let revocations = stream::iter(tenancy.leases(user).await?).map(revoke);
    let revocations = revocations.buffer_unordered(CONCURRENT_REVOCATIONS);
    let count = revocations.try_fold(0, async |sum, one| Ok(sum + one)).await?;
    match context.out.format {
        Format::Json => context.out.json(&serde_json::json!({ "revoked": count })),
        _ => context.out.line(format_args!("{} revoked", counted(count, "lease"))),
    }
}

fn number(arguments: &[String], radix: u32, expected: &str) -> Outcome<i64> {
    let [text] = arguments else {
        return Err(Failure::bad_arguments(format!("expected one argument: {expected}")));
    };
    i64::from_str_radix(text, radix)
        .map_err(|_| Failure::bad_arguments(format!("{text:?} is not {expected}")))
}

fn lease_id(arguments: &[String]) -> Outcome<i64> {
    number(arguments, 16, "a lease ID in hexadecimal, as `lease list` prints it")
}

/// etcdctl uses this exit code for every failure to read or renew a lease.
fn failure(error: revd_client::Error) -> Failure {
    Failure::from(error).with_code(code::BAD_CONNECTION)
}

async fn renew_once(context: &mut Context, id: i64) -> Outcome {
    let renewed = context.client().await?.lease_keep_alive(id).await.map_err(failure)?;
    if renewed.ttl <= 0 {
        let message = "etcdserver: requested lease not found; it has expired or was revoked";
        return Err(Failure::new(code::BAD_CONNECTION, message));
    }
    print::renewed(&mut context.out, &renewed)
}

async fn keep_alive(context: &mut Context, id: i64) -> Outcome {
    let client = context.client().await?;
    // A stalled reader must not delay the renewals, so it misses lines instead.
    let (sender, renewals) = mpsc::sync_channel(UNPRINTED_RENEWALS_MAX);
    let printing = context.out.in_background(move |out| {
        renewals.iter().try_for_each(|it| print::renewed(out, &it).and_then(|()| out.flush()))
    });
    tokio::try_join!(printing, renew(&client, id, sender))?;
    match context.out.format {
        Format::Simple => {
            context.out.line(format_args!("lease {} expired or revoked.", hex_id(id)))
        }
        _ => Ok(()),
    }
}

/// Renews the lease until the server reports that it is gone. Transient failures are retried for
/// as long as the lease is known to be alive.
async fn renew(
    client: &Client<Connection>,
    id: i64,
    renewals: SyncSender<LeaseKeepAliveResponse>,
) -> Outcome {
    let mut expiry = Instant::now();
    loop {
        let sent = Instant::now();
        let next = match client.lease_keep_alive(id).await {
            Ok(renewed) if renewed.ttl <= 0 => return Ok(()),
            Ok(renewed) => {
                let ttl =
                    Duration::from_secs(u32::try_from(renewed.ttl).unwrap_or(u32::MAX).into());
                expiry = sent + ttl;
                let _ = renewals.try_send(renewed);
                sent + ttl / RENEWALS_PER_TTL
            }
            Err(error) if error.is_transient() && Instant::now() < expiry => sent + RETRY_INTERVAL,
            Err(error) => {
                let cause = Failure::from(error);
                let message = format!("cannot renew lease {}: {cause}", hex_id(id));
                return Err(Failure::new(code::BAD_CONNECTION, message));
            }
        };
        sleep_until(next).await;
    }
}
