//! Tests with forged snapshot streams, whose checksums are correct but whose content is invalid.

use std::path::Path;
use std::sync::Arc;

use revd_btree::Key;
use revd_disk::Sim;

use super::cell::{Cell, HISTORY};
use super::chunk::{Chunk, Kind, Opening, StreamPos, new_buffer, seal};
use super::error::{ChunkError, ImportError};
use super::import::Import;
use super::{SNAPSHOT_HEADER_BYTES, extend_hash};
use crate::{LeaseId, Put, Store, StoreOptions};

fn options() -> StoreOptions {
    let mut options = StoreOptions::new([1; 16]);
    options.map_bytes = 1 << 30;
    options
}

fn begin(disk: &Sim) -> Import {
    Import::begin(Arc::new(disk.clone()), Path::new("copy"), options()).unwrap()
}

fn framed(payload: &[u8], kind: Kind, before: StreamPos) -> Vec<u8> {
    let mut buffer = new_buffer(payload.len());
    buffer.extend_from_slice(payload);
    seal(buffer, kind, before)
}

fn opening(revision: i64, compacted: i64) -> (Vec<u8>, StreamPos) {
    let opening = Opening { revision, compacted, metadata: Vec::new() };
    let id = opening.id();
    let stream_pos = StreamPos { id, cells: 0, hash: id };
    (framed(&opening.encode(), Kind::Opening, stream_pos), stream_pos)
}

/// The reason why a stream with these cells is rejected, if it is.
fn rejected(cells: &[Cell<'_>]) -> Option<&'static str> {
    let mut import = begin(&Sim::new(1));
    let (first, mut stream_pos) = opening(9, 3);
    import.push(&first).unwrap();
    for cell in cells {
        let mut bytes = Vec::new();
        cell.encode(&mut bytes);
        assert_eq!(bytes.len(), Cell::encoded_len(cell.key, cell.head.len(), cell.value.len()));
        match import.push(&framed(&bytes, Kind::Cells, stream_pos)) {
            Ok(()) => {}
            Err(ImportError::Chunk(ChunkError::Malformed { what, .. })) => return Some(what),
            Err(other) => panic!("{other}"),
        }
        stream_pos.hash = extend_hash(stream_pos.hash, &bytes);
        stream_pos.cells += 1;
    }
    match import.push(&framed(&[], Kind::Closing, stream_pos)) {
        Ok(()) => None,
        Err(ImportError::Chunk(ChunkError::Malformed { what, .. })) => Some(what),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn invalid_cells_are_rejected() {
    let put = b"\0\0\x01\0key";
    let record = |main, sub, kind, head| Cell {
        table: HISTORY,
        key: Key { main, sub, kind },
        head,
        value: &b"value"[..],
    };
    let good = record(9, 0, 0, put);
    assert_eq!(rejected(&[good]), None);
    let lease = Key { main: 7, sub: 0, kind: 0 };
    let row = |table, key, value| Cell { table, key, head: b"", value };
    assert_eq!(rejected(&[row(1, lease, &[0; 16]), row(8, Key::MIN, b""), good]), None);
    let cases = [
        (good, record(9, 0, 0, put), "the record's key is out of order"),
        (good, record(8, 0, 0, put), "the record's key is out of order"),
        (good, row(1, lease, &[0; 16]), "the record's key is out of order"),
        (
            good,
            record(10, 0, 0, put),
            "the record's revision is 0 or above the snapshot's revision",
        ),
        (
            good,
            record(u64::MAX, 0, 0, put),
            "the record's revision is 0 or above the snapshot's revision",
        ),
        (good, record(9, 1 << 31, 0, put), "sub-revision out of bounds"),
        (good, record(9, 1, 2, put), "it is neither a put nor a tombstone"),
        (good, record(9, 1, 0, b"\0"), "its metadata cannot be decoded"),
        (good, record(9, 1, 0, b"\0\0\x01\0"), "its key is empty"),
        (good, record(9, 1, 1, b"\x01\x06"), "its key length exceeds the stored data"),
        (good, row(17, Key::MAX, b""), "the table number is unknown"),
    ];
    for (first, second, reason) in cases {
        assert_eq!(rejected(&[first, second]), Some(reason), "{second:?}");
    }
    for table in [0, 2, 7] {
        assert_eq!(rejected(&[row(table, Key::MAX, b"")]), Some("the table number is unknown"));
    }
    let other = Key { kind: 1, ..lease };
    for (key, len) in [(lease, 15), (lease, 17), (other, 16), (Key::MIN, 16)] {
        assert_eq!(rejected(&[row(1, key, &[0; 17][..len])]), Some("the row is not a valid lease"));
    }
    let headed = Cell { head: b"head", ..row(8, lease, b"") };
    assert_eq!(
        rejected(&[headed]),
        Some("a table row has metadata that only versions of keys may have")
    );
    assert_eq!(
        rejected(&[record(8, 0, 0, put)]),
        Some("the stream has no record at the snapshot's revision")
    );
    assert_eq!(rejected(&[]), Some("the stream has no record at the snapshot's revision"));
}

#[test]
fn invalid_openings_are_rejected() {
    for (revision, compacted) in [(0, -1), (-1, -1), (5, 6), (5, -2), (i64::MIN, i64::MAX)] {
        let (first, _) = opening(revision, compacted);
        let error = begin(&Sim::new(1)).push(&first).unwrap_err();
        assert!(error.to_string().contains("invalid revision"), "{error}");
    }
    let (first, stream_pos) = opening(5, -1);
    let payload = &first[SNAPSHOT_HEADER_BYTES..first.len() - 4];
    let named = StreamPos { id: stream_pos.id + 1, ..stream_pos };
    for (payload, stream_pos) in [(&payload[..15], stream_pos), (payload, named)] {
        assert!(begin(&Sim::new(1)).push(&framed(payload, Kind::Opening, stream_pos)).is_err());
    }
    let mut import = begin(&Sim::new(1));
    import.push(&first).unwrap();
    for (payload, kind) in [(&b""[..], Kind::Cells), (b"x", Kind::Closing)] {
        let error = import.push(&framed(payload, kind, stream_pos)).unwrap_err();
        assert!(matches!(error, ImportError::Chunk(ChunkError::Malformed { .. })), "{error}");
    }
    let wrong = StreamPos { hash: stream_pos.hash + 1, ..stream_pos };
    let error = import.push(&framed(b"", Kind::Cells, wrong)).unwrap_err();
    assert!(matches!(error, ImportError::Chunk(ChunkError::Hash { cells: 0, .. })), "{error}");
}

/// Changes each byte of a real stream, and fixes up all checksums. The result must either be
/// rejected or produce a store that can be opened.
#[test]
fn forged_streams_are_rejected_or_can_be_opened() {
    let disk = Sim::new(2);
    let path = Path::new("tree");
    let mut store = Store::create(Arc::new(disk), path, options(), b"").unwrap();
    store.grant(LeaseId(7), 60).unwrap().unwrap();
    for round in 0..3 {
        for key in ["a", "bb", "ccc"] {
            let lease = if round == 1 { 7 } else { 0 };
            let put = Put { key: key.into(), value: "value".into(), lease, ..Put::default() };
            store.put(&put).unwrap().unwrap();
        }
    }
    store.compact(4).unwrap().unwrap();
    let mut export = store.export(b"").unwrap();
    let first = export.next_chunk(1 << 20).unwrap().unwrap();
    let cells = export.next_chunk(1 << 20).unwrap().unwrap();
    let chunk = Chunk::open(&cells).unwrap();
    let (mut opened, mut rejected) = (0, 0);
    for at in 0..chunk.payload.len() {
        for change in [1, 0x40, 0x80, 0xff] {
            let mut payload = chunk.payload.to_vec();
            payload[at] ^= change;
            let disk = Sim::new(3);
            let mut import = begin(&disk);
            import.push(&first).unwrap();
            let taken = import.push(&framed(&payload, Kind::Cells, chunk.before));
            let stream_pos = import.position().map(|position| StreamPos {
                id: position.id,
                cells: position.cells,
                hash: position.hash,
            });
            let ended = taken.is_ok()
                && stream_pos.is_some_and(|stream_pos| {
                    import.push(&framed(b"", Kind::Closing, stream_pos)).is_ok()
                });
            if !ended {
                rejected += 1;
                continue;
            }
            import.finish(b"").unwrap().install().unwrap();
            let copy = Store::open(Arc::new(disk), Path::new("copy"), options());
            copy.unwrap().0.view().hash_kv(0).unwrap();
            opened += 1;
        }
    }
    assert!(opened > 50 && rejected > 50, "only {opened} opened, {rejected} rejected");
}
