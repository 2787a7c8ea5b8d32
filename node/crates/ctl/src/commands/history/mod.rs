//! `history`, `diff`, `undo` and `archive`: their flags and output. `revd_admin` has the logic.

mod archive;
mod diff;
mod flags;
mod list;
mod print;
mod undo;
mod undo_output;

use crate::commands::source::read_on_thread;
use crate::context::Context;
use crate::failure::Outcome;
use crate::output::Format;

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// List the versions of a key, or the revisions that changed a prefix
    #[command(after_help = "Examples:\n  revctl history /app/colour\n  \
                            revctl history --prefix /app/ --from '1h ago' --archive s3://backups")]
    History(list::History),
    /// Show how the keys of a prefix differ between two revisions or times
    #[command(after_help = "Examples:\n  revctl diff /app/ --from 1200\n  \
                            revctl diff /app/ --from 1200 --to 1300 --snapshot backup.db")]
    Diff(diff::Diff),
    /// Return the keys of a prefix to an earlier state, after showing a plan
    #[command(after_help = "Examples:\n  revctl undo /app/ --revisions 1201..1204\n  \
                            revctl undo /app/ --to '10m ago' --archive s3://backups\n  \
                            revctl undo /app/ --to latest --snapshot backup.db --dry-run")]
    Undo(undo::Undo),
    /// Show and verify what a continuous backup can restore
    #[command(subcommand, after_help = "Examples:\n  revctl archive list s3://backups")]
    Archive(archive::Command),
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        if !matches!(context.out.format, Format::Simple | Format::Json) {
            return Err(context.out.unsupported());
        }
        match self {
            Self::History(history) => history.run(context).await,
            Self::Diff(diff) => diff.run(context).await,
            Self::Undo(undo) => undo.run(context).await,
            Self::Archive(command) => read_on_thread(context, |out| command.run(out)).await,
        }
    }
}
