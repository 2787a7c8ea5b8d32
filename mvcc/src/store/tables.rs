//! The tables of the tree besides the history: two for the store, eight for its owner.

use revd_btree::{Growth, Key, Reserve, Table, Tree};

use super::Store;
use super::room::PAGE_BYTES;
use crate::error::Fatal;

/// The store's own settings and progress.
pub(super) const META: Table = Table(0);
/// The leases.
pub(crate) const LEASES: Table = Table(1);
/// The first table of the store's owner; the last one is 15.
pub const OWNER_TABLES: u8 = 8;
const TABLES: u8 = 16;

/// A row of [`META`]: how this crate uses the tree, as a version of one byte.
pub(super) const FORMAT_ROW: Key = Key { main: 0, sub: 0, kind: 0 };
/// A row of [`META`]: the compaction floor, an i64.
pub(super) const SCHEDULED_ROW: Key = Key { main: 1, sub: 0, kind: 0 };
/// A row of [`META`]: the last compaction whose sweep is finished, an i64.
pub(super) const FINISHED_ROW: Key = Key { main: 2, sub: 0, kind: 0 };

/// The format that this version writes and reads.
pub(super) const FORMAT: u8 = 1;

/// Adds the rows that [`Store::open`] requires to the tree of an import. If the last finished
/// compaction is not the last one, the store goes on with it.
pub(crate) fn describe_import(
    tree: &mut Tree,
    compacted: i64,
    finished: i64,
) -> Result<(), revd_btree::Error> {
    tree.put(META, FORMAT_ROW, &[FORMAT])?;
    for (row, revision) in [(SCHEDULED_ROW, compacted), (FINISHED_ROW, finished)] {
        if revision >= 0 {
            tree.put(META, row, &revision.to_le_bytes())?;
        }
    }
    Ok(())
}

/// # Panics
/// If the table is not one of the owner's.
fn assert_of_owner(table: Table) {
    let is_of_owner = (OWNER_TABLES..TABLES).contains(&table.0);
    assert!(is_of_owner, "table {} does not belong to the store's owner", table.0);
}

/// Rows of the tables 8 to 15, which belong to the owner of the store. They are durable with the
/// same checkpoints as the key space. All methods panic for any other table.
impl Store {
    /// Writes a row. On a full disk it uses the reserve, so rows are only for the little data that
    /// an owner always needs.
    ///
    /// # Errors
    /// [`Fatal::Full`] if even the reserve is used up, and [`Fatal::TooLarge`] for more than 16
    /// MiB; nothing was changed. After any other [`Fatal`] the store must not be used any more.
    pub fn put_record(&mut self, table: Table, key: Key, value: &[u8]) -> Result<(), Fatal> {
        assert_of_owner(table);
        self.writing(|store| {
            store.tree.put_from_reserve(table, key, value).map_err(Fatal::before_change)?;
            store.is_changed = true;
            Ok(())
        })
    }

    /// Gets the space for rows that are written right after this, so that they all find it. Half of
    /// the reserve stays free, for what will free space. For owners that keep more than a little.
    ///
    /// # Errors
    /// [`Fatal::Full`]; nothing was changed. After any other [`Fatal`] the store must not be used
    /// any more.
    pub fn admit_records(&mut self, growth: Growth) -> Result<(), Fatal> {
        self.writing(|store| store.admit(growth, Reserve::Half))
    }

    /// Reserves the space for a few rows that are written or removed right after this, so that none
    /// of the writes fails. Unlike [`Store::admit_records`], this may use the whole reserve, and
    /// assumes that each row is on another page.
    ///
    /// # Errors
    /// [`Fatal::Full`]; nothing was changed. After any other [`Fatal`] the store must not be used
    /// any more.
    pub fn reserve_rows(&mut self, growth: Growth) -> Result<(), Fatal> {
        // A row may copy its page, split it, and round its value up to a block. The inner pages are
        // shared by the rows.
        let bytes = growth.bytes + (3 * growth.records + 4) * PAGE_BYTES;
        self.writing(|store| store.admit(Growth { bytes, ..growth }, Reserve::None))
    }

    /// Removes a row; false if there was none.
    ///
    /// # Errors
    /// After a [`Fatal`] the store must not be used any more.
    pub fn delete_record(&mut self, table: Table, key: Key) -> Result<bool, Fatal> {
        assert_of_owner(table);
        self.writing(|store| {
            let was_there = store.tree.delete(table, key)?;
            store.is_changed |= was_there;
            Ok(was_there)
        })
    }

    /// Reads a row, published or not.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read.
    pub fn get(&self, table: Table, key: Key) -> Result<Option<Vec<u8>>, Fatal> {
        assert_of_owner(table);
        Ok(self.tree.get(table, key)?)
    }

    /// Calls `each` with the rows from `from` on, in ascending order, until it returns false.
    ///
    /// # Errors
    /// [`Fatal`] if the tree cannot be read.
    pub fn scan(
        &self,
        table: Table,
        from: Key,
        each: &mut dyn FnMut(Key, &[u8]) -> bool,
    ) -> Result<(), Fatal> {
        assert_of_owner(table);
        Ok(self.tree.scan(table, from, each)?)
    }
}
