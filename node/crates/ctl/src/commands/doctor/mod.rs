//! `revctl doctor`: examines a cluster, and says what is wrong and what to do.
//!
//! `collect` queries the members, and `revd_admin::doctor` checks the observations. `report` prints
//! the verdicts, and `bundle` packs everything into an archive.

mod bundle;
mod collect;
mod report;

use std::path::PathBuf;

use revd_admin::doctor;

use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::output::Format;
use crate::output::terminal::{Unit, note, progress};

const AFTER_HELP: &str = "\
Exit codes:
  0   no problem, and no check was skipped
  10  incomplete: no finding, but a check was skipped
  11  warnings
  12  a critical problem

Examples:
  revctl doctor
  revctl doctor --user root -w json
  revctl doctor --bundle cluster.tar.gz";

#[derive(clap::Subcommand)]
pub(crate) enum Command {
    /// Examine the cluster, and say what is wrong and what to do
    #[command(after_help = AFTER_HELP)]
    Doctor {
        /// Also write metrics, status, settings and findings to a new .tar.gz file, without secrets
        #[arg(long, value_name = "FILE")]
        bundle: Option<PathBuf>,
    },
}

impl Command {
    pub(crate) async fn run(self, context: &mut Context) -> Outcome {
        let Self::Doctor { bundle } = self;
        if !matches!(context.out.format, Format::Simple | Format::Json) {
            return Err(context.out.unsupported());
        }
        let target = context.target().await?.with_local_login(true);
        let spinner = progress("steps of the examination:", Unit::Items, Some(collect::STEPS));
        let cluster = collect::observe(target, &context.globals, || spinner.inc(1)).await?;
        drop(spinner);
        let verdicts = doctor::run(&cluster);
        let json = doctor::json(&cluster, &verdicts);
        match context.out.format {
            // The bundle has the report.
            _ if bundle.as_deref().is_some_and(revd_files::is_standard_output) => {}
            Format::Json => context.out.json(&json)?,
            _ => report::print(&mut context.out, &cluster, &verdicts)?,
        }
        context.out.flush()?;
        if let Some(path) = bundle {
            bundle::write(&path, &cluster, &json)?;
            note(format_args!("Wrote {}", path.display()));
        }
        match doctor::overall(&verdicts).exit_code() {
            0 => Ok(()),
            code => Err(Failure::silent(code)),
        }
    }
}
