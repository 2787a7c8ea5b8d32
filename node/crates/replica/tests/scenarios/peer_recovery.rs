//! Tests how a member that has lost data recovers it from its peers. The cases are power loss while
//! the corrupt files are being moved aside, members that must not recover this way, and members
//! that can recover without their peers.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Open, Sim};
use revd_mvcc::Store;
use revd_raft::{Config, Index, NodeId};
use revd_replica::checkpoint_meta::Origin;
use revd_replica::peer_recovery;
use revd_replica::recovery::force_new_cluster;
use revd_replica::{
    CheckpointMeta, Identity, Lost, Member, Members, OpenError, Opened, Retention, Settings,
    recover,
};

const DIR: &str = "data";

fn settings(founders: u64) -> Settings {
    let identity = Identity { cluster: 7, member: 1 };
    let mut log = revd_wal::Options::default();
    log.segment_bytes = 64 << 10;
    let mut store = revd_mvcc::store::StoreOptions::new(identity.owner());
    store.map_bytes = 1 << 30;
    (store.reserve_bytes, store.allows_fallback) = (1 << 20, true);
    Settings {
        identity,
        founders: (1..=founders).map(|id| Member { id, ..Member::default() }).collect(),
        raft: Config::new(NodeId(1)),
        log,
        store,
        retention: Retention::default(),
        seed: 1,
        unix_ms: None,
    }
}

fn open(disk: &Sim, founders: u64) -> Result<Opened, OpenError> {
    recover::open(Arc::new(disk.clone()), Path::new(DIR), settings(founders))
}

/// A member that was created and is not running.
fn member(founders: u64) -> Sim {
    let disk = Sim::new(1);
    drop(open(&disk, founders).unwrap());
    disk
}

fn read(disk: &Sim, path: &str) -> Option<Vec<u8>> {
    let path = Path::new(DIR).join(path);
    if !disk.exists(&path).unwrap() {
        return None;
    }
    let file = disk.open(&path, Open::read()).unwrap();
    let mut bytes = vec![0; file.len().unwrap() as usize];
    file.read_exact_at(&mut bytes, 0).unwrap();
    Some(bytes)
}

fn segment(disk: &Sim) -> String {
    disk.list(&Path::new(DIR).join("wal")).unwrap().remove(0)
}

#[test]
fn quarantine_and_the_recovery_marker_survive_power_loss_at_any_point() {
    for lost in [Lost::Log, Lost::Tree] {
        let mut is_over = false;
        for moment in 0.. {
            let disk = member(3);
            let (tree, log) = (read(&disk, "tree"), segment(&disk));
            let as_found = read(&disk, &format!("wal/{log}"));
            disk.crash_at(disk.operations() + moment);
            let done = peer_recovery::begin(&disk, Path::new(DIR), lost).map_err(OpenError::from);
            let done = done.and_then(|()| open(&disk, 3).map(drop));
            if done.is_ok() {
                disk.cut_power();
                is_over = true;
            }
            disk.recover(moment);
            let opened =
                open(&disk, 3).unwrap_or_else(|error| panic!("{lost:?} {moment}: {error}"));
            let is_marked = peer_recovery::is_under_way(&disk, Path::new(DIR)).unwrap();
            assert_eq!(opened.consensus.status().recovering, is_marked, "{lost:?} {moment}");
            assert_eq!(opened.report.is_refilled, is_marked, "{lost:?} {moment}");
            assert!(is_marked || !is_over, "{lost:?} {moment}: the marker is lost");
            if is_marked {
                let quarantined = read(&disk, &format!("damaged/{log}"));
                assert!(quarantined == as_found, "{lost:?} {moment}: the log is not kept");
                let expected = (lost == Lost::Tree).then_some(()).and(tree);
                assert!(read(&disk, "damaged/tree") == expected, "{lost:?} {moment}: the tree");
                let applied = if lost == Lost::Tree { 0 } else { 1 };
                assert_eq!(opened.machine.applied().index, Index(applied), "{lost:?} {moment}");
            }
            if is_over {
                break;
            }
        }
    }
}

#[test]
fn corruption_during_recovery_does_not_overwrite_quarantined_files() {
    let disk = member(3);
    let tree = read(&disk, "tree");
    peer_recovery::begin(&disk, Path::new(DIR), Lost::Tree).unwrap();
    drop(open(&disk, 3).unwrap());
    peer_recovery::begin(&disk, Path::new(DIR), Lost::Log).unwrap();
    peer_recovery::begin(&disk, Path::new(DIR), Lost::Tree).unwrap();
    peer_recovery::begin(&disk, Path::new(DIR), Lost::Log).unwrap();
    drop(open(&disk, 3).unwrap());
    assert!(read(&disk, "damaged/tree") == tree);
}

#[test]
fn a_corrupt_wal_is_quarantined_only_if_the_peers_form_a_quorum() {
    for founders in [1, 2, 3] {
        let disk = member(founders);
        let log = Path::new("wal").join(segment(&disk));
        // A second batch follows the bootstrap entry, so corrupting that entry does not look like a
        // torn write.
        let path = Path::new(DIR).join("wal");
        let mut options = settings(founders).log;
        options.owner = settings(founders).identity.owner();
        let (wal, _) = revd_wal::Wal::open(Arc::new(disk.clone()), &path, options).unwrap();
        wal.append(2, &[[1, 0, 0, 0, 0, 0, 0, 0, 2]]).unwrap();
        drop(wal);
        disk.damage(&Path::new(DIR).join(&log), 4_096 + 60, 1).unwrap();
        let as_found = read(&disk, log.to_str().unwrap());
        match open(&disk, founders) {
            Ok(opened) => {
                assert_eq!(founders, 3);
                assert!(opened.consensus.status().recovering);
                let damage = opened.report.damage.expect("it was found");
                assert!(damage.contains("is damaged at offset 4096"), "{damage}");
            }
            Err(error) => {
                assert!(founders < 3 && matches!(error, OpenError::Alone { .. }), "{error}");
                assert!(error.to_string().contains("is damaged at offset 4096"), "{error}");
                assert!(read(&disk, log.to_str().unwrap()) == as_found, "nothing was changed");
            }
        }
    }
}

#[test]
fn a_recovering_member_cannot_force_a_new_cluster() {
    let disk = member(3);
    peer_recovery::begin(&disk, Path::new(DIR), Lost::Log).unwrap();
    let survived = force_new_cluster::survive(
        Arc::new(disk.clone()),
        Path::new(DIR),
        &settings(3),
        &Vec::new(),
    );
    assert!(matches!(survived, Err(OpenError::Refilled)), "{survived:?}");
}

#[test]
fn with_a_corrupt_marker_all_files_are_quarantined() {
    let disk = member(3);
    let tree = read(&disk, "tree");
    peer_recovery::begin(&disk, Path::new(DIR), Lost::Log).unwrap();
    disk.damage(&Path::new(DIR).join("refill"), 0, 1).unwrap();
    let opened = open(&disk, 3).unwrap();
    assert!(opened.consensus.status().recovering);
    assert_eq!(opened.machine.applied().index, Index(0));
    assert!(read(&disk, "damaged/tree") == tree);
}

/// Replaces the tree with one in the earlier layout: its first root has the index of the bootstrap
/// entry, but no members.
fn write_legacy_tree(disk: &Sim, founders: u64) {
    let machine = open(disk, founders).unwrap().machine;
    let meta = CheckpointMeta {
        has_limits: false,
        origin: Origin::Grown,
        applied: machine.applied(),
        hash_algorithm: revd_replica::state::hash::ALGORITHM,
        state_hash: machine.state_hash().unwrap(),
        configuration: machine.configuration().clone(),
    };
    let founders: Vec<Member> = machine.members().iter().cloned().collect();
    drop(machine);
    let path = Path::new(DIR).join("tree");
    disk.remove(&path).unwrap();
    let mut options = settings(1).store;
    options.owner = settings(1).identity.owner();
    let disk = Arc::new(disk.clone());
    let mut store = Store::create(disk, &path, options, &meta.encode()).unwrap();
    let mut members = Members::default();
    founders.into_iter().for_each(|founder| members.put(&mut store, founder).unwrap());
    store.publish();
    let checkpoint = store.checkpoint(&meta.encode()).unwrap().expect("there are members");
    store.finish_checkpoint(checkpoint.write().unwrap());
}

#[test]
fn a_new_member_with_a_corrupt_newest_root_keeps_its_state() {
    for (founders, is_old) in [(1, false), (1, true), (3, false), (3, true)] {
        let disk = member(founders);
        if is_old {
            write_legacy_tree(&disk, founders);
        }
        let state = |opened: &Opened| {
            let machine = &opened.machine;
            let members: Vec<Member> = machine.members().iter().cloned().collect();
            let configuration = opened.consensus.configuration().clone();
            assert_eq!(&configuration, machine.configuration());
            (machine.applied(), machine.state_hash(), members, configuration)
        };
        let whole = state(&open(&disk, founders).unwrap());
        assert_eq!(whole.2.len() as u64, founders);
        for slot in [1, 2] {
            let disk = disk.fork();
            disk.damage(&Path::new(DIR).join("tree"), slot * 4_096 + 8, 1).unwrap();
            let opened = open(&disk, founders).unwrap();
            assert!(opened.report.fell_back, "root slot {slot}");
            assert_eq!(state(&opened), whole, "root slot {slot}, old: {is_old}");
        }
    }
}

/// This member has joined the cluster and has not applied any entry.
#[test]
fn a_member_that_has_just_joined_can_lose_its_log() {
    let disk = member(0);
    let path = Path::new(DIR).join("wal");
    let mut options = settings(0).log;
    options.owner = settings(0).identity.owner();
    let (wal, _) = revd_wal::Wal::open(Arc::new(disk.clone()), &path, options).unwrap();
    for index in 1..=2 {
        wal.append(index, &[[1, 0, 0, 0, 0, 0, 0, 0, 2]]).unwrap();
    }
    drop(wal);
    disk.damage(&path.join(segment(&disk)), 4_096 + 60, 1).unwrap();
    let opened = open(&disk, 0).unwrap();
    assert!(opened.report.damage.is_some() && opened.consensus.status().recovering);
}
