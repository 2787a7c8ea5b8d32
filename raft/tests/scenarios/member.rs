//! The bounds of a `storage::Member` under faults, its removal, and the way out of a lost quorum.

mod directory;
mod saving;
mod state;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use revd_disk::{Operation, Sim};
use revd_raft::storage::{Driver, Error, Member, StateMachine};
use revd_raft::{ChangeStep, Config, Configuration, NodeId, Role};
use revd_sim::disk::HookedDisk;

const STATE_BYTES: usize = 3 << 20;

/// The number of commands.
struct Count(u64);

impl StateMachine for Count {
    type Response = ();

    fn apply(&mut self, _: &[u8]) {
        self.0 += 1;
    }

    fn snapshot(&self) -> Vec<u8> {
        self.0.to_le_bytes().repeat(STATE_BYTES / 8)
    }

    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.0 = u64::from_le_bytes(*snapshot.last_chunk().unwrap());
        Ok(())
    }
}

/// The member at index n has the ID n + 1. The first one is the only founder, and stays the leader.
#[derive(Default)]
struct Cluster {
    members: Vec<(Driver<Count>, Sim)>,
    down: Option<usize>,
    now: u64,
    network: Vec<(u64, usize, Vec<u8>)>,
    /// The ticks that a large message takes, and the bytes of all such messages.
    delay: u64,
    large_bytes: usize,
    rejected: u64,
}

fn open(disk: &Sim, id: u64) -> Driver<Count> {
    let mut config = Config::new(NodeId(id));
    config.tail_bytes = 1;
    let initial = Configuration::new((id == 1).then_some(NodeId(1)), []).unwrap();
    Driver::open_with(Arc::new(disk.clone()), "/raft", config, initial, Count(0)).unwrap()
}

impl Cluster {
    fn new(size: u64) -> Self {
        let members =
            (1..=size).map(|id| (id, Sim::new(id))).map(|(id, disk)| (open(&disk, id), disk));
        let mut cluster = Self { members: members.collect(), ..Self::default() };
        cluster.pass(1);
        for id in 2..=size {
            cluster.at(0).add_learner(NodeId(id), &format!("host{id}")).unwrap();
            cluster.pass(100);
        }
        Self { large_bytes: 0, ..cluster }
    }

    fn at(&mut self, n: usize) -> &mut Driver<Count> {
        &mut self.members[n].0
    }

    fn restart(&mut self, n: usize) {
        let disk = self.members[n].1.clone();
        disk.crash(1);
        *self.at(n) = open(&disk, n as u64 + 1);
    }

    fn change(&mut self, step: fn(NodeId) -> ChangeStep, id: u64) {
        self.at(0).change(step(NodeId(id))).unwrap();
        self.pass(300);
    }

    fn write(&mut self, count: u64, bytes: usize) {
        for _ in 0..count {
            self.at(0).propose(vec![0; bytes]).unwrap();
            self.pass(1);
        }
    }

    fn pass(&mut self, ticks: u64) {
        for _ in 0..ticks {
            self.now += 1;
            for (_, (member, _)) in
                self.members.iter_mut().enumerate().filter(|it| Some(it.0) != self.down)
            {
                member.tick();
                let result = member.run(|to, message| {
                    let is_large = message.len() >= 1 << 20;
                    self.large_bytes += if is_large { message.len() } else { 0 };
                    self.network.push((
                        self.now + u64::from(is_large) * self.delay,
                        to.0 as usize - 1,
                        message,
                    ));
                });
                assert!(result.as_ref().err().is_none_or(Error::is_full), "{result:?}");
            }
            for (_, to, message) in self
                .network
                .extract_if(.., |it| it.0 <= self.now)
                .filter(|it| Some(it.1) != self.down)
            {
                self.rejected += u64::from(self.members[to].0.receive(message).is_err());
            }
        }
    }
}

#[test]
fn a_slow_follower_gets_one_snapshot_although_the_leader_takes_many() {
    let mut cluster = Cluster { down: Some(1), delay: 300, ..Cluster::new(2) };
    cluster.at(0).set_snapshot_entries(100);
    cluster.pass(61_000);
    cluster.write(300, 1);
    cluster.down = None;
    cluster.write(1_500, 1);
    cluster.pass(20);
    assert_eq!((cluster.at(1).state().0, cluster.rejected), (1_800, 0));
    assert!(
        (STATE_BYTES..2 * STATE_BYTES).contains(&cluster.large_bytes),
        "{}",
        cluster.large_bytes
    );
}

#[test]
fn the_log_keeps_its_entries_for_followers_unless_the_disk_is_small() {
    for capacity in [u64::MAX, 64 << 20] {
        let mut cluster = Cluster::new(1);
        cluster.members[0].1.set_capacity(capacity);
        cluster.write(1_100, 64 << 10);
        assert_eq!(cluster.at(0).state().0, 1_100);
        assert_eq!(cluster.at(0).raft().status().first.0 == 1, capacity == u64::MAX);
    }
}

#[test]
fn a_member_with_a_full_disk_accumulates_nothing_and_catches_up_later() {
    let mut cluster = Cluster::new(2);
    cluster.members[1].1.set_capacity(0);
    cluster.write(300, 100_000);
    let stalled = cluster.at(1).raft().status();
    cluster.write(1_000, 1);
    assert!(stalled.applied.0 < 300 && cluster.at(1).raft().status() == stalled);
    cluster.members[1].1.heal();
    let mut sent = 0;
    cluster.at(1).run(|_, _| sent += 1).unwrap();
    assert!(sent < 5, "{sent} messages have queued up");
    cluster.pass(300);
    assert_eq!(cluster.at(1).state().0, 1_300);
}

#[test]
fn a_member_that_was_removed_while_it_was_down_learns_of_it() {
    for is_voter in [false, true] {
        let mut cluster = Cluster::new(3);
        (2..3 + u64::from(is_voter)).for_each(|id| cluster.change(ChangeStep::AddVoter, id));
        cluster.down = Some(2);
        cluster.change(ChangeStep::Remove, 3);
        cluster.pass(3_000);
        cluster.down = None;
        assert!(!cluster.at(2).is_removed());
        cluster.pass(110);
        assert_eq!([0, 1, 2].map(|n| cluster.at(n).is_removed()), [false, false, true]);
    }
}

#[test]
fn a_removed_member_is_told_to_stop_once_the_other_one_can_do_without_it() {
    for (removed, other) in [(0, 1), (1, 0)] {
        // The other member fails at each step of the change, and both may restart.
        for (ticks, restarts) in (0..8).flat_map(|ticks| [(ticks, false), (ticks, true)]) {
            let mut cluster = Cluster::new(2);
            cluster.change(ChangeStep::AddVoter, 2);
            cluster.at(0).change(ChangeStep::Remove(NodeId(removed as u64 + 1))).unwrap();
            cluster.pass(ticks + 1);
            cluster.down = Some(other);
            cluster.pass(300);
            cluster.down = None;
            let was_told = cluster.at(removed).is_removed();
            (0..2).filter(|_| restarts).for_each(|n| cluster.restart(n));
            let is_told = was_told
                || (0..1_000).any(|_| {
                    cluster.pass(1);
                    cluster.at(removed).is_removed()
                });
            cluster.down = Some(removed);
            cluster.pass(1_000);
            let role = cluster.at(other).raft().status().role;
            assert_eq!((is_told, role), (true, Role::Leader), "{removed} {ticks} {restarts}");
        }
    }
}

#[test]
fn a_follower_that_has_restarted_tells_a_removed_member_that_knows_no_leader() {
    let mut cluster = Cluster::new(3);
    (2..=3).for_each(|id| cluster.change(ChangeStep::AddVoter, id));
    cluster.down = Some(2);
    cluster.change(ChangeStep::Remove, 3);
    let disk = Sim::new(4);
    cluster.members.push((open(&disk, 4), disk));
    cluster.change(ChangeStep::AddLearner, 4);
    cluster.change(ChangeStep::AddVoter, 4);
    cluster.at(0).transfer_leadership(NodeId(4)).unwrap();
    cluster.at(1).set_snapshot_entries(1);
    cluster.pass(100);
    cluster.restart(1);
    cluster.down = Some(0);
    assert!(!cluster.at(1).raft().status().sealed && !cluster.at(2).is_removed());
    cluster.pass(300);
    assert_eq!(cluster.at(3).raft().status().role, Role::Leader);
    assert!(cluster.at(2).is_removed());
}

#[test]
fn a_forced_cluster_keeps_the_whole_log_and_rejects_its_former_peers() {
    let mut cluster = Cluster::new(2);
    cluster.change(ChangeStep::AddVoter, 2);
    cluster.at(0).set_address(NodeId(2), "moved").unwrap();
    cluster.write(5, 1);
    cluster.down = Some(0);
    cluster.pass(500);
    cluster.at(1).force_new_cluster().unwrap();
    cluster.restart(1);
    cluster.down = None;
    let disk = Sim::new(3);
    cluster.members.push((open(&disk, 3), disk));
    cluster.pass(10);
    cluster.at(1).add_learner(NodeId(3), "new").unwrap();
    cluster.pass(300);
    assert!(cluster.rejected > 0 && cluster.at(1).raft().status().role == Role::Leader);
    let joined = cluster.at(2);
    assert_eq!(
        (joined.state().0, [1, 2].map(|id| joined.address(NodeId(id)))),
        (5, [None, Some("moved")])
    );
}

#[test]
fn followers_without_space_for_a_snapshot_leave_turns_to_the_others() {
    let mut cluster = Cluster { delay: 20, ..Cluster::new(1) };
    cluster.at(0).set_snapshot_entries(1);
    cluster.write(1, 1);
    for id in 2..=4 {
        let disk = Sim::new(id);
        cluster.members.push((open(&disk, id), disk.clone()));
        disk.set_capacity(if id < 4 { disk.allocated() + (1 << 19) } else { u64::MAX });
        cluster.at(0).add_learner(NodeId(id), "").unwrap();
        cluster.pass(500);
    }
    assert_eq!([1, 2, 3].map(|n| cluster.at(n).state().0), [0, 0, 1]);
    assert!(cluster.large_bytes < 10 * STATE_BYTES, "{}", cluster.large_bytes);
}

#[test]
fn a_member_waits_for_descriptors() {
    const EMFILE: i32 = 24;
    let (disk, is_short) = (Sim::new(1), Arc::new(AtomicBool::new(false)));
    let shortage = Arc::clone(&is_short);
    let limited = HookedDisk::before(disk.clone(), move |call| {
        if !shortage.load(Relaxed)
            || !matches!(call.operation, Operation::Open | Operation::SyncDir)
        {
            return Ok(());
        }
        Err(revd_disk::Error::from_io(
            call.operation,
            call.path,
            std::io::Error::from_raw_os_error(EMFILE),
        ))
    });
    let (config, initial) = (Config::new(NodeId(1)), Configuration::single_voter(NodeId(1)));
    let member = Driver::open_with(Arc::new(limited), "/raft", config, initial, Count(0)).unwrap();
    let mut cluster = Cluster { members: vec![(member, disk)], ..Cluster::default() };
    cluster.pass(1);
    is_short.store(true, Relaxed);
    cluster.write(1, 20 << 20);
    assert_eq!(cluster.at(0).state().0, 0);
    is_short.store(false, Relaxed);
    cluster.pass(1);
    cluster.write(1, 1);
    assert_eq!(cluster.at(0).state().0, 2);
}

/// Runs these members, each at its address, and returns which of them leads at the end.
fn run_at(members: &mut [(&str, &mut Driver<Count>)]) -> Option<usize> {
    for _ in 0..1_000 {
        let mut network = Vec::new();
        for (_, member) in members.iter_mut() {
            member.tick();
            Member::run(member, |to, bytes| network.push((to.address.to_owned(), bytes))).unwrap();
        }
        for (to, bytes) in network {
            let recipient = members.iter_mut().find(|it| it.0 == to);
            recipient.into_iter().for_each(|it| it.1.receive(bytes.clone()).unwrap());
        }
    }
    members.iter().position(|it| it.1.raft().status().role == Role::Leader)
}

#[test]
fn a_majority_with_a_moved_member_elects_a_leader_after_a_restart() {
    // One member misses the move: the one that has moved, or the other one of that majority.
    for absent in [None, Some(1), Some(2)] {
        let mut cluster = Cluster::new(3);
        (2..=3).for_each(|id| cluster.change(ChangeStep::AddVoter, id));
        cluster.down = absent;
        cluster.at(0).set_address(NodeId(2), "moved").unwrap();
        cluster.pass(100);
        let disks = Vec::from_iter(cluster.members.into_iter().map(|it| it.1));
        let [mut moved, mut other] = [2, 3].map(|id| open(&disks[id - 1], id as u64));
        let leader = run_at(&mut [("moved", &mut moved), ("host3", &mut other)]);
        assert!(leader.is_some(), "{absent:?}");
        assert_eq!([&moved, &other].map(|it| it.address(NodeId(2))), [Some("moved"); 2]);
    }
}
