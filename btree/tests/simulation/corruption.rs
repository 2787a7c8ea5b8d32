//! Corruption tests. Opening and reading a corrupted file must have one of three outcomes: an error
//! that names the file and the offset, a reported fallback to the previous checkpoint, or correct
//! data. The tests try every kind of corruption on a small file and random corruption on a large
//! file, and count the outcomes.
//!
//! `REVD_DAMAGE_CASES=10000` sets the number of cases for the large file.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use revd_btree::{Corruption, Error, Key, OpenError, Tree};
use revd_disk::{Disk, Sim};
use revd_sim::Chance;

use crate::support::layout::{BLOCK, SLOTS, content, replace, slots};
use crate::support::{Model, PATH, TABLES, random_bytes};

const SIZE: usize = BLOCK as usize;

/// The scenario `durability` tests the default, without a fallback.
fn options() -> revd_btree::Options {
    let mut options = crate::support::options();
    options.allows_fallback = true;
    options
}

/// An intact file, with its contents and state after each checkpoint.
struct Fixture {
    disk: Sim,
    bytes: Vec<u8>,
    /// The states, oldest first.
    states: Vec<Model>,
    /// The file's bytes after each checkpoint except the last.
    earlier: Vec<Vec<u8>>,
    /// The block of the newest root slot.
    newest: usize,
}

impl Fixture {
    /// Calls `shape` before each of `rounds` checkpoints to change the tree.
    fn new(rounds: u64, mut shape: impl FnMut(&mut Tree, &mut Model, u64)) -> Fixture {
        let disk = Sim::new(1);
        disk.create_dir(Path::new("/data")).unwrap();
        let mut options = options();
        options.reserve_bytes = 0;
        let mut tree = Tree::create(Arc::new(disk.clone()), Path::new(PATH), options).unwrap();
        let mut states = vec![Model::default()];
        let mut earlier = vec![content(&disk, Path::new(PATH))];
        for round in 0..rounds {
            let mut model = states.last().unwrap().clone();
            shape(&mut tree, &mut model, round);
            // Planning a sweep puts the recent leaves below an inner node.
            drop(tree.plan_sweep(Key::MIN, 1 << 30));
            model.metadata = vec![round as u8 + 1; 40];
            let written = tree.checkpoint(&model.metadata).unwrap().unwrap().write().unwrap();
            tree.finish_checkpoint(written);
            states.push(model);
            earlier.push(content(&disk, Path::new(PATH)));
        }
        tree.verify().unwrap();
        drop(tree);
        // Blocks after the last used one are not tested.
        let used = |bytes: &Vec<u8>| bytes.iter().rposition(|&byte| byte != 0).unwrap_or(0) + 1;
        let end = earlier.iter().map(used).max().unwrap().next_multiple_of(SIZE);
        earlier.iter_mut().for_each(|bytes| bytes.resize(end, 0));
        let bytes = earlier.pop().unwrap();
        replace(&disk, Path::new(PATH), &bytes);
        let newest = (0..2).max_by_key(|&at| slots(&disk, Path::new(PATH))[at]).unwrap();
        let newest = SLOTS[newest] as usize;
        Fixture { disk, bytes, states, earlier, newest }
    }

    /// A file with all kinds of nodes in as few blocks as possible.
    fn tiny() -> Fixture {
        let mut rng = Chance::new(5);
        Fixture::new(2, |tree, model, round| {
            // A new leaf begins when a key is too far from the first key of the leaf.
            for near in 0..3u64 {
                let key = Key::new(round << 33 | near, near, 1);
                let len = if round == 0 && near == 1 { 5_000 } else { 20 };
                append(tree, model, &mut rng, key, len);
            }
            let rows = if round == 0 { 0..9 } else { 0..1 };
            for row in rows.step_by(2) {
                put(tree, model, &mut rng, row, if row == 8 { 1_100 } else { 1_000 });
            }
        })
    }

    /// A file with many leaves and several checkpoints.
    fn large(rounds: u64, records: u64) -> Fixture {
        let mut rng = Chance::new(6);
        Fixture::new(rounds, |tree, model, round| {
            for main in 0..records {
                let len = if main % 700 == 3 { 60_000 } else { 250 };
                append(tree, model, &mut rng, Key::new(round << 20 | main, 0, 1), len);
            }
            for row in 0..60 {
                put(tree, model, &mut rng, row, if row == 9 { 2_000 } else { 90 });
            }
        })
    }

    fn blocks(&self) -> usize {
        self.bytes.len() / SIZE
    }

    fn block(&self, block: usize) -> &[u8] {
        &self.bytes[block * SIZE..][..SIZE]
    }
}

fn append(tree: &mut Tree, model: &mut Model, rng: &mut Chance, key: Key, len: usize) {
    let (head, value) = (random_bytes(rng, 3), random_bytes(rng, len));
    tree.append(key, &head, &value).unwrap();
    model.records.insert(key, (head, value));
}

fn put(tree: &mut Tree, model: &mut Model, rng: &mut Chance, row: u64, len: usize) {
    let (table, key) = (TABLES[row as usize % 2], Key::new(row, 1, 0));
    let value = random_bytes(rng, len);
    tree.put_row(table, key, &value).unwrap();
    model.rows.insert((table.0, key), value);
}

/// Counts the outcomes.
#[derive(Debug, Default)]
struct Outcomes {
    named_at_open: u64,
    named_by_reads: u64,
    named_by_verify: u64,
    fell_back: u64,
    harmless: u64,
    /// The one kind of corruption that cannot be detected: see FORMAT.md.
    lost_last_root: u64,
}

#[derive(Clone, Copy, Debug)]
enum Outcome {
    AtOpen,
    ByReads,
    ByVerify,
    FellBack,
    Harmless,
    LostLastRoot,
}

impl Outcomes {
    fn count(&mut self, outcome: Outcome) {
        *match outcome {
            Outcome::AtOpen => &mut self.named_at_open,
            Outcome::ByReads => &mut self.named_by_reads,
            Outcome::ByVerify => &mut self.named_by_verify,
            Outcome::FellBack => &mut self.fell_back,
            Outcome::Harmless => &mut self.harmless,
            Outcome::LostLastRoot => &mut self.lost_last_root,
        } += 1;
    }

    fn total(&self) -> u64 {
        self.named_at_open
            + self.named_by_reads
            + self.named_by_verify
            + self.fell_back
            + self.harmless
            + self.lost_last_root
    }

    /// Tries a disk with a corrupt file. `lost_root` is true if the corruption is a lost write of
    /// the newest root slot.
    fn try_disk(&mut self, of: &Fixture, disk: &Sim, lost_root: bool, what: &str) {
        let number = self.total();
        let outcome = catch_unwind(AssertUnwindSafe(|| examine(of, disk, lost_root, number)));
        assert!(outcome.is_ok(), "{what}");
        self.count(outcome.unwrap());
    }

    /// Replaces the file's contents by `bytes` and tries it.
    fn try_bytes(&mut self, of: &Fixture, bytes: &[u8], lost_root: bool, what: &str) {
        let disk = of.disk.fork();
        replace(&disk, Path::new(PATH), bytes);
        self.try_disk(of, &disk, lost_root, what);
    }

    fn report(&self, what: &str) {
        println!("{what}: {} cases, {self:?}", self.total());
    }
}

/// Opens a corrupt file, reads everything and verifies it. `number` is the number of the case.
fn examine(of: &Fixture, disk: &Sim, lost_root: bool, number: u64) -> Outcome {
    let opened = Tree::open(Arc::new(disk.clone()), Path::new(PATH), options());
    let (mut tree, opened) = match opened {
        Ok(opened) => opened,
        Err(error) => {
            check_reported(&error);
            return Outcome::AtOpen;
        }
    };
    assert_eq!(opened.fell_back, opened.damage.is_some());
    let found =
        of.states.iter().rposition(|state| state.metadata == tree.checkpoint_metadata()).unwrap();
    let age = of.states.len() - 1 - found;
    assert!(age == 0 || opened.fell_back || (age == 1 && lost_root), "{age} old: {opened:?}");
    let state = &of.states[found];
    let read = state.read_all(&tree.reader());
    let verified = tree.verify().map(drop);
    for error in [&read, &verified].into_iter().filter_map(|result| result.as_ref().err()) {
        check_corruption(error);
    }
    match (read, verified) {
        (Err(_), Err(_)) => return Outcome::ByReads,
        (Ok(()), Err(_)) => return Outcome::ByVerify,
        (Err(error), Ok(())) => panic!("verify found nothing, but {error}"),
        (Ok(()), Ok(())) => {}
    }
    // An intact tree must also stay intact under changes. This is slow, so only some cases do it.
    if number.is_multiple_of(64) {
        exercise(&mut tree);
    }
    match (opened.fell_back, age) {
        (true, _) => Outcome::FellBack,
        (false, 0) => Outcome::Harmless,
        (false, _) => Outcome::LostLastRoot,
    }
}

fn exercise(tree: &mut Tree) {
    let last = tree.last_key().map_or(0, |key| key.main);
    tree.append(Key::new(last + 1, 0, 0), b"", b"more").unwrap();
    let written = tree.checkpoint(b"more").unwrap().unwrap().write().unwrap();
    tree.finish_checkpoint(written);
    tree.verify().unwrap();
}

/// An error at open must name the file and the offset of the corruption. It must not be reported as
/// a newer format version, because then the operator would not repair the file.
fn check_reported(error: &OpenError) {
    let path = Path::new(PATH);
    match error {
        OpenError::Corrupt(Corruption { file, .. }) => assert_eq!(file, path),
        OpenError::Disk(error) => {
            assert_eq!((error.path(), error.offset().is_some()), (path, true), "{error}");
        }
        error => panic!("{error}"),
    }
    assert!(error.to_string().contains(PATH) || matches!(error, OpenError::Disk(_)));
}

fn check_corruption(error: &Error) {
    match error {
        Error::Corrupt(corruption) => assert_eq!(corruption.file, Path::new(PATH)),
        Error::Disk(error) => assert!(error.offset().is_some(), "{error}"),
        error => panic!("{error}"),
    }
}

/// Blocks to which nothing refers. Corruption in them is harmless.
fn unused_blocks(of: &Fixture) -> Vec<usize> {
    let is_idle = |block: &usize| {
        let mut bytes = of.bytes.clone();
        bytes[block * SIZE..][..SIZE].fill(0xa5);
        let mut outcomes = Outcomes::default();
        outcomes.try_bytes(of, &bytes, false, &format!("block {block} overwritten"));
        outcomes.harmless == 1
    };
    (0..of.blocks()).filter(is_idle).collect()
}

/// Flips each bit of every second block. In blocks to which nothing refers, all are flipped at the
/// same time, because corruption there is harmless.
fn flip_all_bits(parity: usize) {
    let of = Fixture::tiny();
    let idle = unused_blocks(&of);
    let is_busy = |block: &usize| !idle.contains(block);
    let mut groups: Vec<_> = (0..of.blocks()).filter(is_busy).map(|block| vec![block]).collect();
    groups.push(idle.clone());
    let mut outcomes = Outcomes::default();
    let groups: Vec<_> = groups.into_iter().skip(parity).step_by(2).collect();
    // An odd step reaches every position within a byte.
    let step = revd_sim::sample(29) as usize;
    for blocks in &groups {
        for (at, bit) in (0..SIZE).flat_map(|at| (0..8).map(move |bit| (at, bit))).step_by(step) {
            let corrupted = of.disk.fork();
            for block in blocks {
                let at = (block * SIZE + at) as u64;
                corrupted.damage(Path::new(PATH), at, 1 << bit).unwrap();
            }
            let harmless = outcomes.harmless;
            outcomes.try_disk(&of, &corrupted, false, &format!("bit {bit} of {at} of {blocks:?}"));
            assert!(*blocks != idle || outcomes.harmless > harmless);
        }
    }
    outcomes.report(&format!("bits of {:?}, {} blocks in all", groups, of.blocks()));
    assert_eq!(outcomes.total(), (groups.len() * (SIZE * 8).div_ceil(step)) as u64);
    assert_eq!(outcomes.lost_last_root, 0);
    assert!(outcomes.fell_back > 0);
}

// Split into two tests, so that two cores can share the work.

#[test]
fn every_flipped_bit_of_a_block_is_reported_or_harmless() {
    flip_all_bits(0);
}

#[test]
fn every_flipped_bit_of_the_next_block_is_reported_or_harmless() {
    flip_all_bits(1);
}

#[test]
fn every_truncation_of_a_small_file_is_reported_or_harmless() {
    let of = Fixture::tiny();
    let mut outcomes = Outcomes::default();
    for len in (0..of.bytes.len()).step_by(revd_sim::sample(7) as usize) {
        outcomes.try_bytes(&of, &of.bytes[..len], false, &format!("cut to {len} bytes"));
    }
    outcomes.report("cuts");
}

#[test]
fn every_misdirected_write_in_a_small_file_is_reported_or_harmless() {
    let of = Fixture::tiny();
    let mut zeroed = Outcomes::default();
    let mut swapped = Outcomes::default();
    let mut misdirected = Outcomes::default();
    for block in 0..of.blocks() {
        let place = |block: usize| block * SIZE..(block + 1) * SIZE;
        let mut bytes = of.bytes.clone();
        bytes[place(block)].fill(0);
        zeroed.try_bytes(&of, &bytes, false, &format!("block {block} zeroed"));
        for other in 0..of.blocks() {
            let mut bytes = of.bytes.clone();
            bytes[place(other)].copy_from_slice(of.block(block));
            let what = format!("block {block} over {other}");
            misdirected.try_bytes(&of, &bytes, false, &what);
            // The block keeps its older contents, as after a lost write.
            for (age, earlier) in of.earlier.iter().enumerate() {
                let mut bytes = bytes.clone();
                bytes[place(block)].copy_from_slice(&earlier[place(block)]);
                let what = format!("block {block} went to {other} after checkpoint {age}");
                misdirected.try_bytes(&of, &bytes, block == of.newest, &what);
            }
            let mut bytes = of.bytes.clone();
            bytes[place(other)].copy_from_slice(of.block(block));
            bytes[place(block)].copy_from_slice(of.block(other));
            if other > block {
                swapped.try_bytes(&of, &bytes, false, &format!("{block} and {other} swapped"));
            }
        }
    }
    zeroed.report("zeroed blocks");
    swapped.report("swapped blocks");
    misdirected.report("misdirected blocks");
}

#[test]
fn every_lost_write_is_reported_except_that_of_the_newest_root_slot() {
    let of = Fixture::tiny();
    let mut outcomes = Outcomes::default();
    for block in 0..of.blocks() {
        for (age, earlier) in of.earlier.iter().enumerate() {
            let place = block * SIZE..(block + 1) * SIZE;
            let mut bytes = of.bytes.clone();
            bytes[place.clone()].copy_from_slice(&earlier[place]);
            let (is_lost, what) = (block == of.newest, format!("block {block} of {age}"));
            let before = outcomes.lost_last_root;
            outcomes.try_bytes(&of, &bytes, is_lost, &what);
            let is_untold = outcomes.lost_last_root > before;
            assert_eq!(is_untold, is_lost && bytes != of.bytes, "{what} ");
        }
    }
    outcomes.report("stale blocks");
    assert!(outcomes.lost_last_root > 0 && outcomes.fell_back > 0);
}

#[test]
fn random_corruption_in_a_large_file_is_reported_or_harmless() {
    let cases = std::env::var("REVD_DAMAGE_CASES")
        .map_or(240 / revd_sim::sample(8), |cases| cases.parse().unwrap());
    let of = Fixture::large(4, 15_000);
    println!("a file of {} MiB", of.bytes.len() >> 20);
    let mut outcomes = Outcomes::default();
    for seed in 0..cases {
        let mut rng = Chance::new(seed);
        let corrupted = of.disk.fork();
        let file = corrupted
            .open(Path::new(PATH), revd_disk::Open::existing(revd_disk::Access::Buffered))
            .unwrap();
        let block = rng.below(of.blocks() as u64);
        let other = rng.below(of.blocks() as u64);
        match rng.below(4) {
            0 => {
                let at = block * BLOCK + rng.below(BLOCK);
                corrupted.damage(Path::new(PATH), at, 1 << rng.below(8)).unwrap();
            }
            1 => file.write_at(&[0; SIZE], block * BLOCK).unwrap(),
            2 => file.write_at(of.block(other as usize), block * BLOCK).unwrap(),
            _ => file.truncate(block * BLOCK + rng.below(BLOCK)).unwrap(),
        }
        drop(file);
        outcomes.try_disk(&of, &corrupted, false, &format!("SEED={seed}"));
    }
    outcomes.report("a large file");
    assert!(outcomes.named_by_reads > 0);
}

#[test]
fn bit_rot_while_the_tree_is_open_is_an_error() {
    let of = Fixture::large(3, 1_400);
    let disk = &of.disk;
    // Nodes of the last checkpoint are checked at open, all others at their first read.
    let (mut tree, _) = Tree::open(Arc::new(disk.clone()), Path::new(PATH), options()).unwrap();
    for block in 3..of.blocks() as u64 {
        // One wrong byte would be repaired.
        for at in [block * BLOCK + 100, block * BLOCK + 101] {
            disk.damage(Path::new(PATH), at, 4).unwrap();
        }
    }
    let state = of.states.last().unwrap();
    assert!(matches!(state.read_all(&tree.reader()), Err(Error::Corrupt(_))));
    assert!(matches!(tree.verify(), Err(Error::Corrupt(_))));
    let sweep = tree.plan_sweep(Key::MIN, 1 << 20).expect("the file has closed leaves");
    assert!(matches!(sweep.run(&mut |_, _| true), Err(Error::Corrupt(_))));
}

#[test]
fn opening_falls_back_if_the_newest_checkpoint_is_corrupt() {
    let of = Fixture::tiny();
    of.disk.damage(Path::new(PATH), of.newest as u64 * BLOCK + 17, 1).unwrap();
    let open = || Tree::open(Arc::new(of.disk.clone()), Path::new(PATH), options()).unwrap();
    let (mut tree, opened) = open();
    assert!(opened.fell_back && opened.damage.is_some());
    let before = &of.states[of.states.len() - 2];
    assert_eq!(tree.checkpoint_metadata(), before.metadata);
    before.read_all(&tree.reader()).unwrap();
    exercise(&mut tree);
    drop(tree);
    let (tree, opened) = open();
    assert_eq!((opened.fell_back, tree.checkpoint_metadata()), (false, &b"more"[..]));
}

/// Corrupts large values of an open tree, in blocks that held other values which had been read and
/// checked. Returns true if each mutation was reported.
fn rot_is_named_where_something_else_was() -> bool {
    let disk = Sim::new(1);
    disk.create_dir(Path::new("/data")).unwrap();
    let (path, key) = (Path::new(PATH), Key::new(1, 0, 0));
    let mut tree = Tree::create(Arc::new(disk.clone()), path, options()).unwrap();
    let (mut places, mut again) = (Vec::new(), 0);
    for round in 1..30 {
        tree.put_row(TABLES[0], key, &[round; 20 * SIZE]).unwrap();
        let written = tree.checkpoint(&[round]).unwrap().unwrap().write().unwrap();
        tree.finish_checkpoint(written);
        let bytes = content(&disk, path);
        let is_here = |block: &[u8]| block.iter().all(|byte| *byte == round);
        let place = bytes.chunks(SIZE).position(is_here).unwrap() as u64 * BLOCK;
        again += u32::from(places.contains(&place));
        places.push(place);
        disk.damage(path, place + 99, 1).unwrap();
        let reader = tree.reader();
        if !matches!(reader.pin().row(TABLES[0], key), Err(Error::Corrupt(_))) {
            return false;
        }
        disk.damage(path, place + 99, 1).unwrap();
        assert!(reader.pin().row(TABLES[0], key).unwrap() == Some(&[round; 20 * SIZE][..]));
    }
    assert!(again > 10, "{again} of {places:?} were reused");
    true
}

#[test]
fn bit_rot_in_reused_blocks_is_reported() {
    assert!(rot_is_named_where_something_else_was());
}

#[test]
fn planted_failure_to_verify_reused_blocks_is_found() {
    let bug = revd_btree::Bug::TrustWhatWasThere;
    assert!(!revd_btree::with_bug(bug, rot_is_named_where_something_else_was));
}

#[test]
fn only_an_intact_header_reports_an_unknown_version() {
    let mut of = Fixture::tiny();
    // This changes version 1 to version 3.
    of.bytes[8] ^= 2;
    let open = |of: &Fixture| {
        replace(&of.disk, Path::new(PATH), &of.bytes);
        Tree::open(Arc::new(of.disk.clone()), Path::new(PATH), options()).unwrap_err()
    };
    let error = open(&of);
    assert!(matches!(error, OpenError::Corrupt(_)), "{error}");
    let checksum = crc32fast::hash(&of.bytes[..32]);
    of.bytes[32..36].copy_from_slice(&checksum.to_le_bytes());
    // A newer version may use more bytes of the header.
    of.bytes[40] = 7;
    let error = open(&of);
    assert!(matches!(error, OpenError::Version { found: 3, known: 1, .. }), "{error}");
}
