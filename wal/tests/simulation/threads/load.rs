//! A multi-threaded workload that calls all WAL methods concurrently.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, MutexGuard};
use std::thread;
use std::time::{Duration, Instant};

use revd_wal::{ENTRY_BYTES_MAX, Error, Wal};

use crate::threads::jitter::mix;

const APPENDERS: u64 = 3;
const READERS: u64 = 2;

/// Entries have 1 byte to 1 MiB. Each power of two is about equally likely as the upper limit of a
/// length.
const LENGTH_BITS: u64 = 20;
const _: () = assert!(1 << LENGTH_BITS <= ENTRY_BYTES_MAX);

/// The entry with this number. The number determines its length and its bytes.
fn entry(number: u64) -> Vec<u8> {
    let most = 1 << (mix(number) % (LENGTH_BITS + 1));
    let len = 1 + mix(number ^ 1) % most;
    let words = (0..len.div_ceil(8)).flat_map(|word| (number ^ (word << 40)).to_le_bytes());
    words.take(len as usize).map(|byte| byte ^ 0x5a).collect()
}

/// Counters of what the threads have done.
#[derive(Debug, Default)]
pub(crate) struct Done {
    appended: AtomicU64,
    prepared: AtomicU64,
    released: AtomicU64,
    read: AtomicU64,
}

impl Done {
    fn is_enough(&self) -> bool {
        [(&self.appended, 300), (&self.prepared, 20), (&self.released, 100), (&self.read, 300)]
            .iter()
            .all(|(done, least)| done.load(Relaxed) >= *least)
    }
}

/// The threads' shared state, and the entries that the log must have.
pub(crate) struct Load {
    seed: u64,
    /// The numbers of the acknowledged entries that were not released, by index.
    acknowledged: Mutex<BTreeMap<u64, u64>>,
    is_over: AtomicBool,
    done: Done,
}

/// Ends all threads when one of them ends, also after a failure.
struct End<'a>(&'a AtomicBool);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

impl Load {
    pub(crate) fn new(seed: u64) -> Load {
        let (acknowledged, is_over) = (Mutex::default(), AtomicBool::new(false));
        Load { seed, acknowledged, is_over, done: Done::default() }
    }

    /// Runs all threads for at least `time`, and until each kind of work was done often enough. The
    /// error says what is wrong with the log.
    pub(crate) fn run(&self, wal: &Wal, time: Duration) -> Result<&Done, String> {
        let begun = Instant::now();
        let until_over = |work: &dyn Fn(u64) -> Result<(), String>| {
            let _end = End(&self.is_over);
            (0..).take_while(|_| !self.is_over.load(Relaxed)).try_for_each(work)
        };
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for thread in 0..APPENDERS {
                let append = move |round| self.append(wal, mix(self.seed ^ thread) ^ round);
                threads.push(scope.spawn(move || until_over(&append)));
            }
            for thread in 0..READERS {
                let read = move |round| self.read(wal, mix(!self.seed ^ thread) ^ round);
                threads.push(scope.spawn(move || until_over(&read)));
            }
            threads.push(scope.spawn(move || until_over(&|_| self.prepare(wal))));
            threads.push(scope.spawn(move || until_over(&|round| self.release(wal, round))));
            while !self.is_over.load(Relaxed) && (begun.elapsed() < time || !self.done.is_enough())
            {
                thread::sleep(Duration::from_millis(5));
            }
            drop(End(&self.is_over));
            threads.into_iter().try_for_each(|thread| thread.join().expect("a thread has panicked"))
        })?;
        self.check(wal).map(|()| &self.done)
    }

    fn acknowledged(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.acknowledged.lock().expect("the lock is not poisoned")
    }

    fn append(&self, wal: &Wal, number: u64) -> Result<(), String> {
        let numbers = (0..1 + mix(number) % 3).map(|more| mix(number ^ (more << 60)));
        let entries: Vec<_> = numbers.clone().map(entry).collect();
        let first = wal.push(&entries).map_err(|error| format!("an append: {error:?}"))?;
        self.acknowledged().extend((first..).zip(numbers));
        self.done.appended.fetch_add(entries.len() as u64, Relaxed);
        Ok(())
    }

    fn prepare(&self, wal: &Wal) -> Result<(), String> {
        if wal.maintain().map_err(|error| format!("maintenance: {error:?}"))? {
            self.done.prepared.fetch_add(1, Relaxed);
        }
        Ok(())
    }

    fn release(&self, wal: &Wal, round: u64) -> Result<(), String> {
        thread::sleep(Duration::from_millis(mix(self.seed ^ round) % 8));
        let before = wal.bounds().1.saturating_sub(mix(round) % 60);
        wal.release_segments_before(before).map_err(|error| format!("a release: {error:?}"))?;
        let first = wal.bounds().0;
        let mut acknowledged = self.acknowledged();
        let kept = acknowledged.split_off(&first);
        let released = std::mem::replace(&mut *acknowledged, kept);
        self.done.released.fetch_add(released.len() as u64, Relaxed);
        Ok(())
    }

    /// Reads entries from a random one on: all of them from mappings, or a few.
    fn read(&self, wal: &Wal, number: u64) -> Result<(), String> {
        let (first, last) = wal.bounds();
        if last < first {
            return Ok(());
        }
        let from = first + mix(number) % (last + 1 - first);
        let describe = |error| format!("reading from {from} on: {error:?}");
        if number.is_multiple_of(2) {
            return match wal.read(from, last, 1 << 20) {
                Err(Error::Missing { .. }) => Ok(()),
                read => {
                    (from..).zip(read.map_err(describe)?).try_for_each(|(i, e)| self.compare(i, &e))
                }
            };
        }
        let mut replay = match wal.replay(from) {
            Err(Error::Missing { .. }) => return Ok(()),
            replay => replay.map_err(describe)?,
        };
        while let Some((index, entry)) = replay.next_entry().map_err(describe)? {
            self.compare(index, entry)?;
        }
        Ok(())
    }

    fn compare(&self, index: u64, read: &[u8]) -> Result<(), String> {
        // The entry was released, or its appender has not recorded it yet.
        let number = self.acknowledged().get(&index).copied();
        self.done.read.fetch_add(1, Relaxed);
        match number {
            Some(number) if entry(number) != read => {
                Err(format!("entry {index} of {} bytes is not what was appended", read.len()))
            }
            _ => Ok(()),
        }
    }

    /// Checks that the log has every entry that was acknowledged and not released.
    pub(crate) fn check(&self, wal: &Wal) -> Result<(), String> {
        wal.verify().map_err(|error| format!("{error:?}"))?;
        for (index, number) in self.acknowledged().iter() {
            let read = wal.read(*index, *index, 0).map_err(|error| format!("{error:?}"))?;
            if read != [entry(*number)] {
                return Err(format!("entry {index} is not what was appended"));
            }
        }
        Ok(())
    }
}
