//! Compares the index with a plain list of records.

use revd_sim::Chance;

use super::super::queue::STEPS;
use super::*;
use crate::index::IndexBuilder;
use crate::planted::{Bug, with_bug};

/// The records of each key.
type Model = Vec<Vec<RecordPos>>;

fn write(index: &mut KeyIndex, key: usize, pos: RecordPos, floor: u64) -> NewRecord {
    let next = |before: Option<&KeyEntry>| {
        Some(if pos.is_tombstone() { NewRecord::at(pos) } else { NewRecord::put(pos, 0, before) })
    };
    index.write(&key.to_be_bytes(), floor as i64, next).unwrap().0
}

/// Rule 7.5. Returns the removed records.
fn compact(model: &mut Model, floor: u64) -> Vec<RecordPos> {
    let removed = model.iter_mut().flat_map(|records| {
        let old = records.partition_point(|pos| pos.main <= floor);
        let survives = |last: &RecordPos| !last.is_tombstone() || last.main == floor;
        records.drain(..old - usize::from(records[..old].last().is_some_and(survives)))
    });
    removed.collect()
}

fn compare(index: &KeyIndex, model: &Model, (floor, last): (u64, u64), rng: &mut Chance) {
    index.assert_invariants();
    for (key, records) in model.iter().enumerate() {
        let Some(entry) = index.get(&key.to_be_bytes()) else {
            assert_eq!(records, &[]);
            continue;
        };
        assert_eq!(&Vec::from_iter(entry.since(0)), records);
        for revision in [floor, last, rng.between(floor, last), rng.between(floor, last)] {
            let visible = records.iter().rfind(|pos| pos.main <= revision);
            let visible = visible.copied().filter(|pos| !pos.is_tombstone());
            assert_eq!(entry.visible_at(revision).map(|it| it.pos), visible, "at {revision}");
            assert!(
                entry.since(revision).eq(records.iter().copied().filter(|it| it.main >= revision))
            );
        }
    }
}

fn compare_with_a_list() {
    for seed in 0..12 {
        let (mut rng, mut index) = (Chance::new(seed), KeyIndex::default());
        let mut model: Model = vec![Vec::new(); [1, 5, 300][seed as usize % 3]];
        let (mut floor, mut main, mut sub, mut copies) = (0, 2, 0, Vec::new());
        for _ in 0..4_000 {
            let (key, pos) =
                (rng.below(model.len() as u64), RecordPos::new(main, sub, rng.permille(200)));
            let hint = if rng.permille(20) { main } else { floor };
            write(&mut index, key as usize, pos, hint);
            model[key as usize].push(pos);
            sub += 1;
            if rng.permille(300) {
                continue;
            }
            if rng.permille(10) {
                floor = rng.pick(&[main, floor.max(main - 1), floor.midpoint(main)]);
                let (mut found, mut expected) = (index.trim(floor), compact(&mut model, floor));
                found.sort_unstable();
                expected.sort_unstable();
                assert_eq!(found, expected, "seed {seed}");
                copies.push((index.clone(), model.clone(), (floor, main)));
            }
            (main, sub) = (main + if rng.permille(1) { 1 << 40 } else { 1 }, 0);
        }
        compare(&index, &model, (floor, main), &mut rng);
        for (index, model, revisions) in copies {
            compare(&index, &model, revisions, &mut rng);
        }
    }
}

#[test]
fn an_index_and_its_copies_have_the_records_of_a_list() {
    compare_with_a_list();
}

#[test]
fn planted_bugs_of_the_queue_are_detected() {
    for bug in [Bug::SkipPastRevision, Bug::TrimBeyondFloor, Bug::TrimTombstoneTwice] {
        let run = std::panic::catch_unwind(|| with_bug(bug, compare_with_a_list));
        assert!(run.is_err(), "{bug:?} was not detected");
    }
}

#[test]
fn an_entry_takes_few_bytes() {
    assert_eq!(size_of::<KeyEntry>(), 32);
}

#[test]
fn rule_1_8_a_put_after_a_tombstone_starts_a_generation() {
    let mut index = KeyIndex::default();
    let generations =
        [(4, false), (8, true), (9, false), (11, false)].map(|(main, is_tombstone)| {
            let NewRecord { create, version, .. } =
                write(&mut index, 0, RecordPos::new(main, 0, is_tombstone), 0);
            (create, version)
        });
    assert_eq!(generations, [(4, 1), (0, 0), (9, 1), (9, 2)]);
}

#[test]
fn a_search_in_a_long_history_is_logarithmic() {
    let (mut index, len) = (KeyIndex::default(), 1 << 16);
    for main in 2..4 * len {
        write(
            &mut index,
            0,
            RecordPos::new(main, 0, main % 2 == 1),
            main.saturating_sub(len + 1_000),
        );
        if main % 1_000 == 0 {
            index.trim(main.saturating_sub(len));
        }
    }
    let mut loaded = IndexBuilder::new(-1);
    for pos in index.get(&0_usize.to_be_bytes()).unwrap().since(0) {
        loaded.add(&0_usize.to_be_bytes(), NewRecord::at(pos), &mut drop);
    }
    for index in [index, loaded.finish(&mut drop)] {
        let entry = index.get(&0_usize.to_be_bytes()).unwrap();
        for revision in (3 * len..4 * len).step_by(97) {
            STEPS.set(0);
            assert_eq!(entry.at(revision).unwrap().pos.main, revision);
            assert_eq!(entry.since(revision).next().unwrap().main, revision);
            // Each search tries two links of at most three elements per bit of the length.
            assert!(STEPS.get() <= 2 * 2 * 3 * 16, "{} steps for {revision}", STEPS.get());
        }
    }
}
