//! A member that is alone serves reads from its published state without asking consensus. This is
//! right only if no other member can have acknowledged more. In this test a second member joins and
//! leaves while both write, and each step happens at a random moment.

use std::collections::VecDeque;
use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::{Config, Input, Message, NodeId};
use revd_replica::job::PersistJob;
use revd_replica::{
    Alone, Author, Command, Committed, Decoded, Identity, JobDone, Member, Membership, Opened,
    RequestId, Retention, Settings, entry, recover,
};
use revd_sim::Chance;

struct One {
    opened: Opened,
    alone: Alone,
    /// Jobs of the log that are not written yet.
    unwritten: VecDeque<PersistJob>,
    /// Committed entries that other members may know already, but that are not published here.
    unapplied: Vec<Committed>,
}

fn member(id: u64, is_learner: bool) -> Member {
    Member { id, peer_urls: vec![format!("http://m{id}")], is_learner, ..Member::default() }
}

impl One {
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
        Self { opened, alone: Alone::default(), unwritten, unapplied }
    }

    /// Proposes a command. A refusal does not matter, because there will be more.
    fn propose(&mut self, command: Command) {
        let (author, request) = (Author::default(), RequestId(1));
        let bytes = entry::encode(&command, request, &author);
        let _ = self.opened.consensus.propose(bytes, Decoded { request, author, command });
    }

    fn put(&mut self) {
        self.propose(Command::Put(Put { key: "key".into(), ..Put::default() }));
    }

    /// One turn of the member's thread. It ends before entries are applied, because other members
    /// may learn earlier that they are committed.
    fn turn(&mut self, sent: &mut Vec<Message>) {
        if !self.unapplied.is_empty() {
            let committed = std::mem::take(&mut self.unapplied);
            let application = self.opened.machine.apply(committed).unwrap();
            let applied = self.opened.machine.applied().index;
            self.opened.consensus.applied(applied, application.reconfigured).unwrap();
        }
        let output = self.opened.consensus.take();
        self.alone.look(&self.opened.consensus, self.opened.machine.applied());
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

/// A second member joins, as a learner or a voter, and is removed. Returns how often the first
/// member was alone before and after.
fn come_and_go(seed: u64) -> [u32; 2] {
    let mut chance = Chance::new(seed);
    let mut members = [One::open(1, vec![member(1, false)], seed), One::open(2, Vec::new(), seed)];
    members[0].opened.consensus.step(Input::Campaign).unwrap();
    let is_learner = chance.below(2) == 0;
    let (mut sent, mut found) = (Vec::new(), [0; 2]);
    for step in 0..600 {
        let at = chance.below(2) as usize;
        match chance.below(16) {
            0..5 => members[at].turn(&mut sent),
            5..8 => members[at].write(),
            8..13 if !sent.is_empty() => {
                let message: Message = sent.remove(chance.below(sent.len() as u64) as usize);
                let to = &mut members[message.to.0 as usize - 1].opened.consensus;
                let _ = to.step(Input::Message(message));
            }
            13 => members[at].put(),
            14 => drop(members[at].opened.consensus.step(Input::Tick)),
            _ if step < 100 => {}
            _ => {
                let change = match step {
                    ..300 => Membership::Add(member(2, is_learner)),
                    _ => Membership::Remove(2),
                };
                members.iter_mut().for_each(|one| one.propose(Command::Membership(change.clone())));
            }
        }
        let [first, second] = members.each_ref().map(|one| one.opened.machine.applied().index);
        if members[0].alone.is_so() {
            assert!(second <= first, "seed {seed}, step {step}: {second} of {first} is published");
            found[usize::from(second.0 > 0)] += 1;
        }
    }
    found
}

#[test]
fn nobody_has_acknowledged_more_than_a_member_that_is_alone_has_published() {
    let mut found = [0; 2];
    for seed in 0..400 {
        let [before, after] = come_and_go(seed);
        found = [found[0] + before, found[1] + after];
    }
    assert!(found.iter().all(|count| *count > 1000), "too seldom alone: {found:?}");
}
