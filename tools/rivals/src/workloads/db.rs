//! The `db` workload: durable puts and point reads of random keys, through revd-mvcc's `Db`.

use std::thread;
use std::time::{Duration, Instant};

use super::{FILL_BATCH, VALUE_BYTES};
use crate::Result;
use crate::content::{Dice, Pool};
use crate::engines::{MAPS, Map, Snapshot};
use crate::session::{Session, discard};
use crate::statistics::Better;
use crate::table::Row;
use crate::task::{Step, Task};

/// Each case with its step, its threads and the base.
const CASES: &[(&str, Step, usize, &str)] = &[
    ("db, 1 thread, puts/s", Step::DbPuts, 1, "fjall"),
    ("db, 16 threads, puts/s", Step::DbPuts, 16, "fjall"),
    ("db, latest state, gets/s", Step::DbGetsFresh, 1, "redb"),
    ("db, one snapshot, gets/s", Step::DbGets, 1, "redb"),
];

/// The rows. All cases use the same store of each engine, so that it has aged.
pub(super) fn measure(session: &Session) -> Result<Vec<Row>> {
    let engines: Vec<_> = MAPS.iter().map(|map| map.0).filter(|name| session.takes(name)).collect();
    let task = |step, engine: &str| {
        let mut task = Task::new(step, engine, &session.dir(&format!("db-{engine}")));
        (task.population, task.millis) =
            (if session.quick { 50_000 } else { 200_000 }, 12 * session.millis());
        task
    };
    engines.iter().try_for_each(|engine| task(Step::DbFill, engine).run().map(drop))?;
    let mut rows = Vec::new();
    for &(what, step, threads, base) in CASES.iter().filter(|case| session.has(case.0)) {
        let mut row = Row::new(what.to_owned(), Better::Higher);
        row.base = Some(base);
        session.in_turns(&engines, |run, engine| {
            let task = Task { threads, run: run as u64, ..task(step, engine) };
            row.add(engine, session.run(&task).and_then(|figures| figures.get("rate").copied()));
        });
        rows.push(row);
    }
    engines.iter().for_each(|engine| discard(&task(Step::DbFill, engine).dir));
    Ok(rows)
}

/// Consecutive numbers give unrelated keys.
fn key(number: u64) -> [u8; 16] {
    let mut dice = Dice::new(number);
    (u128::from(dice.roll()) << 64 | u128::from(dice.roll())).to_be_bytes()
}

fn open(task: &Task) -> Result<Box<dyn Map>> {
    let (_, open) = MAPS.iter().find(|map| map.0 == task.engine).ok_or("there is no such store")?;
    open(&task.dir)
}

/// Writes each key, and then as many random ones, so that the store has old versions to remove.
pub(super) fn fill(task: &Task) -> Result<()> {
    let (map, pool, mut dice) = (open(task)?, Pool::new(VALUE_BYTES), Dice::new(u64::MAX));
    let again = (0..task.population).map(|_| dice.roll() % task.population);
    let keys: Vec<_> = (0..task.population).chain(again).map(key).collect();
    let values = (0..).map(|number| pool.slice(number, VALUE_BYTES));
    let puts: Vec<_> = keys.iter().map(|key| &key[..]).zip(values).collect();
    puts.chunks(FILL_BATCH as usize).try_for_each(|puts| map.put_each(puts))
}

/// Each thread overwrites random keys for the time of the task, after a warm-up.
pub(super) fn put(task: &Task) -> Result<()> {
    let (map, pool) = (open(task)?, Pool::new(VALUE_BYTES));
    let time = Duration::from_millis(task.millis);
    let start = Instant::now() + time / 4;
    let write = |thread: u64| -> Result<u32> {
        let (mut dice, mut count) = (Dice::new(task.run << 32 | thread), 0);
        loop {
            let number = dice.roll();
            map.put(&[(&key(number % task.population), pool.slice(number, VALUE_BYTES))])?;
            match Instant::now().checked_duration_since(start) {
                Some(elapsed) if elapsed >= time => return Ok(count),
                elapsed => count += u32::from(elapsed.is_some()),
            }
        }
    };
    let count: u32 = thread::scope(|scope| {
        let spawn = |thread| scope.spawn(move || write(thread));
        let threads: Vec<_> = (0..task.threads as u64).map(spawn).collect();
        threads.into_iter().map(|it| it.join().map_err(|_| "a panic")?).sum::<Result<_>>()
    })?;
    println!("rate {}", f64::from(count) / time.as_secs_f64());
    Ok(())
}

/// Reads as many random keys as there are, after reading each one once to fill the caches.
pub(super) fn get(task: &Task) -> Result<()> {
    let (map, mut dice) = (open(task)?, Dice::new(task.run));
    let snapshot = if task.step == Step::DbGets { Snapshot::Reused } else { Snapshot::Fresh };
    let all: Vec<_> = (0..task.population).map(key).collect();
    map.gets(&mut all.iter().map(|key| &key[..]), snapshot)?;
    let keys: Vec<_> = all.iter().map(|_| key(dice.roll() % task.population)).collect();
    let start = Instant::now();
    std::hint::black_box(map.gets(&mut keys.iter().map(|key| &key[..]), snapshot)?);
    println!("rate {}", keys.len() as f64 / start.elapsed().as_secs_f64());
    Ok(())
}
