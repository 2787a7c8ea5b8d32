//! A complete application around a single-voter Raft cluster. The member elects itself, writes,
//! reads, loses power between a disk write and its sync, and restarts from disk.
//!
//! `cargo run -p revd-raft --example one_voter`

use revd_raft::*;

/// The data that survives a power cut: term and vote, and the synced entries.
#[derive(Default)]
struct Disk {
    hard_state: HardState,
    log: Vec<Entry>,
}

/// A state machine that only counts the entries that it has applied.
#[derive(Default)]
struct Counter {
    entries: usize,
}

fn start(disk: &Disk, seed: u64) -> Result<Raft, StartError> {
    let config = Config::new(NodeId(1));
    let members = Configuration::single_voter(config.id);
    let mut restart = InitialState::new(&config, disk.hard_state, Position::default(), members);
    for entry in &disk.log {
        restart.push(entry.clone())?;
    }
    Raft::new(config, restart, seed)
}

/// Processes outputs until there are none left.
fn drive(raft: &mut Raft, disk: &mut Disk, counter: &mut Counter) -> Result<(), RaftError> {
    loop {
        let output = raft.take_output();
        if output.is_empty() {
            return Ok(());
        }
        if let Some(role) = output.role {
            println!("  {:?} in term {}, leader {:?}", role.role, role.term, role.leader);
        }
        for entry in output.committed {
            println!("  apply   {} {:?} {:?}", entry.position(), entry.kind, entry.data);
            counter.entries += 1;
            raft.handle(RaftInput::Applied(entry.index))?;
        }
        for read in output.reads {
            println!(
                "  read {} served at index {}: {} entries",
                read.id, read.index, counter.entries
            );
        }
        if let Some(persist) = output.persist {
            if let Some(hard_state) = persist.hard_state {
                println!("  persist term {}, vote {:?}", hard_state.term, hard_state.vote);
                disk.hard_state = hard_state;
            }
            for entry in persist.entries {
                println!("  persist {}", entry.position());
                disk.log.push(entry);
            }
            raft.handle(RaftInput::Persisted(persist.number))?;
        }
    }
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let (mut disk, mut counter) = (Disk::default(), Counter::default());
    let mut raft = start(&disk, 1)?;

    println!("a single voter campaigns at once");
    raft.handle(RaftInput::Campaign)?;
    raft.handle(RaftInput::Tick)?;
    drive(&mut raft, &mut disk, &mut counter)?;

    println!("three writes in one sync, and a read");
    for word in ["one", "two", "three"] {
        raft.propose(word.into())?;
    }
    raft.handle(RaftInput::Read(ReadId(1)))?;
    drive(&mut raft, &mut disk, &mut counter)?;

    println!("power cut before the fourth write is synced: it was never acknowledged");
    raft.propose("four".into())?;
    drop(raft.take_output().persist);

    println!("start again");
    let (mut raft, mut counter) = (start(&disk, 2)?, Counter::default());
    raft.handle(RaftInput::Campaign)?;
    drive(&mut raft, &mut disk, &mut counter)?;
    println!("log ends at {}, {} entries applied", raft.status().last, counter.entries);
    Ok(())
}
