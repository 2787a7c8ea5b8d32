//! `make-mirror`: copies a prefix to another cluster, and then keeps applying its changes there.
//!
//! The source is read only as fast as the destination accepts the writes, so memory holds one page
//! of keys or one watch response.

mod destination;

use std::cell::Cell;
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{StreamExt, TryFutureExt, TryStreamExt, stream};
use revd_admin::read::Scan;
use revd_api::mvccpb::event::EventType;
use revd_client::{Client, Connection, Event, Keys, Txn, request};
use tokio::time::sleep;

use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::Output;
use crate::output::terminal::{Unit, progress};
use crate::syntax::bytes;

const REPORT_INTERVAL: Duration = Duration::from_secs(30);

const CONCURRENT_PUTS: usize = 32;

const PROBE_LEASE_SECONDS: i64 = 60;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Copy keys to another cluster, and keep copying their changes
    ///
    /// Runs until it is stopped, and prints the number of copied keys and changes every 30 seconds.
    /// Leases and revisions are not copied, and keys that only the destination has are kept.
    #[command(after_help = "Examples:\n  revctl make-mirror --prefix /app/ 10.0.1.1:2379")]
    MakeMirror(Box<Flags>),
}

#[derive(clap::Args)]
pub(crate) struct Flags {
    /// Client URL of the destination cluster
    destination: Vec<String>,
    /// Copy only the keys with this prefix
    #[arg(long)]
    prefix: Option<OsString>,
    /// Replace --prefix by this prefix in the destination
    #[arg(long, value_name = "PREFIX")]
    dest_prefix: Option<OsString>,
    /// Remove --prefix from the keys in the destination
    #[arg(long)]
    no_dest_prefix: bool,
    /// Skip the initial copy, and apply the changes from this revision on (2 or later)
    #[arg(long, default_value_t = 0, value_name = "REVISION")]
    rev: i64,
    /// Most operations in one transaction; a revision with more changes is split
    #[arg(long, default_value_t = 128, value_name = "COUNT")]
    max_txn_ops: usize,
    #[command(flatten)]
    access: destination::Access,
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        let Self::MakeMirror(flags) = self;
        let [endpoint] = &flags.destination[..] else {
            return Err(Failure::bad_arguments("expected one argument: the destination's URL"));
        };
        let prefix = bytes(&flags.prefix.unwrap_or_default());
        let new_prefix = bytes(&flags.dest_prefix.unwrap_or_default());
        if flags.no_dest_prefix && !new_prefix.is_empty() {
            return Err(Failure::bad_arguments("use --dest-prefix or --no-dest-prefix, not both"));
        }
        let keeps_prefix = new_prefix.is_empty() && !flags.no_dest_prefix;
        let mirror = Mirror {
            destination: flags.access.connect(endpoint, &context.globals).await?,
            source: context.client().await?,
            new_prefix: if keeps_prefix { prefix.clone() } else { new_prefix },
            prefix,
            txn_operations_max: if flags.max_txn_ops == 0 { usize::MAX } else { flags.max_txn_ops },
            total: Cell::new(0),
        };
        if mirror.prefixes_overlap() && mirror.is_one_cluster().await? {
            return Err(Failure::bad_arguments(
                "the destination is the source cluster, so the mirror would copy its own writes; \
                 name another cluster, or a --dest-prefix that does not overlap --prefix",
            ));
        }
        let copy = async {
            if flags.rev > 1 {
                return mirror.copy_changes(flags.rev).await;
            }
            let scan =
                Scan::start(mirror.source.clone(), context.globals.limits(), mirror.prefix.clone())
                    .await;
            let revision = mirror.copy_keys(scan.map_err(unreadable)?).await?;
            mirror.copy_changes(revision + 1).await
        };
        tokio::select! {
            outcome = copy => outcome,
            outcome = mirror.report(&mut context.out) => outcome,
        }
    }
}

struct Mirror {
    source: Client<Connection>,
    destination: Client<Connection>,
    prefix: Bytes,
    new_prefix: Bytes,
    txn_operations_max: usize,
    /// The number of keys and changes that the destination has accepted.
    total: Cell<usize>,
}

impl Mirror {
    fn prefixes_overlap(&self) -> bool {
        self.prefix.starts_with(&self.new_prefix) || self.new_prefix.starts_with(&self.prefix)
    }

    async fn is_one_cluster(&self) -> Outcome<bool> {
        let source = self.source.member_list(false).await.map_err(read_failure)?;
        let destination = self.destination.member_list(false).await;
        let destination =
            destination.map_err(|it| destination::failure("connect to", it.into()))?;
        if source.header.map(|it| it.cluster_id) != destination.header.map(|it| it.cluster_id) {
            return Ok(false);
        }
        // Separate clusters with equal flags have equal IDs, but share no lease. It is granted in
        // the destination, because the source may reject writes.
        let id = (RandomState::new().hash_one(0) >> 1) as i64 | 1;
        self.destination.lease_grant(PROBE_LEASE_SECONDS, id).await.map_err(write_failure)?;
        let seen = self.source.lease_time_to_live(id, false).await;
        // If this fails, the lease expires.
        let _ = self.destination.lease_revoke(id).await;
        Ok(seen.map_err(read_failure)?.granted_ttl > 0)
    }

    /// Copies the keys as of one revision, and returns that revision.
    async fn copy_keys(&self, mut scan: Scan<Connection>) -> Outcome<i64> {
        let bar = progress("Copying", Unit::Items, Some(scan.total));
        while let Some(kvs) = scan.next().await.map_err(unreadable)? {
            let puts = stream::iter(&kvs).map(Ok).try_for_each_concurrent(CONCURRENT_PUTS, |kv| {
                self.destination.put(self.rename(&kv.key), kv.value.clone()).map_ok(drop)
            });
            puts.await.map_err(write_failure)?;
            self.total.set(self.total.get() + kvs.len());
            bar.inc(kvs.len() as u64);
        }
        Ok(scan.revision)
    }

    /// Applies each revision as one transaction, unless it has too many changes.
    async fn copy_changes(&self, revision: i64) -> Outcome {
        let mut watch = self.source.watch_from(Keys::prefix(self.prefix.clone()), revision);
        let revision_of = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
        loop {
            let events = watch.next().await.map_err(read_failure)?.events;
            let revisions = events.chunk_by(|a, b| revision_of(a) == revision_of(b));
            for events in revisions.flat_map(|events| events.chunks(self.txn_operations_max)) {
                let txn = events.iter().fold(Txn::new(), |txn, event| self.add_change(txn, event));
                self.destination.txn(txn).await.map_err(write_failure)?;
                self.total.set(self.total.get() + events.len());
            }
        }
    }

    fn add_change(&self, txn: Txn, event: &Event) -> Txn {
        let Some(kv) = &event.kv else { return txn };
        match event.r#type() {
            EventType::Put => txn.then(request::put(self.rename(&kv.key), kv.value.clone())),
            EventType::Delete => txn.then(request::delete(self.rename(&kv.key))),
        }
    }

    fn rename(&self, key: &[u8]) -> Bytes {
        [&self.new_prefix[..], key.strip_prefix(&self.prefix[..]).unwrap_or(key)].concat().into()
    }

    async fn report(&self, out: &mut Output) -> Outcome {
        loop {
            sleep(REPORT_INTERVAL).await;
            out.line(self.total.get())?;
            out.flush()?;
        }
    }
}

fn read_failure(error: revd_client::Error) -> Failure {
    match error {
        revd_client::Error::Compacted { revision, .. } => Failure::error(format!(
            "the source has compacted the changes before revision {revision}; delete the mirrored \
             keys in the destination, and run make-mirror without --rev"
        )),
        _ => unreadable(error.into()),
    }
}

fn unreadable(cause: Failure) -> Failure {
    Failure::error(format!("cannot read from the source: {cause}"))
}

fn write_failure(error: revd_client::Error) -> Failure {
    destination::failure("write to", error.into())
}
