//! `export` and `import`, which copy keys to and from JSON Lines.

mod dump;
mod export;
mod import;
mod input;
mod record;

use std::ffi::OsString;

use bytes::Bytes;

use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::syntax;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Write the keys of a prefix, at one revision, as JSON Lines
    #[command(after_help = "Examples:\n  revctl export /app/ --output app.jsonl\n  \
                            revctl export --snapshot backup.db --output all.jsonl.gz")]
    Export(export::Export),
    /// Put the keys that export or `get -w json` wrote, after checking all of it
    #[command(after_help = "Examples:\n  revctl import app.jsonl\n  \
                            revctl import --dry-run all.jsonl.gz\n  \
                            revctl export /app/ | revctl --endpoints other:2379 import -")]
    Import(import::Import),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        match self {
            Self::Export(export) => export.run(context).await,
            Self::Import(import) => import.run(context).await,
        }
    }
}

/// Formats a number with a noun, such as `1 key` or `2 keys`.
pub(crate) fn counted(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// The optional PREFIX argument of a command.
pub(crate) fn prefix_argument(command: &str, arguments: &[OsString]) -> Outcome<Bytes> {
    match arguments {
        [] => Ok(Bytes::new()),
        [prefix] => Ok(syntax::bytes(prefix)),
        _ => Err(Failure::bad_arguments(format!("{command} takes at most one prefix"))),
    }
}
