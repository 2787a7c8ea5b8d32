//! Tests importing the unusual WALs that etcd leaves after rare events and badly timed crashes.
//! Ordinary WALs are covered by the `migration` system tests, which run real etcd processes.

use prost::Message;
use revd_api::etcdserverpb as pb;
use revd_replica::Membership;
use serde_json::json;

use super::forged::{bytes_field, number_field, open};
use super::*;

const ADD: u64 = 0;
const REMOVE: u64 = 1;
const UPDATE: u64 = 2;
const ADD_LEARNER: u64 = 3;

/// The files of member 1.
struct Files {
    disk: Arc<dyn Disk>,
    wal: Vec<u8>,
    crc: u32,
    /// The position of the next entry.
    index: u64,
    term: u64,
    max_learners: u32,
}

impl Files {
    /// A cluster of members 1 to `size`, which has elected a leader. Its next entry is `size + 2`.
    fn new(size: u64) -> Self {
        let (disk, wal) = (Arc::new(Sim::new(1)), Vec::new());
        let mut files = Self { disk, wal, crc: 0, index: 1, term: 1, max_learners: 1 };
        files.record(1, &[number_field(1, 1), number_field(2, 1)].concat());
        files.record(5, &[]).database("db", 0);
        (1..=size).for_each(|id| _ = files.change(ADD, id, id));
        files.commit(size).at(size + 1, 2).entry(0, &[]);
        files
    }

    fn record(&mut self, kind: u64, data: &[u8]) -> &mut Self {
        self.crc = crc32c::crc32c_append(self.crc, data);
        let fields = [number_field(1, kind), number_field(2, self.crc.into())].concat();
        let record = [fields, bytes_field(3, data)].concat();
        self.wal.extend((record.len() as u64).to_le_bytes());
        self.wal.extend(record);
        self
    }

    fn at(&mut self, index: u64, term: u64) -> &mut Self {
        (self.index, self.term) = (index, term);
        self
    }

    fn entry(&mut self, kind: u64, data: &[u8]) -> &mut Self {
        let fields = [number_field(1, kind), number_field(2, self.term)].concat();
        let entry = [fields, number_field(3, self.index), bytes_field(4, data)].concat();
        self.index += 1;
        self.record(2, &entry)
    }

    fn put(&mut self, key: &str) -> &mut Self {
        self.entry(0, &bytes_field(4, bytes_field(1, key)))
    }

    fn change(&mut self, kind: u64, id: u64, port: u64) -> &mut Self {
        let url = format!("http://127.0.0.1:{port}");
        let member = json!({"id": id, "peerURLs": [url], "isLearner": kind == ADD_LEARNER});
        let context = bytes_field(4, member.to_string());
        self.entry(1, &[number_field(2, kind), number_field(3, id), context].concat())
    }

    fn version(&mut self, version: &str) -> &mut Self {
        self.entry(0, &bytes_field(1300, bytes_field(1, version)))
    }

    fn commit(&mut self, index: u64) -> &mut Self {
        self.record(3, &[number_field(1, self.term), number_field(3, index)].concat())
    }

    /// A snapshot record, and its file with members 1 to 3.
    fn snapshot(&mut self, index: u64, term: u64) -> &mut Self {
        let members = json!({"Children": {"1": {}, "2": {}, "3": {}}});
        let store = json!({"Root": {"Children": {"0": {"Children": {"members": members}}}}});
        let data = bytes_field(1, store.to_string());
        let file = [number_field(1, crc32c::crc32c(&data).into()), bytes_field(2, data)].concat();
        self.file(&format!("{term:016x}-{index:016x}.snap"), &file);
        self.record(5, &[number_field(1, index), number_field(2, term)].concat())
    }

    fn database(&mut self, name: &str, index: u64) -> &mut Self {
        let mut layout = Layout::new();
        layout.bucket(b"meta");
        layout.record(b"consistent_index", 8);
        let mut writer = layout.finish();
        writer.bucket(b"meta");
        writer.record(b"consistent_index", &index.to_be_bytes());
        writer.finish();
        self.file(name, &writer.take())
    }

    fn file(&mut self, name: &str, bytes: &[u8]) -> &mut Self {
        write(&self.disk, &Path::new("d/member/snap").join(name), bytes);
        self
    }

    fn try_import(&self) -> Result<ImportReport, Error> {
        write(&self.disk, &log_path(), &self.wal);
        let from = Directory::new(Path::new("d"), None).with_max_learners(self.max_learners);
        let report = import(&self.disk, &from, Path::new("d"), &mut |_| ())?;
        assert!(!has_changed_since_import(&self.disk, &from, Path::new("d"))?);
        Ok(report)
    }

    fn import(&self) -> ImportedMember {
        let report = self.try_import().unwrap();
        let member = open(Arc::clone(&self.disk));
        let applied = member.machine.applied();
        assert_eq!((applied.index.0, member.report.last.0), (report.applied, report.last));
        let records = member.consensus.log().wal().replay(applied.index.0 + 1).unwrap();
        let decode = |record: &[u8]| {
            revd_replica::DecodedEntry::decode(&record[DATA_OFFSET..].to_vec().into()).unwrap()
        };
        ImportedMember {
            applied: (applied.index.0, applied.term.0),
            members: member.machine.members().iter().cloned().collect(),
            revision: member.machine.view().revision().0,
            commands: records.map(|record| decode(&record.unwrap().1).command).collect(),
        }
    }
}

/// A member before its first election.
struct ImportedMember {
    /// Index and term.
    applied: (u64, u64),
    members: Vec<revd_replica::Member>,
    revision: i64,
    /// The entries that are not applied yet.
    commands: Vec<Command>,
}

impl ImportedMember {
    fn ids(&self) -> Vec<u64> {
        self.members.iter().map(|member| member.id).collect()
    }

    /// The keys of the puts among the commands.
    fn puts(&self) -> String {
        let keys = self.commands.iter().filter_map(|command| match command {
            Command::Put(put) => Some(put.key.escape_ascii().to_string()),
            _ => None,
        });
        keys.collect::<Vec<_>>().join(" ")
    }
}

#[test]
fn the_log_continues_after_a_snapshot_from_the_leader() {
    // The member may be killed before it replaces its database.
    for name in ["db", "0000000000000064.snap.db"] {
        let mut files = Files::new(3);
        files.put("old").snapshot(100, 3).at(101, 3).put("new").commit(100).database(name, 100);
        let member = files.import();
        assert_eq!((member.applied, &*member.puts()), ((100, 3), "new"));
        assert_eq!(member.ids(), [1, 2, 3]);
    }
}

#[test]
fn a_snapshot_from_the_leader_replaces_a_longer_conflicting_log() {
    // The conflicting entries may have a higher term than the snapshot.
    for (stale_term, puts) in [(2, ""), (2, "new"), (4, ""), (4, "new")] {
        let mut files = Files::new(3);
        files.at(5, stale_term).put("a").put("b").change(REMOVE, 2, 0).put("c");
        files.snapshot(6, 3).at(7, 5).database("db", 6);
        if !puts.is_empty() {
            files.put(puts);
        }
        let member = files.commit(6).import();
        assert_eq!((member.applied, &*member.puts()), ((6, 3), puts));
        assert_eq!(member.commands.len(), usize::from(!puts.is_empty()));
    }
}

#[test]
fn a_snapshot_from_the_leader_is_ignored_if_the_member_crashed_before_committing_it() {
    let mut files = Files::new(3);
    assert_eq!(files.put("a").snapshot(100, 3).import().puts(), "a");
    let mut files = Files::new(3);
    assert_eq!(files.put("a").snapshot(100, 3).put("b").commit(6).import().puts(), "a b");
}

#[test]
fn a_gap_that_the_database_does_not_cover_is_an_error() {
    let mut files = Files::new(3);
    let error = files.at(100, 2).put("a").try_import().unwrap_err();
    assert!(matches!(error, Error::Gap { found: 99, .. }), "{error}");
    let mut files = Files::new(3);
    let error = files.snapshot(100, 2).commit(100).try_import().unwrap_err();
    assert!(matches!(error, Error::Gap { found: 100, .. }), "{error}");
}

#[test]
fn the_survivor_of_a_forced_new_cluster_needs_no_vote_of_a_removed_member() {
    let mut files = Files::new(3);
    files.put("committed").commit(5).put("dropped").at(7, 3).put("dropped").put("dropped");
    // The removals replace the uncommitted entries, and have the term of the last ones.
    files.at(6, 3).change(REMOVE, 2, 0).change(REMOVE, 3, 0);
    let member = files.at(8, 4).commit(7).put("new").import();
    assert_eq!((member.ids(), member.revision, &*member.puts()), (vec![1], 2, "new"));
}

#[test]
fn a_membership_change_that_may_be_uncommitted_is_left_to_consensus() {
    let member = Files::new(3).commit(4).change(REMOVE, 3, 0).import();
    assert_eq!(member.ids(), [1, 2, 3]);
    assert_eq!(member.commands.last(), Some(&Command::Membership(Membership::Remove(3))));
}

#[test]
fn membership_changes_that_etcd_rejected_have_no_effect() {
    let cases = [("3.5.0", 1, 2), ("3.5.0", 2, 2), ("3.6.0", 1, 2), ("3.6.0", 2, 3)];
    for (version, max_learners, last_member) in cases {
        // The database ends before the changes, between them or after them.
        for applied in 0..=7 {
            let mut files = Files::new(1);
            files.max_learners = max_learners;
            files.version(version).change(ADD_LEARNER, 2, 2).change(ADD_LEARNER, 3, 3);
            files.change(ADD_LEARNER, 4, 4).change(UPDATE, 2, 1).commit(7);
            let member = files.database("db", applied).import();
            assert_eq!(member.ids(), Vec::from_iter(1..=last_member), "{version}, {applied}");
            assert_eq!(member.members[1].peer_urls, ["http://127.0.0.1:2"]);
        }
    }
}

#[test]
fn a_txn_has_no_ranges_where_the_other_members_of_etcd_skipped_them() {
    use pb::request_op::Request::{RequestPut, RequestRange};
    let range = pb::RangeRequest { key: "a".into(), revision: 1_000, ..Default::default() };
    let put = pb::PutRequest { key: "a".into(), ..Default::default() };
    let ops = [RequestRange(range), RequestPut(put)].map(|op| pb::RequestOp { request: Some(op) });
    let txn = pb::TxnRequest { success: ops.to_vec(), ..Default::default() };
    for (version, size, is_put) in [("3.6.0", 3, true), ("3.7.0", 3, false), ("3.6.0", 1, false)] {
        let mut files = Files::new(size);
        files.version(version).entry(0, &bytes_field(6, txn.encode_to_vec()));
        // The committed change makes the import apply the transaction.
        let member = files.change(ADD_LEARNER, 9, 9).commit(size + 4).import();
        assert_eq!(member.revision, 1 + i64::from(is_put), "{version}, {size} members");
    }
}

#[test]
fn a_corrupt_v2_snapshot_is_skipped_if_the_log_makes_up_for_it() {
    let name = "0000000000000002-0000000000000066.snap";
    let mut files = Files::new(3);
    files.snapshot(100, 2).at(101, 2).change(ADD, 4, 4).put("a").commit(102).snapshot(102, 2);
    assert_eq!(files.database("db", 102).file(name, b"garbage").import().ids(), [1, 2, 3, 4]);

    let mut files = Files::new(3);
    files.snapshot(102, 2).commit(102).database("db", 102).file(name, b"garbage");
    let error = files.try_import().unwrap_err().to_string();
    assert!(error.contains(name), "{error}");
}

#[test]
fn a_missing_database_is_rebuilt_from_the_log_until_the_first_snapshot() {
    assert_eq!(Files::new(3).put("a").file("db", b"").import().puts(), "a");
    for has_snapshot in [false, true] {
        let mut files = Files::new(3);
        files.put("a").commit(5).disk.remove(Path::new("d/member/snap/db")).unwrap();
        if has_snapshot {
            files.snapshot(5, 2);
        }
        assert_eq!(files.try_import().is_err(), has_snapshot);
    }
}

#[test]
fn a_member_that_has_received_nothing_is_told_to_join_again() {
    let mut files = Files::new(1);
    (files.wal, files.crc) = (Vec::new(), 0);
    let error = files.record(1, &number_field(1, 1)).record(5, &[]).try_import().unwrap_err();
    assert!(error.to_string().contains("--initial-cluster-state=existing"), "{error}");
}
