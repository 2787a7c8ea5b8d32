//! Copies what is intact in a damaged store into the directory of a new one.

use std::path::Path;

use super::backup::fill_new;
use super::error::{Error, Result};
use super::open::{TREE, WAL, check_exists, open, read_progress, repair};
use super::options::{self, Options};
use crate::Losses;
use crate::snapshot::salvage;

pub(super) fn write(from: &Path, to: &Path, options: &Options) -> Result<Losses> {
    let (disk, tree, store) = (&options.disk, from.join(TREE), options::for_store());
    check_exists(&**disk, from)?;
    let _lock = disk.lock(&tree)?;
    let source = salvage::open(&**disk, &tree, &store).map_err(|it| Error::of_open(it, &tree))?;
    let first = read_progress(source.metadata(), &tree)?.next_index;
    fill_new(&**disk, to, "salvage", || {
        // In this order, an interrupted copy has no tree, and cannot be opened.
        let wal =
            revd_wal::salvage(disk, &from.join(WAL), &to.join(WAL), first, &options::for_wal());
        let is_intact = wal.map_err(Error::of_wal_open)?;
        let losses = salvage::copy(disk, &source, &to.join(TREE), &store);
        let losses = losses.map_err(|error| Error::of_import(error, to))?;
        let repaired = repair(to, options.clone())?;
        let is_complete = is_intact && repaired.corruption.is_empty();
        let losses =
            Losses { after_revision: (!is_complete).then_some(repaired.revision), ..losses };
        let lost = losses.revisions.iter().map(|revisions| *revisions.end());
        let last_lost = lost.chain(losses.values.iter().map(|(_, revision)| *revision)).max();
        let mut writer = open(to, options)?;
        writer.settings.must_skip |= !losses.is_empty();
        writer.settings.watchable = last_lost.map_or(writer.settings.watchable, |last| last + 1);
        writer.save_settings().map(|()| losses)
    })
}
