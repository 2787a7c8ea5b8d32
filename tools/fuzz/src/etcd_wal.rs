//! The fuzz target for importing an etcd data directory: its WAL and v2 snapshots. A revd member is
//! then opened on the imported data, and must be able to read every entry that the import converted
//! from etcd's WAL.
//!
//! The input is a list of parts (byte strings with a separator between them). The first byte of
//! each part gives its type. The target adds the WAL's framing and checksums itself.
//!
//! | byte | part |
//! | --- | --- |
//! | 0 to 6 | the data of a WAL record of this type |
//! | `e`, `c` | the data of the next normal entry, or of the next configuration change |
//! | `n`, `t` | the index before the next entry, or its term: big-endian, cut to 8 bytes |
//! | `s` | the JSON of a v2 snapshot at the last entry |
//! | `i`, `m` | the database's consistent index; a member in the database, as etcd 3.6 has it |
//! | `f` | starts the next WAL file |
//! | `x` | raw bytes |

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use prost::Message;
use revd_api::{authpb, etcdserverpb as pb};
use revd_disk::Disk;
use revd_etcd::Directory;
use revd_raft::{Entry, Index};
use serde_json::json;

use crate::data_dir::{self, Buckets, DIR};
use crate::input::{bytes_field, join, number_field, tagged, tagged_parts};

/// The WAL of a real etcd 3.4 member.
const REAL_WAL: &[u8] = include_bytes!("../../../node/crates/etcd/tests/data/etcd-3.4.23.wal");

const METADATA: u8 = 1;
const ENTRY: u8 = 2;
const STATE: u8 = 3;
const CRC: u8 = 4;
const SNAPSHOT: u8 = 5;

pub(crate) fn run(input: &[u8]) -> bool {
    import(input).is_some()
}

/// Imports the directory that the input describes. Returns the translated entries.
pub(crate) fn import(input: &[u8]) -> Option<Vec<Entry>> {
    let disk = data_dir::new_disk();
    write_directory(&disk, input);
    let dir = Path::new(DIR);
    let from = Directory::new(dir, None);
    let taken = revd_etcd::import(&disk, &from, dir, &mut |_| ()).ok()?;
    revd_etcd::has_changed_since_import(&disk, &from, dir).ok()?;
    let member = data_dir::open(&disk, taken.identity)?;
    let wal = member.consensus.log().wal();
    let (first, last) = wal.bounds();
    if last < first {
        return Some(Vec::new());
    }
    let records = wal.read(first, last, usize::MAX).expect("the new WAL is readable");
    let entries = records.into_iter().zip(first..).map(|(record, index)| {
        let entry = Entry::decode(Index(index), Bytes::copy_from_slice(&record));
        let entry = entry.expect("the record is a Raft entry");
        revd_replica::DecodedEntry::decode(&entry.data)
            .expect("a member can apply the translated entry");
        entry
    });
    Some(entries.collect())
}

/// WAL files with a running checksum.
#[derive(Default)]
struct WalWriter {
    finished: Vec<Vec<u8>>,
    file: Vec<u8>,
    crc: u32,
}

impl WalWriter {
    fn record(&mut self, kind: u8, data: &[u8]) {
        self.crc = crc32c::crc32c_append(self.crc, data);
        let (kind, crc) = (number_field(1, kind.into()), number_field(2, self.crc.into()));
        let record = [kind, crc, bytes_field(3, data)].concat();
        let padding = record.len().next_multiple_of(8) - record.len();
        let flags = if padding == 0 { 0 } else { (0x80 | padding as u64) << 56 };
        self.file.extend((record.len() as u64 | flags).to_le_bytes());
        self.file.extend(record);
        self.file.extend(&[0; 8][..padding]);
    }
}

fn write_directory(disk: &Arc<dyn Disk>, input: &[u8]) {
    let (mut wal, mut database) = (WalWriter::default(), Buckets::new());
    let (mut index, mut term) = (0_u64, 1);
    let number = |bytes: &[u8]| bytes.iter().fold(0, |number, byte| number << 8 | u64::from(*byte));
    let mut set = |bucket: &str, key: &str, value: &[u8]| {
        database.entry(bucket.into()).or_default().insert(key.into(), value.into());
    };
    for (tag, data) in tagged_parts(input) {
        match tag {
            0..=6 => wal.record(tag, data),
            b'n' => index = number(data),
            b't' => term = number(data),
            b'e' | b'c' => {
                index = index.wrapping_add(1);
                let kind = number_field(1, u64::from(tag == b'c'));
                let fields = [kind, number_field(2, term), number_field(3, index)];
                wal.record(ENTRY, &[fields.concat(), bytes_field(4, data)].concat());
            }
            b's' => {
                let snapshot = bytes_field(1, data);
                let crc = number_field(1, crc32c::crc32c(&snapshot).into());
                let path = format!("member/snap/{term:016x}-{index:016x}.snap");
                data_dir::write(disk, &path, &[crc, bytes_field(2, snapshot)].concat());
                wal.record(SNAPSHOT, &[number_field(1, index), number_field(2, term)].concat());
                wal.record(STATE, &[number_field(1, term), number_field(3, index)].concat());
            }
            b'i' => set("meta", "consistent_index", data),
            b'm' => {
                set("meta", "storageVersion", b"3.6.0");
                set("members", "1", data);
            }
            b'f' => {
                wal.finished.push(std::mem::take(&mut wal.file));
                wal.record(CRC, &[]);
            }
            b'x' => wal.file.extend(data),
            _ => {}
        }
    }
    // The reader allocates a buffer of 1 MiB for each file.
    for (number, file) in wal.finished.iter().chain([&wal.file]).take(4).enumerate() {
        data_dir::write(disk, &format!("member/wal/{number:016x}-{:016x}.wal", 0), file);
    }
    data_dir::write(disk, "member/snap/db", &data_dir::bbolt_file(&database));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let member = json!({"id": 1, "peerURLs": ["http://127.0.0.1:1"], "name": "a"}).to_string();
    let change = |kind, id, context: &str| {
        tagged(b'c', [number_field(2, kind), number_field(3, id), bytes_field(4, context)].concat())
    };
    let start = [
        tagged(CRC, []),
        tagged(METADATA, [number_field(1, 1), number_field(2, 1)].concat()),
        change(0, 1, &member),
    ];
    let consistent_index = |index: u64| tagged(b'i', index.to_be_bytes());
    let attributes = [number_field(1, 1), bytes_field(2, bytes_field(1, "a"))].concat();
    let empty = || tagged(b'e', []);
    let rests = [
        // A new leader replaces the last entry.
        vec![empty(), empty(), tagged(b'n', 2_u64.to_be_bytes()), tagged(b't', [2]), empty()],
        key_requests(),
        auth_requests(),
        v2_requests(),
        [vec![tagged(b's', v2_store(&member)), consistent_index(3)], v2_requests()].concat(),
        vec![tagged(b'm', &member), consistent_index(1), tagged(b'f', []), empty()],
        vec![
            tagged(b'e', bytes_field(1301, attributes)),
            change(3, 2, r#"{"peerURLs":["http://127.0.0.1:2"],"isLearner":true}"#),
            change(0, 2, r#"{"isPromote":true}"#),
            change(2, 2, r#"{"peerURLs":["http://127.0.0.1:3"]}"#),
            change(1, 2, ""),
        ],
    ];
    let built = rests.iter().map(|rest| join(start.iter().chain(rest)));
    built.chain([join(real_records()), tagged(b'x', REAL_WAL)]).collect()
}

/// The records of [`REAL_WAL`] as parts.
fn real_records() -> Vec<Vec<u8>> {
    #[derive(Message)]
    struct Record {
        #[prost(uint32, tag = "1")]
        kind: u32,
        #[prost(bytes = "vec", tag = "3")]
        data: Vec<u8>,
    }
    let (mut rest, mut parts) = (REAL_WAL, Vec::new());
    while let Some((&[low, high, ..], frame)) = rest.split_first_chunk::<8>()
        && let length @ 1.. = usize::from(u16::from_le_bytes([low, high]))
    {
        let record = Record::decode(&frame[..length]).expect("etcd wrote the record");
        parts.push(tagged(record.kind as u8, record.data));
        rest = &frame[length.next_multiple_of(8)..];
    }
    parts
}

/// A part with an `InternalRaftRequest` that has the given field.
fn request(field: u32, body: impl AsRef<[u8]>) -> Vec<u8> {
    let header = [bytes_field(2, "root"), number_field(3, 1)].concat();
    tagged(b'e', [bytes_field(100, header), bytes_field(field, body)].concat())
}

fn key_requests() -> Vec<Vec<u8>> {
    let put = pb::PutRequest { key: "a".into(), value: "1".into(), ..Default::default() };
    let (put, range) = (put.encode_to_vec(), [bytes_field(1, "b"), bytes_field(2, "c")].concat());
    let compare = [number_field(2, 3), bytes_field(3, "a"), bytes_field(7, "1")].concat();
    let nested = bytes_field(2, bytes_field(1, &range));
    let txn = [
        bytes_field(1, compare),
        bytes_field(2, bytes_field(2, &put)),
        bytes_field(3, bytes_field(3, &range)),
        bytes_field(3, bytes_field(4, nested)),
    ];
    let pair = [number_field(1, 1), number_field(2, 2)].concat();
    vec![
        request(4, put),
        request(5, range),
        request(6, txn.concat()),
        request(7, number_field(1, 2)),
        request(8, &pair),
        request(11, bytes_field(1, &pair)),
        request(9, number_field(1, 2)),
        request(10, [pair, number_field(3, 1)].concat()),
    ]
}

fn auth_requests() -> Vec<Vec<u8>> {
    let name = bytes_field(1, "root");
    let names = [bytes_field(1, "root"), bytes_field(2, "root")].concat();
    let permission = authpb::Permission { perm_type: 2, key: "a".into(), range_end: "b".into() };
    vec![
        request(1100, [name.clone(), bytes_field(4, "aGFzaA==")].concat()),
        request(1103, [name.clone(), bytes_field(3, "aGFzaA==")].concat()),
        request(1200, &name),
        request(1203, [name.clone(), bytes_field(2, permission.encode_to_vec())].concat()),
        request(1104, &names),
        request(1000, []),
        request(1012, &names),
        request(1011, []),
        request(1204, &names),
        request(1105, &names),
        request(1201, &name),
        request(1101, &name),
    ]
}

fn v2_requests() -> Vec<Vec<u8>> {
    const EXPIRES: u64 = 1_700_000_000_000_000_000;
    let request = |method, path, more: Vec<u8>| {
        tagged(b'e', [bytes_field(2, method), bytes_field(3, path), more].concat())
    };
    vec![
        request("PUT", "/1/d/a", [bytes_field(4, "1"), number_field(9, EXPIRES)].concat()),
        request("PUT", "/1/d/a", [bytes_field(4, "2"), bytes_field(6, "1")].concat()),
        request("POST", "/1/queue", number_field(9, EXPIRES)),
        request("PUT", "/1/e", [number_field(5, 1), number_field(8, 0)].concat()),
        request("SYNC", "", number_field(15, EXPIRES + 1)),
        request("DELETE", "/1/d", number_field(12, 1)),
        request("PUT", "/0/members/1/attributes", bytes_field(4, r#"{"name":"a"}"#)),
    ]
}

fn v2_store(member: &str) -> String {
    let members = json!({"Children": {"1": {"Children": {"raftAttributes": {"Value": member}}}}});
    let cluster = json!({"members": members, "removed_members": {"Children": {"9": {}}}});
    let key = json!({
        "Path": "/1/k", "Value": "v", "CreatedIndex": 4, "ModifiedIndex": 5,
        "ExpireTime": "2020-01-01T00:00:00Z",
    });
    let keys = json!({"Path": "/1", "Children": {"k": key}});
    let root = json!({"Children": {"0": {"Children": cluster}, "1": keys}});
    json!({"CurrentIndex": 5, "Root": root}).to_string()
}
