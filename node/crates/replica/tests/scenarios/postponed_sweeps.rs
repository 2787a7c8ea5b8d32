//! Tests that the compacted records which a member leaves on its disk do not affect its clients,
//! and that they stay bounded however fast those write.

use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_replica::{Bug, Caller, Command, with_bug};
use revd_sim::Chance;

use crate::support::{Process, Request, Response, config_with, settings};

const QUOTA: u64 = 4_000_000;

fn put(key: u64, len: u64) -> Command {
    Command::Put(Put::new(key.to_string(), vec![7; len as usize]))
}

/// A member that has overwritten every fifth key, and compacted.
fn start() -> Process {
    start_on(&Sim::new(1))
}

fn start_on(disk: &Sim) -> Process {
    let config = config_with(|it| {
        it.limits.quota = Some(QUOTA);
        it.limits.compaction_pause = Duration::from_secs(1);
    });
    let mut member = Process::start(disk, settings(1, 1), config);
    let mut revision = 0;
    for key in (0..2_000).chain((0..2_000).step_by(5)) {
        revision = member.execute(&Caller::Anonymous, put(key, 1_000)).unwrap().revision;
    }
    member.execute(&Caller::Anonymous, Command::Compact { revision, physical: false }).unwrap();
    member.pass(Duration::from_secs(100));
    assert!(member.machine.store().postponed_bytes() > 300_000);
    member
}

#[test]
fn they_do_not_count_against_the_quota() {
    let mut member = start();
    let len = QUOTA - member.machine.store().bytes_in_use() + 100_000;
    member.execute(&Caller::Anonymous, put(1, len)).unwrap();
    assert_eq!(member.machine.store().postponed_bytes(), 0);
    assert_eq!(member.machine.alarms().count(), 0);
}

#[test]
fn they_do_not_count_against_the_quota_after_a_restart() {
    let disk = Sim::new(1);
    let mut member = start_on(&disk);
    member.checkpoint().unwrap();
    let quota = Some(member.machine.store().quota_bytes() + 100_000);
    drop(member);
    let mut member =
        Process::start(&disk, settings(1, 1), config_with(|it| it.limits.quota = quota));
    member.execute(&Caller::Anonymous, put(1, 1)).unwrap();
    assert_eq!(member.machine.alarms().count(), 0);
}

/// The host reports unlimited space, as under a quota of the file system.
#[test]
fn they_are_removed_before_a_full_disk_rejects_a_write() {
    let accepted_puts = || {
        let disk = Sim::new(1);
        let mut member = start_on(&disk);
        member.config.limits.quota = None;
        disk.set_capacity(disk.allocated());
        (0..).take_while(|_| member.execute(&Caller::Anonymous, put(1, 10_000)).is_ok()).count()
    };
    let (accepted, with_early_alarm) =
        (accepted_puts(), with_bug(Bug::AlarmBeforeReclaiming, accepted_puts));
    assert!(accepted >= with_early_alarm + 30, "{accepted} and {with_early_alarm}");
}

#[test]
fn a_defragmentation_removes_them_without_pauses() {
    let mut member = start();
    member.call(0, Request::Defragment);
    member.settle().unwrap();
    assert_eq!(member.machine.store().postponed_bytes(), 0);
    // The purge polls.
    member.pass(std::time::Duration::from_millis(20));
    assert!(matches!(member.host.calls.take_response(0), Some(Response::Done)));
}

/// Writes 2 MB, and overwrites half of it at random, with frequent physical compactions. Also
/// returns the size before the overwrites.
fn overwrite_with_quota(quota: Option<u64>) -> (Process, u64) {
    let config = config_with(|it| it.limits.quota = quota);
    let mut member = Process::start(&Sim::new(1), settings(1, 1), config);
    for key in 0..2_000 {
        member.execute(&Caller::Anonymous, put(key, 1_000)).unwrap();
    }
    member.checkpoint().unwrap();
    let (fresh_bytes, mut rng) = (member.machine.store().bytes_in_use(), Chance::new(1));
    for nth in 1..=1_000 {
        let done = member.execute(&Caller::Anonymous, put(rng.below(2_000), 1_000)).unwrap();
        if nth % 20 == 0 {
            let compact = Command::Compact { revision: done.revision, physical: true };
            member.execute(&Caller::Anonymous, compact).unwrap();
            member.call(0, Request::PhysicallyCompacted);
            member.settle().unwrap();
            assert!(matches!(member.host.calls.take_response(0), Some(Response::Done)));
        }
    }
    (member, fresh_bytes)
}

#[test]
fn a_defragmentation_restores_the_size_of_a_fresh_copy() {
    let (mut member, fresh_bytes) = overwrite_with_quota(None);
    let percent = |member: &Process| member.machine.store().bytes_in_use() * 100 / fresh_bytes;
    assert!(percent(&member) >= 110, "{}", percent(&member));
    member.call(0, Request::Defragment);
    member.settle().unwrap();
    assert!(percent(&member) <= 102, "{}", percent(&member));
    member.pass(Duration::from_millis(20));
    assert!(matches!(member.host.calls.take_response(0), Some(Response::Done)));
}

#[test]
fn overwrites_near_the_quota_need_no_defragmentation() {
    let (member, fresh_bytes) = overwrite_with_quota(Some(2_250_000));
    assert!(fresh_bytes > 2_250_000 / 100 * 91, "{fresh_bytes}");
    assert_eq!(member.machine.alarms().count(), 0);
}

#[test]
fn a_compaction_for_which_a_request_waits_has_no_pauses() {
    let mut member = start();
    let mut revision = 0;
    for key in 0..2_000 {
        revision = member.execute(&Caller::Anonymous, put(key, 10)).unwrap().revision;
    }
    member.submit(&Caller::Anonymous, Command::Compact { revision, physical: true });
    member.iterate(false).unwrap();
    assert!(member.machine.is_compacting());
    // This fails unless the response comes before any time has passed.
    member.checkpoint().unwrap();
}

/// 32 clients overwrite 10 MB, and compact after each 40 MB. In the time of one write from each,
/// the job thread runs one job of each kind.
#[test]
fn clients_that_never_pause_cannot_outrun_the_sweeps() {
    let config = config_with(|it| {
        it.limits.quota = None;
        it.limits.compaction_pause = Duration::from_secs(1);
    });
    let mut member = Process::start(&Sim::new(1), settings(1, 1), config);
    member.host.drift.set(Some(0));
    let (mut calls, mut written, mut most) = (Vec::new(), 0, 0);
    while written < 4_000 {
        while calls.len() < 32 {
            written += 1;
            calls.push(member.submit(&Caller::Anonymous, put(written % 100, 100_000)));
            if written % 400 == 0 {
                let revision = member.machine.store().revision().0;
                let compact = Command::Compact { revision, physical: false };
                calls.push(member.submit(&Caller::Anonymous, compact));
            }
        }
        member.host.now = member.host.now + Duration::from_millis(10);
        member.iterate(false).unwrap();
        member.write();
        (0..member.host.jobs.len()).for_each(|_| member.work(0));
        calls.retain(|call| match member.host.calls.take_response(*call) {
            Some(Response::Applied(Ok(_), _)) => false,
            None => true,
            Some(other) => panic!("{other:?}"),
        });
        most = most.max(member.machine.store().bytes_in_use());
    }
    println!("at most {most} bytes in use");
    assert!(most < 130_000_000, "{most}");
}
