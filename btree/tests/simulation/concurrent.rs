//! A concurrency test on a real file. While the writer appends values of 1 byte to 1 MiB, other
//! threads read, scan checksums (`scrub`), write checkpoints and remove old records (`Sweep`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, mpsc};

use revd_btree::{
    Checkpoint, CheckpointResult, Key, Options, Pin, Reader, ScrubPosition, Sweep, SweepResult,
    Table, Tree,
};
use revd_disk::Real;

const RECORDS: u64 = 150_000;
const COUNTER: Key = Key::new(1, 0, 0);

fn value_of(main: u64) -> Vec<u8> {
    let len = match main {
        _ if main % 7_500 == 1 => 1 << 20,
        _ if main.is_multiple_of(500) => 10_000,
        _ => 1 + main as usize * 7 % 400,
    };
    (0..len).map(|i| (main as usize * 31 + i) as u8).collect()
}

/// Reads published states. Each publication stores the last appended key in a row, which determines
/// the records that the state should hold. Records up to the floor in another row may be swept.
fn read(reader: &Reader, stop: &AtomicBool) -> u64 {
    let mut views = 0;
    let mut last_seen = 0;
    while !stop.load(Ordering::Relaxed) {
        let pin = reader.pin();
        let row = |key| {
            let row = pin.row(Table(0), key).unwrap();
            row.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()))
        };
        let (last, floor) = (row(COUNTER), row(Key::new(2, 0, 0)));
        assert!(last >= last_seen, "an older state was read");
        last_seen = last;
        let from = last.saturating_sub(views * 37 % (last + 1));
        let mut expected = None;
        for record in pin.history(Key::new(from, 0, 0)).take(300) {
            let record = record.unwrap();
            let main = record.key.main;
            assert!(main <= last, "{main} was not published, only {last}");
            assert!(record.value().unwrap() == value_of(main), "value of {main}");
            if main > floor {
                assert!(expected.is_none_or(|expected| expected == main), "{main} {expected:?}");
                expected = Some(main + 1);
            }
        }
        let latest = pin.record(Key::new(last, 0, 0)).unwrap();
        assert_eq!(latest.is_some(), last > 0);
        let again = pin.history(Key::new(from, 0, 0)).take(300).map(|r| r.unwrap().key.main);
        let first = pin.history(Key::new(from, 0, 0)).take(300).map(|r| r.unwrap().key.main);
        assert!(first.eq(again));
        views += 1;
    }
    views
}

/// Reads everything under one pin, and reads it again after sweeps and some checkpoints. No pinned
/// block may have been reused.
fn hold(reader: &Reader, stop: &AtomicBool) {
    let last = |pin: &Pin<'_>| {
        let row = pin.row(Table(0), COUNTER).unwrap();
        row.map_or(0, |bytes| u64::from_le_bytes(bytes.try_into().unwrap()))
    };
    while !stop.load(Ordering::Relaxed) {
        let pin = reader.pin();
        let read = || {
            let mains = pin.history(Key::MIN).map(|record| {
                let record = record.unwrap();
                let main = record.key.main;
                assert!(record.value().unwrap() == value_of(main), "value of {main}");
                main
            });
            mains.fold((0, 0), |(count, _), main| (count + 1, main))
        };
        let before = read();
        while !stop.load(Ordering::Relaxed) && last(&reader.pin()) < before.1 + 40_000 {
            std::thread::sleep(std::time::Duration::from_millis(1));
        }
        assert_eq!(read(), before, "the pinned state has changed");
    }
}

/// Scrubs the tree again and again.
fn scrub(reader: &Reader, stop: &AtomicBool) {
    let mut at = ScrubPosition::default();
    while !stop.load(Ordering::Relaxed) {
        at = reader.pin().scrub(at, 1 << 20).unwrap().next.unwrap_or_default();
    }
}

/// Runs sweeps that keep all records above a floor, and 10% of the others.
fn run_sweeps(planned: &mpsc::Receiver<(Sweep, u64)>, done: &mpsc::Sender<SweepResult>) {
    for (sweep, floor) in planned {
        let keep = |key: Key| key.main > floor || key.main.is_multiple_of(10);
        // The writer may have stopped.
        let _ = done.send(sweep.run(&mut |key, _| keep(key)).unwrap());
    }
}

fn write_checkpoints(
    frozen: &mpsc::Receiver<Checkpoint>,
    written: &mpsc::Sender<CheckpointResult>,
) {
    for checkpoint in frozen {
        written.send(checkpoint.write().unwrap()).unwrap();
    }
}

#[test]
fn publishing_is_atomic_while_background_work_runs() {
    run(Real::new(), RECORDS);
}

/// As on systems other than Linux.
#[test]
fn publishing_is_atomic_without_linux_calls() {
    run(Real::plain(), RECORDS / 10);
}

fn run(disk: Real, records: u64) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("tree");
    let mut options = Options::new([1; 16]);
    options.reserve_bytes = 1 << 20;
    let mut tree = Tree::create(Arc::new(disk), &path, options.clone()).unwrap();
    let reader = tree.reader();
    let stop = AtomicBool::new(false);
    let views = Mutex::new(0);
    std::thread::scope(|scope| {
        for _ in 0..3 {
            let reader = reader.clone();
            scope.spawn(|| {
                let reader = reader;
                *views.lock().unwrap() += read(&reader, &stop);
            });
        }
        scope.spawn(|| scrub(&reader, &stop));
        scope.spawn(|| hold(&reader, &stop));
        let (to_sweep, planned) = mpsc::channel();
        let (is_swept, swept) = mpsc::channel();
        scope.spawn(move || run_sweeps(&planned, &is_swept));
        let (to_disk, frozen) = mpsc::channel();
        let (done, written) = mpsc::channel();
        scope.spawn(move || write_checkpoints(&frozen, &done));
        let outcome = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            let mut sweeps = Sweeps { to_sweep, swept, is_in_flight: false, next: None, floor: 0 };
            write(&mut tree, records, &to_disk, &written, &mut sweeps);
        }));
        drop(to_disk);
        stop.store(true, Ordering::Relaxed);
        assert!(outcome.is_ok());
    });
    // There are no pins any more, so all surplus space can be returned.
    while let Some(checkpoint) = tree.checkpoint(b"the end").unwrap() {
        let done = checkpoint.write().unwrap();
        tree.finish_checkpoint(done);
    }
    println!("{} views, {:?}", views.lock().unwrap(), tree.stats());
    tree.verify().unwrap();
    drop((reader, tree));
    let (tree, opened) = Tree::open(Arc::new(disk), &path, options).unwrap();
    assert!(!opened.fell_back);
    tree.verify().unwrap();
}

/// The sweeps as the writer sees them.
struct Sweeps {
    to_sweep: mpsc::Sender<(Sweep, u64)>,
    swept: mpsc::Receiver<SweepResult>,
    is_in_flight: bool,
    next: Option<Key>,
    floor: u64,
}

impl Sweeps {
    fn poll(&mut self, tree: &mut Tree, main: u64) {
        if let Ok(swept) = self.swept.try_recv() {
            self.next = swept.next();
            tree.apply_sweep(swept).unwrap();
            self.is_in_flight = false;
        }
        if self.is_in_flight || !main.is_multiple_of(800) {
            return;
        }
        self.floor = self.floor.max(main / 2);
        tree.put_row(Table(0), Key::new(2, 0, 0), &self.floor.to_le_bytes()).unwrap();
        if let Some(sweep) = tree.plan_sweep(self.next.unwrap_or(Key::MIN), 1 << 20) {
            self.to_sweep.send((sweep, self.floor)).unwrap();
            self.is_in_flight = true;
        }
    }
}

fn write(
    tree: &mut Tree,
    records: u64,
    frozen: &mpsc::Sender<Checkpoint>,
    written: &mpsc::Receiver<CheckpointResult>,
    sweeps: &mut Sweeps,
) {
    for main in 1..=records {
        tree.append(Key::new(main, 0, 0), &main.to_le_bytes(), &value_of(main)).unwrap();
        // A checkpoint publishes, too, so the row must be up to date before a checkpoint.
        if main % 7 == 0 || main % 500 == 0 || main == records {
            tree.put_row(Table(0), COUNTER, &main.to_le_bytes()).unwrap();
            tree.publish();
        }
        if let Ok(done) = written.try_recv() {
            tree.finish_checkpoint(done);
        }
        if main % 500 == 0
            && let Ok(Some(checkpoint)) = tree.checkpoint(&main.to_le_bytes())
        {
            frozen.send(checkpoint).unwrap();
        }
        sweeps.poll(tree, main);
    }
    if let Ok(done) = written.recv_timeout(std::time::Duration::from_secs(10)) {
        tree.finish_checkpoint(done);
    }
}
