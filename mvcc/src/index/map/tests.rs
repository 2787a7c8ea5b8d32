//! Tests of the copy-on-write B+tree map, including a comparison with `BTreeMap`.

use std::collections::BTreeMap;

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
struct Number(u64);

impl Weighted for Number {
    fn weight(&self) -> Weight {
        Weight { live: self.0 % 2, deleted: self.0 / 2 % 3, newest: 0 }
    }
}

/// A small seeded RNG, so that the seed reproduces a failure.
struct Seeded(u64);

impl Seeded {
    fn next(&mut self, below: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % below
    }
}

fn compare(map: &Map<Number>, model: &BTreeMap<Vec<u8>, u64>) {
    map.assert_invariants();
    let found: Vec<_> = map.range(b"", None).map(|(key, e)| (key.to_vec(), e.0)).collect();
    let expected: Vec<_> = model.iter().map(|(key, number)| (key.clone(), *number)).collect();
    assert_eq!(found, expected);
}

#[test]
fn a_map_behaves_like_a_sorted_list_and_its_clones_never_change() {
    for seed in 0..20 {
        let mut random = Seeded(seed);
        let mut map = Map::<Number>::default();
        let mut model = BTreeMap::new();
        let mut clones = Vec::new();
        let width = [50, 3_000][seed as usize % 2];
        for step in 0..3_000u64 {
            let key = random.next(width).to_string().into_bytes();
            if random.next(3) == 0 {
                let expected = model.remove(&key).is_some();
                assert_eq!(map.remove(&key), expected, "seed {seed} step {step}");
            } else {
                let is_new = map.insert(&key, Number(step));
                assert_eq!(is_new, model.insert(key.clone(), step).is_none());
            }
            let probe = random.next(width).to_string().into_bytes();
            assert_eq!(map.get(&probe).map(|n| n.0), model.get(&probe).copied());
            let end = random.next(width).to_string().into_bytes();
            let live = |n: &u64| n % 2;
            let expected: u64 = if probe < end {
                model.range(probe.clone()..end.clone()).map(|(_, n)| live(n)).sum()
            } else {
                0
            };
            assert_eq!(
                map.count((&probe, Some(&end)), 0, crate::WorkLimit::NONE, &|it, _| live(&it.0)
                    > 0)
                    .unwrap(),
                expected,
                "seed {seed} step {step}"
            );
            if random.next(500) == 0 {
                clones.push((map.clone(), model.clone()));
            }
        }
        for (map, model) in &clones {
            compare(map, model);
        }
        compare(&map, &model);
        for key in model.keys() {
            map.remove(key);
        }
        compare(&map, &BTreeMap::new());
    }
}

#[test]
fn keys_in_order_fill_their_leaves() {
    let mut map = Map::<Number>::default();
    for number in 0..10_000u64 {
        map.insert(&number.to_be_bytes(), Number(1));
    }
    map.assert_invariants();
    let mut leaves = 0;
    let mut cursor = map.range(b"", None);
    while cursor.next_leaf().is_some() {
        leaves += 1;
    }
    assert!(leaves < 10_000 / LEAF_MAX + 2, "{leaves} leaves");
}

#[test]
fn long_keys_do_not_share_a_leaf() {
    let mut map = Map::<Number>::default();
    for number in 0..50u64 {
        let mut key = vec![b'x'; 6_000];
        key.extend(number.to_be_bytes());
        map.insert(&key, Number(number));
    }
    map.assert_invariants();
    assert_eq!(map.range(b"", None).count(), 50);
    let Node::Inner(root) = &*map.root else { panic!("one leaf holds everything") };
    assert!(root.children.len() > 1);
}

#[test]
fn a_search_for_deleted_keys_skips_other_subtrees() {
    let mut map = Map::<Number>::default();
    for number in 0..5_000u64 {
        map.insert(&number.to_be_bytes(), Number(if number == 4_000 { 3 } else { 1 }));
    }
    let before = crate::work::done();
    assert_eq!(map.first_deleted(b""), Some(&4_000u64.to_be_bytes()[..]));
    assert_eq!(map.first_deleted(&4_500u64.to_be_bytes()), None);
    let visited = crate::work::done() - before;
    assert!(visited <= LEAF_MAX as u64, "{visited} nodes and entries visited");
}

#[test]
fn a_search_for_live_keys_skips_other_subtrees() {
    let mut map = Map::<Number>::default();
    for number in 0..5_000u64 {
        map.insert(&number.to_be_bytes(), Number(if number == 4_000 { 1 } else { 2 }));
    }
    let key = 4_000u64.to_be_bytes();
    let visited = |end: Option<&[u8]>| {
        let mut seen = Vec::new();
        map.visit((b"", end), false, 0, &mut |key, _| {
            seen.push(key.to_vec());
            true
        });
        seen
    };
    let seen = visited(None);
    assert!(seen.contains(&key.to_vec()) && seen.len() <= 2 * LEAF_MAX, "{} seen", seen.len());
    let end = 3_000u64.to_be_bytes();
    assert!(visited(Some(&end)).len() <= LEAF_MAX);
    assert_eq!(map.range(b"", Some(&end)).count(), 3_000);
}
