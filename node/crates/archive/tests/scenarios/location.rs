//! The marker of a location, and a directory that is not mounted or loses power.

use std::sync::Arc;

use revd_archive::{Archive, Directory, Keys, Options, Store, Target};

use crate::member::{Member, failures, state, timeline};

fn keys(is_encrypted: bool) -> Keys {
    if is_encrypted { Keys::parse(&"5a".repeat(32)).unwrap() } else { Keys::default() }
}

#[test]
fn a_new_timeline_is_encrypted_exactly_if_its_location_is() {
    for (is_encrypted, has_marker) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut first = Member::start(keys(is_encrypted), Options::default());
        first.write_segments(2);
        first.store.0.lock().retain(|name, _| has_marker || !name.starts_with('.'));
        let files = first.store.0.lock().clone();

        let archive = Archive::new(first.store.clone(), keys(!is_encrypted));
        let mut second = Member::on(archive, Options::default());
        (0..3).for_each(|_| second.put("secret", "", 0));
        let why = failures(&second.pass(70));
        assert!(why.contains("encrypted; ") && why.contains("--archive-key-file"), "{why}");
        assert!(*first.store.0.lock() == files);

        first.restart_archiver(first.archive.clone());
        first.write_segments(1);
        assert!(first.store.0.lock().keys().any(|name| name.starts_with(".revd-archive")));
    }
}

#[test]
fn nothing_is_written_beneath_a_mount_point_also_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let [root, away, other] = ["archive", "away", "other"].map(|name| dir.path().join(name));
    let open = |root| {
        let disk = Arc::new(revd_disk::Real::without_sync());
        Archive::new(Arc::new(Directory::new(disk, root)), Keys::default())
    };
    let mut member = Member::on(open(&root), Options::default());
    member.write_segments(2);
    let mut listed = timeline(&member.archive);
    std::fs::rename(&root, &away).unwrap();
    std::fs::create_dir(&root).unwrap();
    for _ in 0..2 {
        member.put("b", "", 0);
        assert!(failures(&member.pass(70)).contains("mount its file system"));
        assert_eq!(root.read_dir().unwrap().count(), 0);
        member.restart_archiver(open(&root));
    }
    assert!(listed.verify().unwrap_err().to_string().contains("has disappeared"));

    std::fs::rename(&away, &root).unwrap();
    member.write_segments(1);
    assert_eq!(timeline(&member.archive).spans().len(), 1);
    // Another location is new, not unmounted.
    member.restart_archiver(open(&other));
    member.write_segments(2);
    assert_eq!(state(&member.archive, Target::Latest).unwrap(), "b=, a=8");
}

#[test]
fn a_power_failure_brings_back_no_deleted_file() {
    for seed in 0..20 {
        let disk = revd_disk::Sim::new(seed);
        let store = Directory::new(Arc::new(disk.clone()), "/archive");
        let names = ["timeline/kept", "timeline/segment", "timeline/part", "other/part"];
        names.iter().for_each(|name| store.put(name, "bytes".into()).unwrap());
        names[1..].iter().for_each(|name| store.delete(name).unwrap());
        disk.crash(seed);
        let exist = names.map(|name| store.get(name).unwrap().is_some());
        assert_eq!(exist, [true, false, false, false], "seed {seed}");
        store.delete("other/part").unwrap();
    }
}
