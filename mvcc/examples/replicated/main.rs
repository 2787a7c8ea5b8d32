//! How the four crates make an etcd: a replicated, durable and watchable store.
//!
//! `raft` orders the commands, and logs them with `wal`. `mvcc` applies them, and keeps the keys
//! and their history in a `btree`. Start three members, with 1, 2 and 3 as the first argument:
//!
//! ```sh
//! cargo run --release -p revd-mvcc --example replicated -- 1 127.0.0.1:7001 \
//!     127.0.0.1:7001 127.0.0.1:7002 127.0.0.1:7003
//! ```
//!
//! The arguments are a member's ID, its address, and the addresses of the founders 1, 2 and so on.
//! A member that joins later lists none. Its files are in `member-ID`. Connect to any member with
//! `nc 127.0.0.1 7001`, and type `help`. `network.rs` is the transport.

mod network;

use std::collections::HashMap;
use std::error::Error;
use std::io::{self, Read, Write};
use std::sync::mpsc::SyncSender;
use std::time::{Duration, Instant};

use network::{Client, Event, Network};
use revd_mvcc::{DeleteRange, Hub, Interval, Put, Quota, Store, View, Watch};
use revd_raft::storage::{Member, Outcome, RequestId, SnapshotStream, State};
use revd_raft::{ChangeStep, Index, NodeId};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

const HELP: &str = "type put KEY VALUE, del KEY, get KEY, watch PREFIX [REVISION] or compact \
                    REVISION; on the leader also add ID ADDRESS, promote ID or remove ID";

/// The replicated state. Each checkpoint of the store has `applied` as its metadata, so the Raft
/// log is the only write-ahead log.
struct Keys {
    dir: String,
    store: Store,
    applied: Index,
}

impl Keys {
    fn open(dir: String) -> Result<Self> {
        let store = Store::open_dir(&dir)?;
        let applied = store.checkpoint_metadata().try_into().map_or(0, u64::from_le_bytes);
        Ok(Self { dir, store, applied: Index(applied) })
    }

    /// Frees compacted space, and writes a checkpoint if one is due.
    fn maintain(&mut self, now: Duration) -> Result<()> {
        match self.store.maintain(now, 1 << 20, &self.applied.0.to_le_bytes()) {
            Err(error) if !error.is_full() => Err(error.into()),
            _ => Ok(()),
        }
    }
}

impl State for Keys {
    type Response = String;

    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<String> {
        let (store, command) = (&mut self.store, String::from_utf8_lossy(command));
        let result = match words(&command) {
            ["put", key, value] => {
                store.put(&Put::new(key.to_owned(), value.to_owned()))?.map(drop)
            }
            ["del", key, _] => store.delete_range(&DeleteRange::new(key.to_owned()))?.map(drop),
            [_, revision, _] => store.compact(revision.parse().unwrap_or(0))?.map(drop),
        };
        store.publish();
        self.applied = index;
        Ok(result
            .map_or_else(|why| format!("error: {why}"), |()| format!("ok {}", store.revision().0)))
    }

    fn applied(&self) -> Option<Index> {
        Some(self.applied)
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        self.applied = index;
        Ok(self.store.save(&index.0.to_le_bytes())?)
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        Ok(Box::new(self.store.export(b"")?.into_reader()))
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        self.store.restore_dir(&self.dir, snapshot, &index.0.to_le_bytes())?;
        self.applied = index;
        Ok(())
    }
}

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
    let mut network =
        Network::start(address, move |client, line| serve(client, line, &view, &hub))?;
    let mut member = Member::open(format!("member-{id}/raft"), id, founders, keys)?;
    let (start, mut waiting) = (Instant::now(), HashMap::<RequestId, SyncSender<String>>::new());
    while !member.is_removed() {
        for event in network.next_events() {
            match event {
                Event::Tick => member.tick(),
                Event::Message(bytes) => member.receive(bytes).unwrap_or_else(|e| eprintln!("{e}")),
                Event::Request(line, client) => match request(&mut member, &line) {
                    Ok(request) => drop(waiting.insert(request, client)),
                    Err(error) => drop(client.send(format!("error: {error}"))),
                },
            }
        }
        let completions = match member.run(|to, message| network.send(to.address, message)) {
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

/// Passes a client's line to Raft.
fn request(member: &mut Member<Keys>, line: &str) -> Result<RequestId> {
    // Sizes differ between members, so the quota cannot be part of applying a command.
    let fits = Quota::DEFAULT.admits(member.state().store.bytes_in_use(), line.len() as u64);
    Ok(match words(line) {
        ["put", ..] if !fits => return Err("the store is full; delete keys, and compact".into()),
        ["put", ..] | ["del", _, ""] => member.propose(line)?,
        ["compact", revision, ""] if revision.parse::<i64>().is_ok() => member.propose(line)?,
        ["get", _, ""] => member.read()?,
        ["add", id, address] if address.contains(':') => {
            member.add_learner(NodeId(id.parse()?), address)?
        }
        ["promote", id, ""] => member.change(ChangeStep::AddVoter(NodeId(id.parse()?)))?,
        ["remove", id, ""] => member.change(ChangeStep::Remove(NodeId(id.parse()?)))?,
        _ => return Err(HELP.into()),
    })
}

/// Responds to one line, on the client's own thread. Reads and watches do not delay Raft.
fn serve(client: &mut Client, line: &str, view: &View, hub: &Hub) -> Result<String> {
    if let ["watch", prefix, from] = words(line) {
        let start_revision = if from.is_empty() { 0 } else { from.parse()? };
        let watch =
            hub.watch(Watch { start_revision, ..Watch::new(Interval::prefix(prefix.to_owned())) });
        while let Some(response) = watch.next_blocking(Duration::MAX)?.filter(|it| !it.canceled) {
            for revd_mvcc::Event { is_put, kv, .. } in response.changes() {
                let [key, value] = [&kv.key, &kv.value].map(|it| String::from_utf8_lossy(it));
                let verb = if is_put { "put" } else { "del" };
                writeln!(client.stream, "{} {verb} {key} {value}", kv.mod_revision)?;
            }
        }
        return Err("that revision has been compacted".into());
    }
    Ok(match (words(line), client.request(line)?) {
        // Raft has confirmed that the store has all completed writes.
        (["get", key, _], response) if response == "ok" => match view.get(key)? {
            Some(kv) => format!("ok {} {}", kv.mod_revision, String::from_utf8_lossy(&kv.value)),
            None => "ok none".into(),
        },
        (_, response) => response,
    })
}

/// Two words, and the rest of the line.
fn words(line: &str) -> [&str; 3] {
    let mut words = line.splitn(3, ' ');
    [(); 3].map(|()| words.next().unwrap_or(""))
}
