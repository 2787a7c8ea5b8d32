//! The fuzz target for backups: bbolt files with etcd's buckets, and snapshot streams in revd's own
//! format, which peers also send to each other. Each input is restored, and the restored member is
//! opened and backed up.
//!
//! The input is a list of parts (byte strings with a separator between them). Its first byte
//! selects how the parts are read. The target computes the rest of the file, so that it is
//! well-formed:
//!
//! | byte | the parts are | the target computes |
//! | --- | --- | --- |
//! | `p` | pages without their trailing zeros | the checksums of the meta pages |
//! | `r` | `b` and a bucket name, `k` and a key, `v` and its value | the whole bbolt file |
//! | `s` | the payloads of a snapshot stream's chunks | chunk headers, hashes, checksums |

use std::path::Path;
use std::sync::Arc;

use prost::Message;
use revd_api::{authpb, etcdserverpb as pb, mvccpb};
use revd_bolt::{Database, Error};
use revd_disk::File;
use revd_etcd::NewCluster;
use revd_mvcc::store::SNAPSHOT_HEADER_BYTES;
use revd_replica::backup::LeaseRow;
use revd_replica::{Identity, Member, Opened};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::data_dir::{self, Buckets, DIR, bbolt_file};
use crate::input::{join, parts, tagged, tagged_parts};

const PAGE_BYTES: usize = 4096;
const IDENTITY: Identity = Identity { cluster: 1, member: 1 };

pub(crate) fn run(input: &[u8]) -> bool {
    let Some((mode, input)) = input.split_first() else { return false };
    let store = |file: &[u8]| data_dir::write(&data_dir::new_disk(), "backup", file);
    let file = match mode {
        b'p' => {
            let file = from_pages(input);
            // The result is not needed: a restore reads only the buckets that it knows.
            drop(read(store(&file)));
            file
        }
        b'r' => {
            let buckets = from_records(input);
            let file = bbolt_file(&buckets);
            assert_eq!(read(store(&file)).expect("a written file is readable"), buckets);
            file
        }
        b's' => from_cells(input),
        _ => return false,
    };
    restore(&file).is_some_and(|mut member| back_up(&mut member))
}

fn from_pages(input: &[u8]) -> Vec<u8> {
    let mut file = Vec::new();
    for page in parts(input).take(32) {
        file.extend(page);
        file.resize(file.len().next_multiple_of(PAGE_BYTES), 0);
    }
    for page in file.chunks_mut(PAGE_BYTES).take(2) {
        let fnv = |sum: u64, byte: &u8| (sum ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let sum = page[16..72].iter().fold(0xcbf2_9ce4_8422_2325, fnv);
        let is_big_endian = page[16] == 0xED && page[17] == 0x0C;
        let sum = if is_big_endian { sum.to_be_bytes() } else { sum.to_le_bytes() };
        page[72..80].copy_from_slice(&sum);
    }
    file
}

fn from_records(input: &[u8]) -> Buckets {
    let mut buckets = Buckets::new();
    let (mut bucket, mut key) = (&b"key"[..], &b"key"[..]);
    for (tag, bytes) in tagged_parts(input) {
        match tag {
            b'b' if !bytes.is_empty() => bucket = bytes,
            b'k' if !bytes.is_empty() => key = bytes,
            b'v' => {
                drop(buckets.entry(bucket.into()).or_default().insert(key.into(), bytes.into()))
            }
            _ => {}
        }
    }
    buckets
}

fn from_cells(input: &[u8]) -> Vec<u8> {
    let mut parts = parts(input);
    let opening = parts.next().unwrap_or_default();
    let id = xxh3_64_with_seed(opening, 0);
    let mut stream = Vec::new();
    let mut chunk = |kind: u8, cells: u64, hash: u64, payload: &[u8]| {
        let start = stream.len();
        stream.extend(b"revdsnap\x01");
        stream.extend([kind, 0, 0]);
        stream.extend((payload.len() as u32).to_le_bytes());
        stream.extend([id, cells, hash].map(u64::to_le_bytes).as_flattened());
        stream.extend(payload);
        stream.extend(crc32c::crc32c(&stream[start..]).to_le_bytes());
    };
    let (mut cells, mut hash) = (0, id);
    chunk(0, cells, hash, opening);
    for cell in parts {
        chunk(1, cells, hash, cell);
        (cells, hash) = (cells + 1, xxh3_64_with_seed(cell, hash));
    }
    chunk(2, cells, hash, &[]);
    stream
}

fn read(file: Arc<dyn File>) -> Result<Buckets, Error> {
    let mut buckets = Buckets::new();
    for bucket in Database::open(file)?.buckets()? {
        let records: Vec<_> = bucket.records().collect::<Result<_, _>>()?;
        assert!(records.is_sorted_by(|a, b| a.key < b.key), "keys are out of order");
        let records = records.into_iter().map(|record| (record.key.into(), record.value.into()));
        buckets.insert(bucket.name().to_vec(), records.collect());
    }
    Ok(buckets)
}

fn restore(file: &[u8]) -> Option<Opened> {
    let disk = data_dir::new_disk();
    data_dir::write(&disk, "backup", file);
    let founders = vec![Member { id: IDENTITY.member, ..Member::default() }];
    let cluster = NewCluster { identity: IDENTITY, founders, bump: None, skip_hash_check: true };
    let dir = Path::new(DIR);
    revd_etcd::restore(&disk, &dir.join("backup"), dir, cluster, &mut |_| ()).ok()?;
    data_dir::open(&disk, IDENTITY)
}

/// Reads every restored record, as `etcdctl snapshot save` does.
fn back_up(member: &mut Opened) -> bool {
    let Ok(Some(source)) = member.machine.backup() else { return false };
    let Ok(mut backup) = source.measure() else { return false };
    std::iter::from_fn(|| backup.next_chunk(1 << 20).transpose()).all(|chunk| chunk.is_ok())
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let small = sample(10);
    let records = small.iter().flat_map(|(name, records)| {
        let records = records.iter().flat_map(|(k, v)| [tagged(b'k', k), tagged(b'v', v)]);
        std::iter::once(tagged(b'b', name)).chain(records)
    });
    let mut member = restore(&bbolt_file(&small)).expect("the sample is valid");
    let source = member.machine.backup().ok().flatten().expect("no other backup is running");
    let mut stream = source.stream();
    // With a budget of 1 byte, each chunk has one cell.
    let chunks = std::iter::from_fn(|| stream.next_chunk(1).expect("the member is readable"));
    let payloads = chunks.map(|chunk| chunk[SNAPSHOT_HEADER_BYTES..chunk.len() - 4].to_vec());
    let cells = join(payloads.filter(|payload| !payload.is_empty()));
    // The longer values fill more than one leaf, so the file has a branch page.
    let mut branched = sample(1_500);
    branched.retain(|name, _| name == b"key" || name == b"lease");
    vec![
        tagged(b'r', join(records)),
        tagged(b's', cells),
        tagged(b'p', to_pages(&bbolt_file(&small))),
        tagged(b'p', to_pages(&bbolt_file(&branched))),
    ]
}

fn to_pages(file: &[u8]) -> Vec<u8> {
    let end = |page: &[u8]| page.iter().rposition(|byte| *byte != 0).map_or(1, |last| last + 1);
    join(file.chunks_exact(PAGE_BYTES).map(|page| &page[..end(page)]))
}

/// An etcd database with a record in every bucket that a restore reads.
fn sample(value_bytes: usize) -> Buckets {
    let revision = |main: u64, mark: &[u8]| [&main.to_be_bytes()[..], b"_", &[0; 8], mark].concat();
    let put = |key: &'static str, created, modified, version, lease| {
        let (key, value) = (key.into(), vec![b'v'; value_bytes].into());
        let (create_revision, mod_revision) = (created, modified);
        mvccpb::KeyValue { key, create_revision, mod_revision, version, value, lease }
    };
    let permission = authpb::Permission { perm_type: 2, key: "a".into(), range_end: "b".into() };
    let role = authpb::Role { name: "root".into(), key_permission: vec![permission] };
    let roles = vec!["root".to_owned()];
    let user = authpb::User { name: "root".into(), password: "hash".into(), roles, options: None };
    let deletion = mvccpb::KeyValue { key: "a".into(), ..Default::default() };
    let lease = LeaseRow { id: 7, ttl: 60, remaining: 30 };
    let records: [(&str, Vec<u8>, Vec<u8>); 13] = [
        ("alarm", pb::AlarmMember { member_id: 1, alarm: 2 }.encode_to_vec(), Vec::new()),
        ("auth", "authEnabled".into(), vec![1]),
        ("auth", "authRevision".into(), 5_u64.to_be_bytes().into()),
        ("authRoles", "root".into(), role.encode_to_vec()),
        ("authUsers", "root".into(), user.encode_to_vec()),
        ("key", revision(2, b""), put("a", 2, 2, 1, 0).encode_to_vec()),
        ("key", revision(3, b""), put("a", 2, 3, 2, 0).encode_to_vec()),
        ("key", revision(4, b""), put("b", 4, 4, 1, 7).encode_to_vec()),
        ("key", revision(5, b"t"), deletion.encode_to_vec()),
        ("lease", 7_u64.to_be_bytes().into(), lease.encode_to_vec()),
        ("meta", "consistent_index".into(), 9_u64.to_be_bytes().into()),
        ("meta", "finishedCompactRev".into(), revision(2, b"")),
        ("meta", "scheduledCompactRev".into(), revision(2, b"")),
    ];
    let mut buckets = Buckets::new();
    for (bucket, key, value) in records {
        buckets.entry(bucket.into()).or_default().insert(key, value);
    }
    buckets
}
