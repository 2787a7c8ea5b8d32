//! Tests of writing and reading bbolt files, both intact and corrupt.

mod structure;

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use revd_bolt::{Database, Error, HASH, Layout};
use revd_disk::{Access, Disk, File, Open, Sim};
use revd_requires::requires;
use revd_sim::Chance;
use revd_sim::runs::{Seeds, each};

type Content = BTreeMap<Vec<u8>, BTreeMap<Vec<u8>, Vec<u8>>>;

const PAGE_BYTES: usize = 4096;

fn write(content: &Content) -> Vec<u8> {
    let mut layout = Layout::new();
    for (name, records) in content {
        layout.bucket(name);
        records.iter().for_each(|(key, value)| layout.record(key, value.len()));
    }
    let mut writer = layout.finish();
    let (len, mut file) = (writer.len(), Vec::new());
    for (name, records) in content {
        writer.bucket(name);
        for (key, value) in records {
            writer.record(key, value);
            if writer.ready() > 10 * PAGE_BYTES {
                file.extend(writer.take());
            }
        }
    }
    writer.finish();
    file.extend(writer.take());
    assert_eq!(file.len() as u64, len, "the length is known in advance");
    structure::check(&file);
    file
}

fn store(bytes: &[u8]) -> Arc<dyn File> {
    let file = Sim::new(1).open(Path::new("db"), Open::new_file(Access::Buffered));
    let file = file.expect("the disk is empty");
    file.write_at(bytes, 0).expect("the disk has space");
    file
}

fn read(file: Arc<dyn File>) -> Result<Content, Error> {
    let mut content = Content::new();
    for bucket in Database::open(file)?.buckets()? {
        let records = bucket.records().map(|record| {
            let record = record?;
            Ok((record.key.to_vec(), record.value.to_vec()))
        });
        content.insert(bucket.name().to_vec(), records.collect::<Result<_, Error>>()?);
    }
    Ok(content)
}

fn small() -> Content {
    let record = |n: u64| (n.to_be_bytes().to_vec(), vec![b'v'; (n as usize * 37) % 600]);
    let records = |count| (0..count).map(record).collect();
    Content::from([
        (b"alarm".to_vec(), BTreeMap::new()),
        (b"key".to_vec(), records(100)),
        (b"meta".to_vec(), records(1)),
    ])
}

#[test]
fn what_is_written_is_read_again() {
    let all = each(Seeds::wanted(60), |seed| {
        let mut rng = Chance::new(seed);
        let mut content = Content::new();
        for _ in 0..rng.below(8) {
            let mut records = BTreeMap::new();
            for _ in 0..rng.below(4) * rng.below(900) {
                // Most records are short. A few need overflow pages.
                let longest = if rng.permille(10) { 30_000 } else { 60 };
                let key = (0..rng.size(1, longest)).map(|_| rng.next() as u8).collect();
                records.insert(key, vec![b'x'; rng.size(0, longest)]);
            }
            content.insert(rng.next().to_string().into_bytes(), records);
        }
        let file = store(&write(&content));
        Database::open(Arc::clone(&file)).unwrap().verify().unwrap();
        assert!(read(file).unwrap() == content);
        content.values().map(BTreeMap::len).sum::<usize>()
    });
    assert!(all.totals > 0, "there are records");
}

#[test]
fn a_tree_of_three_levels_is_read_again() {
    let value = vec![b'v'; 1000];
    let record = |n: u32| (format!("{n:0300}").into_bytes(), value.clone());
    let content = Content::from([(b"key".to_vec(), (0..3000).map(record).collect())]);
    assert!(read(store(&write(&content))).unwrap() == content);
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn a_bucket_with_large_leaves_is_read_again() {
    let len = |n: usize| match n {
        ..33_000 => PAGE_BYTES / 2,
        33_000..33_100 => n * 7919 % 100_000,
        _ => 0,
    };
    let records = (0..43_000_usize).map(|n| (n.to_be_bytes().to_vec(), vec![n as u8; len(n)]));
    let content = Content::from([(b"key".to_vec(), records.collect())]);
    let file = write(&content);
    assert!(structure::check(&file)["key"].leaves < 33_000);
    assert!(read(store(&file)).unwrap() == content);
}

/// Writes a bucket with this many leaves, one record on each. Returns the number of its levels.
fn levels_above(leaves: u64, bucket: &str, key_len: usize) -> usize {
    let key = |n: u64| [&n.to_be_bytes()[..], &vec![b'_'; key_len - 8]].concat();
    let records = (0..leaves).map(|n| (key(n), vec![b'v'; PAGE_BYTES / 2]));
    let file = write(&Content::from([(bucket.into(), records.collect())]));
    let tree = structure::check(&file)[bucket];
    assert_eq!(tree.leaves as u64, leaves);
    tree.levels
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn files_are_valid_at_every_leaf_count_around_the_branch_boundaries_of_etcds_buckets() {
    for (bucket, key_len, fan_out) in [("key", 17, 123), ("lease", 8, 170)] {
        for leaves in 1..=2 * fan_out + 2 {
            let levels = 1 + usize::from(leaves > 1) + usize::from(leaves > fan_out);
            assert_eq!(levels_above(leaves, bucket, key_len), levels, "{leaves} leaves");
        }
        // One more leaf, or one more branch, than two levels of branches hold.
        let full = fan_out * fan_out;
        let counts = [full + 1, full - 1, full, full + 2, full + fan_out, full + fan_out + 1];
        for leaves in counts.into_iter().step_by(revd_sim::sample(6) as usize) {
            let levels = 3 + usize::from(leaves > full);
            assert_eq!(levels_above(leaves, bucket, key_len), levels, "{leaves} leaves");
        }
    }
}

/// User and role names are keys, too, and can be long.
#[test]
fn files_are_valid_at_every_leaf_count_with_long_keys() {
    // From five keys on a page to less than one.
    for key_len in [800, 1_000, 1_300, 2_000, 2_100, 5_000] {
        let deepest = (1..=70).map(|leaves| levels_above(leaves, "authUsers", key_len)).max();
        assert!(deepest >= Some(4), "{key_len} bytes: {deepest:?} levels");
    }
}

#[test]
fn the_root_bucket_is_valid_with_branch_pages() {
    for count in 0..=60_u32 {
        let bucket = |n: u32| (format!("{n:01000}").into_bytes(), BTreeMap::new());
        let content: Content = (0..count).map(bucket).collect();
        assert!(read(store(&write(&content))).unwrap() == content);
    }
}

/// The smallest file that etcd accepts. Its buckets are inline in the root bucket's page.
#[test]
fn inline_buckets_are_read() {
    let mut file = vec![0; 3 * PAGE_BYTES];
    let mut put = |at: usize, bytes: &[u8]| file[at..at + bytes.len()].copy_from_slice(bytes);
    for (at, id, sum) in [(0, 2, 0xe368_b1a0_04af_6740_u64), (PAGE_BYTES, 1, 0x4059_06bb_257d_45a3)]
    {
        put(at, &[(at / PAGE_BYTES) as u8, 0, 0, 0, 0, 0, 0, 0, 4]);
        put(at + 16, &[0xed, 0xda, 0x0c, 0xed, 2, 0, 0, 0, 0, 0x10]);
        put(at + 32, &[2]);
        put(at + 48, &[0xff; 8]);
        put(at + 56, &[3]);
        put(at + 64, &[id]);
        put(at + 72, &sum.to_le_bytes());
    }
    put(2 * PAGE_BYTES, &[2, 0, 0, 0, 0, 0, 0, 0, 2, 0, 2]);
    put(2 * PAGE_BYTES + 16, &[1, 0, 0, 0, 0x20, 0, 0, 0, 3, 0, 0, 0, 0x20]);
    put(2 * PAGE_BYTES + 32, &[1, 0, 0, 0, 0x33, 0, 0, 0, 4, 0, 0, 0, 0x20]);
    put(2 * PAGE_BYTES + 0x30, b"key");
    put(2 * PAGE_BYTES + 0x4b, &[2]);
    put(2 * PAGE_BYTES + 0x53, b"meta");
    put(2 * PAGE_BYTES + 0x6f, &[2]);
    let empty = |name: &[u8]| (name.to_vec(), BTreeMap::new());
    assert_eq!(read(store(&file)).unwrap(), Content::from([empty(b"key"), empty(b"meta")]));
    // One corrupt meta page does not matter.
    for page in [0, PAGE_BYTES] {
        let mut corrupt = file.clone();
        corrupt[page + 40] ^= 1;
        assert_eq!(read(store(&corrupt)).unwrap().len(), 2);
    }
    for page in [0, PAGE_BYTES] {
        file[page + 40] ^= 1;
    }
    assert!(matches!(read(store(&file)), Err(Error::NoDatabase)));
}

#[test]
#[ignore = "full tier: cargo xtask full"]
fn corruption_is_detected_and_never_hangs_the_reader() {
    let content = small();
    let bytes = write(&content);
    // Each run corrupts 1,000 single bytes, one at a time.
    each(Seeds::wanted(100 / revd_sim::sample(4)), |seed| {
        let (file, mut rng) = (store(&bytes), Chance::new(seed));
        for _ in 0..1000 {
            let (at, to) = (rng.place(bytes.len()), rng.next() as u8);
            file.write_at(&[to], at as u64).unwrap();
            let checked = Database::open(Arc::clone(&file)).and_then(|database| database.verify());
            assert_eq!(checked.is_ok(), to == bytes[at], "byte {at} is {to}");
            // Without the hash check, reading may return wrong values, but it always terminates.
            let _ = read(Arc::clone(&file));
            file.write_at(&bytes[at..=at], at as u64).unwrap();
        }
        assert!(read(file).unwrap() == content);
        0
    });
}

#[test]
fn a_truncated_file_is_rejected() {
    let content = small();
    let bytes = write(&content);
    let file = store(&bytes);
    for len in (0..bytes.len()).rev() {
        file.truncate(len as u64).unwrap();
        let has_all_pages = len >= bytes.len() - HASH;
        let read = read(Arc::clone(&file));
        assert_eq!(read.ok(), has_all_pages.then(|| content.clone()), "{len} bytes");
        let checked = Database::open(Arc::clone(&file)).and_then(|database| database.verify());
        assert!(checked.is_err(), "{len} bytes");
    }
}

#[requires(etcd)]
#[test]
fn etcdctl_reads_a_written_file() {
    // A record as etcd stores it: a revision, and a `KeyValue` with key, revisions, version and
    // value.
    let record = |n: u8| {
        let revision = [&[0; 7][..], &[n], b"_", &[0; 8]].concat();
        (revision, [&[10, 2, b'k', n][..], &[16, n, 24, n, 32, 1, 42, 1, b'v']].concat())
    };
    let keys = (2..90).map(record).collect();
    let content = Content::from([(b"key".to_vec(), keys), (b"meta".to_vec(), BTreeMap::new())]);
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("snapshot.db");
    let bytes = write(&content);
    std::fs::write(&path, &bytes).unwrap();
    let status = Command::new("etcdctl")
        .args(["snapshot", "status", "--write-out=json"])
        .arg(&path)
        .env("ETCDCTL_API", "3")
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&status.stdout);
    assert!(text.contains("\"revision\":89,\"totalKey\":88,"), "{status:?}");
    assert!(text.contains(&format!("\"totalSize\":{}", bytes.len() - HASH)), "{text}");
}
