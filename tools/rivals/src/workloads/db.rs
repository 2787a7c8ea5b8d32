//! The `db` workload: the ways in which applications use an embedded store with random keys.

use std::thread;
use std::time::{Duration, Instant};

use revd_measure::volume::Volume;

use crate::content::{Dice, Pool};
use crate::engines::{MAPS, Map, MapKey, Snapshot, Write};
use crate::session::{Session, discard};
use crate::statistics::Better::{self, Higher, Lower};
use crate::table::Row;
use crate::task::{Step, Task};
use crate::{Result, measure};

const VALUE_BYTES: usize = 150;
const BATCH: usize = 1_000;

/// The name of each figure, and its row.
const ROWS: &[(&str, &str, Better)] = &[
    ("put-1", "db, 1 thread, puts/s", Higher),
    ("put-16", "db, 16 threads, puts/s", Higher),
    ("put-64", "db, 64 threads, puts/s", Higher),
    ("overwrite", "db, 256 in flight, puts/s", Higher),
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
        let run = |step| session.run(&Task { population, millis, ..Task::new(step, engine, &dir) });
        let figures = [Step::DbFill, Step::Db].map(run);
        for (name, row) in &mut rows {
            row.add(engine, figures.iter().flatten().find_map(|it| it.get(*name).copied()));
        }
        discard(&dir);
    });
    Ok(rows.into_iter().map(|(_, row)| row).collect())
}

/// Consecutive numbers give unrelated keys.
fn key(number: u64) -> MapKey {
    let (mut dice, mut key) = (Dice::new(number), MapKey::default());
    key.as_chunks_mut().0.fill_with(|| dice.roll().to_be_bytes());
    key
}

struct Load {
    map: Box<dyn Map>,
    pool: Pool,
    population: u64,
    time: Duration,
}

pub(super) fn fill(task: &Task) -> Result<()> {
    let load = Load::open(task)?;
    let puts: Vec<_> = (0..task.population).map(|number| load.put(number)).collect();
    load.write_all("load", &puts, if load.map.has_log() { BATCH } else { puts.len() })?;
    load.map.settle()
}

pub(super) fn run(task: &Task) -> Result<()> {
    let start = Instant::now();
    let load = Load::open(task)?;
    println!("open {}", start.elapsed().as_secs_f64() * 1e3);
    load.age(&Volume::of(&task.dir)?)?;

    // This also fills the caches.
    if load.map.scan(&MapKey::default(), usize::MAX)? as u64 != task.population {
        return Err("the store has lost keys".into());
    }
    load.repeat("get", 1, |dice| load.get(dice, Snapshot::Fresh))?;
    load.repeat("get-snapshot", 1, |dice| load.get(dice, Snapshot::Reused))?;
    load.repeat("scan", 1, |dice| load.map.scan(&key(dice.roll()), BATCH))?;
    println!("memory {}", measure::anonymous_bytes() >> 20);

    for threads in [1, 16, 64] {
        load.repeat(&format!("put-{threads}"), threads, |dice| load.overwrite(dice, 1))?;
    }
    load.repeat("batch", 1, |dice| load.overwrite(dice, BATCH))?;
    thread::scope(|scope| {
        let reader =
            scope.spawn(|| load.repeat("get-mixed", 1, |it| load.get(it, Snapshot::Fresh)));
        load.repeat("batch-mixed", 1, |dice| load.overwrite(dice, BATCH))?;
        reader.join().map_err(|_| "the reader has panicked")?
    })?;
    let removals: Vec<_> = (0..task.population / 20).map(|number| (key(number), None)).collect();
    load.write_all("remove", &removals, BATCH)
}

impl Load {
    fn open(task: &Task) -> Result<Self> {
        let (_, open) =
            MAPS.iter().find(|it| it.0 == task.engine).ok_or("there is no such store")?;
        let (population, time) = (task.population, Duration::from_millis(task.millis));
        Ok(Self { map: open(&task.dir)?, pool: Pool::new(VALUE_BYTES), population, time })
    }

    fn put(&self, number: u64) -> Write<'_> {
        (key(number % self.population), Some(self.pool.slice(number, VALUE_BYTES)))
    }

    fn overwrite(&self, dice: &mut Dice, count: usize) -> Result<usize> {
        self.map.write(&Vec::from_iter((0..count).map(|_| self.put(dice.roll())))).map(|()| count)
    }

    fn get(&self, dice: &mut Dice, snapshot: Snapshot) -> Result<usize> {
        let keys: Vec<_> = (0..BATCH).map(|_| key(dice.roll() % self.population)).collect();
        std::hint::black_box(self.map.gets(&mut keys.iter().map(|key| &key[..]), snapshot)?);
        Ok(BATCH)
    }

    /// An engine with a log defers work, so it needs several rounds of that to show its cost.
    fn age(&self, volume: &Volume) -> Result<()> {
        let count = if self.map.has_log() { 2 * self.population } else { 20_000 };
        let (mut dice, before, start) = (Dice::new(0), volume.written_bytes(), Instant::now());
        self.map.put_each(&mut (0..count).map(|_| self.put(dice.roll())))?;
        self.map.settle()?;
        println!("overwrite {}", count as f64 / start.elapsed().as_secs_f64());
        println!("wear {}", volume.written_since(before) / count as f64);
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
