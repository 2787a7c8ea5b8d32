//! How the four crates make an etcd: a replicated, durable and watchable store.
//!
//! `raft` orders the commands, and logs them with `wal`. `mvcc` applies them, and keeps the keys
//! and their history in a `btree`. Start member 1 like this, then 2 on port 7002 and 3 on 7003:
//!
//! ```sh
//! cargo run --release -p revd-mvcc --example replicated -- 1 127.0.0.1:7001 \
//!     127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! ```
//!
//! The arguments are a member's ID, its address, and the addresses of the founders 1, 2 and so on.
//! A member that joins later lists none. Its files are in `member-ID`. Connect to any member with
//! `nc 127.0.0.1 7001`, and type `help`. Read `keys.rs` and `clients.rs` next; the rest is TCP.

mod clients;
mod keys;
mod network;
mod peers;

use std::collections::HashMap;
use std::error::Error;
use std::time::Instant;

use clients::{request, serve};
use keys::Keys;
use network::{Event, Network};
use revd_raft::NodeId;
use revd_raft::storage::{Member, Outcome};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

fn main() -> std::process::ExitCode {
    run().inspect_err(|error| eprintln!("{error}")).map_or(1, |()| 0).into()
}

fn run() -> Result<()> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [id, address, founders @ ..] = &arguments[..] else {
        return Err("usage: replicated ID ADDRESS [FOUNDER_ADDRESS]...".into());
    };
    let (id, founders) = (NodeId(id.parse()?), (1..).map(NodeId).zip(founders.to_vec()));
    let keys = Keys::open(format!("member-{id}"))?;
    let (view, hub) = (keys.store.view(), keys.store.hub());
    let mut network = Network::start(address, move |to, line| serve(to, line, &view, &hub))?;
    let mut member = Member::open(format!("member-{id}/raft"), id, founders, keys)?;
    let (start, mut waiting, mut peers) = (Instant::now(), HashMap::new(), peers::Peers::default());
    while !member.is_removed() {
        for event in network.next_events(member.has_backlog()) {
            match event {
                Event::Tick => member.tick(),
                Event::Message(bytes) => member.receive(bytes).unwrap_or_else(|e| eprintln!("{e}")),
                Event::Request(line, client) => match request(&mut member, &line) {
                    Ok(request) => drop(waiting.insert(request, client)),
                    Err(error) => drop(client.send(format!("error: {error}"))),
                },
            }
        }
        let completions = match member.run(|to, message| peers.send(to.address, message)) {
            Err(error) if error.is_full() => Vec::new(),
            completions => completions?,
        };
        for (request, outcome) in completions {
            let response = match outcome {
                Outcome::Applied(response) => response,
                Outcome::Readable | Outcome::Changed => "ok".into(),
                Outcome::Failed => "error: it had no effect; try again".into(),
                _ => "error: it may or may not take effect".into(),
            };
            waiting.remove(&request).map(|client| client.send(response));
        }
        member.state_mut().maintain(start.elapsed())?;
    }
    Err("this member was removed from its cluster".into())
}
