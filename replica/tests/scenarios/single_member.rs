//! Tests the single-member read fast path, which skips the read index. The fast path is correct
//! only if no other member can have acknowledged a write that this member's readers cannot see yet.
//! In the test, a second member joins and leaves while both members accept writes, and each step
//! happens at a random time.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::{Config, NodeId, RaftInput, RaftMessage};
use revd_replica::job::PersistJob;
use revd_replica::{
    Author, Committed, DecodedEntry, Identity, JobDone, Member, Membership, Opened, RaftCommand,
    RequestId, Retention, Settings, SingleMemberReads, recover,
};
use revd_sim::Chance;

struct Node {
    opened: Opened,
    fast_path: SingleMemberReads,
    /// Persist jobs that have not run yet.
    unwritten: VecDeque<PersistJob>,
    /// Committed entries that other members may already know, but that are not published here.
    unapplied: Vec<Committed>,
}

fn member(id: u64, is_learner: bool) -> Member {
    Member { id, peer_urls: vec![format!("http://m{id}")], is_learner, ..Member::default() }
}

impl Node {
    fn open(id: u64, founders: Vec<Member>, seed: u64) -> Self {
        let identity = Identity { cluster: 7, member: id };
        let mut log = revd_wal::Options::default();
        log.segment_bytes = 64 << 10;
        let settings = Settings {
            identity,
            founders,
            raft: Config::new(NodeId(id)),
            log,
            store: revd_mvcc::Options::new(identity.owner()),
            retention: Retention::default(),
            seed,
        };
        let opened = recover::open(Arc::new(Sim::new(id)), Path::new("data"), settings).unwrap();
        let (unwritten, unapplied) = (VecDeque::new(), Vec::new());
        Self { opened, fast_path: SingleMemberReads::default(), unwritten, unapplied }
    }

    /// Proposes a command. A rejection does not matter, because more proposals follow.
    fn propose(&mut self, command: RaftCommand) {
        let (author, request) = (Author::default(), RequestId(1));
        let bytes = command.encode(request, &author);
        let _ = self.opened.consensus.submit(bytes, DecodedEntry { request, author, command });
    }

    fn put(&mut self) {
        self.propose(RaftCommand::Put(Put { key: "key".into(), ..Put::default() }));
    }

    /// One iteration of the driver loop. Committed entries are applied only in the next one,
    /// because other members may learn earlier that they are committed.
    fn drive(&mut self, sent: &mut Vec<RaftMessage>) {
        if !self.unapplied.is_empty() {
            let committed = std::mem::take(&mut self.unapplied);
            let application = self
                .opened
                .machine
                .apply_entries(committed, &|_| true)
                .and_then(revd_replica::ApplyResult::complete)
                .unwrap();
            let applied = self.opened.machine.applied().index;
            self.opened.consensus.applied(applied, application.reconfigured).unwrap();
        }
        let output = self.opened.consensus.take_output();
        self.fast_path.look(&self.opened.consensus, self.opened.machine.applied());
        for job in output.jobs {
            if let JobDone::Log(done) = job.run().unwrap() {
                self.opened.consensus.done(done).unwrap();
            }
        }
        sent.extend(output.messages);
        self.unapplied = output.committed;
        self.unwritten.extend(output.persist);
    }

    fn write(&mut self) {
        if let Some(job) = self.unwritten.pop_front() {
            self.opened.consensus.done(job.run().unwrap()).unwrap();
        }
    }
}

/// A second member joins, as a learner or a voter, and is removed. Returns how often the fast path
/// was enabled before and after.
fn join_and_leave(seed: u64) -> [u32; 2] {
    let mut rng = Chance::new(seed);
    let mut members =
        [Node::open(1, vec![member(1, false)], seed), Node::open(2, Vec::new(), seed)];
    members[0].opened.consensus.handle(RaftInput::Campaign).unwrap();
    let is_learner = rng.below(2) == 0;
    let (mut sent, mut found) = (Vec::new(), [0; 2]);
    for step in 0..600 {
        let at = rng.below(2) as usize;
        match rng.below(16) {
            0..5 => members[at].drive(&mut sent),
            5..8 => members[at].write(),
            8..13 if !sent.is_empty() => {
                let message: RaftMessage = sent.remove(rng.below(sent.len() as u64) as usize);
                let to = &mut members[message.to.0 as usize - 1].opened.consensus;
                let _ = to.handle(RaftInput::Message(message));
            }
            13 => members[at].put(),
            14 => drop(members[at].opened.consensus.handle(RaftInput::Tick)),
            _ if step < 100 => {}
            _ => {
                let change = match step {
                    ..300 => Membership::Add(member(2, is_learner)),
                    _ => Membership::Remove(2),
                };
                members
                    .iter_mut()
                    .for_each(|node| node.propose(RaftCommand::Membership(change.clone())));
            }
        }
        let [first, second] = members.each_ref().map(|node| node.opened.machine.applied().index);
        if members[0].fast_path.is_so() {
            assert!(second <= first, "seed {seed}, step {step}: {second} of {first} is published");
            found[usize::from(second.0 > 0)] += 1;
        }
    }
    found
}

#[test]
fn no_member_is_ahead_of_one_that_uses_the_fast_path() {
    let mut found = [0; 2];
    for seed in 0..400 {
        let [before, after] = join_and_leave(seed);
        found = [found[0] + before, found[1] + after];
    }
    assert!(found.iter().all(|count| *count > 1000), "the fast path is rarely enabled: {found:?}");
}
