//! `du`: shows which prefixes fill the store.

mod history;
mod print;

use std::ffi::OsString;

use bytes::Bytes;
use clap::value_parser;
use revd_admin::du::{Counter, History, Shape};
use revd_admin::history::Scope;

use self::print::Report;
use super::source::{StateFlags, read_on_thread};
use super::transfer::prefix_argument;
use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::Format;
use crate::output::terminal::{Unit, progress};
use crate::syntax;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Show keys, bytes and stored revisions by prefix
    #[command(after_help = "Examples:\n  revctl du\n  revctl du /registry/ --depth 3 --top 5\n  \
                            revctl du --snapshot backup.db --separator : -w json")]
    Du(Du),
}

#[derive(clap::Args)]
pub(crate) struct Du {
    /// Count the keys that start with this. The default is all keys
    #[arg(value_name = "PREFIX")]
    arguments: Vec<OsString>,
    /// Levels to show below the prefix
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u16).range(..=32))]
    depth: u16,
    /// What separates the levels of a key
    #[arg(long, default_value = "/", value_name = "TEXT")]
    separator: OsString,
    /// Show this many of the largest entries below each prefix
    #[arg(long, default_value_t = 10, value_name = "N")]
    #[arg(value_parser = value_parser!(u16).range(1..=1000))]
    top: u16,
    /// Whether to count old revisions and deleted keys [default: true, except for a long history on
    /// etcd, where reading it delays writes]
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "true")]
    history: Option<bool>,
    #[command(flatten)]
    state: StateFlags,
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        let Self::Du(du) = self;
        let prefix = prefix_argument("du", &du.arguments)?;
        if du.separator.is_empty() {
            return Err(Failure::bad_arguments(
                "--separator is empty; give at least one character",
            ));
        }
        if !matches!(context.out.format, Format::Simple | Format::Json) {
            return Err(context.out.unsupported());
        }
        let separator = syntax::bytes(&du.separator);
        let shape = Shape::new(prefix.len(), separator, du.depth.into(), du.top.into());
        let report = match du.state.source.is_live() {
            true => du.of_cluster(context, prefix, shape).await?,
            false => du.of_stored(context, prefix, shape).await?,
        };
        report.print(&mut context.out)
    }
}

impl Du {
    async fn of_cluster(self, context: &Context, prefix: Bytes, shape: Shape) -> Outcome<Report> {
        let (target, mut scan) = self.state.scan(context, prefix).await?;
        let (compacted, history) = match self.history {
            Some(false) => (None, None),
            wanted => history::read(&target, &scan, &shape, wanted.is_some()).await?.unzip(),
        };
        let mut counter = Counter::new(shape, history);
        let bar = progress("Reading keys", Unit::Items, Some(scan.total));
        while let Some(kvs) = scan.next().await? {
            kvs.iter().try_for_each(|kv| counter.add(kv))?;
            bar.inc(kvs.len() as u64);
        }
        // A user who may not read the keys of all leases gets no count.
        let leases = match scan.prefix.is_empty() {
            true => target.client().await?.lease_list().await.map_or(0, |it| it.leases.len()),
            false => 0,
        };
        Ok(Report {
            leases: leases as u64,
            root: counter.finish()?,
            prefix: scan.prefix,
            revision: scan.revision,
            compacted,
        })
    }

    async fn of_stored(self, context: &Context, prefix: Bytes, shape: Shape) -> Outcome<Report> {
        let StateFlags { source, rev, .. } = self.state;
        // An archive keeps what the cluster has compacted, so its history says nothing about space.
        let counts_history = self.history.unwrap_or(!source.is_archive());
        if counts_history && source.is_archive() {
            return Err(Failure::bad_arguments("--history needs a cluster or a snapshot"));
        }
        let (mut source, revision) = source.open_at(context, rev.as_deref()).await?;
        read_on_thread(context, move |_| {
            let scope = Scope::Prefix(prefix.clone());
            let read = || History::of_snapshot(&mut *source, &scope, revision, &shape);
            let history = counts_history.then(read).transpose()?;
            let compacted = source.spans().first().map(|it| it.first).filter(|_| counts_history);
            let mut counter = Counter::new(shape, history);
            source.sorted_state(&scope, revision, &mut |kv| counter.add(&kv))?;
            Ok(Report { root: counter.finish()?, prefix, revision, compacted, leases: 0 })
        })
        .await
    }
}
