//! Copies all that is intact in a damaged store to a new file.

use std::fmt;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use revd_btree::internal::{Damage, Place, Salvage, Salvaged};
use revd_btree::{Key, Table};
use revd_disk::Disk;

use super::error::ImportError;
use super::staging::StagingTree;
use crate::record::{self, TOMBSTONE};
use crate::store::{IMAGE_ROW, LEASES, META, write_meta_rows};
use crate::{KeyValueRef, OpenError, StoreOptions};

/// What a salvaged store lacks. Its text has a line for each loss.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Losses {
    /// The revisions with lost records. Their keys are unknown: each may have an older value,
    /// be missing, or exist although it was deleted.
    pub revisions: Vec<RangeInclusive<i64>>,
    /// The keys and revisions of lost values. The copy has a deletion in place of each.
    pub values: Vec<(Bytes, i64)>,
    /// Whether leases are lost, so that their keys no longer expire.
    pub has_leases: bool,
    /// The application's tables of which rows are lost.
    pub tables: Vec<Table>,
    /// If the compact revision is lost, the revision at which the copy is compacted instead.
    pub history_before: Option<i64>,
    /// If the WAL is damaged, the last revision before the damage. Any later write is lost.
    pub after_revision: Option<i64>,
}

impl Losses {
    /// Whether nothing was lost.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    fn add_revisions(&mut self, first: u64, last: u64) {
        let (first, last) = (first.max(2) as i64, last as i64);
        match self.revisions.last_mut().filter(|before| first <= before.end() + 1) {
            Some(before) => *before = *before.start()..=last.max(*before.end()),
            None => self.revisions.push(first..=last),
        }
    }
}

impl fmt::Display for Losses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (first, last) in self.revisions.iter().map(|it| (it.start(), it.end())) {
            writeln!(
                f,
                "Lost: revisions {first} to {last}. Their keys are unknown, and may be stale, \
                 missing or undeleted."
            )?;
        }
        for (key, revision) in &self.values {
            let key = key.escape_ascii();
            writeln!(
                f,
                "Lost: the value of \"{key}\" at revision {revision}. A deletion replaces it."
            )?;
        }
        if let Some(revision) = self.history_before {
            writeln!(f, "Lost: the history before revision {revision}.")?;
        }
        if self.has_leases {
            writeln!(f, "Lost: some leases. Their keys no longer expire.")?;
        }
        self.after_revision.map_or(Ok(()), |revision| {
            writeln!(f, "Lost: any write after revision {revision}, because the WAL is damaged.")
        })
    }
}

/// Creates the store `to` with the readable contents and the metadata of the closed store `from`.
///
/// # Errors
/// [`ImportError::Create`] if `from` has no readable checkpoint; others if `to` cannot be written.
pub fn salvage(
    disk: &Arc<dyn Disk>,
    from: &Path,
    to: &Path,
    options: &StoreOptions,
) -> Result<Losses, ImportError> {
    copy(disk, &open(&**disk, from, options)?, to, options)
}

/// The readable values in one table of a closed store.
#[must_use]
pub fn salvaged_rows(
    disk: &dyn Disk,
    from: &Path,
    options: &StoreOptions,
    table: Table,
) -> Vec<Vec<u8>> {
    let mut rows = Vec::new();
    let mut add = |found: Salvaged<'_>| {
        if let Salvaged::Row(_, _, value) = found {
            rows.push(value.to_vec());
        }
        Ok::<(), revd_btree::Error>(())
    };
    drop(open(disk, from, options).map(|source| source.only(table).visit(&mut add)));
    rows
}

pub(crate) fn open(
    disk: &dyn Disk,
    from: &Path,
    options: &StoreOptions,
) -> Result<Salvage, OpenError> {
    Ok(Salvage::open(disk, from, &options.tree())?)
}

pub(crate) fn copy(
    disk: &Arc<dyn Disk>,
    source: &Salvage,
    to: &Path,
    options: &StoreOptions,
) -> Result<Losses, ImportError> {
    let mut copy = StagingTree::create(Arc::clone(disk), &disk.absolute(to)?, options)?;
    let mut losses = Losses::default();
    source.visit(&mut |found| match found {
        Salvaged::Record(at, head, value) => {
            copy.tree.append(at, head, value)?;
            copy.record_write(head.len() + value.len(), Vec::new)
        }
        // An image of the index would have the lost records.
        Salvaged::Row(META, IMAGE_ROW, _) => Ok(()),
        Salvaged::Row(table, key, value) => {
            copy.tree.put_row(table, key, value)?;
            copy.record_write(value.len(), Vec::new)
        }
        Salvaged::Lost(Damage { place, .. }) => replace_lost(place, &mut copy, &mut losses),
    })?;
    source.copy_last_key(&mut copy.tree);
    copy.save(source.metadata())?;
    copy.close().install()?;
    losses.tables.dedup();
    Ok(losses)
}

fn replace_lost(
    place: Place,
    copy: &mut StagingTree,
    losses: &mut Losses,
) -> Result<(), ImportError> {
    match place {
        Place::Value(at, head) => match record::key_in_head(at, &head) {
            // Otherwise the key would have its previous value.
            Some(key) => {
                let mut tombstone = Vec::new();
                record::encode(
                    false,
                    KeyValueRef { key, ..KeyValueRef::default() },
                    &mut tombstone,
                );
                copy.tree.append(Key { kind: TOMBSTONE, ..at }, &tombstone, b"")?;
                losses.values.push((Bytes::copy_from_slice(key), at.main as i64));
            }
            None => losses.add_revisions(at.main, at.main),
        },
        Place::Records(keys) => {
            let starts_revision = keys.end == Key::new(keys.end.main, 0, 0);
            losses.add_revisions(keys.start.main, keys.end.main - u64::from(starts_revision));
        }
        // The floor is lost, so only the newest revision is known to be complete.
        Place::Rows(META, _) => {
            let last = copy.tree.last_key().map_or(-1, |key| key.main as i64);
            write_meta_rows(&mut copy.tree, last, -1)?;
            losses.history_before = Some(last);
        }
        Place::Rows(LEASES, _) => losses.has_leases = true,
        Place::Rows(table, _) => losses.tables.push(table),
    }
    Ok(())
}
