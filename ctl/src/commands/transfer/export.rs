//! `export`: writes a prefix to standard output, or to a file that appears only when complete.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};

use revd_admin::read::Scan;
use revd_client::Connection;

use super::{counted, prefix_argument, record};
use crate::commands::offline::{PartialFile, check_replaceable};
use crate::context::{Context, interruption};
use crate::failure::{Failure, Outcome, code};
use crate::output::Format;
use crate::output::terminal::{Unit, note, progress};

#[derive(clap::Args)]
pub(crate) struct Export {
    /// Export the keys that start with this. The default is all keys
    #[arg(value_name = "PREFIX")]
    arguments: Vec<OsString>,
    /// Write to this file, which appears only when it is complete
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
}

impl Export {
    pub(super) async fn run(self, context: &mut Context) -> Outcome {
        let prefix = prefix_argument("export", &self.arguments)?;
        if !matches!(context.out.format, Format::Simple | Format::Json) {
            return Err(context.out.unsupported());
        }
        let mut scan =
            Scan::start(context.client().await?, context.globals.limits(), prefix).await?;
        let leased = match self.output.filter(|path| path.as_os_str() != "-") {
            Some(path) => to_file(&mut scan, &path).await?,
            None => {
                let out = &mut context.out;
                // A bar would be drawn between the lines.
                let has_bar = !out.is_terminal;
                let leased = copy(&mut scan, has_bar, |lines| out.write(lines)).await?;
                out.flush()?;
                leased
            }
        };
        let keys = counted(scan.total, "key");
        note(format_args!("Exported {keys} at revision {}", scan.revision));
        if leased > 0 {
            let keys = counted(leased, "key");
            note(format_args!("Import will skip {keys} with a lease, unless given --keep-leased"));
        }
        Ok(())
    }
}

/// Returns the number of keys that have a lease.
async fn copy(
    scan: &mut Scan<Connection>,
    has_bar: bool,
    mut write: impl FnMut(&[u8]) -> Outcome,
) -> Outcome<u64> {
    let bar = has_bar.then(|| progress("Exporting", Unit::Items, Some(scan.total)));
    let incomplete = |why| Failure::error(format!("the export is incomplete: {why}"));
    let (mut lines, mut leased) = (Vec::new(), 0);
    while let Some(kvs) = scan.next().await.map_err(incomplete)? {
        for kv in &kvs {
            record::write(kv, &mut lines);
            leased += u64::from(kv.lease != 0);
            if lines.len() >= 64 << 10 {
                write(&lines)?;
                lines.clear();
            }
        }
        bar.iter().for_each(|bar| bar.inc(kvs.len() as u64));
    }
    write(&lines)?;
    Ok(leased)
}

async fn to_file(scan: &mut Scan<Connection>, path: &Path) -> Outcome<u64> {
    let failed = |error| Failure::error(format!("cannot write {}: {error}", path.display()));
    // The rename must not replace a symbolic link.
    let target = if path.is_symlink() { &path.canonicalize().map_err(failed)? } else { path };
    check_replaceable(target).map_err(|why| failed(io::Error::other(why)))?;
    let interrupted = interruption()?;
    let mut partial = PartialFile::create(target).map_err(failed)?;
    let leased = tokio::select! {
        leased = copy(scan, true, |lines| partial.append(lines).map_err(failed)) => {
            leased?
        }
        () = interrupted => {
            let message = format!("the export was interrupted; {} was not written", path.display());
            return Err(Failure::new(code::INTERRUPTED, message));
        }
    };
    partial.rename(target).map_err(failed)?;
    Ok(leased)
}
