//! The criterion benchmarks, grouped into parts. `benches/README.md` shows how to run them.

mod btree;
mod compaction;
mod harness;
#[cfg(feature = "server")]
mod http2;
#[cfg(feature = "server")]
mod leases;
mod mvcc;
mod raft;
#[cfg(feature = "server")]
mod server;
#[cfg(feature = "server")]
mod users;
mod wal;

use std::process::ExitCode;

use harness::{Bench, Part};

/// These benchmarks, or none if the feature `server` is off.
macro_rules! if_compiled {
    ($benches:path) => {
        cfg_select! {
            feature = "server" => { $benches }
            _ => { &[] }
        }
    };
}

/// Write throughput comes first, from the lowest layer to the whole server.
const PARTS: &[Part] = &[
    Part::writes("wal", "WAL appends", 55, wal::WRITES),
    Part::writes("btree", "B+tree appends and checkpoints", 45, btree::WRITES),
    Part::writes("mvcc", "puts to the key-value store", 30, mvcc::WRITES),
    Part::writes("raft", "replication, without disk and network", 30, raft::WRITES),
    Part::writes("server", "puts to one member and to three", 45, if_compiled!(server::WRITES)),
    Part::other("wal", "WAL replay and open", 35, wal::BENCHES),
    Part::other("btree", "B+tree gets, scans, removal, open", 35, btree::BENCHES),
    Part::other("mvcc", "gets from the key-value store", 10, mvcc::BENCHES),
    Part::other("compaction", "compactions, and an aged store", 50, compaction::BENCHES),
    Part::other("raft", "an election among three members", 5, raft::BENCHES),
    Part::other("leases", "a million leases", 30, if_compiled!(leases::BENCHES)),
    Part::other("users", "permission checks", 10, if_compiled!(users::BENCHES)),
    Part::other("http2", "small calls, beside h2 and hyper", 20, if_compiled!(http2::BENCHES)),
];

fn main() -> ExitCode {
    harness::main(PARTS)
}
