//! Tests that installing a snapshot is crash-safe. It simulates a power loss at each disk
//! operation, from receiving the first chunk to the first checkpoint of the installed state.

use revd_disk::{Disk as _, Sim};
use revd_mvcc::Put;
use revd_raft::{NodeId, Position, RaftMessage, Role};
use revd_replica::event_loop::TICK;
use revd_replica::{Caller, Command};

use crate::snapshot::replica::{Replica, State};
use crate::snapshot::{Trio, chunks};

/// Everything that is sent to the third member.
struct Delivery {
    chunks: Vec<Vec<u8>>,
    snapshot: Position,
    /// The leader's message for the snapshot, and the appends that follow.
    messages: Vec<RaftMessage>,
}

/// Receives and installs the snapshot, applies later entries, and writes a checkpoint. An error
/// means that the power has failed.
fn install(member: &mut Replica, delivery: &Delivery) -> Result<(), String> {
    member.receive(&delivery.chunks).map_err(|error| error.to_string())?;
    for message in &delivery.messages {
        // The leader repeats its heartbeat until it gets a response.
        let fatal = |error: revd_replica::Fatal| error.to_string();
        member.step(message.clone()).map_err(fatal)?;
    }
    member.checkpoint().map_err(|error| error.to_string())
}

/// A leader with a snapshot for the third member, and the third member's disk. If `is_forked` is
/// true, the third member's log ends with uncommitted entries from its own time as leader.
fn set_up(is_forked: bool) -> (Sim, Delivery, State, State) {
    let mut trio = Trio::new();
    trio.work(8);
    trio.third().checkpoint().unwrap();
    trio.work(4);
    if is_forked {
        fork(&mut trio);
    } else {
        trio.cut_off();
    }
    trio.work(30);
    let mut outgoing = trio.outgoing();
    let chunks = chunks(&mut outgoing);
    let disk = trio.third().disk.fork();
    let before = trio.third().state();
    trio.third().receive(&chunks).unwrap();
    let received = trio.third().received.as_ref().unwrap();
    let snapshot = received.position();
    let first = received.raft_message(NodeId(1), NodeId(3), outgoing.term());
    assert_eq!(trio.third().consensus.status().last.index >= snapshot.index, is_forked);
    trio.third().step(first.clone()).unwrap();
    let outcome = revd_raft::SnapshotOutcome::Delivered(snapshot);
    trio.report(outcome);
    trio.received_by_third.clear();
    for _ in 0..3 {
        trio.work(2);
        trio.heartbeat();
    }
    let after = trio.third().state();
    let messages = [vec![first], trio.received_by_third].concat();
    (disk, Delivery { chunks, snapshot, messages }, before, after)
}

/// Makes the third member leader and disconnects it, so that its new entries reach no other member.
fn fork(trio: &mut Trio) {
    trio.leader().transfer(NodeId(3));
    trio.leader().settle().unwrap();
    trio.deliver();
    assert_eq!(trio.third().consensus.status().role, Role::Leader);
    trio.cut_off = Some(2);
    for n in 0..100 {
        let key = format!("nobody's {n}").into();
        trio.third().submit(&Caller::Anonymous, Command::Put(Put { key, ..Put::default() }));
    }
    trio.third().settle().unwrap();
    // Wait until the other members would vote for another leader.
    for _ in 0..100 {
        trio.members[..2].iter_mut().for_each(|member| member.pass(TICK));
    }
    trio.leader().campaign();
    trio.deliver();
    assert_eq!(trio.leader().consensus.status().role, Role::Leader);
}

#[test]
fn power_loss_leaves_the_old_state_or_the_new_one() {
    cut_power_at_each_operation(false);
}

#[test]
fn a_log_that_extends_beyond_the_snapshot_is_discarded() {
    cut_power_at_each_operation(true);
}

fn cut_power_at_each_operation(is_forked: bool) {
    let (disk, delivery, before, after) = set_up(is_forked);
    let start = |seed| {
        let disk = disk.fork();
        disk.crash(seed);
        let member = Replica::open(&disk, 3);
        (disk, member)
    };
    let (calm, mut member) = start(0);
    let from = calm.operations();
    install(&mut member, &delivery).unwrap();
    assert_eq!(member.state(), after);
    let to = calm.operations();
    let (mut old, mut new) = (0, 0);
    for moment in from..to {
        let (disk, mut member) = start(moment);
        disk.crash_at(moment);
        let outcome = install(&mut member, &delivery);
        if disk.crashed_in().is_none() {
            // The seed's first crash has left less to do.
            outcome.unwrap();
            disk.cut_power();
        }
        drop(member);
        disk.recover(moment);
        let mut member = Replica::open(&disk, 3);
        let found = member.state();
        let context = format!("SEED={moment} of {from}..{to}, in {:?}", disk.crashed_in());
        let held = member.consensus.status().last.index;
        if found.applied < delivery.snapshot.index {
            old += 1;
            assert!(held >= before.applied, "{context}: acknowledged entries up to {held}");
            assert!(found.applied <= before.applied, "{context}");
        } else {
            new += 1;
            assert!(found.applied <= after.applied && held >= found.applied, "{context}");
        }
        assert!(!disk.exists(std::path::Path::new("data/tree.import")).unwrap(), "{context}");
        if found.applied < delivery.snapshot.index {
            install(&mut member, &delivery).unwrap_or_else(|error| panic!("{context}: {error}"));
        } else {
            for message in &delivery.messages {
                member.step(message.clone()).unwrap();
            }
        }
        assert_eq!(member.state(), after, "{context}");
    }
    assert!(old > 20 && new > 3, "{old} old, {new} new");
}
