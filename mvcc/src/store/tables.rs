//! The tables that the store's B+tree holds in addition to the key history: one for the store's
//! metadata, one for leases, and eight for the application that embeds the store.

use revd_btree::{Key, Reserve, SpaceEstimate, Table, Tree};

use super::Store;
use super::space::PAGE_BYTES;
use crate::error::Fatal;

/// The store's format version and compaction progress.
pub(crate) const META: Table = Table(0);
/// The leases.
pub(crate) const LEASES: Table = Table(1);
/// The number of the first table that belongs to the application; the last is 15.
pub const FIRST_APPLICATION_TABLE: u8 = 8;

/// A row of [`META`]: the one-byte version of this crate's on-disk format.
pub(super) const FORMAT_ROW: Key = Key { main: 0, sub: 0, kind: 0 };
/// A row of [`META`]: the compaction floor (etcd's `scheduledCompactRev`), an i64.
pub(super) const SCHEDULED_COMPACTION_ROW: Key = Key { main: 1, sub: 0, kind: 0 };
/// A row of [`META`]: the last compaction whose sweep is finished, an i64.
pub(super) const FINISHED_COMPACTION_ROW: Key = Key { main: 2, sub: 0, kind: 0 };
/// A row of [`META`]: the token of the last [image](crate::image) of the index, a u64.
pub(crate) const IMAGE_ROW: Key = Key { main: 3, sub: 0, kind: 0 };

/// The format that this version writes and reads.
pub(super) const FORMAT: u8 = 1;

/// Adds the rows that [`Store::open`] requires to an imported tree. If `finished` is below
/// `compacted`, the store resumes that compaction.
pub(crate) fn write_meta_rows(
    tree: &mut Tree,
    compacted: i64,
    finished: i64,
) -> Result<(), revd_btree::Error> {
    tree.put_row(META, FORMAT_ROW, &[FORMAT])?;
    for (row, revision) in
        [(SCHEDULED_COMPACTION_ROW, compacted), (FINISHED_COMPACTION_ROW, finished)]
    {
        if revision >= 0 {
            tree.put_row(META, row, &revision.to_le_bytes())?;
        }
    }
    Ok(())
}

/// # Panics
/// If the table is not one of the application's.
fn assert_application_table(table: Table) {
    let is_application_table = (FIRST_APPLICATION_TABLE..Table::COUNT).contains(&table.0);
    assert!(
        is_application_table,
        "table {} is not one of the application's tables (8 to 15)",
        table.0
    );
}

/// Access to tables 8 to 15, which belong to the application. Their rows become durable with the
/// same checkpoints as the key space. Methods that take a table panic for any other.
impl Store {
    /// Writes a row. On a full disk this uses the reserve, so use it only for small amounts of
    /// essential data.
    ///
    /// # Errors
    /// [`Fatal::Full`] if even the reserve is used up, and [`Fatal::TooLarge`] for more than 16
    /// MiB; nothing was changed. After any other [`Fatal`] the store must no longer be used.
    pub fn put_row(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), Fatal> {
        assert_application_table(table);
        self.poison_on_error(|store| {
            store.tree.put_row_from_reserve(table, key, value).map_err(Fatal::before_change)?;
            store.is_changed = true;
            Ok(())
        })
    }

    /// Reserves space for rows that are written right afterwards, so that none of the writes fails.
    /// Half of the reserve stays free for operations that free space. Use this for writes that add
    /// data. It counts the bytes of the rows, but not the existing pages that they copy; see
    /// [`Store::reserve_rows`].
    ///
    /// # Errors
    /// [`Fatal::Full`]; nothing was changed. After any other [`Fatal`] the store must no longer be
    /// used.
    pub fn admit_rows(&mut self, estimate: SpaceEstimate) -> Result<(), Fatal> {
        self.poison_on_error(|store| store.admit(estimate, Reserve::Half))
    }

    /// Reserves space for a few rows that are written or removed right afterwards, so that none of
    /// the writes fails. Unlike [`Store::admit_rows`], this may use the whole reserve, and
    /// assumes that each row is on a different page.
    ///
    /// # Errors
    /// [`Fatal::Full`]; nothing was changed. After any other [`Fatal`] the store must no longer be
    /// used.
    pub fn reserve_rows(&mut self, estimate: SpaceEstimate) -> Result<(), Fatal> {
        // A row may copy its page, split it, and round its value up to a block. Four more pages
        // cover the inner nodes, which the rows share.
        let bytes = estimate.bytes + (3 * estimate.records + 4) * PAGE_BYTES;
        self.poison_on_error(|store| {
            store.admit(SpaceEstimate { bytes, ..estimate }, Reserve::None)
        })
    }

    /// Removes a row; false if there was none.
    ///
    /// # Errors
    /// After a [`Fatal`] the store must no longer be used.
    pub fn delete_row(&mut self, table: Table, key: Key) -> Result<bool, Fatal> {
        assert_application_table(table);
        self.poison_on_error(|store| {
            let existed = store.tree.delete_row(table, key)?;
            store.is_changed |= existed;
            Ok(existed)
        })
    }

    /// Reads a row, published or not. To read a key that [`Store::put`] wrote, use
    /// [`View::get`](crate::View::get).
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read.
    pub fn row(&self, table: Table, key: Key) -> Result<Option<Vec<u8>>, Fatal> {
        assert_application_table(table);
        Ok(self.tree.row(table, key)?)
    }

    /// Calls `each` with the rows from `from` on, in ascending order, until it returns false.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read.
    pub fn scan_rows(
        &self,
        table: Table,
        from: Key,
        each: &mut dyn FnMut(Key, &[u8]) -> bool,
    ) -> Result<(), Fatal> {
        assert_application_table(table);
        Ok(self.tree.scan_rows(table, from, each)?)
    }
}
