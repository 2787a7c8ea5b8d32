//! The figures that the event loop reports to its host, for the status, metrics and log output.

use std::path::Path;
use std::time::Duration;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_replica::event_loop::{Config, TICK};
use revd_replica::{Caller, Command};
use revd_sim::files::files;

use crate::support::{DIR, Process, Request, config, config_with, settings};

/// Starts member 1 of a cluster with this many founders.
fn start(disk: &Sim, founders: u64, config: Config) -> Process {
    let mut member = Process::open(disk, settings(1, founders), config);
    pass(&mut member, 1);
    member
}

/// Runs the member and its jobs at each of this many ticks.
fn pass(member: &mut Process, ticks: u32) {
    for _ in 0..ticks {
        member.host.now = member.host.now + TICK;
        member.inbox.push(Request::Timer);
        member.settle().unwrap();
    }
}

fn execute(member: &mut Process, command: Command) {
    member.consensus.submit_internal(command).unwrap();
    pass(member, 1);
}

fn put(len: usize) -> Command {
    Command::Put(Put::new("key", vec![7; len]))
}

#[test]
fn a_compaction_is_reported_once_and_the_size_excludes_the_spare_space() {
    let mut member = start(&Sim::new(1), 1, config_with(|it| it.options.checkpoint_entries = 1));
    (0..20).for_each(|_| execute(&mut member, put(1 << 20)));
    let revision = member.machine.store().revision().0;
    execute(&mut member, Command::Compact { revision, physical: false });
    (0..20).for_each(|_| execute(&mut member, Command::Noop));
    pass(&mut member, 20);
    assert_eq!(member.host.out.compactions, 1);
    let tree = member.machine.store().stats().tree;
    assert!(tree.spare_bytes > 1 << 20, "{tree:?}");
    let size_max = tree.file_bytes - tree.hole_bytes - tree.reserve_bytes - tree.spare_bytes;
    assert!((1 << 20..=size_max.max(tree.used_bytes)).contains(&member.host.out.size), "{tree:?}");
}

#[test]
fn each_unreadable_value_is_reported_once() {
    let disk = Sim::new(1);
    let mut writer = Process::start(&disk, settings(1, 1), config());
    let puts = [7, 8].map(|byte| Command::Put(Put::new(vec![byte], vec![byte; 100_000])));
    for command in puts.into_iter().chain([Command::Noop, Command::Noop]) {
        writer.execute(&Caller::Anonymous, command).unwrap();
        writer.checkpoint().unwrap();
    }
    drop(writer);
    let all = files(&disk, Path::new(DIR));
    let (path, bytes) = all.iter().find(|it| it.0.ends_with("tree")).unwrap();
    let mut member = start(&disk, 1, config());
    for (count, byte) in [(1, 7), (2, 8)] {
        let at = bytes.windows(1_000).position(|it| it == [byte; 1_000]).unwrap();
        disk.damage(path, at as u64 + 50_000, 1).unwrap();
        disk.evict(path).unwrap();
        member.machine.view().get(vec![byte]).unwrap_err();
        pass(&mut member, 1);
        assert_eq!(member.host.out.unreadable, count);
    }
}

#[test]
fn the_first_election_is_advanced_to_two_heartbeat_intervals() {
    let member =
        start(&Sim::new(1), 3, config_with(|it| it.options.initial_election_tick_advance = true));
    assert_eq!(member.host.out.election_advanced, Some(Duration::from_millis(800) - TICK));
}
