//! Tests the import with hand-built etcd files that have valid checksums and unusual contents. The
//! fuzz targets `bbolt` and `etcd_wal` also test such files.

use prost::Message;
use prost::encoding::{bytes, uint64};
use revd_api::authpb;
use revd_api::etcdserverpb::AlarmMember;
use revd_etcd::{NewCluster, restore};
use revd_mvcc::store::ExportError;
use revd_replica::{Backup, Beginning, Identity, Member, NewMember, Settings, auth, recover};

use super::*;

const IDENTITY: Identity = Identity { cluster: 1, member: 1 };

/// A bbolt file with one bucket.
fn database(bucket: &str, records: &[(Vec<u8>, Vec<u8>)]) -> Vec<u8> {
    let mut layout = Layout::new();
    layout.bucket(bucket.as_bytes());
    records.iter().for_each(|(key, value)| layout.record(key, value.len()));
    let mut writer = layout.finish();
    writer.bucket(bucket.as_bytes());
    records.iter().for_each(|(key, value)| writer.record(key, value));
    writer.finish();
    writer.take()
}

fn founders() -> Vec<Member> {
    vec![Member { id: 1, ..Member::default() }]
}

fn restored(snapshot: &[u8]) -> Result<Arc<dyn Disk>, Error> {
    let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(Sim::new(1)), Path::new("d/snapshot"));
    write(&disk, path, snapshot);
    let cluster =
        NewCluster { identity: IDENTITY, founders: founders(), bump: None, skip_hash_check: false };
    restore(&disk, path, Path::new("d"), cluster, &mut |_| ()).map(|()| disk)
}

pub(super) fn open(disk: Arc<dyn Disk>) -> recover::Opened {
    let settings = Settings {
        identity: IDENTITY,
        founders: founders(),
        raft: revd_raft::Config::new(NodeId(1)),
        log: revd_wal::Options::default(),
        store: revd_mvcc::store::StoreOptions::new(IDENTITY.owner()),
        retention: revd_replica::Retention::default(),
        seed: 1,
        unix_ms: None,
    };
    recover::open(disk, Path::new("d"), settings).unwrap()
}

fn backup(disk: Arc<dyn Disk>) -> Result<Backup, ExportError> {
    open(disk).machine.backup().unwrap().unwrap().measure()
}

#[test]
fn a_backup_has_the_alarms_of_members_whose_ids_sort_differently_as_varints() {
    let alarm = |member_id| (AlarmMember { member_id, alarm: 2 }.encode_to_vec(), Vec::new());
    let alarms = [alarm(0x100), alarm(0xff), alarm(0)];
    let mut backup = backup(restored(&database("alarm", &alarms)).unwrap()).unwrap();
    let file = std::iter::from_fn(|| backup.next_chunk(1 << 20).unwrap()).flatten();
    let disk: Arc<dyn Disk> = Arc::new(Sim::new(1));
    write(&disk, Path::new("d/backup"), &file.collect::<Vec<u8>>());
    let file = disk.open(Path::new("d/backup"), Open::read()).unwrap();
    let bucket = revd_bolt::Database::open(file).unwrap().bucket(b"alarm").unwrap().unwrap();
    let keys: Vec<_> = bucket.records().map(|record| record.unwrap().key.to_vec()).collect();
    assert_eq!(keys, alarms.map(|(key, _)| key));
}

/// The hashes are those of etcd 3.7.4 after these puts and restores.
#[test]
fn the_hash_of_an_etcd_that_was_restored_with_a_revision_bump_can_be_computed() {
    let history = [(2, "a1"), (3, "b2"), (1003, ""), (1004, "c3"), (2004, ""), (2005, "d4")];
    let records = history.map(|(revision, text): (u64, &str)| {
        let kv = text.split_at_checked(1).map(|(key, value)| {
            let numbers =
                [number_field(2, revision), number_field(3, revision), number_field(4, 1)];
            [bytes_field(1, key), numbers.concat(), bytes_field(5, value)].concat()
        });
        ([&revision.to_be_bytes()[..], b"_", &[0; 8]].concat(), kv.unwrap_or_default())
    });
    let cases = [(3, 1003, 1_741_734_215), (4, 1003, 3_314_200_544), (6, 2004, 3_206_720_318)];
    for (count, bumped, hash) in cases {
        let view = open(restored(&database("key", &records[..count])).unwrap()).machine.view();
        let hashed = view.hash_kv_after_bump(0, bumped).unwrap();
        assert_eq!((hashed.hash, hashed.compact_revision), (hash, bumped as i64));
    }
}

#[test]
fn a_user_or_role_that_is_stored_under_another_name_is_rejected() {
    for bucket in ["authUsers", "authRoles"] {
        let named = |name| database(bucket, &[("a".into(), bytes_field(1, name))]);
        assert!(restored(&named("a")).is_ok());
        for name in ["", "b"] {
            let error = restored(&named(name)).unwrap_err().to_string();
            assert!(error.contains("its name is empty or differs from its key"), "{error}");
        }
    }
}

#[test]
fn the_backup_of_a_user_without_a_name_is_an_error() {
    let disk: Arc<dyn Disk> = Arc::new(Sim::new(1));
    disk.create_dir(Path::new("d")).unwrap();
    let accounts = auth::Accounts { users: vec![authpb::User::default()], ..Default::default() };
    let beginning = Beginning {
        applied: revd_raft::Position::new(revd_raft::Index(1), Term(1)),
        members: founders(),
        accounts: Some(accounts),
        ..Beginning::default()
    };
    let member = NewMember::begin(Arc::clone(&disk), Path::new("d"), IDENTITY).unwrap();
    member.log(beginning).unwrap().finish(HardState::default()).unwrap();
    let error = backup(disk).unwrap_err().to_string();
    assert!(error.contains("authUsers is empty or too long"), "{error}");
}

pub(super) fn bytes_field(number: u32, value: impl AsRef<[u8]>) -> Vec<u8> {
    let mut field = Vec::new();
    bytes::encode(number, &value.as_ref().to_vec(), &mut field);
    field
}

pub(super) fn number_field(number: u32, value: u64) -> Vec<u8> {
    let mut field = Vec::new();
    uint64::encode(number, &value, &mut field);
    field
}

/// Builds a WAL in which entry 1 adds the first member, followed by `entries`: index, term and
/// data.
fn wal(entries: &[(u64, u64, &[u8])]) -> Vec<u8> {
    let entry = |kind, index, term, data: &[u8]| {
        let numbers = [number_field(1, kind), number_field(2, term), number_field(3, index)];
        (2, [numbers.concat(), bytes_field(4, data)].concat())
    };
    let metadata = (1, [number_field(1, 1), number_field(2, 1)].concat());
    let entries = entries.iter().map(|&(index, term, data)| entry(0, index, term, data));
    let (mut file, mut crc) = (Vec::new(), 0);
    for (kind, data) in [metadata, entry(1, 1, 1, &number_field(3, 1))].into_iter().chain(entries) {
        crc = crc32c::crc32c_append(crc, &data);
        let record = [number_field(1, kind), number_field(2, crc.into()), bytes_field(3, data)];
        let record = record.concat();
        file.extend((record.len() as u64).to_le_bytes());
        file.extend(record);
    }
    file
}

fn rejection(entries: &[(u64, u64, &[u8])]) -> String {
    import_wal(&wal(entries)).map(|(_, report)| report).unwrap_err().to_string()
}

#[test]
fn entries_that_raft_cannot_have_written_are_rejected() {
    let replaced = wal(&[(2, 1, b""), (3, 3, b""), (3, 2, b""), (4, 2, b"")]);
    assert_eq!(import_wal(&replaced).unwrap().1.last, 4, "a later leader may send an older entry");
    let error = rejection(&[(2, 1, b""), (3, 2, b""), (4, 1, b""), (3, 1, b"")]);
    assert!(error.contains("entry 4") && error.contains("lower term"), "{error}");
    let error = rejection(&[(2, 1, b""), (3, 2, b""), (2, 2, b""), (3, 2, b"")]);
    assert!(error.contains("entry 3") && error.contains("was replaced"), "{error}");
    assert!(error.contains("d/member/wal"), "{error}");
}

#[test]
fn numbers_that_would_overflow_are_rejected() {
    for entry in [(u64::MAX, 1, &b""[..]), (0, 1, b""), (2, u64::MAX, b"")] {
        let error = rejection(&[entry]);
        assert!(error.contains("out of range"), "{error}");
    }
    for key in ["consistent_index", "term"] {
        let (disk, from) = member(WAL);
        let database = database("meta", &[(key.into(), vec![0xff; 8])]);
        write(&disk, Path::new("d/member/snap/db"), &database);
        let error = import(&disk, &from, Path::new("d"), &mut |_| ()).unwrap_err().to_string();
        assert!(error.contains("out of range"), "{error}");
    }
}

#[test]
fn a_user_name_that_does_not_fit_into_an_entry_is_rejected() {
    let put = |length| {
        let header = bytes_field(100, bytes_field(2, "u".repeat(length)));
        [header, bytes_field(4, bytes_field(1, "key"))].concat()
    };
    assert!(import_wal(&wal(&[(2, 1, &put(65_535))])).is_ok());
    let error = rejection(&[(2, 1, &put(65_536))]);
    assert!(error.contains("user name has 65536 bytes"), "{error}");
}

#[test]
fn a_corrupt_native_snapshot_is_named_in_the_error() {
    for snapshot in [&b"revdsnap"[..], &[&b"revdsnap"[..], &[7; 200]].concat()] {
        let error = restored(snapshot).map(drop).unwrap_err();
        assert!(error.to_string().starts_with("cannot read snapshot d/snapshot: "), "{error}");
    }
}

#[test]
fn a_cancelled_restore_of_a_native_snapshot_does_not_report_corruption() {
    let (disk, path): (Arc<dyn Disk>, _) = (Arc::new(Sim::new(1)), Path::new("d/snapshot"));
    write(&disk, path, b"revdsnap");
    let cluster =
        NewCluster { identity: IDENTITY, founders: founders(), bump: None, skip_hash_check: false };
    let handle = revd_etcd::RestoreHandle::default();
    handle.cancel();
    let done = revd_etcd::restore_with(&disk, path, Path::new("d"), cluster, &mut |_| (), &handle);
    assert!(matches!(done, Err(Error::Cancelled)), "{done:?}");
}
