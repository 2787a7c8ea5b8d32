//! `lock` and `elect`. Both queue a key under a name, and hold the lock or the leadership while
//! that key is the oldest.

mod child;
mod holder;

use std::ffi::OsString;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb::{RangeResponse, ResponseHeader};
use revd_client::KeyValue;

use crate::context::{Context, interruption};
use crate::failure::{Failure, Outcome};
use crate::output::Output;
use crate::syntax::bytes;
use holder::Holder;

/// The TTL of a candidate, and of a lock whose `--ttl` is not positive.
const DEFAULT_TTL: Duration = Duration::from_secs(60);

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Hold a lock while a command runs, or until revctl is stopped
    ///
    /// The command gets the lock's key in ETCD_LOCK_KEY and a fencing token in ETCD_LOCK_REV, and
    /// revctl exits with the command's exit code. If the lock is lost, revctl reports that, sends
    /// SIGTERM to the command, waits for it to end, and exits with 1.
    #[command(after_help = "Examples:\n  revctl lock backup -- tar -czf /backup/srv.tgz /srv")]
    Lock {
        /// Name of the lock
        name: Option<OsString>,
        /// Command to run, and its arguments. Write -- before a command that has flags
        command: Vec<OsString>,
        /// Seconds after which the lock is released if revctl dies or is disconnected
        #[arg(long, default_value_t = 10, value_name = "SECONDS")]
        ttl: i64,
    },
    /// Campaign in an election and lead until revctl is stopped, or print each leader
    #[command(
        after_help = "Examples:\n  revctl elect scheduler host-a\n  revctl elect -l scheduler"
    )]
    Elect {
        /// Name of the election
        name: Option<OsString>,
        /// Value that observers see while this candidate leads
        proposal: Vec<OsString>,
        /// Print each leader instead of campaigning
        #[arg(short, long)]
        listen: bool,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Lock { name: Some(name), command, ttl } => {
                let ttl =
                    if ttl > 0 { Duration::from_secs(ttl.unsigned_abs()) } else { DEFAULT_TTL };
                hold(context, &bytes(&name), None, ttl, &command).await
            }
            Self::Lock { name: None, .. } => Err(Failure::bad_arguments(
                "expected the name of a lock, and optionally a command to run",
            )),
            Self::Elect { name, proposal, listen } => elect(context, name, &proposal, listen).await,
        }
    }
}

async fn elect(
    context: &mut Context,
    name: Option<OsString>,
    proposal: &[OsString],
    listens: bool,
) -> Outcome {
    match (name.as_deref().map(bytes), proposal, listens) {
        (Some(name), [], true) => observe(context, &name).await,
        (Some(name), [value], false) => {
            hold(context, &name, Some(bytes(value)), DEFAULT_TTL, &[]).await
        }
        _ => Err(Failure::bad_arguments(
            "expected the name of an election, and either one proposal or --listen",
        )),
    }
}

/// Acquires a lock, or with a proposal the leadership. Holds it while the command runs, or without
/// a command until a signal arrives.
async fn hold(
    context: &mut Context,
    name: &[u8],
    proposal: Option<Bytes>,
    ttl: Duration,
    command: &[OsString],
) -> Outcome {
    let client = context.client().await?;
    let session = client.session(ttl).await?;
    let held = async {
        let mut interrupted = pin!(interruption()?);
        let holder = tokio::select! {
            biased;
            () = &mut interrupted => return Err(Failure::error("interrupted while waiting")),
            holder = Holder::acquire(&client, &session, name, proposal) => holder?,
        };
        if let [program, arguments @ ..] = command {
            return child::run(&holder, program, arguments, interrupted).await;
        }
        // This thread also renews the lease.
        let (header, kv) = (holder.header, holder.kv.clone());
        context.out.in_background(move |out| print_key(out, header, &kv, 1)).await?;
        tokio::select! {
            () = interrupted => Ok(()),
            loss = holder.lost() => Err(loss),
        }
    }
    .await;
    // Revoking the lease deletes the key, also that of a waiter. If the session has ended, the
    // lease is gone or the cluster is unreachable.
    if held.is_err() && !session.is_alive() {
        return held;
    }
    let released = session.end().await.map_err(|error| {
        let cause = Failure::from(error);
        Failure::error(format!("cannot release the key, which expires within {ttl:?}: {cause}"))
    });
    held.and(released)
}

async fn observe(context: &mut Context, name: &[u8]) -> Outcome {
    let mut leaders = context.client().await?.observe(name);
    let mut interrupted = pin!(interruption()?);
    loop {
        let leader = tokio::select! {
            () = &mut interrupted => return Ok(()),
            leader = leaders.next() => leader?,
        };
        let (header, kv) = (leader.header.unwrap_or_default(), leader.kv.unwrap_or_default());
        // etcdctl leaves the count unset here.
        print_key(&mut context.out, header, &kv, 0)?;
    }
}

/// Prints a key as `get` does.
fn print_key(out: &mut Output, header: ResponseHeader, kv: &KeyValue, count: i64) -> Outcome {
    let kvs = std::iter::once(kv).collect();
    out.range(&RangeResponse { header: Some(header), kvs, more: false, count }, false)?;
    out.flush()
}
