//! Metadata, exact prefixes, the detection of lost files, repair, and the size of a small log.

use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Sim};
use revd_sim::files::{Failure, each_damage, files};
use revd_wal::{Error, METADATA_BYTES_MAX, OpenError, Options, Wal, repair, replay_read_only};

const DIR: &str = "/log";

fn options() -> Options {
    let mut options = Options::default();
    options.segment_bytes = 32 << 10;
    options
}

fn open(disk: &(impl Disk + Clone + 'static)) -> Result<Wal, OpenError> {
    Wal::open(Arc::new(disk.clone()), Path::new(DIR), options()).map(|(wal, _)| wal)
}

fn entry(index: u64) -> (u64, Vec<u8>) {
    (index, format!("entry {index}").into_bytes())
}

fn entries(wal: &Wal) -> Result<Vec<(u64, Vec<u8>)>, Error> {
    wal.replay(wal.bounds().0)?.collect()
}

/// A closed log with metadata and the entries 9 to 25, in four segments.
fn closed_log() -> Sim {
    let disk = Sim::new(1);
    let wal = open(&disk).unwrap();
    (1..=25).for_each(|index| wal.append(index, &[entry(index).1]).unwrap());
    wal.set_metadata("vote").unwrap();
    wal.remove_prefix(9).unwrap();
    wal.truncate_suffix(25).unwrap();
    wal.push(&[entry(25).1]).unwrap();
    disk
}

#[test]
fn any_damage_to_a_closed_log_is_harmless_or_an_error_that_names_the_file() {
    let (harmless, errors) = each_damage(&closed_log(), Path::new(DIR), |disk| {
        let before = files(&disk, Path::new(DIR));
        let wal = open(&disk).map_err(|error| {
            assert!(files(&disk, Path::new(DIR)) == before, "opening has changed the files");
            error.to_string()
        })?;
        assert_eq!(
            entries(&wal).map_err(|it| it.to_string())?,
            Vec::from_iter((9..=25).map(entry))
        );
        assert_eq!(wal.metadata(), b"vote");
        Ok(())
    });
    assert!(harmless > 10 && errors > 30, "{harmless} {errors}");
}

#[test]
fn a_repair_keeps_valid_entries_reports_the_others_and_deletes_nothing() {
    let mut repaired = 0;
    each_damage(&closed_log(), Path::new(DIR), |disk| {
        let before = files(&disk, Path::new(DIR));
        let report = repair(Arc::new(disk.clone()), Path::new(DIR), &options()).unwrap();
        let after: Vec<_> = files(&disk, Path::new(DIR)).into_iter().map(|it| it.1).collect();
        let mut segments = before.iter().filter(|it| it.0.extension().unwrap() == "wal");
        assert!(segments.all(|(_, bytes)| after.contains(bytes)), "{report:?}");
        disk.crash(1);
        let wal = open(&disk).unwrap();
        assert_eq!(entries(&wal).unwrap(), Vec::from_iter(report.kept.clone().map(entry)));
        assert_eq!((report.dropped.start, report.dropped.end), (report.kept.end, 26));
        assert!(report.kept == (9..26) || !report.corruption.is_empty());
        assert_eq!((wal.metadata(), report.is_metadata_lost), (b"vote".to_vec(), false));
        wal.push(&["more"]).unwrap();
        wal.verify().unwrap();
        repaired += u32::from(!report.dropped.is_empty());
        Ok(())
    });
    assert!(repaired > 20);
}

#[test]
fn the_loss_of_the_newest_segment_is_detected_after_a_crash_too() {
    let disk = Sim::new(1);
    let wal = open(&disk).unwrap();
    (1..=8).for_each(|index| wal.append(index, &[entry(index).1]).unwrap());
    disk.crash(1);
    disk.remove(Path::new("/log/0000000000000002.wal")).unwrap();
    let error = open(&disk).unwrap_err().to_string();
    assert!(error.contains("0000000000000002.wal") && error.contains("missing"), "{error}");
}

#[test]
fn metadata_prefix_removal_and_reset_are_atomic_and_durable() {
    type Step = fn(&Wal) -> Result<(), Error>;
    // Each step, and the metadata's last byte and the bounds after it.
    let steps: [(Step, _); 6] = [
        (|_| Ok(()), (b'e', (9, 25))),
        (|wal| wal.set_metadata([1; METADATA_BYTES_MAX]), (1, (9, 25))),
        (|wal| wal.remove_prefix(20), (1, (20, 25))),
        (|wal| wal.set_metadata([2; METADATA_BYTES_MAX]), (2, (20, 25))),
        (|wal| wal.reset(3), (2, (3, 2))),
        (|wal| wal.append(3, &["a"; 30]), (2, (3, 32))),
    ];
    let closed = closed_log();
    for (moment, seed) in (0..60).flat_map(|moment| (0..4).map(move |seed| (moment, seed))) {
        let disk = closed.fork();
        let wal = open(&Failure::PowerCut.at(&disk, disk.operations() + moment));
        let done =
            wal.as_ref().map_or(1, |wal| steps.iter().take_while(|it| it.0(wal).is_ok()).count());
        assert!(moment < 59 || done == steps.len(), "the last moment is too early");
        disk.crash(seed);
        let wal = open(&disk).unwrap();
        let found = (*wal.metadata().last().unwrap(), wal.bounds());
        assert!(steps[done - 1..].iter().take(2).any(|it| it.1 == found), "{moment}: {found:?}");
    }
}

#[test]
fn limits_are_errors_and_a_full_disk_takes_metadata() {
    let disk = closed_log();
    let wal = open(&disk).unwrap();
    disk.set_capacity(0);
    let too_long = wal.set_metadata([0; METADATA_BYTES_MAX + 1]);
    assert!(matches!(too_long, Err(Error::MetadataTooLarge { .. })));
    assert!(matches!(wal.remove_prefix(27), Err(Error::Missing { .. })));
    assert!(matches!(wal.read(8, 9, 100), Err(Error::Missing { first: 9, .. })));
    assert!(matches!(wal.truncate_suffix(8), Err(Error::Missing { .. })));
    wal.set_metadata("later").unwrap();
    wal.remove_prefix(26).unwrap();
    drop(wal);
    let wal = open(&disk).unwrap();
    assert_eq!((wal.metadata(), wal.bounds()), (b"later".to_vec(), (26, 25)));
}

#[test]
fn an_open_log_can_be_read_without_a_change() {
    let disk = closed_log();
    let _wal = open(&disk).unwrap();
    let (operations, dir) = (disk.operations(), Path::new(DIR));
    let read = |first| replay_read_only(Arc::new(disk.clone()), dir, first).unwrap().flatten();
    assert!(read(1).eq((9..=25).map(entry)) && read(24).eq((24..=25).map(entry)));
    assert_eq!((read(99).count(), disk.operations()), (0, operations));
}

#[test]
fn segments_grow_only_with_the_log() {
    let disk = Sim::new(1);
    let (wal, _) = Wal::open(Arc::new(disk.clone()), Path::new(DIR), Options::default()).unwrap();
    let append = |is_kept: bool| {
        let index = wal.push(&["entry"]).unwrap();
        wal.release_segments_before(if is_kept { 0 } else { index }).unwrap();
        while wal.maintain().unwrap() {}
    };
    append(false);
    assert!(disk.allocated() < 1100 << 10, "{}", disk.allocated());
    (0..2000).for_each(|_| append(false));
    assert!(disk.allocated() < 3100 << 10, "{}", disk.allocated());
    (0..4000).for_each(|_| append(true));
    assert!(wal.stats().segments < 10, "{:?}", wal.stats());
}

#[test]
fn released_segments_that_a_copy_has_kept_are_ignored() {
    // The old copy of the first segment is incomplete, and a gap may follow it.
    for first in [9, 22] {
        let disk = Sim::new(1);
        let wal = open(&disk).unwrap();
        wal.push(&[entry(1).1]).unwrap();
        let (path, bytes) = files(&disk, Path::new(DIR)).remove(0);
        (2..=25).for_each(|index| wal.append(index, &[entry(index).1]).unwrap());
        wal.remove_prefix(first).unwrap();
        drop(wal);
        assert!(!disk.exists(&path).unwrap());
        revd_disk::replace_file(&disk, &path, &bytes).unwrap();
        let report = repair(Arc::new(disk.clone()), Path::new(DIR), &options()).unwrap();
        assert_eq!(report.corruption, []);
        assert_eq!(
            entries(&open(&disk).unwrap()).unwrap(),
            Vec::from_iter((first..=25).map(entry))
        );
        assert!(!disk.exists(&path).unwrap());
    }
}
