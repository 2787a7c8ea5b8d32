//! Merged changes: what they restore, damage to them, and readers while the files change.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use revd_archive::{Archive, Event, Keys, Options, Target, Time, Timeline};

use crate::member::{Member, Memory, START_MS, failures, state, timeline, with_base_after};

fn count(member: &Member, dir: &str) -> usize {
    member.store.0.lock().keys().filter(|name| name.contains(dir)).count()
}

fn revision_at(timeline: &Timeline, time: Time) -> i64 {
    timeline.resolve(Target::Time(time)).unwrap().moment().revision
}

/// Checks that each revision and the time of each change select that change.
fn check_history(archive: &Archive) -> BTreeMap<i64, Time> {
    let (mut timeline, mut times) = (timeline(archive), BTreeMap::new());
    let [span] = timeline.spans()[..] else { panic!("{:?}", timeline.spans()) };
    let mut visit = |time, change: revd_archive::Change| {
        times.insert(change.kv.mod_revision, time);
        Ok(())
    };
    timeline.read_changes(span.first.revision, span.last.revision, &mut visit).unwrap();
    assert!(times.keys().copied().eq(span.first.revision + 1..=span.last.revision));
    for (&revision, &time) in times.iter().step_by(3) {
        assert_eq!(state(archive, Target::Revision(revision)).unwrap(), format!("a={revision}"));
        assert_eq!(revision_at(&timeline, time), revision, "at {time}");
    }
    let problems = timeline.verify().unwrap().problems;
    assert!(problems.is_empty(), "{problems:?}");
    times
}

#[test]
fn merging_leaves_few_files_and_changes_no_revision_and_no_time() {
    let mut member = Member::start(Keys::parse(&"5a".repeat(32)).unwrap(), with_base_after(70));
    member.write_segments(30);
    let before = timeline(&member.archive);
    let times = || (1..110).map(|second| Time::from_unix_ms(START_MS + second * 1_000));
    let revisions: Vec<_> = times().map(|time| revision_at(&before, time)).collect();
    let early = check_history(&member.archive);
    assert_eq!(count(&member, "/merged/"), 0);

    member.write_segments(200);
    assert!(count(&member, "/") < 110, "{:#?}", member.store.0.lock().keys());
    let after = timeline(&member.archive);
    assert!(times().map(|time| revision_at(&after, time)).eq(revisions));
    assert!(check_history(&member.archive).into_iter().take(early.len()).eq(early));
}

#[test]
fn the_golden_files_with_merged_changes_are_read() {
    let path = format!("{}/tests/golden/v1-merged.txt", env!("CARGO_MANIFEST_DIR"));
    if std::env::var_os("CREATE_GOLDEN").is_some() {
        let mut member = Member::start(Keys::default(), with_base_after(4));
        member.write_segments(10);
        let files = member.store.0.lock().clone();
        let line = |(name, file)| format!("{name} {}\n", BASE64_STANDARD.encode(file));
        std::fs::write(&path, files.into_iter().map(line).collect::<String>()).unwrap();
    }
    let (store, text) = (Memory::default(), std::fs::read_to_string(path).unwrap());
    for (name, file) in text.lines().filter_map(|line| line.split_once(' ')) {
        store.0.lock().insert(name.to_owned(), BASE64_STANDARD.decode(file).unwrap().into());
    }
    assert!(text.contains("/merged/"));
    assert_eq!(check_history(&Archive::new(Arc::new(store), Keys::default())).len(), 9);
}

#[test]
fn originals_stay_while_their_merged_file_is_corrupt() {
    let mut member = Member::start(Keys::default(), with_base_after(40));
    member.write_segments(36);
    let mut files = member.store.0.lock();
    *files.iter_mut().find(|(name, _)| name.contains("/merged/")).unwrap().1 = "x".into();
    drop(files);
    assert_eq!(state(&member.archive, Target::Revision(9)).unwrap(), "a=9");
    for revision in 38..50 {
        member.put("a", &revision.to_string(), 0);
        member.pass(4);
    }
    assert!(failures(&member.pass(600)).contains("/merged/"));
    assert_eq!(failures(&member.pass(4_000)), "");
    check_history(&member.archive);
}

#[test]
fn a_merge_that_finds_a_corrupt_file_is_reported_and_followed_by_a_base() {
    let mut member = Member::start(Keys::default(), Options::default());
    member.write_segments(30);
    let mut files = member.store.0.lock();
    *files.iter_mut().find(|(name, _)| name.contains("-0000000003-")).unwrap().1 = "x".into();
    drop(files);
    let events = member.pass(260);
    assert!(failures(&events).contains("-0000000003-"), "{events:?}");
    assert!(events.iter().any(|it| matches!(it, Event::Lost(_))), "{events:?}");
    assert_eq!(state(&member.archive, Target::Latest).unwrap(), "a=31");
}

#[test]
fn the_loss_of_a_merged_file_is_a_problem() {
    let mut member = Member::start(Keys::default(), with_base_after(10));
    member.write_segments(90);
    let mut listed = timeline(&member.archive);
    let name = member.store.0.lock().keys().find(|name| name.contains("/merged/")).cloned();
    member.store.0.lock().remove(&name.unwrap());
    assert_eq!((listed.verify().unwrap().problems.len(), listed.spans().len()), (1, 2));
}

#[test]
fn readers_continue_when_files_expire_or_are_merged_after_their_listing() {
    let mut options = with_base_after(40);
    options.retention = Duration::from_secs(600);
    let mut member = Member::start(Keys::default(), options);
    member.write_segments(100);
    let [mut verified, mut restored] = [(); 2].map(|()| timeline(&member.archive));
    member.write_segments(130);
    let result = verified.verify().unwrap();
    assert!(result.is_complete && result.problems.is_empty(), "{:?}", result.problems);
    assert!(verified.spans()[0].first.revision > 2);
    let position = restored.avoiding_damage(|it| it.resolve(Target::Revision(99))).unwrap();
    assert_eq!(position.moment().revision, 99);
}
