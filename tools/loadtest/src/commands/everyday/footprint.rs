//! The subcommand `footprint`: the startup time and disk space of a new single-member cluster.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Args;
use revd_loadtest::interrupt::{self, block_on};
use revd_loadtest::servers::process::Server;
use revd_loadtest::servers::usage::{allocated_bytes, written_bytes};
use revd_loadtest::workloads::keys::first_put;
use revd_measure::comparison::{Comparison, Figure, alternating};

use super::{Arguments, duration, milliseconds};
use crate::commands::sides::volume;

/// The timeout for the data directory to stop growing.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(crate) struct Options {
    /// How long the size of the data directory must stay the same, without a write.
    #[arg(long, default_value = "3s", value_parser = duration)]
    settle: Duration,
}

pub(crate) fn compare(arguments: &Arguments, options: &Options) -> Result<(), String> {
    let (programs, mut comparison) = (arguments.sides.programs()?, Comparison::default());
    let volume = volume(&arguments.sides.dir)?;
    for side in alternating(arguments.rounds, programs.len()) {
        let mut server = Server::new(programs[side], &arguments.sides.dir)?;
        server.member.flags.extend_from_slice(arguments.flags(side));
        let written = volume.written_bytes();
        let startup = block_on(async {
            let start = Instant::now();
            server.launch()?;
            first_put(&server.address).await?;
            Ok(start.elapsed())
        })?;
        let allocated = settled_bytes(&server.member.data_dir, server.id(), options.settle)?;
        let figures = [
            Figure::median("from spawn to the first put, ms", milliseconds(startup)),
            Figure::median("allocated disk space, MB", allocated as f64 / 1e6),
            Figure::median("disk writes, MB", volume.written_since(written) / 1e6),
            Figure::median("anonymous memory, MB", server.anonymous_memory()? as f64 / 1e6),
        ];
        comparison.add(side, &figures);
    }
    print!("{comparison}");
    Ok(())
}

fn settled_bytes(dir: &Path, process: u32, settle: Duration) -> Result<u64, String> {
    // The size stays the same while a member fills an allocated file, but another file may follow.
    let state = || written_bytes(process).map(|written| (allocated_bytes(dir), written));
    let (start, mut last) = (Instant::now(), state()?);
    let mut changed = start;
    while changed.elapsed() < settle {
        interrupt::sleep(Duration::from_millis(50))?;
        if std::mem::replace(&mut last, state()?) != last {
            changed = Instant::now();
        }
        if changed - start > TIMEOUT {
            return Err(format!("{} still changes after {TIMEOUT:?}", dir.display()));
        }
    }
    Ok(last.0)
}
