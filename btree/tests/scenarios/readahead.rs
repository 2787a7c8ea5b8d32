//! How far a cursor reads ahead in a file that is not in the page cache.

use std::path::Path;
use std::sync::Arc;

use revd_btree::{Key, Options, Reader, Tree};
use revd_disk::Sim;

fn evicted(records: u64, value_bytes: usize) -> Reader {
    let (disk, path) = (Sim::new(1), Path::new("tree"));
    let mut tree = Tree::create(Arc::new(disk.clone()), path, Options::new([1; 16])).unwrap();
    for main in 0..records {
        tree.append(Key::new(main, 0, 0), b"", &vec![1; value_bytes]).unwrap();
    }
    tree.save(b"").unwrap();
    disk.evict(path).unwrap();
    tree.reader()
}

#[test]
fn the_window_grows_with_the_scan_up_to_a_limit() {
    let reader = evicted(4_000, 4_000);
    let pin = reader.pin();
    for (passed, record) in pin.history(Key::MIN).step_by(4).take(600).enumerate() {
        record.unwrap();
        // Besides the leaves, up to three inner nodes were read.
        let (ahead, window) =
            ((reader.cold_reads().bytes >> 14) as usize - passed, passed.min(128));
        assert!((window..=2 * window + 4).contains(&ahead), "{ahead} leaves after {passed}");
    }
    assert!(reader.cold_reads().requests < 50, "{:?}", reader.cold_reads());
}

#[test]
fn large_values_are_read_ahead_only_on_request_and_up_to_a_limit() {
    let reader = evicted(200, 64 << 10);
    let pin = reader.pin();
    assert_eq!(pin.history(Key::MIN).count(), 200);
    let leaves = reader.cold_reads().bytes;
    assert!(leaves < 64 << 10);
    for (last, bytes) in [(Key::new(3, 0, 0), 256 << 10), (Key::MAX, 2 << 20)] {
        pin.history(Key::MIN).with_values(last).next().unwrap().unwrap();
        assert_eq!(reader.cold_reads().bytes - leaves, bytes);
    }
}
