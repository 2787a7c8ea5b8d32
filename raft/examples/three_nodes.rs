//! Three members: an election, replication, a crash, and a recovery that replaces an entry.
//! Run it with `cargo run -p revd-raft --example three_nodes`.

use revd_raft::*;

type Disk = (HardState, Vec<Entry>);

/// A member and its disk. `raft` is `None` while the member is down.
struct Node {
    id: NodeId,
    raft: Option<Raft>,
    disk: Disk,
}

impl Node {
    fn start(&mut self) -> Result<(), Box<dyn std::error::Error>> {
        let config = Config::new(self.id);
        let members = Configuration::new([1, 2, 3].map(NodeId), [])?;
        let mut restart = InitialState::new(&config, self.disk.0, Position::default(), members);
        self.disk.1.iter().cloned().try_for_each(|entry| restart.push(entry))?;
        self.raft = Some(Raft::new(config, restart, self.id.0)?);
        Ok(())
    }

    /// Processes one output, adds its messages to `network`, and returns whether there was any
    /// work.
    fn drive(&mut self, network: &mut Vec<RaftMessage>) -> Result<bool, RaftError> {
        let Some(raft) = &mut self.raft else { return Ok(false) };
        let output = raft.take_output();
        let busy = !output.is_empty();
        if let Some(RoleChange { term, role, leader }) = output.role {
            println!("  {}: {role:?} in term {term}, leader {leader:?}", self.id);
        }
        if let Some(persist) = output.persist {
            self.disk.0 = persist.hard_state.unwrap_or(self.disk.0);
            if let Some(from) = persist.truncate_from {
                println!("  {}: truncate the log from {from}", self.id);
                self.disk.1.retain(|entry| entry.index < from);
            }
            self.disk.1.extend(persist.entries);
            raft.handle(RaftInput::Persisted(persist.number))?;
        }
        for entry in output.committed {
            println!("  {}: apply {:?} at {}", self.id, entry.data, entry.position());
            raft.handle(RaftInput::Applied(entry.index))?;
        }
        network.extend(output.messages);
        Ok(busy)
    }
}

/// Delivers all messages and does all work, for `ticks` ticks.
fn run(nodes: &mut [Node], ticks: u32) -> Result<(), RaftError> {
    let mut network = Vec::new();
    for _ in 0..=ticks {
        let mut busy = true;
        while std::mem::take(&mut busy) {
            for node in nodes.iter_mut() {
                busy |= node.drive(&mut network)?;
            }
            for message in network.drain(..) {
                let Some(to) = nodes.iter_mut().find(|node| node.id == message.to) else {
                    continue;
                };
                to.raft.as_mut().map_or(Ok(()), |raft| raft.handle(RaftInput::Message(message)))?;
            }
        }
        for raft in nodes.iter_mut().filter_map(|node| node.raft.as_mut()) {
            raft.handle(RaftInput::Tick)?;
        }
    }
    Ok(())
}

/// Proposes a word to the leader, and returns the leader's index in `nodes`.
fn propose(nodes: &mut [Node], word: &'static str) -> Result<usize, RaftError> {
    let accepts = |raft: &mut Raft| raft.propose(word.into()).is_ok();
    let leader = nodes.iter_mut().position(|node| node.raft.as_mut().is_some_and(accepts));
    leader.ok_or(RaftError::NoLeader)
}

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let mut nodes = [1, 2, 3].map(|id| Node { id: NodeId(id), raft: None, disk: Disk::default() });
    nodes.iter_mut().try_for_each(Node::start)?;
    println!("an election");
    run(&mut nodes, 250)?;
    println!("a replication");
    let first = propose(&mut nodes, "one")?;
    run(&mut nodes, 0)?;
    println!("a crash: only the leader has the last entry on its disk");
    propose(&mut nodes, "lost")?;
    nodes[first].drive(&mut Vec::new())?;
    nodes[first].raft = None;
    run(&mut nodes, 450)?;
    propose(&mut nodes, "two")?;
    run(&mut nodes, 0)?;
    println!("a recovery");
    nodes[first].start()?;
    Ok(run(&mut nodes, 30)?)
}
