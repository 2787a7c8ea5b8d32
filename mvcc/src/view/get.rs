//! Reads of one key. They take no copy of the index, so the writer need not copy its nodes.

use std::convert::Infallible;

use revd_btree::Pin;

use super::{Snapshot, View};
use crate::encode::{encode_range_element, range_element_len};
use crate::error::{Fatal, ReadError};
use crate::index::Version;
use crate::key_value::{KeyValue, KeyValueRef, Revision};
use crate::record::Records;
use crate::request::Range;
use crate::response::RangeResponse;

/// Whether a range asks for one key with its value.
pub(super) fn is_get(range: &Range) -> bool {
    range.range_end.is_empty() && !(range.has_filters() || range.keys_only || range.count_only)
}

fn newest(state: &Snapshot<()>) -> Result<u64, Infallible> {
    Ok(state.revision as u64)
}

impl View {
    /// The newest version of a key; `None` if the key does not exist.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails; [`ReadError::Abandoned`] for a handle of
    /// [`View::cancellable`].
    pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, ReadError> {
        self.get_at(key, 0)
    }

    /// Passes the newest version of a key to `read`.
    pub(crate) fn get_with<T>(
        &self,
        key: &[u8],
        read: impl FnOnce(KeyValueRef<'_>) -> T,
    ) -> Result<Option<T>, Fatal> {
        let Ok(found) = self.shared.find(key, newest);
        found.map(|found| self.load(key, found, read)).transpose()
    }

    fn load<T>(
        &self,
        key: &[u8],
        (version, pin): (Version, Pin<'_>),
        read: impl FnOnce(KeyValueRef<'_>) -> T,
    ) -> Result<T, Fatal> {
        Records::new(pin.may_wait(self.may_wait), &[]).load(key, version.pos).map(read)
    }

    #[cfg(feature = "db")]
    pub(crate) fn contains_key(&self, key: &[u8]) -> bool {
        matches!(self.shared.find(key, newest), Ok(Some(_)))
    }

    /// The length of the newest value of a key, without copying it; 0 if the key does not exist.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails.
    pub fn value_len(&self, key: impl AsRef<[u8]>) -> Result<usize, ReadError> {
        Ok(self.get_with(key.as_ref(), |kv| kv.value.len())?.unwrap_or(0))
    }

    /// The version that a key had at a revision; `None` if it did not exist. Revision 0 means the
    /// newest.
    ///
    /// # Errors
    /// As [`View::range`].
    pub fn get_at(
        &self,
        key: impl AsRef<[u8]>,
        revision: impl Into<Revision>,
    ) -> Result<Option<KeyValue>, ReadError> {
        let found = self.shared.find(key.as_ref(), |state| state.resolve(revision.into().0))?;
        let kv = found.map(|found| self.load(key.as_ref(), found, |kv| kv.to_owned()));
        self.unless_cancelled(Ok(kv.transpose()?))
    }

    /// Executes a range that [`is_get`].
    pub(super) fn range_of_key(&self, range: &Range) -> Result<RangeResponse, ReadError> {
        let mut response = RangeResponse::default();
        let found = self.shared.find(&range.key, |state| {
            response.revision = Revision(state.revision);
            state.resolve(range.revision)
        })?;
        let Some(found) = found else { return Ok(response) };
        let kvs = self.load(&range.key, found, |kv| {
            let mut kvs = Vec::with_capacity(range_element_len(kv));
            encode_range_element(kv, &mut kvs);
            kvs.into()
        })?;
        Ok(RangeResponse { kvs, returned: 1, count: 1, ..response })
    }
}
