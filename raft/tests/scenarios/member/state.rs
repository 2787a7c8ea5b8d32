//! A `storage::State` that is slow, applies batches, or breaks its contract.

use std::io::{self, Read};
use std::sync::Arc;

use revd_disk::Sim;
use revd_raft::storage::{Error, Member, Outcome, RequestId, SnapshotStream, State};
use revd_raft::{Config, Configuration, Index, NodeId};

/// A durable state that counts its commands.
#[derive(Clone, Debug, Default)]
struct Count {
    commands: u64,
    applied: Index,
    /// The method that does not store its index.
    forgetful: &'static str,
}

impl Count {
    fn store(&mut self, method: &str, index: Index) {
        if method != self.forgetful {
            self.applied = index;
        }
    }
}

impl State for Count {
    type Response = u64;

    fn apply(&mut self, index: Index, _: &[u8]) -> io::Result<u64> {
        self.store("apply", index);
        self.commands += 1;
        Ok(self.commands)
    }

    fn applied(&self) -> Option<Index> {
        Some(self.applied)
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        self.store("save", index);
        Ok(())
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        Ok(Box::new(io::Cursor::new(self.commands.to_le_bytes())))
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut commands = [0; 8];
        snapshot.read_exact(&mut commands)?;
        self.commands = u64::from_le_bytes(commands);
        self.store("restore", index);
        Ok(())
    }
}

/// The members 1 to `founders` found the cluster.
fn open<S: State>(disk: &Sim, id: u64, founders: u64, state: S) -> Member<S> {
    let voters = (1..=founders).filter(|_| id <= founders).map(NodeId);
    let (initial, config) = (Configuration::new(voters, []).unwrap(), Config::new(NodeId(id)));
    Member::open_with(Arc::new(disk.clone()), format!("/{id}"), config, initial, [], state).unwrap()
}

#[test]
fn a_state_that_forgets_an_index_fails_at_once_and_continues_once_it_is_corrected() {
    for forgetful in ["apply", "save", "restore"] {
        let disk = Sim::new(1);
        let start = |id, state| {
            let mut member = open(&disk, id, 1, state);
            member.set_snapshot_entries(1);
            member
        };
        let pass = |members: &mut [Member<Count>; 2]| {
            (0..200).try_for_each(|_| {
                let mut network = Vec::new();
                for member in &mut *members {
                    member.tick();
                    member.run(|to, message| network.push((to.id.0 as usize - 1, message)))?;
                }
                network.into_iter().try_for_each(|(to, message)| members[to].receive(message))
            })
        };
        let mut members = [1, 2].map(|id| start(id, Count { forgetful, ..Count::default() }));
        let failed = pass(&mut members).and_then(|()| {
            members[0].propose("").unwrap();
            members[0].add_learner(NodeId(2), "").unwrap();
            pass(&mut members)
        });
        assert!(matches!(failed, Err(Error::WrongApplied { method, .. }) if method == forgetful));
        let states = members.map(|it| Count { forgetful: "", ..it.state().clone() });
        let mut members = [1, 2].map(|id| start(id, states[id as usize - 1].clone()));
        pass(&mut members).unwrap();
    }
}

/// Applies batches until its disk is full.
#[derive(Debug, Default)]
struct Batches {
    count: Count,
    lengths: Vec<usize>,
    commands_max: u64,
    /// Replaces the number of responses.
    responses: Option<usize>,
}

impl State for Batches {
    type Response = u64;

    fn apply(&mut self, _: Index, _: &[u8]) -> io::Result<u64> {
        unreachable!("the member applies only batches")
    }

    fn apply_batch(&mut self, batch: &[(Index, &[u8])], out: &mut Vec<u64>) -> io::Result<()> {
        self.lengths.push(batch.len());
        let fitting = batch.len().min((self.commands_max - self.count.commands) as usize);
        self.count.apply_batch(&batch[..fitting], out)?;
        out.resize(self.responses.unwrap_or(fitting), 0);
        if fitting < batch.len() { Err(io::ErrorKind::StorageFull.into()) } else { Ok(()) }
    }

    fn applied(&self) -> Option<Index> {
        self.count.applied()
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        self.count.save(index)
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        self.count.snapshot()
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        self.count.restore(index, snapshot)
    }
}

/// A single voter, to which five commands have been proposed.
fn propose_five(commands_max: u64, responses: Option<usize>) -> (Member<Batches>, [RequestId; 5]) {
    let state = Batches { commands_max, responses, ..Batches::default() };
    let mut member = open(&Sim::new(1), 1, 1, state);
    member.run(|_, _| {}).unwrap();
    let requests = [(); 5].map(|()| member.propose("").unwrap());
    (member, requests)
}

#[test]
fn a_batch_continues_where_it_has_found_the_disk_full() {
    let (mut member, requests) = propose_five(2, None);
    let expected = Vec::from_iter(requests.into_iter().zip((1..).map(Outcome::Applied)));
    assert_eq!(member.run(|_, _| {}).unwrap(), expected[..2]);
    assert!(member.run(|_, _| {}).unwrap_err().is_full());
    member.state_mut().commands_max = 5;
    assert_eq!(member.run(|_, _| {}).unwrap(), expected[2..]);
    assert!(matches!(member.state().lengths[..], [5, 3, .., 3]));
}

#[test]
fn a_batch_whose_responses_do_not_match_its_effect_stops_the_member() {
    let error = |fitting, count| propose_five(fitting, Some(count)).0.run(|_, _| {}).unwrap_err();
    assert!(matches!(error(5, 4), Error::WrongResponses { commands: 5, responses: 4 }));
    assert!(matches!(error(5, 6), Error::WrongResponses { commands: 5, responses: 6 }));
    for count in [0, 1, 3] {
        assert!(matches!(error(2, count), Error::WrongApplied { found: Index(3), .. }));
    }
}
