//! The log of a real member of etcd 3.4.23, beside a database that has nothing of it yet. The
//! member has founded its cluster, granted a lease, and put a key.

mod forged;
mod histories;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_bolt::Layout;
use revd_disk::{Access, Disk, Open, Sim};
use revd_etcd::{Directory, Error, Taken, has_gone_on, take_over};
use revd_raft::{HardState, NodeId, Term};
use revd_replica::vote::VoteFile;
use revd_replica::{Command, entry};

const LOG: &[u8] = include_bytes!("../../data/etcd-3.4.23.wal");
const MEMBER: u64 = 0x3da2_ec0b_052d_e773;

/// Where an entry's data begins in a record of revd's log.
const DATA: usize = 9;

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

fn taken(log: &[u8]) -> Result<(Arc<dyn Disk>, Taken), Error> {
    let (disk, from) = member(log);
    let taken = take_over(&disk, &from, Path::new("d"), &mut |_| ())?;
    Ok((disk, taken))
}

#[test]
fn entries_behind_the_database_become_entries_of_ours() {
    let (disk, taken) = taken(LOG).unwrap();
    assert_eq!((taken.identity.member, taken.applied, taken.last), (MEMBER, 1, 6));
    let vote = VoteFile::open(&*disk, Path::new("d")).unwrap();
    assert_eq!(vote.state(), HardState { term: Term(2), vote: Some(NodeId(MEMBER)) });

    let mut options = revd_wal::Options::default();
    options.owner = taken.identity.owner();
    let (log, _) = revd_wal::Wal::open(disk, Path::new("d/wal"), options).unwrap();
    assert_eq!(log.bounds(), (2, 6), "the first entry has brought the member, who is in the tree");
    let commands = log.read(2, 6, usize::MAX).unwrap().into_iter().map(|record| {
        assert_eq!(record[..8], 2_u64.to_le_bytes(), "the term");
        entry::decode(&record[DATA..].to_vec().into()).unwrap().command
    });
    let commands: Vec<Command> = commands.collect();
    let [begun, attributes, version, grant, put] = &commands[..] else { panic!("{commands:?}") };
    for nothing in [begun, version] {
        assert!(
            matches!(nothing, Command::LeaseCheckpoint { remaining, .. } if remaining.is_empty())
        );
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
fn a_log_that_a_crash_has_cut_goes_as_far_as_it_can() {
    let mut lasts = Vec::new();
    for len in (0..LOG.len()).rev().step_by(revd_sim::sample(7) as usize).rev() {
        match taken(&LOG[..len]) {
            Ok((_, taken)) => lasts.push(taken.last),
            // Nobody knows yet who the member is, or there is no member.
            Err(error) => assert!(lasts.is_empty(), "{len}: {error}"),
        }
    }
    assert!(lasts.is_sorted());
    lasts.dedup();
    assert_eq!(lasts, [1, 2, 3, 4, 5, 6]);
}

#[test]
fn damage_is_an_error_or_harmless() {
    let mut random = 1_u64;
    let mut errors = 0;
    for _ in 0..500 {
        random =
            random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let mut log = LOG.to_vec();
        log[(random >> 33) as usize % LOG.len()] ^= 1 << (random >> 60 & 7);
        errors += u32::from(taken(&log).is_err());
    }
    assert!(errors > 250, "most damage is found: {errors}");
}

#[test]
fn etcd_is_heard_when_it_writes_again() {
    let (disk, from) = member(LOG);
    take_over(&disk, &from, Path::new("d"), &mut |_| ()).unwrap();
    assert!(!has_gone_on(&disk, &from, Path::new("d")).unwrap());
    // The log without its last entry stands for one that differs.
    write(&disk, &log_path(), &LOG[..0x288]);
    assert!(has_gone_on(&disk, &from, Path::new("d")).unwrap());
}
