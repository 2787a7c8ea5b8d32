//! The rules that the simulation of deployments does not reach: static clusters, duplicate
//! processes, earlier releases, and the file.

use std::path::Path;

use revd_disk::{Sim, replace_file};

use super::*;
use crate::Now;

const SECOND: u64 = 1_000_000_000;

fn urls(hosts: &str) -> Vec<String> {
    hosts.split_whitespace().map(|host| format!("http://{host}:1")).collect()
}

/// Starts the first member of a static cluster whose member list has `a`, `b` and `c`.
fn start(stored: Option<&Record>, hosts: &str, term: u64) -> (Record, Admission) {
    let placement = Placement::new(false, urls(hosts), urls(hosts)[..1].to_vec());
    let listed = Addresses::of(&urls("a b c"));
    let opening = Opening { term, listed, random: 100 + term, ..Opening::default() };
    let record = Record::open(stored.cloned(), &placement, &opening);
    let mut admission = Admission::new(term, placement);
    admission.open(1, record.clone(), Some(record.clone()));
    admission.set_members(&[(1, urls("a")), (2, urls("b")), (3, urls("c"))], [4]);
    (record, admission)
}

#[test]
fn a_moved_directory_is_a_new_incarnation_unless_it_returns_before_an_election() {
    let (home, original) = start(None, "a b c", 5);
    let (moved, copy) = start(Some(&home), "x y z", 5);
    assert_eq!([&home, &moved].map(|it| it.incarnations().own), [0, 105]);
    assert_eq!(copy.routes(2, &urls("b")), urls("y z"));
    assert_eq!(original.check_deployment(&copy.claim()), Err(Rejection::OtherDeployment));
    let incarnation = |hosts, term| start(Some(&moved), hosts, term).0.incarnations().own;
    assert_eq!([incarnation("a b c", 5), incarnation("x y z", 6)], [0, 105]);
    assert_eq!(start(Some(&home), "x b z", 5).0.incarnations().own, 0);
}

#[test]
fn a_moved_member_that_another_copy_of_the_cluster_has_added_is_rejected() {
    let (_, mut own) = start(None, "a b c", 5);
    let rejects = |own: &Admission, id, found| own.incarnations().rejects(id, Some(found));
    assert!(!rejects(&own, 9, 77), "its member list may be incomplete");
    own.maintain(5, 5);
    assert!(rejects(&own, 9, 77));
    for (id, incarnation) in [(9, 0), (2, 77), (4, 77)] {
        assert!(!rejects(&own, id, incarnation), "{id} has joined, is listed or was removed");
    }
}

#[test]
fn flags_that_were_outdated_before_the_upgrade_are_no_move() {
    let (record, _) = start(None, "x y z", 5);
    let (record, admission) = start(Some(&record), "x y z", 6);
    assert_eq!(record.incarnations().own, 0);
    assert_eq!(admission.routes(2, &urls("b")), urls("b y z"));
}

#[test]
fn the_file_keeps_the_format_of_the_earlier_release() {
    let (disk, dir) = (Sim::new(1), Path::new(""));
    let earlier = "0000000000000000 00000000000000aa\n0000000000000002 00000000000000bb\n";
    replace_file(&disk, Path::new(FILE_NAME), earlier.as_bytes()).unwrap();
    let (home, _) = start(Record::load(&disk, dir).unwrap().as_ref(), "a b c", 5);
    assert_eq!((home.incarnations().own, home.incarnations().rejects(2, Some(1))), (0xaa, true));
    for record in [start(Some(&home), "x y z", 5).0, home] {
        record.store(&disk, dir).unwrap();
        disk.crash(1);
        assert_eq!(Record::load(&disk, dir).unwrap(), Some(record));
    }
    let mut text = vec![0; earlier.len()];
    let file = revd_disk::Disk::open(&disk, Path::new(FILE_NAME), revd_disk::Open::read());
    file.unwrap().read_exact_at(&mut text, 0).unwrap();
    assert_eq!(text, earlier.as_bytes());
}

#[test]
fn a_second_process_is_admitted_only_once_the_first_is_gone_or_silent() {
    let [first, second] = [7, 8].map(|process| start(None, "a b c", process).1.claim());
    let (first, second) = (Peer::Claims(&first, false), Peer::Claims(&second, false));
    let (_, mut own) = start(None, "a b c", 1);
    assert_eq!(own.admit(first, false, Now(0)), Ok(false));
    own.check(first, Now(3 * SECOND)).unwrap();
    assert_eq!(own.admit(second, true, Now(7 * SECOND)), Err(Rejection::Duplicate));
    assert_eq!(own.clone().admit(second, false, Now(7 * SECOND)), Ok(false));
    assert_eq!(own.admit(second, true, Now(8 * SECOND)), Ok(true));
    assert_eq!(own.admit(first, true, Now(9 * SECOND)), Err(Rejection::Duplicate));
}

#[test]
fn with_one_dns_name_a_peer_is_dialled_only_where_it_was_found() {
    let mut own = Admission::new(1, Placement::new(true, urls("db"), urls("10.0.1.1")));
    let (original, peer) = (urls("10.0.0.2"), urls("10.0.1.2"));
    assert!(own.routes(2, &original).is_empty());
    let claim = Claim { member: 2, ..own.claim() };
    own.found(&peer[0], Some(claim)).unwrap();
    assert_eq!(own.routes(2, &original), peer);
}

#[test]
fn a_history_begins_again_with_a_move_a_generation_or_a_secret() {
    let (record, mut own) = start(None, "a b c", 5);
    assert_eq!(
        [own.history_start(0, 10), own.history_start(1, 20), own.history_start(1, 30)],
        [0, 20, 20]
    );
    own.set_secret_check(1);
    assert_eq!(own.history_start(1, 40), 40);
    assert_eq!(start(Some(&record), "x y z", 5).1.history_start(0, 50), 50);
}

#[test]
fn a_moved_directory_returns_only_if_a_former_peer_dials_it_before_an_election() {
    let (home, original) = start(None, "a b c", 5);
    let (_, mut moved) = start(Some(&home), "x", 5);
    assert!(!moved.on_dialled(&start(Some(&home), "y x z", 5).1.claim()), "another copy");
    let mut elected = moved.clone();
    elected.maintain(6, 5);
    assert!(!elected.on_dialled(&original.claim()));
    assert_eq!([&moved, &elected].map(|it| it.claim().incarnation), [Some(105); 2]);

    assert!(moved.on_dialled(&original.claim()), "a crash would undo it");
    let record = moved.maintain(5, 5).unwrap().clone();
    moved.on_stored(record.clone());
    assert!(!moved.on_dialled(&original.claim()));
    assert_eq!(start(Some(&record), "x", 6).1.claim().incarnation, Some(0));
}
