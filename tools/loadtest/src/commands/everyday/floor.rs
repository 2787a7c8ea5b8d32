//! The subcommand `floor`: the cost of only the system calls that a durable write needs, if writes
//! are not delayed in order to batch them.
//!
//! Threads take the place of members. The leader reads requests from a socket, sends them to just
//! enough followers for a quorum, syncs them, waits for the followers' syncs, and responds. There
//! is no protocol, store, forwarding or watch, and the remaining members get nothing.

use std::fs::File;
use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;
use std::thread;
use std::time::{Duration, Instant};

use clap::Args;
use revd_loadtest::interrupt;
use revd_loadtest::servers::usage::Sample;
use revd_measure::comparison::{Comparison, Figure};
use revd_measure::statistics::Latencies;
use rustix::fs::{Advice, OFlags};
use rustix::io::{ReadWriteFlags, pwritev2};

use super::Arguments;
use crate::commands::sides::volume;

const THREAD_NAME: &str = "floor-member";
const REQUEST_BYTES: usize = 512;
const BLOCK_BYTES: usize = 4096;
const FILE_BYTES: usize = 16 << 20;

#[derive(Args)]
pub(crate) struct Options {
    /// Writes per second, sent by one client that waits for each response. 0 means no pauses.
    #[arg(long, default_value_t = 0)]
    rate: u32,
}

/// Direct I/O needs aligned memory.
#[repr(align(4096))]
struct Block([u8; BLOCK_BYTES]);

pub(crate) fn measure(arguments: &Arguments, options: &Options) -> Result<(), String> {
    volume(&arguments.sides.dir)?;
    let mut table = Comparison::default();
    for _ in 0..arguments.rounds {
        let figures = round(arguments, options.rate);
        table.add(0, &figures.map_err(|error| format!("cannot measure the floor: {error}"))?);
    }
    print!("{table}");
    Ok(())
}

fn round(arguments: &Arguments, rate: u32) -> io::Result<[Figure; 4]> {
    let dir = &arguments.sides.dir;
    let followers = (0..arguments.members / 2).map(|_| start_member(dir, Vec::new()));
    let mut leader = start_member(dir, followers.collect::<io::Result<_>>()?)?;
    let interval = Duration::from_secs(1).checked_div(rate).unwrap_or_default();
    let sample = || Sample::of(&[std::process::id()]).map_err(io::Error::other);
    let (before, start, mut latencies) = (sample()?, Instant::now(), Latencies::default());
    while start.elapsed() < arguments.duration() {
        interrupt::check().map_err(io::Error::other)?;
        thread::sleep((interval * latencies.count() as u32).saturating_sub(start.elapsed()));
        let sent = Instant::now();
        leader.write_all(&[1; REQUEST_BYTES])?;
        leader.read_exact(&mut [0])?;
        latencies.add(sent.elapsed());
    }
    let (usage, writes) = (sample()?.since(&before), latencies.count() as f64);
    let members = &usage.threads[THREAD_NAME];
    Ok([
        Figure::median("writes/s", writes / usage.elapsed.as_secs_f64()),
        Figure::median("p50, µs", latencies.milliseconds(0.5) * 1e3),
        Figure::median("CPU, µs/write", members.cpu.as_secs_f64() * 1e6 / writes),
        Figure::median("wakeups per write", members.wakeups as f64 / writes),
    ])
}

/// Starts a member, which runs until the returned connection is closed.
fn start_member(dir: &Path, followers: Vec<TcpStream>) -> io::Result<TcpStream> {
    let mut filled = tempfile::NamedTempFile::new_in(dir)?;
    filled.write_all(&vec![0; FILE_BYTES])?;
    filled.as_file().sync_all()?;
    // Otherwise each direct write would have to invalidate cached pages.
    rustix::fs::fadvise(&filled, 0, None, Advice::DontNeed)?;
    let flags = OFlags::DIRECT.bits().cast_signed();
    let file = File::options().write(true).custom_flags(flags).open(filled.path())?;
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let client = TcpStream::connect(listener.local_addr()?)?;
    let (requests, _) = listener.accept()?;
    thread::Builder::new().name(THREAD_NAME.into()).spawn(move || {
        if let Err(error) = serve(requests, &file, followers) {
            eprintln!("a member has failed: {error}");
        }
    })?;
    Ok(client)
}

fn serve(mut requests: TcpStream, file: &File, mut followers: Vec<TcpStream>) -> io::Result<()> {
    let (mut block, mut offset) = (Block([0; BLOCK_BYTES]), 0);
    while requests.read_exact(&mut block.0[..REQUEST_BYTES]).is_ok() {
        followers.iter_mut().try_for_each(|peer| peer.write_all(&block.0[..REQUEST_BYTES]))?;
        pwritev2(file, &[IoSlice::new(&block.0)], offset as u64, ReadWriteFlags::DSYNC)?;
        followers.iter_mut().try_for_each(|peer| peer.read_exact(&mut [0]))?;
        requests.write_all(&[0])?;
        offset = (offset + BLOCK_BYTES) % FILE_BYTES;
    }
    Ok(())
}
