//! How the event loop reacts to the quota, and to the free space that its host measures.

use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::NodeId;
use revd_replica::event_loop::{CallError, PeerEvent, Volumes};
use revd_replica::health::Cause;
use revd_replica::raft_log::store::wal_options;
use revd_replica::{Alarm, AlarmType, Bug, Caller, Command, Rejected, Settings, with_bug};

use crate::support::{Process, Request, Response, config, config_with, settings};

fn put(len: usize) -> Command {
    Command::Put(Put::new("key", vec![7; len]))
}

#[test]
fn a_backup_that_keeps_compacted_data_is_cancelled_when_the_disk_runs_short() {
    let mut member = Process::start(&Sim::new(1), settings(1, 1), config());
    member.execute(&Caller::Anonymous, put(4 << 20)).unwrap();
    member.checkpoint().unwrap();
    let _backup = member.machine.backup().unwrap().unwrap();
    let revision = member.execute(&Caller::Anonymous, put(1)).unwrap().revision;
    member.execute(&Caller::Anonymous, Command::Compact { revision, physical: false }).unwrap();
    // The second checkpoint replaces the last one that has the compacted value.
    for _ in 0..2 {
        member.execute(&Caller::Anonymous, put(1)).unwrap();
        member.checkpoint().unwrap();
    }
    member.pass(Duration::from_secs(2));
    assert_eq!(member.machine.store().exports(), 1);
    member.host.volumes.tree_free = 0;
    member.pass(Duration::from_secs(2));
    assert_eq!(member.machine.store().exports(), 0);
}

#[test]
fn a_replay_above_the_quota_raises_no_alarm() {
    let disk = Sim::new(1);
    let mut member = Process::start(&disk, settings(1, 1), config());
    member.execute(&Caller::Anonymous, put(50_000)).unwrap();
    drop(member);
    let mut member =
        Process::start(&disk, settings(1, 1), config_with(|it| it.limits.quota = Some(1_000)));
    member.pass(Duration::from_secs(1));
    assert_eq!((member.machine.view().key_count(), member.machine.alarms().count()), (1, 0));
}

/// Two of this many founders. The first one leads.
fn pair(founders: u64, quotas: [Option<u64>; 2]) -> [Process; 2] {
    let [mut leader, mut follower] = [1, 2].map(|id| {
        let config = config_with(|it| it.limits.quota = quotas[id as usize - 1]);
        Process::start(&Sim::new(id), settings(id, founders), config)
    });
    leader.campaign();
    leader.exchange(&mut follower);
    [leader, follower]
}

fn execute(leader: &mut Process, follower: &mut Process, command: Command) -> Option<Response> {
    let call = leader.submit(&Caller::Anonymous, command);
    leader.settle().unwrap();
    leader.exchange(follower);
    leader.host.calls.take_response(call)
}

#[test]
fn a_follower_raises_its_alarm_when_the_leaders_writes_exceed_its_quota() {
    let [mut leader, mut follower] = pair(2, [None, Some(1 << 20)]);
    execute(&mut leader, &mut follower, put(2 << 20));
    let alarms = Vec::from_iter(leader.machine.alarms());
    assert_eq!(alarms, [Alarm { member: 2, alarm: AlarmType::NoSpace }]);
}

#[test]
fn a_write_waits_while_a_compaction_may_free_the_quota() {
    let [mut leader, mut follower] = pair(3, [Some(5 << 20), None]);
    (0..4).for_each(|_| drop(execute(&mut leader, &mut follower, put(1 << 20))));
    let revision = leader.machine.store().revision().0;
    leader.submit(&Caller::Anonymous, Command::Compact { revision, physical: false });
    leader.settle().unwrap();
    follower.receive_from(&mut leader, |_| true);
    follower.host.out.messages.drain(..).for_each(|message| leader.receive(message));
    // No job runs, so the compaction does not finish.
    leader.iterate(false).unwrap();
    let call = leader.submit(&Caller::Anonymous, put(1 << 20));
    leader.iterate(false).unwrap();
    assert!(leader.machine.is_compacting());
    assert!(leader.host.calls.take_response(call).is_none());
    assert_eq!(leader.machine.applied(), leader.consensus.status().last);
}

#[test]
fn the_quota_bounds_the_database_and_the_wal_of_a_follower_whose_sweeps_lag() {
    let [mut leader, mut follower] = pair(3, [None; 2]);
    let config = config_with(|it| it.limits.quota = Some(8 << 20));
    let settings = Settings { log: wal_options(), ..settings(3, 3) };
    let mut late = Process::start(&Sim::new(3), settings, config);
    let compact = Command::Compact { revision: 3, physical: false };
    let commands = [put(1), put(1), compact].into_iter().chain((0..60).map(|_| put(1 << 20)));
    for command in commands {
        execute(&mut leader, &mut follower, command);
        leader.pass(Duration::from_millis(100));
        leader.host.out.messages.extract_if(.., |it| it.to.0 == 3).for_each(|it| late.receive(it));
        // It writes its WAL, but runs no job, so its compaction does not finish.
        for _ in 0..3 {
            late.iterate(false).unwrap();
            late.write();
        }
        leader.receive_from(&mut late, |_| true);
    }
    let (last, applied) = (leader.consensus.status().last.index, late.machine.applied().index);
    let unapplied = late.consensus.status().persisted.0 - applied.0;
    let used = late.machine.store().quota_bytes() >> 20;
    assert!((8..=13).contains(&used), "{used} MiB");
    // The limit of 32 MiB counts whole segments.
    assert!((16..=32).contains(&unapplied), "{unapplied} entries of 1 MiB");
    for _ in 0..20 {
        late.pass(Duration::from_millis(100));
        leader.pass(Duration::from_millis(100));
        leader.exchange(&mut late);
    }
    assert!(late.machine.applied().index >= last);
}

/// Whether a leader of two admits a put on a volume that seems to be full.
fn admits_without_free_space(is_really_full: bool) -> bool {
    let (disk, config) = (Sim::new(1), config_with(|it| it.limits.quota = None));
    let mut leader = Process::start(&disk, settings(1, 2), config.clone());
    let mut follower = Process::start(&Sim::new(2), settings(2, 2), config);
    leader.campaign();
    leader.exchange(&mut follower);
    (0..40).for_each(|_| drop(execute(&mut leader, &mut follower, put(1 << 20))));
    leader.checkpoint().unwrap();
    leader.host.volumes = Volumes { tree_free: 0, tree_capacity: 0, ..Volumes::UNKNOWN };
    if is_really_full {
        // That is enough for the put, but not for the margin.
        disk.set_capacity(disk.allocated() + (2 << 20));
    }
    matches!(execute(&mut leader, &mut follower, put(1_000)), Some(Response::Applied(Ok(_), _)))
}

#[test]
fn a_margin_is_missing_only_if_it_cannot_be_allocated() {
    assert_eq!([false, true].map(admits_without_free_space), [true, false]);
    assert!(!with_bug(Bug::TrustFreeSpace, || admits_without_free_space(false)));
}

#[test]
fn the_alarm_of_a_disk_ends_as_soon_as_it_has_space() {
    let disk = Sim::new(1);
    disk.set_capacity(120 << 20);
    let settings = Settings { log: wal_options(), ..settings(1, 1) };
    let mut member = Process::start(&disk, settings, config_with(|it| it.limits.quota = None));
    while member.execute(&Caller::Anonymous, put(1 << 20)).is_ok() {}
    member.pass(Duration::from_secs(10));
    assert_eq!(member.machine.alarms().count(), 1);
    disk.set_capacity(u64::MAX);
    member.pass(Duration::from_millis(500));
    member.execute(&Caller::Anonymous, put(1 << 20)).unwrap();
}

#[test]
fn a_follower_without_room_for_a_snapshot_reports_its_disk_until_it_catches_up() {
    let [mut leader, mut follower] = pair(3, [None; 2]);
    let cause = |it: &Process| it.host.monitor(|it, now| it.stall(now));
    follower.notify(PeerEvent::NoRoomForSnapshot);
    follower.pass(Duration::from_millis(600));
    assert_eq!(cause(&follower), Some(Cause::DiskFull));
    execute(&mut leader, &mut follower, put(1));
    follower.pass(Duration::from_millis(300));
    assert_eq!((cause(&follower), leader.machine.alarms().count()), (None, 0));
}

#[test]
fn a_new_member_without_room_for_its_first_snapshot_reports_its_disk() {
    let mut member = Process::start(&Sim::new(1), settings(2, 0), config());
    member.notify(PeerEvent::NoRoomForSnapshot);
    member.pass(Duration::from_secs(2));
    let fault = member.host.monitor(|it, _| it.fault()).unwrap();
    assert!(fault.cause == Cause::DiskFull && fault.is_unavailable);
}

/// Writes until one write is rejected, and waits for longer than the alarm takes to clear itself.
fn assert_alarm_stays(member: &mut Process) {
    let rejection = (0..200).find_map(|_| member.execute(&Caller::Anonymous, put(50_000)).err());
    assert_eq!(rejection, Some(Rejected::NoSpace));
    for second in 0..100 {
        assert_eq!(member.machine.alarms().count(), 1, "after {second} s");
        member.pass(Duration::from_secs(1));
    }
}

#[test]
fn the_alarm_stays_while_the_quota_is_used_up() {
    let config = config_with(|it| it.limits.quota = Some(1 << 20));
    assert_alarm_stays(&mut Process::start(&Sim::new(1), settings(1, 1), config));
}

#[test]
fn a_quota_that_is_raised_above_the_data_ends_the_alarm() {
    let config = config_with(|it| it.limits.quota = Some(1 << 20));
    let mut member = Process::start(&Sim::new(1), settings(1, 1), config);
    assert_alarm_stays(&mut member);
    for (quota, is_accepted) in [(100, false), (200, false), (2 << 20, true)] {
        member.inbox.push(Request::Reload(config_with(|it| it.limits.quota = Some(quota)).limits));
        member.settle().unwrap();
        assert_eq!(member.execute(&Caller::Anonymous, put(1)).is_ok(), is_accepted, "{quota}");
    }
}

#[test]
fn the_quota_of_the_cluster_replaces_that_of_a_member_also_after_a_restart() {
    use revd_replica::tenancy::{Change, Limits};
    let (disk, config) = (Sim::new(1), config_with(|it| it.limits.quota = Some(1 << 20)));
    let mut member = Process::start(&disk, settings(1, 1), config.clone());
    assert_alarm_stays(&mut member);
    let set = |member: &mut Process, cluster_bytes| {
        let limits = Some(Limits { cluster_bytes, ..Limits::default() });
        let change = Change { limits, sets_cluster_bytes: true, replaces_all: false };
        member.execute(&Caller::Anonymous, Command::Limits(Box::new(change))).unwrap();
        member.settle().unwrap();
    };
    set(&mut member, 8 << 20);
    member.execute(&Caller::Anonymous, put(1 << 20)).unwrap();
    member.checkpoint().unwrap();
    drop(member);
    let mut member = Process::start(&disk, settings(1, 1), config);
    member.execute(&Caller::Anonymous, put(1 << 20)).unwrap();
    set(&mut member, 0);
    assert_eq!(member.execute(&Caller::Anonymous, put(1)).err(), Some(Rejected::NoSpace));
}

#[test]
fn the_alarm_stays_while_the_wal_cannot_allocate_its_next_file() {
    let (disk, mut settings) = (Sim::new(1), settings(1, 1));
    (settings.log.segment_bytes, settings.log.first_segment_bytes) = (64 << 20, Some(1 << 20));
    disk.set_capacity(50 << 20);
    assert_alarm_stays(&mut Process::start(&disk, settings, config()));
}

/// A checkpoint must not be ahead of the WAL, and only checkpoints free space in the WAL.
#[test]
fn a_follower_that_learns_of_commits_before_it_has_written_them_can_reuse_its_full_wal() {
    let [mut leader, mut follower] = pair(3, [None; 2]);
    let disk = Sim::new(3);
    let settings = Settings { log: wal_options(), ..settings(3, 3) };
    let mut late = Process::start(&disk, settings, config());
    // These entries fail, so they take space only in the WAL.
    let entry = Command::Put(Put { lease: 1, ..Put::new("k", vec![0; 1 << 20]) });
    for number in 0..80 {
        if number == 5 {
            disk.set_capacity(disk.allocated());
        }
        execute(&mut leader, &mut follower, entry.clone());
        leader.pass(Duration::from_millis(100));
        leader.host.out.messages.extract_if(.., |it| it.to.0 == 3).for_each(|it| late.receive(it));
        late.pass(Duration::from_millis(100));
        leader.receive_from(&mut late, |_| true);
    }
    late.pass(Duration::from_secs(1));
    leader.exchange(&mut late);
    assert_eq!(late.consensus.status().persisted, leader.consensus.status().last.index);
}

#[test]
fn a_member_that_alone_is_full_lets_writes_wait_for_one_request_timeout() {
    let [mut leader, mut follower] = pair(3, [None; 2]);
    follower.host.volumes = Volumes { tree_free: 0, uses_reserve: true, ..Volumes::UNKNOWN };
    let mut rejected_after = |seconds| {
        for _ in 0..10 * seconds {
            leader.pass(Duration::from_millis(100));
            follower.pass(Duration::from_millis(100));
            leader.exchange(&mut follower);
            // Both peers are as healthy as the leader.
            let report = leader.host.monitor(|it, now| it.report(now));
            follower.host.monitor(|it, now| {
                [1, 3].into_iter().for_each(|id| it.record(NodeId(id), Some(report), now));
                it.update(now);
            });
        }
        let call = follower.submit(&Caller::Anonymous, put(1));
        follower.settle().unwrap();
        let response = follower.host.calls.take_response(call);
        response.map(|it| matches!(it, Response::Failed(CallError::DiskFull)))
    };
    assert_eq!([1, 2, 7].map(&mut rejected_after), [None, None, Some(true)]);
}

#[test]
fn an_idle_member_that_is_connected_to_its_peers_shortens_its_wal() {
    let [mut leader, mut follower] = pair(2, [None; 2]);
    (0..120).for_each(|_| drop(execute(&mut leader, &mut follower, put(1 << 20))));
    for _ in 0..200 {
        leader.pass(Duration::from_millis(100));
        follower.pass(Duration::from_millis(100));
        leader.exchange(&mut follower);
    }
    // It keeps 64 MiB for followers, and removes whole segments of 16 MiB.
    let wal = leader.consensus.log().wal();
    assert_eq!(wal.first_within(96 << 20), wal.first_within(u64::MAX));
}
