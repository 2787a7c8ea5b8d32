//! A `storage::State` that is slow, applies batches, or breaks its contract.

use std::io::{self, Read};
use std::sync::Arc;

use revd_disk::Sim;
use revd_raft::storage::{Error, Member, SnapshotStream, State};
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
