//! Revisions, lease ids, and key-value pairs as clients see them, owned or borrowed.

use std::fmt;

use bytes::Bytes;

/// A revision of the whole store (etcd's *main* revision). All changes of one request share it.
///
/// An empty store is at revision 1; the first change is revision 2.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision(pub i64);

impl fmt::Display for Revision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<i64> for Revision {
    fn from(main: i64) -> Self {
        Self(main)
    }
}

/// The id of a lease, which may be negative. 0, the default, means no lease.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LeaseId(pub i64);

impl fmt::Display for LeaseId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<i64> for LeaseId {
    fn from(id: i64) -> Self {
        Self(id)
    }
}

/// One version of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyValue {
    /// The key.
    pub key: Bytes,
    /// The revision that created the key, after its last deletion if it had any; 0 in a deletion.
    pub create_revision: i64,
    /// The revision that wrote this version.
    pub mod_revision: i64,
    /// 1 for the first version since the key was created, then one more for each put; 0 in a
    /// deletion.
    pub version: i64,
    /// The value.
    pub value: Bytes,
    /// The lease that the key is attached to; 0 if there is none.
    pub lease: i64,
}

impl KeyValue {
    /// Borrows this key-value pair.
    #[must_use]
    pub fn as_ref(&self) -> KeyValueRef<'_> {
        KeyValueRef {
            key: &self.key,
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            value: &self.value,
            lease: self.lease,
        }
    }
}

/// A version of a key, borrowed from a page or a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValueRef<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The revision that created the key, after its last deletion if it had any; 0 in a deletion.
    pub create_revision: i64,
    /// The revision that wrote this version.
    pub mod_revision: i64,
    /// 1 for the first version since the key was created, then one more for each put; 0 in a
    /// deletion.
    pub version: i64,
    /// The value.
    pub value: &'a [u8],
    /// The lease that the key is attached to; 0 if there is none.
    pub lease: i64,
}

impl KeyValueRef<'_> {
    /// A copy that owns its bytes.
    #[must_use]
    pub fn to_owned(&self) -> KeyValue {
        KeyValue {
            key: Bytes::copy_from_slice(self.key),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            value: Bytes::copy_from_slice(self.value),
            lease: self.lease,
        }
    }
}
