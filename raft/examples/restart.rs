//! Replicates a string across three members, reads it, and recovers it after a restart. Logs and
//! messages are encoded as bytes. `cargo run -p revd-raft --example restart`

use revd_raft::*;
type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

struct Member {
    raft: Raft,
    vote: [u8; 16],
    log: Vec<Vec<u8>>,
    text: Vec<u8>,
}

fn start(id: u64, vote: [u8; 16], log: Vec<Vec<u8>>) -> Result<Member> {
    let (config, state) = (Config::new(NodeId(id)), HardState::decode(&vote)?);
    let members = Configuration::new([1, 2, 3].map(NodeId), [])?;
    let mut restart = InitialState::new(&config, state, Position::default(), members);
    for (index, record) in (1..).zip(&log) {
        restart.push(Entry::decode(Index(index), record.clone().into())?)?;
    }
    Ok(Member { raft: Raft::new(config, restart, id)?, vote, log, text: Vec::new() })
}

/// Steps one member, runs all members for a few rounds, and returns the reads that are ready.
fn step(members: &mut [Member], id: usize, input: RaftInput) -> Result<Vec<ReadReady>> {
    let mut reads = Vec::new();
    members[id - 1].raft.handle(input)?;
    for member in (0..3).cycle().take(30) {
        let Member { raft, vote, log, text } = &mut members[member];
        let output = raft.take_output();
        if let Some(Persist { number, hard_state, truncate_from, entries }) = output.persist {
            *vote = hard_state.map_or(*vote, |state| state.encode());
            log.truncate(truncate_from.map_or(usize::MAX, |from| from.0 as usize - 1));
            log.extend(entries.iter().map(Entry::encode));
            raft.handle(RaftInput::Persisted(number))?;
        }
        for entry in output.committed {
            text.extend(&entry.data);
            raft.handle(RaftInput::Applied(entry.index))?;
        }
        reads.extend(output.reads);
        for frame in output.messages.iter().map(RaftMessage::encode) {
            let message = RaftMessage::decode(frame.into())?;
            members[message.to.0 as usize - 1].raft.handle(RaftInput::Message(message))?;
        }
    }
    Ok(reads)
}

fn main() -> Result<()> {
    let new = |id| start(id, HardState::default().encode(), Vec::new());
    let mut members = [new(1)?, new(2)?, new(3)?];
    step(&mut members, 1, RaftInput::Campaign)?;
    step(&mut members, 2, RaftInput::Propose("pear".into()))?;
    assert_eq!(step(&mut members, 3, RaftInput::Read(ReadId(1)))?.len(), 1);
    members[2] = start(3, members[2].vote, members[2].log.clone())?;
    step(&mut members, 1, RaftInput::Propose(" and plum".into()))?;
    println!("member 3 has {:?}", String::from_utf8_lossy(&members[2].text));
    Ok(())
}
