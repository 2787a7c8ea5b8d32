//! The encoding of a *cell*: one table row or one version of a key in a snapshot stream.
//!
//! The fields are, in order: the table number (u8); the B+tree key, which consists of `main`
//! (varint), `sub` (varint) and `kind` (u8); the lengths of the head and of the value (varints);
//! the head; and the value. The *head* holds the metadata of a key's version, and is empty in a
//! table row.

use revd_btree::{Key, Table};

use crate::encode::{put_varint, take_varint, varint_len};
use crate::record;
use crate::store::{FIRST_APPLICATION_TABLE, LEASES, is_lease_row};

/// The table number used for the history. It sorts after all real tables.
pub(super) const HISTORY: u8 = Table::COUNT;

/// A table row, which has no head, or a history record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Cell<'a> {
    pub(super) table: u8,
    pub(super) key: Key,
    pub(super) head: &'a [u8],
    pub(super) value: &'a [u8],
}

/// The tables in a snapshot, in order: the leases, then the application's tables.
pub(super) fn tables() -> impl Iterator<Item = Table> {
    std::iter::once(LEASES).chain((FIRST_APPLICATION_TABLE..Table::COUNT).map(Table))
}

impl<'a> Cell<'a> {
    /// How many bytes [`Cell::encode`] appends.
    pub(super) fn encoded_len(key: Key, head_len: usize, value_len: usize) -> usize {
        let numbers = [key.main, key.sub, head_len as u64, value_len as u64];
        2 + numbers.map(varint_len).iter().sum::<usize>() + head_len + value_len
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.table);
        put_varint(self.key.main, out);
        put_varint(self.key.sub, out);
        out.push(self.key.kind);
        put_varint(self.head.len() as u64, out);
        put_varint(self.value.len() as u64, out);
        out.extend_from_slice(self.head);
        out.extend_from_slice(self.value);
    }

    /// Consumes a cell from the front of `bytes`; `None` if it is truncated or a varint overflows.
    pub(super) fn decode(bytes: &mut &'a [u8]) -> Option<Self> {
        let table = take_byte(bytes)?;
        let (main, sub) = (take_varint(bytes)?, take_varint(bytes)?);
        let key = Key { main, sub, kind: take_byte(bytes)? };
        let (head_len, value_len) = (take_varint(bytes)?, take_varint(bytes)?);
        let (head, rest) = bytes.split_at_checked(usize::try_from(head_len).ok()?)?;
        let (value, rest) = rest.split_at_checked(usize::try_from(value_len).ok()?)?;
        *bytes = rest;
        Some(Self { table, key, head, value })
    }

    /// Validates a cell of a snapshot at `revision`. Importing an invalid cell would produce a
    /// store that cannot be opened.
    pub(super) fn check(&self, revision: i64) -> Result<(), &'static str> {
        if self.table == HISTORY {
            if self.key.main == 0 || self.key.main > revision as u64 {
                return Err("the record's revision is 0 or above the snapshot's revision");
            }
            return record::check(self.key, self.head, self.value);
        }
        if !tables().any(|table| table.0 == self.table) {
            return Err("the table number is unknown");
        }
        if !self.head.is_empty() {
            return Err("a table row has metadata that only versions of keys may have");
        }
        if self.table == LEASES.0 && !is_lease_row(self.key, self.value) {
            return Err("the row is not a valid lease");
        }
        Ok(())
    }
}

fn take_byte(bytes: &mut &[u8]) -> Option<u8> {
    let (&byte, rest) = bytes.split_first()?;
    *bytes = rest;
    Some(byte)
}
