//! The `db` workload: the ways in which applications use an embedded store with random keys.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use revd_measure::space::{Space, SpaceMeter};
use revd_measure::volume::Volume;

use crate::content::{Dice, Pool};
use crate::engines::{MAPS, Map, MapKey, Snapshot, Write};
use crate::session::{Session, discard};
use crate::statistics::Better::{self, Higher, Lower};
use crate::table::Row;
use crate::task::{Figures, Pattern, Step, Task};
use crate::{Result, measure};

const VALUE_BYTES: usize = 150;
const BATCH: usize = 1_000;

/// The bytes of the values in a commit of [`Load::overwrite_while`].
const COMMIT_BYTES: usize = 100_000;

/// The keys that most overwrites of [`Pattern::Skewed`] go to.
const HOT_KEYS: u64 = 1_000;

/// The mean of [`mixed_bytes`].
pub(super) const MIXED_BYTES_MEAN: usize = 2_266;

/// The size of a value of [`Pattern::Mixed`], for a random number.
fn mixed_bytes(random: u64) -> usize {
    match random % 128 {
        0 => COMMIT_BYTES,
        1..16 => 10_000,
        16..48 => 1_000,
        _ => 100,
    }
}

/// The name of each figure, and its row.
const ROWS: &[(&str, &str, Better)] = &[
    ("put-1", "db, 1 thread, puts/s", Higher),
    ("put-16", "db, 16 threads, puts/s", Higher),
    ("put-64", "db, 64 threads, puts/s", Higher),
    ("overwrite", "db, 256 in flight, puts/s", Higher),
    ("insert", "db, 256 in flight, new keys, puts/s", Higher),
    ("batch-100", "db, batches of 100, puts/s", Higher),
    ("batch", "db, batches of 1000, puts/s", Higher),
    ("remove", "db, batches of 1000, removals/s", Higher),
    ("load", "db, load, puts/s", Higher),
    ("get", "db, latest state, gets/s", Higher),
    ("get-snapshot", "db, one snapshot, gets/s", Higher),
    ("scan", "db, scans of 1000, keys/s", Higher),
    ("get-mixed", "db, a reader beside batches, gets/s", Higher),
    ("batch-mixed", "db, batches beside a reader, puts/s", Higher),
    ("wear", "db, 256 in flight, disk bytes per put", Lower),
    ("open", "db, open, ms", Lower),
    ("memory", "db, MiB of memory", Lower),
];

/// The rows. In each run, one process loads a new store, and another one measures all the rest.
pub(super) fn measure(session: &Session) -> Result<Vec<Row>> {
    let engines: Vec<_> = MAPS.iter().map(|map| map.0).filter(|name| session.takes(name)).collect();
    let row = |&(name, what, better): &(&'static str, &str, Better)| {
        let base = (better == Higher).then_some("rocksdb");
        (name, Row { base, ..Row::new(what.to_owned(), better) })
    };
    let mut rows: Vec<_> = ROWS.iter().filter(|it| session.has(it.1)).map(row).collect();
    let population = match (session.quick, session.large) {
        (true, _) => 100_000,
        (_, false) => 1_000_000,
        (_, true) => 10_000_000,
    };
    session.in_turns(if rows.is_empty() { &[] } else { &engines }, |_, engine| {
        let (dir, millis) = (session.dir("db"), 5 * session.millis());
        let task =
            |step| Task { bytes: VALUE_BYTES, population, millis, ..Task::new(step, engine, &dir) };
        let figures = [Step::DbFill, Step::Db].map(|step| session.run(&task(step)));
        let figures = Figures::from_iter(figures.into_iter().flatten().flatten());
        rows.iter_mut().for_each(|(name, row)| add_figure(row, engine, name, &figures));
        discard(&dir);
    });
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

/// Adds the figure `name` of a run to its row, with the space if [`print_space`] has printed one.
pub(super) fn add_figure(row: &mut Row, engine: &str, name: &str, figures: &Figures) {
    row.add(engine, figures.get(name).copied());
    if let Some(megabytes) = figures.get(&format!("{name}-space")) {
        row.add_space(engine, *megabytes, figures.contains_key(&format!("{name}-growing")));
    }
}

/// Prints the space that belongs to the rate `name`.
pub(super) fn print_space(name: &str, meter: &SpaceMeter, start: Instant) -> Result<Space> {
    let space = meter.since(start)?;
    println!("{name}-space {}", space.megabytes());
    if space.is_growing {
        println!("{name}-growing 1");
    }
    Ok(space)
}

/// Consecutive numbers give unrelated keys.
fn key(number: u64) -> MapKey {
    let (mut dice, mut key) = (Dice::new(number), MapKey::default());
    key.as_chunks_mut().0.fill_with(|| dice.roll().to_be_bytes());
    key
}

/// An open store, and the data for it.
pub(super) struct Load {
    pub map: Box<dyn Map>,
    /// The duration of a time-limited measurement.
    pub time: Duration,
    time_to_open: Duration,
    pool: Pool,
    value_bytes: usize,
    pattern: Pattern,
    population: u64,
    /// The number of the next commit of [`Load::overwrite_while`], which determines its keys.
    next_commit: AtomicU64,
}

pub(super) fn fill(task: &Task) -> Result<()> {
    let (load, meter) = Load::open(task)?;
    let puts: Vec<_> = (0..task.population).map(|number| load.put(number)).collect();
    let batch = if load.map.has_log() { BATCH } else { puts.len() };
    with_space("load", &meter, |name| load.write_all(name, &puts, batch))?;
    load.map.settle()
}

pub(super) fn run(task: &Task) -> Result<()> {
    let (load, mut meter) = Load::open(task)?;
    println!("open {}", load.time_to_open.as_secs_f64() * 1e3);
    // An engine with a log defers work, so it needs several rounds of that to show its cost.
    let (overwrites, inserts) = match load.map.has_log() {
        true => (2 * task.population, task.population / 4),
        false => (20_000, 20_000),
    };
    if load.map.has_log() {
        load.warm_up(&mut meter)?;
        load.map.settle()?;
    }
    let (volume, mut dice) = (Volume::of(&task.dir)?, Dice::new(u64::MAX));
    let before = volume.written_bytes();
    let puts = (0..overwrites).map(|_| load.put(dice.roll()));
    with_space("overwrite", &meter, |name| load.put_each(name, puts))?;
    println!("wear {}", volume.written_since(before) / overwrites as f64);

    // This also fills the caches.
    if load.map.scan(&MapKey::default(), usize::MAX)? as u64 != task.population {
        return Err("the store has lost keys".into());
    }
    load.repeat("get", 1, |dice| load.get(dice, Snapshot::Fresh))?;
    load.repeat("get-snapshot", 1, |dice| load.get(dice, Snapshot::Reused))?;
    load.repeat("scan", 1, |dice| load.map.scan(&key(dice.roll()), BATCH))?;
    println!("memory {}", measure::anonymous_bytes() >> 20);

    let overwrite = |name, threads, batch| {
        with_space(name, &meter, |name| load.repeat(name, threads, |it| load.overwrite(it, batch)))
    };
    overwrite("put-1", 1, 1)?;
    overwrite("put-16", 16, 1)?;
    overwrite("put-64", 64, 1)?;
    overwrite("batch-100", 1, 100)?;
    overwrite("batch", 1, BATCH)?;
    thread::scope(|scope| {
        let reader =
            scope.spawn(|| load.repeat("get-mixed", 1, |it| load.get(it, Snapshot::Fresh)));
        overwrite("batch-mixed", 1, BATCH)?;
        reader.join().map_err(|_| "the reader has panicked")?
    })?;
    let removals: Vec<_> = (0..task.population / 20).map(|number| (key(number), None)).collect();
    with_space("remove", &meter, |name| load.write_all(name, &removals, BATCH))?;
    load.map.settle()?;
    let puts = (0..inserts).map(|number| (key(task.population + number), load.put(number).1));
    with_space("insert", &meter, |name| load.put_each(name, puts))
}

/// `measure` prints the rate `name`.
fn with_space(
    name: &str,
    meter: &SpaceMeter,
    measure: impl FnOnce(&str) -> Result<()>,
) -> Result<()> {
    let start = Instant::now();
    measure(name)?;
    print_space(name, meter, start).map(drop)
}

impl Load {
    pub(super) fn open(task: &Task) -> Result<(Self, SpaceMeter)> {
        let (_, open) =
            MAPS.iter().find(|it| it.0 == task.engine).ok_or("there is no such store")?;
        let start = Instant::now();
        let load = Self {
            map: open(&task.dir)?,
            time_to_open: start.elapsed(),
            time: Duration::from_millis(task.millis),
            pool: Pool::new(if task.pattern == Pattern::Mixed { COMMIT_BYTES } else { task.bytes }),
            pattern: task.pattern,
            value_bytes: task.bytes,
            population: task.population,
            next_commit: AtomicU64::new(0),
        };
        Ok((load, SpaceMeter::start(&task.dir)?))
    }

    pub(super) fn put(&self, number: u64) -> Write<'_> {
        let bytes = match self.pattern {
            Pattern::Mixed => mixed_bytes(Dice::new(!number).roll()),
            Pattern::Uniform | Pattern::Skewed => self.value_bytes,
        };
        (key(number % self.population), Some(self.pool.slice(number, bytes)))
    }

    fn random_put(&self, dice: &mut Dice) -> Write<'_> {
        let is_hot = self.pattern == Pattern::Skewed && !dice.roll().is_multiple_of(10);
        self.put(if is_hot { dice.roll() % HOT_KEYS } else { dice.roll() })
    }

    /// The puts in a commit of [`Load::overwrite_while`].
    pub(super) fn commit_puts(&self) -> usize {
        COMMIT_BYTES / self.value_bytes
    }

    /// Two threads overwrite random keys without a pause. `continues` gets the number of commits
    /// that this call has begun, and `record` the latency of each.
    pub(super) fn overwrite_while(
        &self,
        continues: impl Fn(u64) -> bool + Sync,
        record: impl Fn(Duration) + Sync,
    ) -> Result<()> {
        let first = self.next_commit.load(Ordering::Relaxed);
        let write = || loop {
            let commit = self.next_commit.fetch_add(1, Ordering::Relaxed);
            if !continues(commit - first) {
                return Result::Ok(());
            }
            let mut dice = Dice::new(commit);
            let puts = Vec::from_iter((0..self.commit_puts()).map(|_| self.random_put(&mut dice)));
            let start = Instant::now();
            self.map.write(&puts)?;
            record(start.elapsed());
        };
        thread::scope(|scope| {
            let other = scope.spawn(write);
            write()?;
            other.join().map_err(|_| "a writer has panicked")?
        })
    }

    /// Each round has as many overwrites as there are keys.
    pub(super) fn warm_up(&self, meter: &mut SpaceMeter) -> Result<()> {
        let commits = self.population / self.commit_puts() as u64;
        meter.warm_up(|| self.overwrite_while(|begun| begun < commits, drop))
    }

    fn overwrite(&self, dice: &mut Dice, count: usize) -> Result<usize> {
        self.map.write(&Vec::from_iter((0..count).map(|_| self.put(dice.roll())))).map(|()| count)
    }

    fn get(&self, dice: &mut Dice, snapshot: Snapshot) -> Result<usize> {
        let keys: Vec<_> = (0..BATCH).map(|_| key(dice.roll() % self.population)).collect();
        std::hint::black_box(self.map.gets(&mut keys.iter().map(|key| &key[..]), snapshot)?);
        Ok(BATCH)
    }

    /// The time includes the background work that is due afterwards.
    fn put_each<'a>(&self, name: &str, puts: impl Iterator<Item = Write<'a>>) -> Result<()> {
        let (mut count, start) = (0_u64, Instant::now());
        self.map.put_each(&mut puts.inspect(|_| count += 1))?;
        self.map.settle()?;
        println!("{name} {}", count as f64 / start.elapsed().as_secs_f64());
        Ok(())
    }

    fn write_all(&self, name: &str, writes: &[Write<'_>], batch: usize) -> Result<()> {
        let start = Instant::now();
        writes.chunks(batch).try_for_each(|writes| self.map.write(writes))?;
        println!("{name} {}", writes.len() as f64 / start.elapsed().as_secs_f64());
        Ok(())
    }

    /// `step` returns its number of keys.
    fn repeat(
        &self,
        name: &str,
        threads: u32,
        step: impl Fn(&mut Dice) -> Result<usize> + Sync,
    ) -> Result<()> {
        let (begun, seed) = (Instant::now(), u64::from(crc32fast::hash(name.as_bytes())) << 32);
        let work = |thread| {
            let mut dice = Dice::new(seed + u64::from(thread));
            super::rate(begun, self.time, || step(&mut dice))
        };
        let rate: f64 = thread::scope(|scope| {
            let all: Vec<_> = (0..threads).map(|it| scope.spawn(move || work(it))).collect();
            all.into_iter().map(|it| it.join().map_err(|_| "a panic")?).sum::<Result<_>>()
        })?;
        println!("{name} {rate}");
        Ok(())
    }
}
