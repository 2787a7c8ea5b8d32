//! The subcommand `footprint`: the startup time and disk space of a new single-member cluster.

use std::path::Path;
use std::time::{Duration, Instant};

use benches::client::Connection;
use benches::comparison::{Comparison, Figure, alternating};
use benches::interrupt::{self, block_on};
use benches::process::Seat;
use benches::usage::{allocated_bytes, written_bytes};
use clap::Args;
use revd_api::etcdserverpb::PutRequest;

use crate::{Arguments, duration, milliseconds};

/// The timeout for the first put, and for the data directory to stop growing.
const TIMEOUT: Duration = Duration::from_secs(60);

const RETRY_INTERVAL: Duration = Duration::from_micros(200);

#[derive(Args)]
pub(crate) struct Options {
    /// How long the size of the data directory must stay the same, without a write.
    #[arg(long, default_value = "3s", value_parser = duration)]
    settle: Duration,
}

pub(crate) fn compare(arguments: &Arguments, options: &Options) -> Result<(), String> {
    let (programs, mut comparison) = (arguments.sides.programs()?, Comparison::default());
    for side in alternating(arguments.rounds, programs.len()) {
        let dir = tempfile::tempdir_in(&arguments.sides.dir);
        let dir = dir.map_err(|e| format!("cannot create a directory: {e}"))?;
        let seat = Seat { flags: arguments.flags(side).to_vec(), ..Seat::new("m0", dir.path())? };
        let (server, startup) = block_on(async {
            let start = Instant::now();
            let mut server = seat.start(programs[side], &seat.founder(), "new")?;
            server.wait_until_listening()?;
            first_put(&seat.address).await?;
            Ok((server, start.elapsed()))
        })?;
        let allocated = settled_bytes(&seat.data, server.id(), options.settle)?;
        let figures = [
            Figure::median("from spawn to the first put, ms", milliseconds(startup)),
            Figure::median("allocated disk space, MB", allocated as f64 / 1e6),
            Figure::median("disk writes, MB", written_bytes(server.id())? as f64 / 1e6),
            Figure::median("anonymous memory, MB", server.own_memory()? as f64 / 1e6),
        ];
        comparison.add(side, &figures);
    }
    print!("{comparison}");
    Ok(())
}

async fn first_put(address: &str) -> Result<(), String> {
    let put = PutRequest { key: "first".into(), ..PutRequest::default() };
    let attempt = async || {
        let connection = Connection::open(address).await.map_err(|e| e.to_string())?;
        connection.method("/etcdserverpb.KV/Put").call_within(TIMEOUT, &put).await
    };
    let start = Instant::now();
    while let Err(error) = attempt().await {
        if start.elapsed() > TIMEOUT {
            return Err(format!("no put succeeded within {TIMEOUT:?}: {error}"));
        }
        // The runtime's timers have a resolution of only 1 ms.
        std::thread::sleep(RETRY_INTERVAL);
    }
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
