//! An example application that `cargo xtask package` builds against the packaged revd-wal: a to-do
//! list that several threads append to, and that is replayed on restart.

use std::collections::BTreeSet;
use std::error::Error;
use std::path::Path;
use std::sync::Arc;

use revd_wal::disk::Sim;
use revd_wal::{Options, Wal};

/// The list after all entries: `+` adds a task, `-` removes it.
fn tasks(wal: &Wal) -> Result<BTreeSet<String>, Box<dyn Error>> {
    let mut tasks = BTreeSet::new();
    for entry in wal.replay(wal.bounds().0)? {
        let (_, entry) = entry?;
        let entry = String::from_utf8(entry)?;
        match entry.split_at(1) {
            ("+", task) => tasks.insert(task.to_owned()),
            (_, task) => tasks.remove(task),
        };
    }
    Ok(tasks)
}

fn main() -> Result<(), Box<dyn Error>> {
    let dir = std::env::args_os().nth(1).ok_or("usage: DIRECTORY")?;
    let wal = Wal::open_dir(&dir)?;
    std::thread::scope(|scope| {
        let add = |day| wal.push(&[format!("+wash {day}"), format!("+cook {day}")]);
        let threads: Vec<_> = (1..=5).map(|day| scope.spawn(move || add(day))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no panic").map(drop))
    })?;
    let last = wal.push(&["-wash 1", "-cook 1", "-wash 2"])? + 2;
    wal.truncate_suffix(last)?; // day 2 is not washed after all
    while wal.maintain()? {} // preallocates space, so that the next appends are fast
    drop(wal);

    let wal = Wal::open_dir(&dir)?;
    let left = tasks(&wal)?;
    assert_eq!((left.len(), left.contains("wash 2")), (8, true));
    wal.push(&left.iter().map(|task| format!("+{task}")).collect::<Vec<_>>())?;
    wal.release_segments_before(last)?; // the list as a whole is behind it
    println!("{} tasks in entries {:?}", left.len(), wal.bounds());

    // The same calls on a simulated disk, which loses power.
    let (disk, path) = (Sim::new(1), Path::new("/log"));
    let (wal, _) = Wal::open(Arc::new(disk.clone()), path, Options::default())?;
    wal.push(&["+wash", "+cook"])?;
    disk.crash(2);
    let (wal, recovery) = Wal::open(Arc::new(disk), path, Options::default())?;
    assert_eq!((recovery.last, tasks(&wal)?.len()), (2, 2));
    Ok(())
}
