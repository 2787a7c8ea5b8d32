//! The kinds of corruption that the tests apply to WAL files.

use std::fmt;
use std::path::{Path, PathBuf};

use revd_disk::{Access, BLOCK, Disk, Open, Sim};
use revd_sim::Chance;

use super::DIR;
use super::logs::{Block, Log, read_block};

/// The content of a block.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Bytes(pub(crate) Vec<u8>);

impl fmt::Debug for Bytes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nonzero = self.0.iter().filter(|byte| **byte != 0).count();
        write!(f, "{:02x?}.. ({nonzero} not zero)", &self.0[..self.0.len().min(8)])
    }
}

/// A change that corrupts the files of a log.
#[derive(Clone, Debug)]
pub(crate) enum Mutation {
    /// A flipped bit.
    Flip(PathBuf, u64, u8),
    /// A block that is all zeros.
    Zero(Block),
    /// Two swapped blocks.
    Swap(Block, Block),
    /// A block with earlier content, as after a lost write.
    Stale(Block, Bytes),
    /// A block that was also written to the place of another one.
    Copied(Block, Block),
    /// A block that was written only to the place of another one, and has its earlier content.
    Misdirected(Block, Block, Bytes),
    /// A truncated file.
    Cut(PathBuf, u64),
    /// A missing file.
    Missing(PathBuf),
    /// A file with another name.
    Renamed(PathBuf, PathBuf),
    /// Two files with exchanged names.
    Exchanged(PathBuf, PathBuf),
}

impl Mutation {
    /// Corrupts the files on `disk`.
    pub(crate) fn inject(&self, disk: &Sim) {
        match self {
            Mutation::Flip(path, offset, bit) => disk.damage(path, *offset, 1 << bit).unwrap(),
            Mutation::Zero(block) => write_block(disk, block, &[0; BLOCK]),
            Mutation::Swap(one, other) => {
                let (first, second) = (read_block(disk, one), read_block(disk, other));
                write_block(disk, one, &second);
                write_block(disk, other, &first);
            }
            Mutation::Stale(block, version) => write_block(disk, block, &version.0),
            Mutation::Copied(from, to) => write_block(disk, to, &read_block(disk, from)),
            Mutation::Misdirected(from, to, before) => {
                write_block(disk, to, &read_block(disk, from));
                write_block(disk, from, &before.0);
            }
            Mutation::Cut(path, len) => {
                let file = disk.open(path, Open::existing(Access::Buffered)).unwrap();
                file.truncate(*len).unwrap();
            }
            Mutation::Missing(path) => disk.remove(path).unwrap(),
            Mutation::Renamed(from, to) => disk.rename(from, to).unwrap(),
            Mutation::Exchanged(one, other) => {
                let aside = Path::new(DIR).join("aside");
                disk.rename(one, &aside).unwrap();
                disk.rename(other, one).unwrap();
                disk.rename(&aside, other).unwrap();
            }
        }
    }

    /// The files whose content changes.
    pub(crate) fn files(&self) -> Vec<&Path> {
        match self {
            Mutation::Flip(path, ..) | Mutation::Cut(path, _) | Mutation::Missing(path) => {
                vec![path]
            }
            Mutation::Zero((path, _)) | Mutation::Stale((path, _), _) => vec![path],
            Mutation::Copied(_, (path, _)) => vec![path],
            Mutation::Swap((one, _), (other, _))
            | Mutation::Misdirected((one, _), (other, _), _) => {
                vec![one, other]
            }
            Mutation::Renamed(one, other) | Mutation::Exchanged(one, other) => vec![one, other],
        }
    }

    /// True if a whole file is missing or has another name.
    pub(crate) fn changes_file_names(&self) -> bool {
        matches!(self, Mutation::Missing(_) | Mutation::Renamed(..) | Mutation::Exchanged(..))
    }
}

fn write_block(disk: &Sim, (path, number): &Block, bytes: &[u8]) {
    let file = disk.open(path, Open::existing(Access::Buffered)).unwrap();
    file.write_at(bytes, number * BLOCK as u64).unwrap();
}

/// All flips of a single bit, in all files.
pub(crate) fn flips(log: &Log) -> impl Iterator<Item = Mutation> + use<> {
    let offsets = |(path, len): (PathBuf, u64)| (0..len * 8).map(move |bit| (path.clone(), bit));
    let bits = log.files().into_iter().flat_map(offsets);
    bits.map(|(path, bit)| Mutation::Flip(path, bit / 8, (bit % 8) as u8))
}

/// Each block zeroed, stale, copied and misdirected, and each pair of blocks swapped.
pub(crate) fn blocks(log: &Log) -> Vec<Mutation> {
    let blocks = log.blocks();
    let mut mutations = Vec::new();
    for one in &blocks {
        mutations.push(Mutation::Zero(one.clone()));
        let earlier = log.earlier(one);
        for other in blocks.iter().filter(|other| *other != one) {
            mutations.push(Mutation::Copied(one.clone(), other.clone()));
            if one < other {
                mutations.push(Mutation::Swap(one.clone(), other.clone()));
            }
            let misdirected =
                |before: &Bytes| Mutation::Misdirected(one.clone(), other.clone(), before.clone());
            mutations.extend(earlier.iter().map(misdirected));
        }
        mutations.extend(earlier.into_iter().map(|before| Mutation::Stale(one.clone(), before)));
    }
    mutations
}

/// Each file truncated to each shorter length.
pub(crate) fn truncations(log: &Log) -> impl Iterator<Item = Mutation> + use<> {
    let lengths = |(path, len): (PathBuf, u64)| (0..len).map(move |cut| (path.clone(), cut));
    log.files().into_iter().flat_map(lengths).map(|(path, cut)| Mutation::Cut(path, cut))
}

/// Each file missing, or with another name.
pub(crate) fn names(log: &Log) -> Vec<Mutation> {
    let files = log.files();
    let others =
        ["0000000000000009.wal", "000000000000000a.spare", "notes", "000000000000000b.WAL"];
    let mut mutations = Vec::new();
    for (path, _) in &files {
        mutations.push(Mutation::Missing(path.clone()));
        let others = others.iter().map(|other| Path::new(DIR).join(other));
        mutations.extend(others.map(|other| Mutation::Renamed(path.clone(), other)));
        for number in 0..8 {
            let other = Path::new(DIR).join(format!("{number:016x}.wal"));
            if files.iter().all(|(path, _)| *path != other) {
                mutations.push(Mutation::Renamed(path.clone(), other));
            }
        }
        let others = files.iter().filter(|(other, _)| path < other);
        mutations.extend(others.map(|(other, _)| Mutation::Exchanged(path.clone(), other.clone())));
    }
    mutations
}

/// Random corruption of any kind, except missing and renamed files.
pub(crate) fn any(log: &Log, blocks: &[Block], random: &mut Chance) -> Mutation {
    let block = |random: &mut Chance| blocks[random.below(blocks.len() as u64) as usize].clone();
    let one = block(random);
    let (_, len) = log.files().into_iter().find(|(path, _)| *path == one.0).unwrap();
    let earlier: Vec<Bytes> = log.earlier(&one).into_iter().collect();
    let before = if earlier.is_empty() {
        Bytes(vec![0; BLOCK])
    } else {
        earlier[random.below(earlier.len() as u64) as usize].clone()
    };
    match random.below(10) {
        0 => Mutation::Zero(one),
        1 => Mutation::Swap(one, block(random)),
        2 | 3 => Mutation::Stale(one, before),
        4 => Mutation::Copied(one, block(random)),
        5 => Mutation::Misdirected(one, block(random), before),
        6 => Mutation::Cut(one.0, random.below(len / 512) * 512),
        _ => {
            // Two of three flips are near the start of a block, where a header may be.
            let within = random.pick(&[80, 200, BLOCK as u64]);
            let offset = one.1 * BLOCK as u64 + random.below(within);
            Mutation::Flip(one.0, offset, random.below(8) as u8)
        }
    }
}
