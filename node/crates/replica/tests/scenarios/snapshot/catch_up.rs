//! Tests how a lagging member catches up from a snapshot, from the moment Raft requests the
//! snapshot until the member takes part in replication again.

use std::path::Path;
use std::task::{Poll, Waker};

use revd_mvcc::store::{WatchOptions, WatchStream};
use revd_mvcc::{Put, Watch};
use revd_raft::{Index, NodeId, SnapshotOutcome, SnapshotRequest};
use revd_replica::event_loop::{PeerEvent, TICK};
use revd_replica::peer_recovery;
use revd_replica::{Command, Incoming, Lost, ReceiveError, snapshot::Start};

use crate::snapshot::replica::Replica;
use crate::snapshot::{Trio, chunks};
use crate::support::{DIR, Request};

/// The number of pending events, and whether the watch was cancelled.
fn drain(stream: &WatchStream) -> (usize, bool) {
    let (mut events, mut is_ended, mut idle) = (0, false, 0);
    while idle < 100 {
        match stream.poll_next(Waker::noop()) {
            Poll::Ready(response) => {
                let response = response.unwrap();
                events += response.events.len();
                is_ended |= response.canceled;
            }
            Poll::Pending => idle += 1,
        }
    }
    (events, is_ended)
}

fn watch(member: &Replica, start_revision: i64) -> WatchStream {
    let stream = member.machine.hub().stream(WatchOptions::default());
    let (key, range_end) = ("\0".into(), "\0".into());
    stream.create(Watch { key, range_end, start_revision, ..Watch::default() });
    stream
}

/// A cluster whose leader has a snapshot for the third member.
fn with_lagging_member() -> Trio {
    let mut trio = Trio::new();
    trio.work(20);
    trio.cut_off();
    trio.work(60);
    trio
}

#[test]
fn a_lagging_member_catches_up_by_snapshot() {
    let mut trio = with_lagging_member();
    let mut outgoing = trio.outgoing();
    let (view, before) = (trio.third().machine.view(), trio.third().state());
    let lost = watch(trio.third(), 0);
    let future = trio.leader().machine.view().revision().0 - 10;
    let kept = watch(trio.third(), future);
    let chunks = chunks(&mut outgoing);
    // Entries that are written now stay in the log for the third member.
    trio.cut_off();
    trio.work(30);
    trio.cut_off = None;
    trio.leader().release();

    trio.third().receive(&chunks).unwrap();
    assert_eq!(trio.third().state(), before, "nothing is installed yet");
    let another = Incoming::begin(trio.third().machine.file());
    assert!(matches!(another, Err(ReceiveError::Busy)), "the snapshot file is in use");
    let received = trio.third().received.as_ref().unwrap();
    assert_eq!(received.position(), outgoing.position());
    let message = received.raft_message(NodeId(1), NodeId(3), outgoing.term());
    trio.third().step(message).unwrap();
    assert_eq!(trio.third().state().applied, outgoing.position().index);
    assert_eq!(drain(&lost), (0, true), "its history was compacted");
    assert_eq!(drain(&kept), (11, false), "its history is here");
    let outcome = SnapshotOutcome::Delivered(outgoing.position());
    trio.report(outcome);
    drop(outgoing);
    for _ in 0..4 {
        trio.heartbeat();
    }
    assert!(trio.leader().host.out.snapshots.is_empty(), "the log had what came after");
    let (leader, third) = (trio.leader().state(), trio.third().state());
    assert_eq!(third, leader);
    assert_eq!(view.revision().0, third.revision, "readers see the new state");
    assert_eq!(drain(&kept), (30, false));

    trio.work(5);
    assert_eq!(drain(&kept), (5, false));
    let third = trio.third().state();
    trio.third().checkpoint().unwrap();
    let disk = trio.third().disk.clone();
    trio.members.pop();
    let again = Replica::open(&disk, 3);
    assert_eq!(again.state(), third);
}

#[test]
fn the_backlog_of_a_large_snapshot_is_kept_until_the_member_has_caught_up() {
    let write = |trio: &mut Trio, megabytes: usize| {
        trio.cut_off();
        for _ in 0..50 * megabytes {
            trio.propose(Command::Put(Put::new("key", vec![0; 20_000])));
        }
    };
    let mut trio = Trio::new();
    write(&mut trio, 6);
    let mut outgoing = trio.outgoing();
    write(&mut trio, 2);
    trio.third().receive(&chunks(&mut outgoing)).unwrap();
    let received = trio.third().received.as_ref().unwrap();
    let message = received.raft_message(NodeId(1), NodeId(3), outgoing.term());
    trio.third().step(message).unwrap();
    for acknowledgement in std::mem::take(&mut trio.third().host.out.messages) {
        trio.leader().step(acknowledgement).unwrap();
    }
    let first_kept = |trio: &mut Trio| {
        trio.leader().release();
        Index(trio.leader().consensus.log().wal().bounds().0)
    };
    assert!(first_kept(&mut trio) <= outgoing.position().index.next());
    trio.cut_off = None;
    (0..4).for_each(|_| trio.heartbeat());
    trio.work(1);
    assert_eq!(trio.third().state(), trio.leader().state());
    assert!(first_kept(&mut trio) > outgoing.position().index.next());
}

#[test]
fn a_second_snapshot_is_sent_if_the_log_is_shortened_again() {
    let mut trio = with_lagging_member();
    let outgoing = trio.outgoing();
    let first = outgoing.position();
    drop(outgoing);
    trio.report(SnapshotOutcome::Failed);
    trio.cut_off();
    trio.work(40);
    let outgoing = trio.outgoing();
    assert!(outgoing.position().index > first.index);
    assert_eq!(trio.leader().machine.store().exports(), 1);
}

#[test]
fn only_two_snapshots_are_sent_at_one_time() {
    let mut trio = with_lagging_member();
    let one = trio.outgoing();
    let request = SnapshotRequest { to: NodeId(9), term: one.term(), after: one.position().index };
    let two = trio.leader().machine.export(&request).unwrap();
    assert!(two.is_some());
    assert!(trio.leader().machine.export(&request).unwrap().is_none());
    drop(one);
    let later = SnapshotRequest { after: Index(1 << 40), ..request };
    assert!(trio.leader().machine.export(&later).unwrap().is_none(), "not there yet");
    assert!(trio.leader().machine.export(&request).unwrap().is_some());
}

#[test]
fn a_broken_stream_resumes_at_the_receivers_position() {
    let mut trio = with_lagging_member();
    let mut outgoing = trio.outgoing();
    assert_eq!(outgoing.resume(None), Some(Start::Anew), "nothing was sent");
    let whole = chunks(&mut outgoing);
    assert_eq!(outgoing.resume(None), None, "sent chunks are lost");
    let third = trio.third();
    for broken in 1..whole.len() {
        let mut incoming = Incoming::begin(third.machine.file()).unwrap();
        whole[..broken].iter().for_each(|chunk| incoming.push(chunk).unwrap());
        let Some(at) = incoming.position() else { continue };
        assert_eq!(outgoing.resume(Some(&at)), Some(Start::There));
        while let Some(chunk) = outgoing.next_chunk(700).unwrap() {
            incoming.push(&chunk).unwrap();
        }
        assert_eq!(incoming.finish().unwrap().position(), outgoing.position());
    }
}

#[test]
fn a_snapshot_that_is_not_newer_is_not_installed() {
    let mut trio = with_lagging_member();
    let mut outgoing = trio.outgoing();
    let chunks = chunks(&mut outgoing);
    let second = &mut trio.members[1];
    second.receive(&chunks).unwrap();
    let before = second.state();
    let received = second.received.as_ref().unwrap();
    let message = received.raft_message(NodeId(1), NodeId(2), outgoing.term());
    second.step(message).unwrap();
    assert_eq!(second.consensus.status().installing, None);
    assert_eq!(second.state(), before);
}

/// The harness checks every message: this member must not vote or acknowledge while its marker
/// exists.
#[test]
fn a_member_that_has_lost_its_log_recovers_and_removes_its_marker() {
    let mut trio = Trio::new();
    trio.work(20);
    let disk = trio.members.pop().unwrap().disk;
    peer_recovery::begin(&disk, Path::new(DIR), Lost::Log).unwrap();
    trio.members.push(Replica::open(&disk, 3));
    assert!(trio.third().consensus.status().recovering);
    // The third member's new term deposes the leader. The others elect a leader without it.
    for _ in 0..1_000 {
        trio.members.iter_mut().for_each(|member| member.pass(TICK));
        trio.deliver();
    }
    assert!(!trio.third().consensus.status().recovering);
    assert!(!peer_recovery::is_under_way(&disk, Path::new(DIR)).unwrap());
    let leader = trio.leader().state();
    assert_eq!(trio.third().state(), leader);
}

#[test]
fn a_stopping_member_waits_for_its_installation() {
    let mut trio = Trio::new();
    trio.cut_off();
    trio.work(30);
    let mut outgoing = trio.outgoing();
    let third = trio.third();
    third.receive(&chunks(&mut outgoing)).unwrap();
    let received = Box::new(third.received.take().unwrap());
    let message = received.raft_message(NodeId(1), outgoing.to(), outgoing.term());
    third.notify(PeerEvent::Snapshot { received, message });
    third.inbox.push(Request::Stop);
    third.iterate(false).unwrap();
    assert!(third.machine.is_installing() && third.ended.is_none());
    third.settle().unwrap();
    assert!(third.ended.is_some());
    assert_eq!(third.machine.applied(), outgoing.position());
}
