//! Retention, compaction and the journal's limit.

use std::time::Duration;

use revd_archive::{Archive, Error, Event, Keys, Options, Target, Time};
use revd_replica::Command;
use revd_replica::journal::Record;

use crate::member::{Member, START_MS, state, timeline};

fn with_retention(seconds: u64) -> Member {
    let options = Options { retention: Duration::from_secs(seconds), ..Options::default() };
    Member::start(Keys::default(), options)
}

#[test]
fn retention_keeps_its_whole_period_and_deletes_older_files() {
    let mut member = with_retention(40);
    for second in 1..=200_u64 {
        member.put("a", "1", 0);
        member.pass(1);
        let [span] = timeline(&member.archive).spans()[..] else { panic!("there is a gap") };
        let age = second - (span.first.time.unix_ms() - START_MS) / 1_000;
        assert!(((second - 1).min(40)..100).contains(&age), "{age} s after {second} s");
        assert!(span.last.time.unix_ms() + 4_000 >= START_MS + second * 1_000);
    }
    let verification = timeline(&member.archive).verify().unwrap();
    assert!(verification.problems.is_empty() && verification.compared_bases > 0);
}

#[test]
fn retention_keeps_an_old_base_if_the_later_ones_are_corrupt() {
    let mut member = with_retention(20);
    member.put("a", "1", 0);
    for _ in 0..200 {
        member.pass(1);
        let mut files = member.store.0.lock();
        let bases = files.iter_mut().filter(|(name, _)| name.contains("/bases/"));
        bases.skip(1).for_each(|(_, file)| *file = "x".into());
    }
    assert!(timeline(&member.archive).spans()[0].bases > 1);
    assert_eq!(state(&member.archive, Target::Latest).unwrap(), "a=1");
}

#[test]
fn compacted_history_is_kept_until_it_is_archived_or_exceeds_the_limit() {
    for (quota, has_gap) in [(1 << 30, false), (4 << 20, true)] {
        let mut member = with_retention(3_600);
        member.pass(1);
        (0..100).for_each(|_| member.put("a", &"x".repeat(20_000), 0));
        (0..20).for_each(|_| member.put("b", &"x".repeat(2_000), 0));
        member.apply(Command::Compact { revision: 121, physical: true });
        let machine = &mut member.replica.process.machine;
        assert!(!machine.is_compacting() && machine.store().bytes_in_use() > 2_000_000);
        assert_eq!(machine.limit_journal(Some(quota), false).is_some(), has_gap);

        assert_eq!(member.pass(5).iter().any(|it| matches!(it, Event::Gap(..))), has_gap);
        assert_eq!(state(&member.archive, Target::Revision(50)).is_err(), has_gap);
        assert!(state(&member.archive, Target::Revision(121)).is_ok());
        member.replica.process.pass(std::time::Duration::from_secs(2));
        assert!(member.replica.process.machine.store().bytes_in_use() < 1_000_000);
    }
}

#[test]
fn a_slow_base_keeps_its_state_but_no_later_garbage() {
    let mut member = with_retention(3_600);
    member.put("a", "1", 0);
    let base = member.replica.journal.cut_at_end(true).base.unwrap();
    (0..100).for_each(|_| member.put("a", &"x".repeat(20_000), 0));
    member.pass(5);
    member.apply(Command::Compact { revision: 102, physical: true });
    member.replica.maintain();
    let store = member.replica.process.machine.store();
    assert!(store.bytes_in_use() < 200_000, "{}", store.bytes_in_use());

    let read = || {
        let mut values = Vec::new();
        base.read(|record| {
            if let Record::Key(put) = record {
                values.push(revd_mvcc::store::Change::from(put.as_ref().clone()).kv.value);
            }
            Ok::<_, revd_mvcc::store::ExportError>(())
        })
        .map(|()| values)
    };
    assert_eq!(read().unwrap(), ["1"]);
    store.release_exports();
    assert!(matches!(read(), Err(revd_mvcc::store::ExportError::Released)));
}

#[test]
fn deleted_files_are_reported_and_replaced_by_a_new_base() {
    for deleted in ["/bases/", "/"] {
        let mut member = with_retention(86_400);
        member.put("a", "1", 0);
        let losses = |all: Vec<Event>| all.iter().filter(|it| matches!(it, Event::Lost(_))).count();
        assert_eq!(losses(member.pass(130)), 0);
        member.store.0.lock().retain(|name, _| !name.contains(deleted));
        assert_eq!(losses(member.pass(370)), 1, "{deleted}");
        assert_eq!(state(&member.archive, Target::Latest).unwrap(), "a=1");
    }
}

#[test]
fn after_a_rotation_the_newest_state_needs_only_the_new_key() {
    let keys = |all: &[u8]| {
        Keys::parse(&String::from_iter(all.iter().map(|key| format!("{key:064}\n")))).unwrap()
    };
    let mut member = Member::start(keys(&[1]), Options::default());
    for (order, bases) in [(&[1][..], 1), (&[1, 2], 1), (&[2, 1], 2), (&[2], 2)] {
        member.restart_archiver(Archive::new(member.store.clone(), keys(order)));
        member.put("a", &format!("{order:?}"), 0);
        member.pass(20);
        assert_eq!(timeline(&member.archive).spans()[0].bases, bases, "{order:?}");
    }
    assert_eq!(state(&member.archive, Target::Latest).unwrap(), "a=[2]");
}

/// A member that was cut off meanwhile lacks the later changes, and no other may get to write them.
#[test]
fn changes_that_are_written_late_cover_no_later_time_until_the_member_has_caught_up() {
    let at = |second: u64| Target::Time(Time::from_unix_ms(START_MS + second * 1_000));
    let mut member = with_retention(3_600);
    member.pass(1);
    member.put("a", "1", 0);
    member.skip(600);
    member.pass(1);
    assert_eq!(state(&member.archive, Target::Latest).unwrap(), "a=1");
    let unconfirmed = state(&member.archive, at(300));
    assert!(matches!(unconfirmed, Err(Error::Unavailable { .. })), "{unconfirmed:?}");
    member.pass(70);
    assert_eq!(state(&member.archive, at(300)).unwrap(), "a=1");
}
