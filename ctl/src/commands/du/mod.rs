//! `du`: shows which prefixes fill the store.
//!
//! The history arrives in the order of revisions, so it is read first and sorted by key. It is then
//! merged with a scan of the current keys into a tree, which keeps only its largest branches.

mod history;
mod print;

use std::ffi::OsString;

use clap::value_parser;
use revd_admin::du::{Shape, Tree, Usage};
use revd_admin::read::Scan;

use self::history::History;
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
                            revctl du --separator : -w json")]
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
        let target = context.target().await?;
        let mut scan =
            Scan::start(target.client().await?, context.globals.limits(), prefix).await?;
        let mut history = match du.history {
            Some(false) => None,
            wanted => History::read(&target, &scan, &shape, wanted.is_some()).await?,
        };
        let mut tree = Tree::new(shape);
        let bar = progress("Reading keys", Unit::Items, Some(scan.total));
        while let Some(kvs) = scan.next().await? {
            for kv in &kvs {
                let mut usage = Usage::of_key(history::bytes(kv));
                if let Some(history) = &mut history {
                    history.add_to(&mut tree, Some(&kv.key))?;
                    // The history has the newer revisions.
                    if kv.mod_revision <= history.compacted {
                        (usage.revisions, usage.stored_bytes) = (1, usage.bytes);
                    }
                }
                tree.add(&kv.key, usage);
            }
            bar.inc(kvs.len() as u64);
        }
        history.iter_mut().try_for_each(|history| history.add_to(&mut tree, None))?;
        drop(bar);
        let report = print::Report {
            root: tree.finish(),
            prefix: scan.prefix,
            revision: scan.revision,
            compacted: history.map(|history| history.compacted),
        };
        report.print(&mut context.out)
    }
}
