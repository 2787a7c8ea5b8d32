//! Decides when an image is written or removed.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use revd_disk::{Disk, Open};

use super::load::CHANGED_ONE_IN;
use super::{Contents, ImageJob, path_of};

/// A smaller store is rebuilt in a fraction of a second.
const STORE_BYTES_MIN: u64 = 32 << 20;

/// An image leaves this much of the disk free.
const FREE_BYTES_MIN: u64 = 256 << 20;

/// A running store writes an image after changes of this multiple of its size. Each record is
/// written to a WAL too, so images add a twentieth.
const CHANGES_PER_IMAGE: u64 = 10;

/// It also waits for changes of this part of the store, up to a limit, because an image visits
/// every leaf, however few keys it has. That is half of the changes that make the last one useless.
const RUNNING_ONE_IN: u64 = 2 * CHANGED_ONE_IN;
const RUNNING_BYTES_MAX: u64 = 256 << 20;

/// A closing store writes one after changes of this part of its size. Fewer are replayed quickly.
const CLOSING_ONE_IN: u64 = 8;

/// The estimate for the records beyond those of the last image.
const BYTES_PER_RECORD: u64 = 32;

/// The occasion for [`Store::plan_image`](crate::Store::plan_image).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ImageTime {
    /// Writes continue. An image then speeds up the opening after a crash.
    Running,
    /// The store is about to be closed.
    Closing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Write,
    Remove,
}

#[derive(Debug)]
pub(crate) struct Schedule {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    is_tested: bool,
    /// The size of the file. A job in flight has the other reference.
    file_bytes: Arc<AtomicU64>,
    /// The records in the image.
    pub(crate) records: u64,
    /// The appended bytes since the last image, and half of those that sweeps have rewritten.
    changed_bytes: u64,
}

impl Schedule {
    /// Starts as if the file, if there is one, were useless.
    pub(crate) fn new(disk: Arc<dyn Disk>, tree: &Path, is_tested: bool) -> Self {
        let (path, file_bytes) = (path_of(tree), Arc::default());
        Self { disk, path, is_tested, file_bytes, records: 0, changed_bytes: 0 }
    }

    /// Opening has loaded this many `records` from the file, and read `changed_bytes` besides.
    pub(crate) fn opened(&mut self, records: u64, changed_bytes: u64) {
        let file = self.disk.open(&self.path, Open::read());
        self.file_bytes.store(file.and_then(|file| file.len()).unwrap_or(0), Relaxed);
        (self.records, self.changed_bytes) = (records, changed_bytes);
    }

    pub(crate) fn appended(&mut self, bytes: u64) {
        self.changed_bytes += bytes;
    }

    pub(crate) fn swept(&mut self, bytes: u64) {
        self.changed_bytes += bytes / 2;
    }

    /// What is due for a store with this many `records` in its index, and `used` bytes.
    pub(crate) fn due(
        &self,
        time: ImageTime,
        records: u64,
        used: u64,
        free: u64,
    ) -> Option<Action> {
        if Arc::strong_count(&self.file_bytes) > 1 {
            return None;
        }
        let (file, changed) = (self.file_bytes.load(Relaxed), self.changed_bytes);
        let known = if file > 0 { records.min(self.records) } else { 0 };
        let known_bytes = u128::from(file) * u128::from(known) / u128::from(self.records.max(1));
        let size = known_bytes as u64 + (records - known) * BYTES_PER_RECORD;
        let useless_from = used / CHANGED_ONE_IN;
        let is_useless = self.records == 0 || changed > useless_from || file / 2 > size;
        let interval =
            (size * CHANGES_PER_IMAGE).max((used / RUNNING_ONE_IN).min(RUNNING_BYTES_MAX));
        let is_due = match time {
            ImageTime::Closing => file == 0 || is_useless || changed > size / CLOSING_ONE_IN,
            // With small values, each image would be useless long before the next one.
            ImageTime::Running => interval <= changed.min(useless_from),
        };
        let fits = |bytes| used >= STORE_BYTES_MIN && free >= FREE_BYTES_MIN + bytes;
        let (is_written, is_kept) = match self.is_tested {
            true => (free > 0 && changed > size, free > 0),
            false => (is_due && fits(2 * size), !is_useless && fits(0)),
        };
        is_written.then_some(Action::Write).or((file > 0 && !is_kept).then_some(Action::Remove))
    }

    /// Without `contents`, the job removes the file.
    pub(crate) fn start(&mut self, contents: Option<Contents>) -> ImageJob {
        if let Some(Contents { records, .. }) = &contents {
            (self.records, self.changed_bytes) = (*records, 0);
        }
        ImageJob {
            disk: Arc::clone(&self.disk),
            path: self.path.clone(),
            file_bytes: Arc::clone(&self.file_bytes),
            contents: contents.map(Box::new),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::ImageTime::{Closing, Running};
    use super::*;

    const MB: u64 = 1 << 20;

    /// A million records, whose image has 30 MB.
    fn saved(changed_bytes: u64) -> Schedule {
        let new = Schedule::new(Arc::new(revd_disk::Sim::new(1)), Path::new("tree"), false);
        Schedule { file_bytes: Arc::new((30 * MB).into()), records: MB, changed_bytes, ..new }
    }

    #[test]
    fn an_image_is_renewed_at_a_close_or_after_ten_times_its_size() {
        let due = |time, changed| saved(changed * MB).due(time, MB, 8_000 * MB, u64::MAX);
        assert_eq!([due(Running, 299), due(Running, 300)], [None, Some(Action::Write)]);
        assert_eq!([due(Closing, 3), due(Closing, 4)], [None, Some(Action::Write)]);
    }

    #[test]
    fn with_large_values_the_size_of_the_store_sets_the_interval() {
        let large = |changed| Schedule {
            file_bytes: Arc::new(1_000.into()),
            records: 30,
            ..saved(changed)
        };
        for (used, interval) in [(400, 50), (8_000, 256)] {
            let due = |changed| large(changed * MB).due(Running, 30, used * MB, u64::MAX);
            assert_eq!([due(interval - 1), due(interval)], [None, Some(Action::Write)]);
        }
    }

    #[test]
    fn with_small_values_only_a_close_writes_an_image() {
        let due = |time, changed| saved(changed * MB).due(time, MB, 200 * MB, u64::MAX);
        assert_eq!([due(Running, 50), due(Running, 5_000)], [None, Some(Action::Remove)]);
        assert_eq!(due(Closing, 5_000), Some(Action::Write));
    }

    #[test]
    fn an_image_is_removed_if_the_disk_runs_low_or_the_store_shrinks() {
        let due = |records, used, free| saved(400 * MB).due(Running, records, used * MB, free * MB);
        assert_eq!([due(MB, 8_000, 300), due(MB, 8_000, 255)], [None, Some(Action::Remove)]);
        assert_eq!(due(1_000, 6, 9_000), Some(Action::Remove));
    }

    #[test]
    fn one_job_is_in_flight() {
        let mut schedule = saved(400 * MB);
        let job = schedule.start(None);
        assert_eq!(schedule.due(Closing, MB, 8_000 * MB, u64::MAX), None);
        assert_eq!(job.run().unwrap(), 0);
        assert_eq!(schedule.due(Closing, MB, 8_000 * MB, u64::MAX), Some(Action::Write));
    }
}
