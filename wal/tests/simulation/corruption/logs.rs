//! Builds the WALs that the corruption tests modify, and keeps earlier states of each WAL.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{BLOCK, Disk, Open, Sim};
use revd_sim::Chance;
use revd_wal::{Options, Part, Wal, inspect};

use super::DIR;
use super::kinds::Bytes;

/// Entries with their indexes.
pub(crate) type Content = Vec<(u64, Vec<u8>)>;

/// One call of a log.
type Call = Box<dyn Fn(&Wal)>;

/// The path of a file, and the number of a block in it.
pub(crate) type Block = (PathBuf, u64);

/// A log, and the states that corruption may leave.
#[derive(Debug)]
pub(crate) struct Log {
    pub(crate) disk: Sim,
    options: Options,
    /// All entries of the log.
    pub(crate) whole: Content,
    /// The entries before the last batch was written.
    pub(crate) before_last: Content,
    /// The newest segment, and the blocks of its last batch.
    pub(crate) last: (PathBuf, Range<u64>),
    /// The entries before the newest segment was begun.
    pub(crate) before_newest: Content,
    /// The disk after each call, the oldest first.
    pub(crate) history: Vec<Sim>,
}

impl Log {
    /// Makes a log with these calls.
    fn of(options: Options, calls: &[&dyn Fn(&Wal)]) -> Log {
        let disk = Sim::new(1);
        let (wal, _) = open(&disk, &options);
        let mut history = vec![(disk.fork(), Content::new())];
        for call in calls {
            call(&wal);
            history.push((disk.fork(), content(&wal)));
        }
        // Closing would record the end of the log. The scenario `state` tests closed logs.
        disk.kill();
        drop(wal);
        let last = last_batch(&disk);
        let newest_is_absent = |disk: &Sim| !disk.exists(&last.0).unwrap();
        let written = |disk: &Sim| {
            let of = |disk: &Sim| read_block(disk, &(last.0.clone(), last.1.start));
            newest_is_absent(disk) || of(disk) != of(&history[history.len() - 1].0)
        };
        let find = |wanted: &dyn Fn(&Sim) -> bool| {
            let found = history.iter().rev().find(|(disk, _)| wanted(disk));
            found.map_or(Content::new(), |(_, content)| content.clone())
        };
        let (before_last, before_newest) = (find(&written), find(&newest_is_absent));
        let whole = history[history.len() - 1].1.clone();
        let history = history.into_iter().map(|(disk, _)| disk).collect();
        Log { disk, options, whole, before_last, last, before_newest, history }
    }

    /// Opens a corrupt copy of the log.
    pub(crate) fn open(
        &self,
        disk: &Sim,
    ) -> Result<(Wal, revd_wal::Recovery), revd_wal::OpenError> {
        Wal::open(Arc::new(disk.clone()), Path::new(DIR), self.options.clone())
    }

    /// The files, with their lengths.
    pub(crate) fn files(&self) -> Vec<(PathBuf, u64)> {
        let names = self.disk.list(Path::new(DIR)).unwrap();
        let paths = names.iter().map(|name| Path::new(DIR).join(name));
        paths.map(|path| (path.clone(), length(&self.disk, &path))).collect()
    }

    /// All blocks of all files.
    pub(crate) fn blocks(&self) -> Vec<Block> {
        let blocks = |(path, len): (PathBuf, u64)| {
            (0..len / BLOCK as u64).map(move |block| (path.clone(), block))
        };
        self.files().into_iter().flat_map(blocks).collect()
    }

    /// The different contents that a block of the same file had earlier.
    pub(crate) fn earlier(&self, block: &Block) -> BTreeSet<Bytes> {
        let holds_it = |disk: &&Sim| disk.exists(&block.0).unwrap();
        let now = read_block(&self.disk, block);
        let versions = self.history.iter().filter(holds_it).map(|disk| read_block(disk, block));
        versions.filter(|version| *version != now).map(Bytes).collect()
    }

    /// True if each block of the last batch is all zeros or has earlier content, so that the batch
    /// might never have been written.
    pub(crate) fn last_is_gone(&self, disk: &Sim) -> bool {
        self.last.1.clone().all(|number| {
            let block = (self.last.0.clone(), number);
            let now = read_block(disk, &block);
            now.iter().all(|byte| *byte == 0) || self.earlier(&block).contains(&Bytes(now))
        })
    }

    /// True if the last batch is in a recycled file and has lost both its header and its footer, so
    /// that it looks like bytes of the file's earlier use.
    pub(crate) fn last_looks_stale(&self, disk: &Sim) -> bool {
        let (path, blocks) = &self.last;
        let differs = |number, bytes: Range<usize>| {
            let block = (path.clone(), number);
            read_block(disk, &block)[bytes.clone()] != read_block(&self.disk, &block)[bytes]
        };
        let is_recycled = read_block(disk, &(path.clone(), 0))[76] & 2 != 0;
        is_recycled && differs(blocks.start, 0..40) && differs(blocks.end - 1, BLOCK - 16..BLOCK)
    }
}

/// Logs with files of 16 KiB, small enough to try every mutation.
pub(crate) fn small_logs() -> Vec<(&'static str, Log)> {
    let fresh = |calls: &[&dyn Fn(&Wal)]| Log::of(small(0), calls);
    let several = |wal: &Wal| wal.append(1, &[&b"one"[..], b"", b"three"]).unwrap();
    let long = |wal: &Wal| append(wal, 1, 5000);
    let short = |wal: &Wal| append(wal, 1, 5);
    let pair = |wal: &Wal| append(wal, 2, 200);
    let truncate = |wal: &Wal| wal.truncate_suffix(wal.bounds().1).unwrap();
    let release = |wal: &Wal| wal.release_segments_before(wal.bounds().1).unwrap();
    let reset = |wal: &Wal| wal.reset(40).unwrap();
    let maintain = |wal: &Wal| while wal.maintain().unwrap() {};
    let recycling: &[&dyn Fn(&Wal)] = &[
        &several, &long, &short, &pair, &long, &release, &short, &pair, &short, &long, &release,
        &maintain, &long, &short, &pair,
    ];
    vec![
        ("short end", fresh(&[&several, &long, &short, &truncate, &pair])),
        ("long end", fresh(&[&several, &short, &pair, &maintain, &short, &long])),
        ("truncated end", fresh(&[&several, &long, &reset, &maintain, &pair, &truncate])),
        ("recycled", Log::of(small(1), recycling)),
    ]
}

/// A log of many segments, for random mutations.
pub(crate) fn large_log() -> Log {
    let mut options = small(2);
    options.segment_bytes = 64 << 10;
    let mut random = Chance::new(7);
    let work: Vec<(u64, u64)> =
        (0..220).map(|_| (random.below(12), 1 + random.below(3000))).collect();
    let calls: Vec<Call> = work
        .into_iter()
        .map(|(kind, size)| -> Call {
            match kind {
                0 => Box::new(|wal| wal.truncate_suffix(wal.bounds().1).unwrap()),
                1 => Box::new(|wal| {
                    wal.release_segments_before(wal.bounds().1.saturating_sub(90)).unwrap()
                }),
                2 => Box::new(|wal| while wal.maintain().unwrap() {}),
                3 => Box::new(move |wal| append(wal, 1, size as usize * 8)),
                _ => Box::new(move |wal| append(wal, 1 + size % 4, size as usize)),
            }
        })
        .collect();
    let calls: Vec<&dyn Fn(&Wal)> = calls.iter().map(|call| call.as_ref()).collect();
    Log::of(options, &calls)
}

fn small(spares_max: usize) -> Options {
    let mut options = Options::default();
    options.segment_bytes = 16 << 10;
    options.fill_ahead_bytes = 8 << 10;
    options.spares_max = spares_max;
    options
}

/// Appends `count` entries of `len` bytes. The content depends on the index.
fn append(wal: &Wal, count: u64, len: usize) {
    let first = wal.bounds().1 + 1;
    let entries: Vec<Vec<u8>> =
        (first..first + count).map(|index| Chance::new(index).bytes(len)).collect();
    wal.append(first, &entries).unwrap();
}

/// All entries of the log.
pub(crate) fn content(wal: &Wal) -> Content {
    wal.replay(wal.bounds().0).unwrap().map(Result::unwrap).collect()
}

/// The newest segment, and the blocks of its last batch. The range is empty if there is no batch.
fn last_batch(disk: &Sim) -> (PathBuf, Range<u64>) {
    let (mut segment, mut range) = (PathBuf::new(), 0..0);
    let block = BLOCK as u64;
    inspect(disk, Path::new(DIR), &mut |part| match part {
        Part::Segment { path, .. } => (segment, range) = (path, 1..1),
        Part::Batch { offset, bytes, .. } => {
            range = offset / block..(offset + bytes).div_ceil(block);
        }
        _ => {}
    })
    .unwrap();
    (segment, range)
}

pub(crate) fn read_block(disk: &Sim, (path, number): &Block) -> Vec<u8> {
    let mut bytes = vec![0; BLOCK];
    let file = disk.open(path, Open::read()).unwrap();
    file.read_at(&mut bytes, number * BLOCK as u64).unwrap();
    bytes
}

pub(crate) fn length(disk: &Sim, path: &Path) -> u64 {
    disk.open(path, Open::read()).unwrap().len().unwrap()
}

fn open(disk: &Sim, options: &Options) -> (Wal, revd_wal::Recovery) {
    Wal::open(Arc::new(disk.clone()), Path::new(DIR), options.clone()).unwrap()
}
