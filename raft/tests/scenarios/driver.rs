//! The mistakes that `storage::Driver` rejects. Its simulation is in `tests/simulation/storage.rs`.

use std::sync::Arc;

use revd_disk::Sim;
use revd_raft::storage::{Driver, Error, Outcome, StateMachine};
use revd_raft::{ChangeError, ChangeStep, Config, Configuration, NodeId, RaftError};

struct Nothing;

impl StateMachine for Nothing {
    type Response = ();

    fn apply(&mut self, _: &[u8]) {}

    fn snapshot(&self) -> Vec<u8> {
        Vec::new()
    }

    fn restore(&mut self, _: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        Ok(())
    }
}

fn open(disk: &Sim, id: u64, voters: &[u64]) -> Driver<Nothing> {
    let initial = Configuration::new(voters.iter().copied().map(NodeId), []).unwrap();
    let (disk, config) = (Arc::new(disk.clone()), Config::new(NodeId(id)));
    let mut driver = Driver::open_with(disk, format!("/{id}"), config, initial, Nothing).unwrap();
    driver.run(|_, _| {}).unwrap();
    driver
}

/// Runs the members, whose IDs start at 1, until a request ends.
fn next_outcome(members: &mut [Driver<Nothing>]) -> Result<Outcome<()>, Error> {
    let mut network = Vec::new();
    for _ in 0..10_000 {
        let mut ended = None;
        for member in &mut *members {
            member.tick();
            ended = member.run(|to, message| network.push((to, message)))?.pop().or(ended);
        }
        network.drain(..).try_for_each(|(to, it)| members[to.0 as usize - 1].receive(it))?;
        if let Some((_, outcome)) = ended {
            return Ok(outcome);
        }
    }
    panic!("no request has ended");
}

#[test]
fn requests_that_would_stop_the_cluster_are_rejected() {
    let mut leader = open(&Sim::new(1), 1, &[1]);
    assert!(matches!(leader.propose(vec![0; 33 << 20]), Err(RaftError::TooLarge { .. })));
    let error = leader.change(ChangeStep::AddVoter(NodeId(7))).unwrap_err();
    assert_eq!(error, ChangeError::NotLearner(NodeId(7)).into());
}

#[test]
fn a_change_can_follow_the_outcome_of_the_previous_one() {
    let disk = Sim::new(1);
    let mut members = [open(&disk, 1, &[1]), open(&disk, 2, &[]), open(&disk, 3, &[])];
    for step in [ChangeStep::AddLearner, ChangeStep::AddVoter] {
        members[0].change(step(NodeId(2))).unwrap();
        assert_eq!(next_outcome(&mut members).unwrap(), Outcome::Changed);
        while members[1].raft().status().applied.0 < 2 || members[0].raft().status().commit.0 < 6 {
            members[0].propose("").unwrap();
            next_outcome(&mut members).unwrap();
        }
    }
    members[0].change(ChangeStep::AddLearner(NodeId(3))).unwrap();
}

#[test]
fn a_member_that_has_founded_its_own_cluster_cannot_join() {
    let disk = Sim::new(1);
    let mut members = [open(&disk, 1, &[1]), open(&disk, 2, &[2])];
    members[0].change(ChangeStep::AddLearner(NodeId(2))).unwrap();
    let rejected = (0..2).find_map(|_| next_outcome(&mut members).err());
    assert!(matches!(rejected, Some(Error::OtherCluster(NodeId(1)))));
}

#[test]
fn a_request_times_out_on_a_full_disk() {
    let disk = Sim::new(1);
    let mut members = [open(&disk, 1, &[1])];
    disk.set_capacity(disk.allocated());
    members[0].propose(vec![0; 2 << 20]).unwrap();
    assert!(next_outcome(&mut members).unwrap_err().is_full());
    assert_eq!((0..10_000).find_map(|_| next_outcome(&mut members).ok()), Some(Outcome::Unknown));
}
