//! The `sustained` workload: overwrites without a pause, and the disk space that they take.

use std::sync::Mutex;
use std::time::Instant;

use revd_measure::statistics::Latencies;

use super::db::{Load, MIXED_BYTES_MEAN, add_figure, print_space};
use crate::Result;
use crate::engines::{MapKey, REVD_DB};
use crate::session::Session;
use crate::statistics::Better::{Higher, Lower};
use crate::table::Row;
use crate::task::{Pattern, Step, Task};

/// LMDB and redb defer no work, and would take minutes to warm up.
const ENGINES: [&str; 4] = [REVD_DB, "rocksdb", "rocksdb-blob", "fjall"];
const CASES: [(usize, Pattern, &str); 5] = [
    (150, Pattern::Uniform, "150 B"),
    (1_000, Pattern::Uniform, "1 KB"),
    (10_000, Pattern::Uniform, "10 KB"),
    (150, Pattern::Skewed, "skewed"),
    (MIXED_BYTES_MEAN, Pattern::Mixed, "mixed"),
];
const DATA_BYTES: u64 = 200_000_000;

/// The rows of each case.
pub(super) fn measure(session: &Session) -> Result<Vec<Row>> {
    let engines = Vec::from_iter(ENGINES.into_iter().filter(|name| session.takes(name)));
    let data_bytes = if session.quick { DATA_BYTES / 10 } else { DATA_BYTES };
    let mut all = Vec::new();
    for (bytes, pattern, size) in CASES {
        let mut rows = rows(size);
        rows.retain(|(_, row)| session.has(&row.what));
        session.in_turns(if rows.is_empty() { &[] } else { &engines }, |_, engine| {
            let mut task = Task::new(Step::Sustained, engine, &session.dir("sustained"));
            (task.bytes, task.pattern) = (bytes, pattern);
            task.population = data_bytes / (size_of::<MapKey>() + bytes) as u64;
            task.millis = session.sustained_seconds.saturating_mul(1_000);
            let figures = session.run_apart(&task).unwrap_or_default();
            rows.iter_mut().for_each(|(name, row)| add_figure(row, engine, name, &figures));
        });
        all.extend(rows.into_iter().map(|(_, row)| row));
    }
    Ok(all)
}

/// The name of each figure, and its row.
fn rows(size: &str) -> Vec<(String, Row)> {
    let row = |what: &str, better| Row::new(format!("sustained, {size}, {what}"), better);
    let mut rows = vec![
        ("put".to_owned(), Row { base: Some("rocksdb"), ..row("puts/s", Higher) }),
        ("put-space".to_owned(), row("most space, MB", Lower)),
        ("p99.9".to_owned(), row("commit p99.9, ms", Lower)),
        ("max".to_owned(), row("longest commit, ms", Lower)),
    ];
    let tenth = |n| (format!("tenth-{n}"), row(&format!("space in tenth {n}, MB"), Lower));
    rows.extend((1..=10).map(tenth));
    rows
}

/// Loads a new store, warms it up, and measures it, with no pause between these.
pub(super) fn run(task: &Task) -> Result<()> {
    let (load, mut meter) = Load::open(task)?;
    let puts = Vec::from_iter((0..task.population).map(|number| load.put(number)));
    puts.chunks(load.commit_puts()).try_for_each(|puts| load.map.write(puts))?;
    load.warm_up(&mut meter)?;

    let (latencies, start) = (Mutex::new(Latencies::default()), Instant::now());
    load.overwrite_while(
        |_| start.elapsed() < load.time,
        |latency| latencies.lock().expect("nothing panics with the lock").add(latency),
    )?;
    let latencies = latencies.into_inner()?;
    let puts = latencies.count() * load.commit_puts() as u64;
    println!("put {}", puts as f64 / start.elapsed().as_secs_f64());
    println!("p99.9 {}", latencies.milliseconds(0.999));
    println!("max {}", latencies.milliseconds(1.0));
    let space = print_space("put", &meter, start)?;
    (1..).zip(space.tenths).for_each(|(n, megabytes)| println!("tenth-{n} {megabytes}"));
    Ok(())
}
