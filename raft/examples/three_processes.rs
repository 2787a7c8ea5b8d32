//! Three processes that replicate a list of lines: type into any one, and all print the line. Stop
//! one and the others continue; restart it and it catches up. A member's id is its port on
//! 127.0.0.1, and its logs are in the directory `raft-PORT`. Pass each process its own port first:
//!
//! `cargo run -p revd-raft --example three_processes -- 7001 7002 7003`

use std::hash::{BuildHasher, RandomState};
use std::net::{TcpListener, TcpStream};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::{collections::BTreeMap, error::Error, io::prelude::*, sync::Arc, thread, time::Duration};

use revd_raft::*;

fn main() -> Result<(), Box<dyn Error>> {
    let members = std::env::args().skip(1).map(|port| port.parse().map(NodeId));
    let members = members.collect::<Result<Vec<_>, _>>()?;
    let own = *members.first().ok_or("pass the ports of all members, this one's first")?;
    let open = |name| {
        let mut options = revd_wal::Options::default();
        options.segment_bytes = 1 << 20;
        let dir = format!("raft-{own}/{name}");
        revd_wal::Wal::open(Arc::new(revd_disk::Real::new()), dir.as_ref(), options)
    };
    let ((votes, _), (log, _)) = (open("votes")?, open("log")?);
    let last = votes.replay(1)?.last().transpose()?;
    let vote = last.map_or(Ok(HardState::default()), |(_, vote)| HardState::decode(&vote))?;
    let mut config = Config::new(own);
    config.tail_bytes = usize::MAX; // The whole log stays in memory, so nothing is fetched.
    let members = Configuration::new(members, [])?;
    let mut restart = InitialState::new(&config, vote, Position::default(), members);
    for record in log.replay(1)? {
        let (index, record) = record?;
        restart.push(Entry::decode(Index(index), record.into())?)?;
    }
    let mut raft = Raft::new(config, restart, RandomState::new().hash_one(own))?;

    // Other threads put all inputs into one queue. This thread processes them.
    let (inputs, inbox) = sync_channel(1024);
    let (ticks, typed, mut streams) = (inputs.clone(), inputs.clone(), BTreeMap::new());
    thread::spawn(move || {
        while ticks.send(RaftInput::Tick).is_ok() {
            thread::sleep(Duration::from_millis(10));
        }
    });
    thread::spawn(move || {
        let mut lines = std::io::stdin().lines().map_while(Result::ok);
        lines.all(|line| typed.send(RaftInput::Propose(line.into())).is_ok())
    });
    let listener = TcpListener::bind(format!("127.0.0.1:{own}"))?;
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let inputs = inputs.clone();
            thread::spawn(move || receive(stream, &inputs).ok());
        }
    });
    for input in inbox {
        raft.handle(input).unwrap_or_else(|error| eprintln!("{error}"));
        while let Some(output) = Some(raft.take_output()).filter(|output| !output.is_empty()) {
            for message in output.messages {
                if send(&message, &mut streams).is_err() {
                    raft.handle(RaftInput::Unreachable(message.to))?;
                }
            }
            if let Some(persist) = output.persist {
                persist.hard_state.map_or(Ok(0), |state| votes.push(&[state.encode()]))?;
                persist.truncate_from.map_or(Ok(()), |from| log.truncate_suffix(from.0))?;
                log.push(&persist.entries.iter().map(Entry::encode).collect::<Vec<_>>())?;
                raft.handle(RaftInput::Persisted(persist.number))?;
            }
            for entry in output.committed {
                if entry.kind == EntryKind::Normal {
                    println!("{}: {}", entry.index, String::from_utf8_lossy(&entry.data));
                }
                raft.handle(RaftInput::Applied(entry.index))?;
            }
        }
    }
    Ok(())
}

/// Reads length-prefixed messages until the connection closes or a message exceeds 100 MiB.
fn receive(stream: TcpStream, inputs: &SyncSender<RaftInput>) -> Result<(), Box<dyn Error>> {
    loop {
        let (mut length, mut bytes) = ([0; 4], Vec::new());
        (&stream).read_exact(&mut length)?;
        (&stream).take(u32::from_le_bytes(length).min(100 << 20).into()).read_to_end(&mut bytes)?;
        inputs.send(RaftInput::Message(RaftMessage::decode(bytes.into())?))?;
    }
}

/// Sends a message. On failure the message is lost, and the next one opens a new connection.
fn send(message: &RaftMessage, streams: &mut BTreeMap<NodeId, TcpStream>) -> std::io::Result<()> {
    let connect = || TcpStream::connect(format!("127.0.0.1:{}", message.to));
    let mut stream = streams.remove(&message.to).map_or_else(connect, Ok)?;
    stream.set_write_timeout(Some(Duration::from_millis(100)))?;
    let bytes = message.encode();
    stream.write_all(&[&(bytes.len() as u32).to_le_bytes(), &bytes[..]].concat())?;
    streams.insert(message.to, stream);
    Ok(())
}
