//! Golden files, corruption and encryption.

use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use revd_archive::{Archive, Error, Keys, Options, Target, Time};
use revd_replica::Command;
use revd_replica::auth::{Change, PasswordHash};

use crate::member::{Member, Memory, START_MS, state, timeline};

fn keys(is_encrypted: bool) -> Keys {
    if is_encrypted { Keys::parse(&"5a".repeat(32)).unwrap() } else { Keys::default() }
}

/// Has every kind of record, and segments with parts.
fn sample(is_encrypted: bool) -> Member {
    let options = Options { part_bytes: 20, ..Options::default() };
    let mut member = Member::start(keys(is_encrypted), options);
    let (name, hash) = ("ada".to_owned(), PasswordHash("hash".to_owned()));
    member.apply(Command::Auth(Change::AddUser { name, hash, no_password: false }));
    member.apply(Command::Auth(Change::AddRole { name: "cook".to_owned() }));
    member.apply(Command::LeaseGrant { id: 9, ttl: 60 });
    member.put("a", "1", 9);
    member.pass(2);
    member.put("b", "2", 0);
    member.pass(1);
    member.apply(Command::Auth(Change::DeleteUser { name: "ada".to_owned() }));
    member.pass(2);
    member.apply(Command::LeaseRevoke { id: 9 });
    member.pass(5);
    member
}

fn check_sample(archive: &Archive) {
    let at = |second: u64| Target::Time(Time::from_unix_ms(START_MS + second * 1_000));
    for (target, expected) in [
        (at(2), "a=1, lease 9:60, user ada"),
        (at(3), "a=1, b=2, lease 9:60, user ada"),
        (at(4), "a=1, b=2, lease 9:60"),
        (Target::Revision(3), "a=1, b=2, lease 9:60"),
        (Target::Latest, "b=2"),
    ] {
        assert_eq!(state(archive, target).unwrap(), expected, "{target}");
    }
    assert!(timeline(archive).verify().unwrap().problems.is_empty());
}

/// Each line of a golden file has the name and the content of one file. They are not compared with
/// new files, because the output of a compressor may change.
#[test]
fn the_golden_files_of_format_1_are_read() {
    for (name, is_encrypted) in [("v1.txt", false), ("v1-encrypted.txt", true)] {
        let path = format!("{}/tests/golden/{name}", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("CREATE_GOLDEN").is_some() {
            let files = sample(is_encrypted).store.0.lock().clone();
            let line = |(name, file)| format!("{name} {}\n", BASE64_STANDARD.encode(file));
            std::fs::write(&path, files.into_iter().map(line).collect::<String>()).unwrap();
        }
        let store = Memory::default();
        for line in std::fs::read_to_string(path).unwrap().lines() {
            let (name, file) = line.split_once(' ').unwrap();
            store.0.lock().insert(name.to_owned(), BASE64_STANDARD.decode(file).unwrap().into());
        }
        check_sample(&Archive::new(Arc::new(store), keys(is_encrypted)));
    }
}

#[test]
fn every_truncation_and_bit_flip_is_detected() {
    for is_encrypted in [false, true] {
        let Member { archive, store, .. } = sample(is_encrypted);
        check_sample(&archive);
        let (listed, files) = (timeline(&archive), store.0.lock().clone());
        assert!(files.keys().any(|name| name.ends_with(".part")));
        for (name, file) in files.into_iter().filter(|(name, _)| !name.starts_with('.')) {
            let flips = (0..file.len() * 8).map(|bit| {
                let mut flipped = file.to_vec();
                flipped[bit / 8] ^= 1 << (bit % 8);
                flipped.into()
            });
            for damaged in flips.chain((0..file.len()).map(|len| file.slice(..len))) {
                store.0.lock().insert(name.clone(), damaged);
                let problems = listed.clone().verify().unwrap().problems;
                let is_named =
                    matches!(&problems[..], [Error::Corrupt { file, .. }] if *file == name);
                assert!(is_named, "{name}: {problems:?}");
            }
            store.0.lock().insert(name, file);
        }
    }
}

#[test]
fn a_corrupt_or_missing_file_is_an_error_that_names_the_nearest_point() {
    let Member { archive, store, .. } = sample(false);
    let name = store.0.lock().keys().find(|name| name.contains("-0000000001-")).unwrap().clone();
    store.0.lock().insert(name.clone(), "x".into());
    let error = state(&archive, Target::Revision(4)).unwrap_err().to_string();
    assert!(error.contains(&name) && error.contains("point is revision 2 ("), "{error}");
    store.0.lock().remove(&name);
    let error = state(&archive, Target::Latest).unwrap_err().to_string();
    assert!(error.contains("point is revision 2 ("), "{error}");
    assert_eq!(timeline(&archive).verify().unwrap().problems.len(), 1);
}

#[test]
fn files_are_read_only_with_their_own_key() {
    let (plain, encrypted) = (sample(false).store, sample(true).store);
    let other = BASE64_STANDARD.encode([1; 32]);
    for (store, keys, why) in [
        (plain, keys(true), "it is not encrypted"),
        (encrypted.clone(), keys(false), "it is encrypted;"),
        (encrypted.clone(), Keys::parse(&other).unwrap(), "with another key"),
    ] {
        let error = state(&Archive::new(store, keys), Target::Latest).unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    let rotated = format!("\u{feff}{other} # new\r\n\r\n{}\r\n", "5A".repeat(32));
    check_sample(&Archive::new(encrypted, Keys::parse(&rotated).unwrap()));
    assert!(Keys::parse("").is_err() && Keys::parse("password").is_err());
}
