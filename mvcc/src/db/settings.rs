//! What a [`Db`](super::Db) stores about itself, in one row. `FORMAT.md` specifies it.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use revd_btree::{Pin, Table};

use super::error::{Error, Result};
use super::format::{put_all, take_all};
use super::leases::now;
use super::options::{Remembered, Retention};
use super::retention::AUTOMATIC_REVISIONS;
use super::scope::Layout;
use super::writer::Writer;
use crate::view::Snapshot;
use crate::{FIRST_APPLICATION_TABLE, Key, Quota, Store};

const TABLE: Table = Table(FIRST_APPLICATION_TABLE + 1);
const VERSION: u64 = 1;

/// A store skips at least this many revisions, in case its clock is behind.
const SKIPPED_REVISIONS_MIN: i64 = 1 << 32;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Settings {
    pub(super) options: Remembered,
    pub(super) layout: Layout,
    /// Whether the next revisions may have been used, by writes that this store lacks.
    pub(super) must_skip: bool,
    /// The first revision from which the history has every change; 0 unless it was salvaged.
    pub(super) watchable: i64,
    /// The latest revision at earlier times since 1970, oldest first, for [`Retention::Period`].
    pub(super) samples: VecDeque<(Duration, i64)>,
}

impl Settings {
    /// `None` for a new store, and for one of an earlier release.
    pub(super) fn read(pin: &Pin<'_>, path: &Path) -> Result<Option<Self>> {
        let row = pin.row(TABLE, Key::MIN).map_err(|error| Error::of_store(error.into(), path))?;
        row.map(|row| Self::decode(row).ok_or_else(|| Error::newer_release(path))).transpose()
    }

    /// The settings of a store that has none, with this state and size.
    pub(super) fn first(state: &Snapshot, bytes_in_use: u64) -> Self {
        // The defaults would not have left this much, so they must not discard it.
        let is_large = state.revision - state.compacted > 2 * AUTOMATIC_REVISIONS as i64
            || bytes_in_use > Quota::DEFAULT.bytes();
        let retention = is_large.then_some(Retention::Manual);
        let (options, layout) =
            (Remembered { retention, ..Remembered::default() }, Layout::around(&state.keys));
        Self { options, layout, must_skip: false, watchable: 0, samples: VecDeque::new() }
    }

    /// Writes the row, which is durable with the next checkpoint.
    pub(super) fn put(&self, store: &mut Store) -> Result<(), crate::Fatal> {
        store.put_row(TABLE, Key::MIN, &self.encode())
    }

    fn encode(&self) -> Vec<u8> {
        let Self { options, layout, must_skip, watchable, samples } = self;
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (kind, amount) = match options.retention {
            None => (0, 0),
            Some(Retention::Automatic) => (1, 0),
            Some(Retention::Revisions(count)) => (2, count),
            Some(Retention::Period(period)) => (3, millis(period)),
            Some(Retention::Manual) => (4, 0),
            Some(Retention::Bytes(bytes)) => (5, bytes),
        };
        let renewals = options.stores_renewals.map_or(0, |stores| 1 + u64::from(stores));
        let mut out = Vec::new();
        put_all(&[VERSION, options.quota.unwrap_or(0), kind, amount, renewals], &mut out);
        put_all(&[u64::from(*must_skip), *watchable as u64, layout.marks as u64], &mut out);
        put_all(&[samples.len() as u64, layout.shared.len() as u64], &mut out);
        samples
            .iter()
            .for_each(|(at, revision)| put_all(&[millis(*at), *revision as u64], &mut out));
        for (name, is_table) in &layout.shared {
            put_all(&[u64::from(*is_table), name.len() as u64], &mut out);
            out.extend_from_slice(name.as_bytes());
        }
        out
    }

    fn decode(mut row: &[u8]) -> Option<Self> {
        let rest = &mut row;
        let [VERSION, quota, kind, amount, renewals] = take_all(rest)? else { return None };
        let [must_skip, watchable, marks @ (1..), samples, shared] = take_all(rest)? else {
            return None;
        };
        let retention = match kind {
            0 => None,
            1 => Some(Retention::Automatic),
            2 => Some(Retention::Revisions(amount)),
            3 => Some(Retention::Period(Duration::from_millis(amount))),
            4 => Some(Retention::Manual),
            5 => Some(Retention::Bytes(amount)),
            _ => return None,
        };
        let (quota, stores_renewals) =
            ((quota > 0).then_some(quota), (renewals > 0).then_some(renewals == 2));
        let sample = |[at, revision]: [u64; 2]| (Duration::from_millis(at), revision as i64);
        let samples = (0..samples).map(|_| take_all(rest).map(sample)).collect::<Option<_>>()?;
        let table = |_| {
            let [is_table, len] = take_all(rest)?;
            Some((str::from_utf8(rest.split_off(..len as usize)?).ok()?.to_owned(), is_table > 0))
        };
        let shared = (0..shared).map(table).collect::<Option<_>>()?;
        Some(Self {
            options: Remembered { quota, retention, stores_renewals },
            layout: Layout { marks: marks as usize, shared },
            must_skip: must_skip > 0,
            watchable: watchable as i64,
            samples,
        })
    }
}

impl Writer {
    /// Writes the settings, unless the row has them. Returns whether it has changed.
    pub(super) fn put_settings(&mut self) -> Result<bool> {
        // A crash would lose writes that watchers have seen.
        let must_skip = self.settings.must_skip || !self.syncs;
        let row = Settings { must_skip, ..self.settings.clone() };
        self.run(|store| {
            let has_changed = store.row(TABLE, Key::MIN)? != Some(row.encode());
            has_changed.then(|| row.put(store)).transpose().map(|_| has_changed)
        })
    }

    /// Makes the settings durable, or on a full disk, has the next commit do that.
    pub(super) fn save_settings(&mut self) -> Result<()> {
        if self.put_settings()? || self.needs_checkpoint {
            // A store without any group is a new copy.
            self.progress.groups += 1;
            self.needs_checkpoint = true;
            unless_full(self.save())?;
        }
        Ok(())
    }

    /// Must precede each change to a key. After the store has gone back in time, the first one
    /// continues at the time in microseconds, which is ahead of every store's revision.
    pub(super) fn skip_lost_revisions(&mut self) -> Result<()> {
        if !self.settings.must_skip {
            return Ok(());
        }
        self.commit()?;
        let to = (now().as_micros() as i64).max(self.store.revision().0 + SKIPPED_REVISIONS_MIN);
        self.run(|store| store.skip_revisions(to))?;
        (self.settings.must_skip, self.needs_checkpoint) = (false, true);
        self.save_settings()
    }
}

pub(super) fn unless_full(done: Result<()>) -> Result<()> {
    done.or_else(|error| if matches!(error, Error::DiskFull(_)) { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_is_stable() {
        let retention = Some(Retention::Period(Duration::from_millis(7)));
        let settings = Settings {
            options: Remembered { quota: Some(9), retention, stores_renewals: Some(true) },
            layout: Layout { marks: 2, shared: [("a".to_owned(), true)].into() },
            must_skip: true,
            watchable: 6,
            samples: [(Duration::from_millis(5), 4)].into(),
        };
        let row = settings.encode();
        assert_eq!(row, [1, 9, 3, 7, 2, 1, 6, 2, 1, 1, 5, 4, 1, 1, b'a']);
        assert_eq!(Settings::decode(&row), Some(settings));
        assert!((0..row.len()).all(|len| Settings::decode(&row[..len]).is_none()));
    }
}
