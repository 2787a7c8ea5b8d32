//! Tests of snapshot export and import.
//!
//! `SEED=n cargo test -p revd-mvcc --test simulation snapshot::` runs one seed, and `SEEDS=n`
//! runs the first n.

mod corruption;
mod interruption;
mod replace;
mod world;

use std::path::Path;

use revd_disk::Disk as _;
use revd_mvcc::Store;
use revd_mvcc::store::{Export, ExportError, SNAPSHOT_HEADER_BYTES, snapshot_chunk_len};

use world::{ExpectedSnapshot, Random, World, begin, install};

fn seeds(count: u64) -> impl Iterator<Item = u64> {
    let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().unwrap());
    let range = match number("SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("SEEDS").unwrap_or(count),
    };
    range.inspect(|seed| println!("SEED={seed}"))
}

/// All remaining chunks of an export.
fn chunks(export: &mut Export, budget: usize) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| export.next_chunk(budget).unwrap()).collect()
}

/// A small store with data of every kind, and its snapshot.
fn small(seed: u64, budget: usize) -> (World, ExpectedSnapshot, Vec<Vec<u8>>) {
    let mut world = World::new(seed);
    world.steps(60);
    let expected_snapshot = world.freeze();
    let mut export = world.store.export(b"the note").unwrap();
    let chunks = chunks(&mut export, budget);
    drop(export);
    (world, expected_snapshot, chunks)
}

#[test]
fn a_copy_equals_the_store_at_the_export_whatever_happens_meanwhile() {
    for seed in seeds(60) {
        let mut world = World::new(seed);
        let size = world.random.below(600);
        world.steps(size);
        let expected_snapshot = world.freeze();
        let mut export = world.store.export(b"position 7").unwrap();
        assert_eq!(export.revision().0, expected_snapshot.revision);
        let mut import = begin(&world.disk);
        loop {
            let budget = world.random.below(20_000) as usize;
            let Some(chunk) = export.next_chunk(budget).unwrap() else { break };
            assert!(!import.is_complete());
            import.push(&chunk).unwrap();
            let between = world.random.below(30);
            world.steps(between);
        }
        assert_eq!(import.metadata(), Some(&b"position 7"[..]));
        assert!(import.is_complete());
        let imported = import.finish(b"installed").unwrap();
        assert_eq!(
            (imported.revision().0, imported.compacted()),
            (expected_snapshot.revision, expected_snapshot.floor)
        );
        let copy = install(imported, &world.disk);
        assert_eq!(copy.checkpoint_metadata(), b"installed");
        expected_snapshot.check(&copy);
        assert_eq!(world.disk.list(Path::new("")).unwrap(), ["copy", "tree"], "nothing is left");
    }
}

#[test]
fn an_empty_store_can_be_copied() {
    let mut world = World::new(1);
    let expected_snapshot = world.freeze();
    let mut export = world.store.export(b"").unwrap();
    let mut import = begin(&world.disk);
    let chunks = chunks(&mut export, 100);
    assert_eq!(chunks.len(), 2);
    chunks.iter().for_each(|chunk| import.push(chunk).unwrap());
    expected_snapshot.check(&install(import.finish(b"").unwrap(), &world.disk));
}

#[test]
fn an_imported_store_is_fully_usable() {
    for seed in seeds(5) {
        let (mut world, _, chunks) = small(seed, 500);
        let mut import = begin(&world.disk);
        chunks.iter().for_each(|chunk| import.push(chunk).unwrap());
        world.store = install(import.finish(b"").unwrap(), &world.disk);
        world.steps(300);
        let expected_snapshot = world.freeze();
        while world.store.is_compacting() {
            world.sweep();
        }
        expected_snapshot.check(&world.store);
    }
}

/// Replicas produce the same stream, regardless of their sweep and checkpoint progress.
#[test]
fn equal_states_have_equal_streams() {
    for seed in seeds(10) {
        let (mut world, _, before) = small(seed, 700);
        while world.store.is_compacting() {
            world.sweep();
        }
        world.checkpoint();
        let mut export = world.store.export(b"the note").unwrap();
        assert!(chunks(&mut export, 700) == before, "SEED={seed}");

        let mut import = begin(&world.disk);
        before.iter().for_each(|chunk| import.push(chunk).unwrap());
        let mut copy = install(import.finish(b"").unwrap(), &world.disk);
        let mut export = copy.export(b"the note").unwrap();
        assert!(chunks(&mut export, 700) == before, "SEED={seed}, from the copy");
    }
}

#[test]
fn an_export_still_sends_what_sweeps_have_removed() {
    let mut world = World::new(3);
    (0..200).for_each(|_| world.put());
    world.checkpoint();
    let expected_snapshot = world.freeze();
    let mut export = world.store.export(b"").unwrap();
    assert_eq!(world.store.exports(), 1);
    world.store.compact(expected_snapshot.revision - 5).unwrap().unwrap();
    world.store.publish();
    while let Some(job) = world.store.plan_sweep() {
        world.store.apply_sweep(job.run().unwrap()).unwrap();
    }
    assert!(!world.store.is_compacting());
    for _ in 0..4 {
        (0..50).for_each(|_| world.put());
        world.checkpoint();
    }
    let mut import = begin(&world.disk);
    chunks(&mut export, 1_000).iter().for_each(|chunk| import.push(chunk).unwrap());
    expected_snapshot.check(&install(import.finish(b"").unwrap(), &world.disk));
    drop(export);
    assert_eq!(world.store.exports(), 0);
}

#[test]
fn a_released_export_returns_an_error() {
    for rows_sent in [false, true] {
        let (mut world, _, _) = small(4, 100);
        let mut export = world.store.export(b"").unwrap();
        export.next_chunk(100).unwrap().unwrap();
        if rows_sent {
            (0..60).for_each(|_| drop(export.next_chunk(1_000).unwrap()));
        }
        let mut again = world.store.export(b"").unwrap();
        world.store.release_exports();
        assert_eq!(world.store.exports(), 0);
        let ended = again.next_chunk(100).unwrap().is_some_and(|chunk| chunk[9] == 0);
        assert!(ended, "only the opening may still come");
        for export in [&mut again, &mut export] {
            match export.next_chunk(100) {
                Err(ExportError::Released) => {}
                Ok(None) => assert!(rows_sent),
                other => panic!("{other:?}"),
            }
        }
    }
}

#[test]
fn exports_and_their_metadata_have_limits() {
    let mut world = World::new(1);
    let exports: Vec<_> = (0..16).map(|_| world.store.export(b"").unwrap()).collect();
    assert!(matches!(world.store.export(b""), Err(ExportError::TooMany(16))));
    drop(exports);
    let longest = vec![1; 60 << 10];
    let mut export = world.store.export(&longest).unwrap();
    let mut import = begin(&world.disk);
    import.push(&export.next_chunk(0).unwrap().unwrap()).unwrap();
    assert_eq!(import.metadata(), Some(&longest[..]));
    let too_long = world.store.export(&[longest, vec![1]].concat());
    assert!(matches!(too_long, Err(ExportError::NoteTooLong { bytes: 61_441, .. })));
}

#[test]
fn chunks_exceed_their_budget_only_for_a_single_long_record() {
    let (mut world, _, _) = small(2, 100);
    for budget in [0, 1, 300, 5_000, usize::MAX] {
        let mut export = world.store.export(b"").unwrap();
        for chunk in chunks(&mut export, budget) {
            assert_eq!(snapshot_chunk_len(&chunk[..SNAPSHOT_HEADER_BYTES]), Ok(chunk.len()));
            let payload = chunk.len() - SNAPSHOT_HEADER_BYTES - 4;
            assert!(payload <= budget.max(16_000), "{payload} bytes in a chunk of {budget}");
        }
    }
}

/// The golden stream must remain readable, and the same state must produce the same bytes. Any
/// difference is a format change and needs a new version (see FORMAT.md). `UPDATE_GOLDEN=1 cargo
/// test -p revd-mvcc snapshot::` then regenerates the file.
#[test]
fn the_format_has_not_changed() {
    let golden = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden/v1.snapshot");
    let (world, expected_snapshot, chunks) = small(9, 2_000);
    let made = chunks.concat();
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::create_dir_all(golden.parent().unwrap()).unwrap();
        std::fs::write(&golden, &made).unwrap();
    }
    let kept = std::fs::read(&golden).unwrap();
    let different = made.iter().zip(&kept).position(|(a, b)| a != b);
    assert_eq!((made.len(), different), (kept.len(), None), "the format has changed");
    let mut import = begin(&world.disk);
    let mut rest = &kept[..];
    while !rest.is_empty() {
        let (chunk, tail) = rest.split_at(snapshot_chunk_len(rest).unwrap());
        import.push(chunk).unwrap();
        rest = tail;
    }
    let imported = import.finish(b"").unwrap();
    let (cells, hash) = (imported.cells(), imported.hash());
    expected_snapshot.check(&install(imported, &world.disk));
    assert_eq!((cells, hash), (31, 1_051_787_376_943_795_302), "the format has changed");
}

/// An export contains the table rows as of its start, even if they change before they are sent.
#[test]
fn rows_that_change_during_an_export_are_sent_in_their_old_state() {
    let mut world = World::new(8);
    world.steps(200);
    let expected_snapshot = world.freeze();
    let mut export = world.store.export(b"").unwrap();
    let mut import = begin(&world.disk);
    let mut random = Random::new(8);
    while let Some(chunk) = export.next_chunk(random.below(90) as usize).unwrap() {
        import.push(&chunk).unwrap();
        world.steps(4);
        world.checkpoint();
    }
    let copy: Store = install(import.finish(b"").unwrap(), &world.disk);
    expected_snapshot.check(&copy);
}
