//! Iterates over the leases, application table rows and key versions of a snapshot export, so that
//! the caller can write them in another format, such as an etcd snapshot. The iteration can be
//! repeated.

use revd_btree::{Key, Record, Table};

use super::cell::tables;
use super::error::ExportError;
use super::export::Export;
use crate::encode::{encode_key_value, key_value_len_of};
use crate::error::Fatal;
use crate::key_value::{KeyValueRef, LeaseId};
use crate::leases::Lease;
use crate::record::{KeyLocation, decode_head, key_value, pos};
use crate::store::LEASES;

/// A history record: a version of a key, or its deletion.
#[derive(Debug)]
pub struct Version<'a> {
    record: &'a Record<'a>,
}

impl Version<'_> {
    /// The record's revision, as (main, sub).
    #[must_use]
    pub fn revision(&self) -> (u64, u64) {
        (self.record.key.main, self.record.key.sub)
    }

    /// Whether this is a deletion.
    ///
    /// # Errors
    /// [`Fatal`] if the record is corrupt.
    pub fn is_deletion(&self) -> Result<bool, Fatal> {
        Ok(pos(self.record.key)?.is_tombstone())
    }

    /// The number of bytes that [`Version::encode`] appends. Does not read the value.
    ///
    /// # Errors
    /// [`Fatal`] if the record is corrupt.
    pub fn encoded_len(&self) -> Result<usize, Fatal> {
        let pos = pos(self.record.key)?;
        let head = decode_head(pos, self.record.head)?;
        let (key, value) = match head.key_location {
            KeyLocation::InHead(key) => (key.len(), self.record.value_len()),
            // If the key length exceeds the stored bytes, `encode` reports the corruption.
            KeyLocation::InValue(len) => (len, self.record.value_len().saturating_sub(len)),
        };
        let mod_revision = if pos.is_tombstone() { 0 } else { pos.main as i64 };
        let kv = KeyValueRef {
            create_revision: head.create as i64,
            mod_revision,
            version: head.version as i64,
            lease: head.lease,
            ..KeyValueRef::default()
        };
        Ok(key_value_len_of(kv, key, value))
    }

    /// Appends the record as an `mvccpb.KeyValue`. A deletion has only the key.
    ///
    /// # Errors
    /// [`Fatal`] if the record is corrupt.
    pub fn encode(&self, out: &mut Vec<u8>) -> Result<(), Fatal> {
        let mut kv = key_value(self.record)?;
        if self.is_deletion()? {
            kv = KeyValueRef { key: kv.key, ..KeyValueRef::default() };
        }
        encode_key_value(kv, out);
        Ok(())
    }
}

impl Export {
    /// Passes the leases from `from` on to `take`, ordered by id as an unsigned number, until it
    /// returns false. Returns the id at which it stopped.
    ///
    /// # Errors
    /// [`ExportError::Released`]; [`ExportError::Fatal`] if storage fails.
    pub fn leases(
        &self,
        from: LeaseId,
        take: &mut dyn FnMut(LeaseId, Lease) -> bool,
    ) -> Result<Option<LeaseId>, ExportError> {
        let from = Key { main: from.0 as u64, sub: 0, kind: 0 };
        for row in self.hold.pin()?.rows(LEASES, from) {
            let (Key { main, sub, .. }, value) = row.map_err(Fatal::from)?;
            let reason = "it is not a valid lease";
            let lease = Lease::decode(value).ok_or(Fatal::BadRecord { main, sub, reason })?;
            let id = LeaseId(main as i64);
            crate::work::add(1);
            if !take(id, lease) {
                return Ok(Some(id));
            }
        }
        Ok(None)
    }

    /// The rows of one of the application's tables.
    ///
    /// # Errors
    /// As [`Export::leases`].
    ///
    /// # Panics
    /// If `table` is not one of the application's.
    pub fn rows(&self, table: Table) -> Result<Vec<(Key, Vec<u8>)>, ExportError> {
        assert!(
            table != LEASES && tables().any(|owned| owned == table),
            "the table must be one of the application's tables (8 to 15)"
        );
        let pin = self.hold.pin()?;
        let rows = pin.rows(table, Key::MIN).map(|row| row.map(|(key, value)| (key, value.into())));
        Ok(rows.collect::<Result<_, _>>().map_err(Fatal::from)?)
    }

    /// Passes the history records from `from` on to `take`, in revision order, until it returns
    /// false. Returns the position at which it stopped.
    ///
    /// # Errors
    /// [`ExportError::Released`]; [`ExportError::Fatal`] if storage fails.
    pub fn versions(
        &self,
        from: Key,
        take: &mut dyn FnMut(&Version<'_>) -> Result<bool, Fatal>,
    ) -> Result<Option<Key>, ExportError> {
        self.walk(from, true, take)
    }

    /// As [`Export::versions`], but does not read large values ahead. For a caller that needs only
    /// revisions and lengths.
    ///
    /// # Errors
    /// As [`Export::versions`].
    pub fn version_lengths(
        &self,
        from: Key,
        take: &mut dyn FnMut(&Version<'_>) -> Result<bool, Fatal>,
    ) -> Result<Option<Key>, ExportError> {
        self.walk(from, false, take)
    }

    fn walk(
        &self,
        from: Key,
        reads_values: bool,
        take: &mut dyn FnMut(&Version<'_>) -> Result<bool, Fatal>,
    ) -> Result<Option<Key>, ExportError> {
        let mut next = Some(from);
        while let Some(from) = next {
            let is_stopped;
            (next, is_stopped) =
                self.scan(from, reads_values, &mut |record| take(&Version { record }))?;
            if is_stopped {
                break;
            }
        }
        Ok(next)
    }
}
