//! When a member saves a large state that is in memory, and what it does meanwhile.

use std::io::{self, Read};
use std::path::Path;

use revd_disk::Disk;
use revd_raft::Index;
use revd_raft::storage::{Outcome, SnapshotStream, State};

use super::*;

const MIB: u64 = 1 << 20;

/// A state of a fixed size, which counts its snapshots.
struct Large {
    bytes: u64,
    snapshots: u64,
}

impl State for Large {
    type Response = ();

    fn apply(&mut self, _: Index, _: &[u8]) -> io::Result<()> {
        Ok(())
    }

    fn applied(&self) -> Option<Index> {
        None
    }

    fn save(&mut self, _: Index) -> io::Result<()> {
        Ok(())
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        self.snapshots += 1;
        Ok(Box::new(io::repeat(1).take(self.bytes)))
    }

    fn restore(&mut self, _: Index, _: &mut dyn Read) -> io::Result<()> {
        Ok(())
    }
}

fn single_voter(disk: &Sim, bytes: u64) -> Member<Large> {
    let (config, initial) = (Config::new(NodeId(1)), Configuration::single_voter(NodeId(1)));
    let (disk, state) = (Arc::new(disk.clone()), Large { bytes, snapshots: 0 });
    let mut member = Member::open_with(disk, "/raft", config, initial, [], state).unwrap();
    member.run(|_, _| {}).unwrap();
    member
}

/// Checks that one run applies the commands.
fn write(member: &mut Member<Large>, count: usize, bytes: u64) {
    let mut propose = || member.propose(vec![0; bytes as usize]).unwrap();
    let expected = Vec::from_iter((0..count).map(|_| (propose(), Outcome::Applied(()))));
    assert_eq!(member.run(|_, _| {}).unwrap(), expected);
}

fn is_saving(disk: &Sim) -> bool {
    disk.exists(Path::new("/raft/snapshot.new")).unwrap()
}

#[test]
fn writes_continue_during_a_save_which_keeps_up_with_the_log() {
    for (capacity, bytes, runs) in [(u64::MAX, 1, 10), (u64::MAX, 2 * MIB, 5), (64 * MIB, 1, 0)] {
        let disk = Sim::new(1);
        disk.set_capacity(capacity);
        let mut member = single_voter(&disk, 10 * MIB);
        write(&mut member, 10_000, 1);
        assert_eq!(member.state().snapshots, 1);
        for _ in 0..runs {
            assert!(is_saving(&disk) && member.raft().status().first == Index(1));
            write(&mut member, 1, bytes);
        }
        write(&mut member, usize::from(bytes > 1), bytes);
        assert!(!is_saving(&disk) && member.raft().status().first > Index(1), "{bytes}");
    }
}

#[test]
fn the_interval_of_snapshots_follows_their_size_also_after_a_restart() {
    // The commands, with their overhead, have about 14 MiB, or 100 MiB.
    for (state_bytes, runs, count, bytes, snapshots) in [
        (1, 90, 2_000, 1, 18),
        (6 * MIB, 90, 2_000, 1, 2),
        (1, 100, 1, MIB, 1),
        (110 * MIB, 100, 1, MIB, 0),
    ] {
        let disk = Sim::new(1);
        let mut member = single_voter(&disk, state_bytes);
        member.set_snapshot_entries(1);
        write(&mut member, 1, 1);
        while is_saving(&disk) {
            write(&mut member, 0, 0);
        }
        drop(member);
        let mut member = single_voter(&disk, state_bytes);
        (0..runs).for_each(|_| write(&mut member, count, bytes));
        assert_eq!(member.state().snapshots, snapshots, "{state_bytes} {bytes}");
    }
}

#[test]
fn an_unfinished_save_never_replaces_a_newer_snapshot() {
    for is_forced in [false, true] {
        let mut cluster = Cluster::new(2);
        cluster.write(1, 1);
        cluster.pass(5);
        cluster.down = Some(1);
        // The leader keeps its log for this long after the snapshot with which the follower joined.
        cluster.pass(61_000);
        cluster.at(0).set_snapshot_entries(1);
        cluster.write(20, 1);
        cluster.pass(10);
        cluster.down = None;
        // The follower starts its own save when the leader's last chunk is on its way.
        while cluster.large_bytes < STATE_BYTES {
            assert!(cluster.now < 62_000, "the leader sends no snapshot");
            cluster.pass(1);
        }
        cluster.at(1).set_snapshot_entries(1);
        cluster.pass(1);
        assert!(is_saving(&cluster.members[1].1) && cluster.at(1).state().0 == 1);
        if is_forced {
            cluster.at(1).force_new_cluster().unwrap();
        }
        cluster.at(1).set_snapshot_entries(1_000);
        cluster.pass(10);
        cluster.restart(1);
        let is_alone = cluster.at(1).raft().configuration().is_single_member(NodeId(2));
        assert_eq!(
            (is_alone, cluster.at(1).state().0),
            (is_forced, if is_forced { 1 } else { 21 })
        );
    }
}
