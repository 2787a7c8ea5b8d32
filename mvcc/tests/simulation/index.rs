//! Compares reads with a model while the writer has unpublished changes, in an index of several
//! levels. The keys of `model` fit in one leaf.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::store::{SortOrder, StoreOptions};
use revd_mvcc::{DeleteRange, Put, Range, Store, View};
use revd_sim::Chance;
use revd_sim::runs::{self, Seeds};

const KEYS: u64 = 3_000;

/// The mod revision and the version of each key.
type Keys = BTreeMap<Vec<u8>, (i64, i64)>;

fn key(number: u64) -> Vec<u8> {
    format!("{number:05}").into_bytes()
}

fn numbers(rng: &mut Chance) -> std::ops::Range<u64> {
    let (first, most) = (rng.below(KEYS), KEYS >> rng.below(10));
    first..first + rng.between(1, most)
}

fn check(view: &View, revision: i64, keys: &Keys, rng: &mut Chance) {
    let (numbers, limit) = (numbers(rng), 1 << rng.below(8));
    let bounds = key(numbers.start)..key(numbers.end);
    let sort_order = rng.pick(&[SortOrder::Ascend, SortOrder::Descend]);
    let mut expected = Vec::from_iter(keys.range(bounds.clone()).map(|(k, v)| (k.clone(), *v)));
    let keys_only = rng.permille(500);
    let range = Range { revision, limit, sort_order, keys_only, ..Range::new(bounds) };
    assert_eq!(view.range(&range).unwrap().count, expected.len() as i64, "{range:?}");
    if sort_order == SortOrder::Descend {
        expected.reverse();
    }
    expected.truncate(limit as usize);
    let found = view.scan(&range).unwrap().map(Result::unwrap);
    let found = found.map(|kv| (kv.key.to_vec(), (kv.mod_revision, kv.version)));
    assert!(found.eq(expected), "{range:?}");
}

fn run(seed: u64) -> u64 {
    let (mut rng, disk) = (Chance::new(seed), Arc::new(Sim::new(seed)));
    let mut store = Store::create(disk, Path::new("/tree"), StoreOptions::default(), b"").unwrap();
    let (mut keys, mut published, mut reads) = (Keys::new(), vec![(1, Keys::new())], 0);
    for _ in 0..400 {
        let numbers = numbers(&mut rng);
        match rng.below(12) {
            0..=2 => numbers.step_by(rng.between(1, 4) as usize).for_each(|number| {
                let done = store.put(&Put::new(key(number), "")).unwrap().unwrap();
                let entry = keys.entry(key(number)).or_default();
                *entry = (done.revision.0, entry.1 + 1);
            }),
            3 => {
                let bounds = key(numbers.start)..key(numbers.end);
                keys.retain(|key, _| !bounds.contains(key));
                store.delete_range(&DeleteRange::new(bounds)).unwrap().unwrap();
            }
            4 | 5 => {
                store.publish();
                published.push((store.revision().0, keys.clone()));
            }
            6 if published.len() > 5 => {
                published.drain(..3);
                let _ = store.compact(published[0].0).unwrap();
            }
            6 | 7 => {
                while let Some(job) = store.plan_sweep().filter(|_| rng.permille(900)) {
                    store.apply_sweep(job.run().unwrap()).unwrap();
                }
            }
            _ => {
                let (view, (_, latest)) = (store.view(), published.last().unwrap());
                assert_eq!(view.key_count(), latest.len() as i64);
                check(&view, 0, latest, &mut rng);
                let (revision, earlier) = &published[rng.below(published.len() as u64) as usize];
                check(&view, *revision, earlier, &mut rng);
                reads += u64::from(!store.unpublished().is_empty());
            }
        }
    }
    store.verify().unwrap();
    reads
}

#[test]
fn readers_ignore_the_unpublished_records_in_their_index() {
    assert!(runs::each(Seeds::wanted(200 / revd_sim::sample(10)), run).totals > 50);
}

#[cfg(feature = "planted-bugs")]
#[test]
fn planted_bugs_are_found() {
    use revd_mvcc::{Bug, with_bug};
    for bug in [Bug::CountUnpublished, Bug::SkipLaterDeletions] {
        let fails = |seed| std::panic::catch_unwind(|| with_bug(bug, || run(seed))).is_err();
        assert!((0..5).any(fails), "{bug:?}");
    }
}
