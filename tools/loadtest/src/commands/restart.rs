//! Benchmarks a restart after SIGKILL of revd and of etcd with many keys. Prints the time to the
//! first put and the memory of the servers, and also the extra memory that revd needs to stream all
//! keys to one client.

use std::path::Path;
use std::time::{Duration, Instant};

use clap::Parser;
use revd_api::etcdserverpb::RangeRequest;
use revd_loadtest::client::Connection;
use revd_loadtest::interrupt::block_on;
use revd_loadtest::servers::process::Server;
use revd_loadtest::workloads::fill;
use revd_loadtest::workloads::keys::first_put;
use revd_measure::comparison::Figure;

use super::figures::{mebibytes, milliseconds};
use super::sides::Sides;

/// The number of stream frames between two samples of the server's memory.
const FRAMES: u64 = 50;

/// Compares revd with etcd on memory and on the time from a restart to the first put, with many
/// keys. Prints medians.
#[derive(Parser)]
pub(crate) struct Arguments {
    #[command(flatten)]
    sides: Sides,
    /// Number of runs of each server.
    #[arg(long, default_value_t = 1, value_parser = super::positive::<u32>())]
    rounds: u32,
    /// The number of keys. They have 8 bytes, with values of 256 bytes.
    #[arg(long, default_value_t = 1_000_000, value_parser = super::positive::<u64>())]
    keys: u64,
    /// Number of times that each server is killed and restarted.
    #[arg(long, default_value_t = 5, value_parser = super::positive::<u32>())]
    starts: u32,
}

pub(crate) fn run(arguments: &Arguments) -> Result<(), String> {
    arguments.sides.compare(arguments.rounds, |program| block_on(measure(program, arguments)))
}

async fn measure(program: &Path, arguments: &Arguments) -> Result<Vec<Figure>, String> {
    let mut server = Server::start(program, &arguments.sides.dir)?;
    first_put(&server.address).await?;
    let connections = Connection::open_each(&[&server.address; 4]).await?;
    fill::records(&connections, arguments.keys, arguments.keys, 256).await?;
    // Let the checkpoints of the loaded data finish.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let mut figures = vec![mebibytes("RssAnon after loading", server.anonymous_memory()?)];
    for _ in 0..arguments.starts {
        server.kill();
        let start = Instant::now();
        server.launch()?;
        first_put(&server.address).await?;
        figures.push(Figure::median("restart to first put, ms", milliseconds(start.elapsed())));
    }
    let restarted = server.anonymous_memory()?;
    figures.push(mebibytes("RssAnon after the restart", restarted));
    figures.push(mebibytes("VmRSS after the restart", server.resident_memory()?));
    // etcd has this method only since 3.7.
    if program == arguments.sides.revd {
        let (bytes, peak) = stream(&server).await?;
        figures.push(mebibytes("RangeStream: response", bytes));
        figures.push(mebibytes("RangeStream: added RssAnon", peak.saturating_sub(restarted)));
    }
    Ok(figures)
}

/// Reads all keys as a stream. Returns the number of bytes, and the server's largest RssAnon
/// meanwhile.
async fn stream(server: &Server) -> Result<(u64, u64), String> {
    let connection = Connection::open(&server.address).await?;
    let mut method = connection.method("/etcdserverpb.KV/RangeStream");
    let (mut requests, mut responses) = method.stream().await?;
    let zero = bytes::Bytes::from_static(b"\0");
    let all = RangeRequest { key: zero.clone(), range_end: zero, ..RangeRequest::default() };
    requests.send_last(&all)?;
    let (mut bytes, mut frames, mut peak) = (0, 0, server.anonymous_memory()?);
    while responses.read(|message| bytes += message.len() as u64).await? {
        frames += 1;
        if frames % FRAMES == 0 {
            peak = peak.max(server.anonymous_memory()?);
        }
    }
    Ok((bytes, peak.max(server.anonymous_memory()?)))
}
