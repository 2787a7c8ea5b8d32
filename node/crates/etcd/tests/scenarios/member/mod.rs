//! Tests importing a real etcd 3.4.23 WAL together with a database to which no entry has been
//! applied. The WAL comes from a member that bootstrapped its cluster, granted a lease, and put a
//! key.

mod forged;
mod histories;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_bolt::Layout;
use revd_disk::{Access, Disk, Open, Sim};
use revd_etcd::{Directory, Error, ImportReport, has_changed_since_import, import};
use revd_raft::{HardState, NodeId, Term};
use revd_replica::Command;
use revd_replica::raft_log::vote::VoteFile;

const WAL: &[u8] = include_bytes!("../../data/etcd-3.4.23.wal");
const MEMBER: u64 = 0x3da2_ec0b_052d_e773;

/// The offset of an entry's data in a record of revd's WAL.
const DATA_OFFSET: usize = 9;

fn empty_database() -> Vec<u8> {
    let mut layout = Layout::new();
    [b"key".as_slice(), b"meta"].into_iter().for_each(|name| layout.bucket(name));
    let mut writer = layout.finish();
    [b"key".as_slice(), b"meta"].into_iter().for_each(|name| writer.bucket(name));
    writer.finish();
    writer.take()
}

fn write(disk: &Arc<dyn Disk>, path: &Path, bytes: &[u8]) {
    disk.create_dir(path.parent().unwrap()).unwrap();
    let file = disk.open(path, Open::either(Access::Buffered)).unwrap();
    file.truncate(0).unwrap();
    file.write_at(bytes, 0).unwrap();
}

fn log_path() -> PathBuf {
    Path::new("d/member/wal/0000000000000000-0000000000000000.wal").to_owned()
}

fn member(log: &[u8]) -> (Arc<dyn Disk>, Directory) {
    let disk: Arc<dyn Disk> = Arc::new(Sim::new(1));
    write(&disk, Path::new("d/member/snap/db"), &empty_database());
    write(&disk, &log_path(), log);
    (disk, Directory::new(Path::new("d"), None))
}

fn import_wal(log: &[u8]) -> Result<(Arc<dyn Disk>, ImportReport), Error> {
    let (disk, from) = member(log);
    let report = import(&disk, &from, Path::new("d"), &mut |_| ())?;
    Ok((disk, report))
}

#[test]
fn wal_entries_after_the_database_are_translated() {
    let (disk, report) = import_wal(WAL).unwrap();
    assert_eq!((report.identity.member, report.applied, report.last), (MEMBER, 1, 6));
    let vote = VoteFile::open(&*disk, Path::new("d")).unwrap();
    assert_eq!(vote.state(), HardState { term: Term(2), vote: Some(NodeId(MEMBER)) });

    let mut options = revd_wal::Options::default();
    options.owner = report.identity.owner();
    let (log, _) = revd_wal::Wal::open(disk, Path::new("d/wal"), options).unwrap();
    assert_eq!(log.bounds(), (2, 6), "entry 1 adds the member, and is already in the tree");
    let commands = log.read(2, 6, usize::MAX).unwrap().into_iter().map(|record| {
        assert_eq!(record[..8], 2_u64.to_le_bytes(), "the term");
        revd_replica::DecodedEntry::decode(&record[DATA_OFFSET..].to_vec().into()).unwrap().command
    });
    let commands: Vec<Command> = commands.collect();
    let [begun, attributes, version, grant, put] = &commands[..] else { panic!("{commands:?}") };
    for noop in [begun, version] {
        assert!(matches!(noop, Command::Noop));
    }
    assert!(
        matches!(attributes, Command::Attributes { member: MEMBER, name, .. } if name == "m1"),
        "{attributes:?}"
    );
    assert_eq!(*grant, Command::LeaseGrant { id: 0x1234, ttl: 600 });
    let Command::Put(put) = put else { panic!("{put:?}") };
    assert_eq!((&put.key[..], &put.value[..], put.lease), (&b"hello"[..], &b"world"[..], 0x1234));
}

#[test]
fn a_truncated_wal_is_imported_up_to_its_last_complete_entry() {
    let mut lasts = Vec::new();
    for len in (0..WAL.len()).rev().step_by(revd_sim::sample(7) as usize).rev() {
        match import_wal(&WAL[..len]) {
            Ok((_, report)) => lasts.push(report.last),
            // The WAL ends before its metadata, or before the entry that adds the member.
            Err(error) => assert!(lasts.is_empty(), "{len}: {error}"),
        }
    }
    assert!(lasts.is_sorted());
    lasts.dedup();
    assert_eq!(lasts, [1, 2, 3, 4, 5, 6]);
}

#[test]
fn corruption_is_an_error_or_harmless() {
    let mut random = 1_u64;
    let mut errors = 0;
    for _ in 0..500 {
        random =
            random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let mut log = WAL.to_vec();
        log[(random >> 33) as usize % WAL.len()] ^= 1 << (random >> 60 & 7);
        errors += u32::from(import_wal(&log).is_err());
    }
    assert!(errors > 250, "most corruption is detected: {errors}");
}

#[test]
fn a_write_by_etcd_after_the_import_is_detected() {
    let (disk, from) = member(WAL);
    import(&disk, &from, Path::new("d"), &mut |_| ()).unwrap();
    assert!(!has_changed_since_import(&disk, &from, Path::new("d")).unwrap());
    // Dropping the last entry simulates a WAL that has changed.
    write(&disk, &log_path(), &WAL[..0x288]);
    assert!(has_changed_since_import(&disk, &from, Path::new("d")).unwrap());
}
