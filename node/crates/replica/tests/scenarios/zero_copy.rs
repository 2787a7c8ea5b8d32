//! Tests that persisting an entry does not copy its data: the Raft header is written as a separate
//! slice.

use std::sync::Arc;

use bytes::Bytes;
use revd_disk::{Disk, Real};
use revd_raft::{Entry, EntryKind, HardState, Index, Persist, PersistNumber, Term};
use revd_replica::raft_log::vote::VoteFile;
use revd_replica::{Identity, LogStore};

const COUNT: u64 = 4;
const LENGTH: usize = 1 << 20;

#[test]
fn entries_are_persisted_without_copying_their_data() {
    let dir = tempfile::tempdir().unwrap();
    let disk: Arc<dyn Disk> = Arc::new(Real::new());
    let identity = Identity { cluster: 1, member: 2 };
    let vote = VoteFile::create(&*disk, dir.path(), identity, HardState::default()).unwrap();
    let mut options = revd_wal::Options::default();
    options.first_segment_bytes = Some(options.segment_bytes);
    let (log, _) = LogStore::open(disk, dir.path(), vote, options).unwrap();
    let data = Bytes::from(vec![7; LENGTH]);
    let persist = |first: u64| {
        let entry = |index| Entry {
            term: Term(index),
            index: Index(index),
            kind: EntryKind::Normal,
            data: data.clone(),
        };
        let entries = (first..first + COUNT).map(entry).collect();
        Persist { number: PersistNumber(1), hard_state: None, truncate_from: None, entries }
    };
    // The first call allocates the buffers that later calls use.
    log.persist(&persist(1)).unwrap();
    let next = persist(COUNT + 1);
    let seen = allocation_counter::measure(|| log.persist(&next).unwrap());
    assert!(seen.bytes_total < 4_096, "{seen:?} for {COUNT} entries of {LENGTH} bytes");
    let read = log.read(Index(1), Index(2 * COUNT), usize::MAX).unwrap();
    assert_eq!(read, [persist(1).entries, next.entries].concat());
}
