//! Named tables: handles whose calls concern other keys than the plain ones.

use std::fmt;
use std::ops::Deref;
use std::sync::Arc;

use super::scope::{after, split};
use super::{Db, Snapshot, Transaction, WriteBatch, copy};
use crate::{Interval, LeaseId};

/// A named set of keys, apart from the plain keys and from all other tables. It needs no creation,
/// and exists as long as it has a key.
///
/// `S` is what it was taken from: a [`Db`], a [`Snapshot`], a [`Transaction`] or a [`WriteBatch`].
/// It has all their calls, which then concern the table's keys. So do the snapshots, transactions
/// and batches of such a handle. All tables share the store's revisions, leases, history and quota,
/// so one transaction or batch can change several.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let db = revd_mvcc::Db::open(&dir)?;
/// let (users, by_mail) = (db.table("users"), db.table("users by mail"));
/// db.transact(|txn| {
///     // It takes a name, or a table, of which only the name counts.
///     let (users, by_mail) = (txn.table(&users), txn.table(&by_mail));
///     users.put("17", "ann@example.com")?;
///     by_mail.put("ann@example.com", "17")?;
///     Ok(())
/// })?;
///
/// let id = by_mail.get("ann@example.com")?.unwrap();
/// assert!(users.contains_key(id) && users.key_count() == 1 && db.key_count() == 0);
/// assert_eq!(db.table_names(), ["users", "users by mail"]);
/// # Ok(())
/// # }
/// ```
///
/// # Familiar calls
///
/// | in redb or fjall | here |
/// |---|---|
/// | `insert`, `remove` | `put`, `delete` |
/// | `len` | `key_count` |
/// | `first`, `last` | `iter().next()`, `iter().next_back()` |
/// | `clear`, `delete_table` | `delete_range(..)` |
/// | a `u64` as the key | `key.to_be_bytes()`, which sorts as the number does |
#[derive(Clone)]
pub struct Table<S = Db> {
    source: S,
    name: Arc<str>,
}

impl<S> Table<S> {
    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }
}

macro_rules! has_calls_of {
    ($($source:ty),+) => {
        $(impl<'a> Deref for Table<$source> {
            type Target = $source;

            fn deref(&self) -> &$source {
                &self.source
            }
        })+
    };
}
has_calls_of!(Db, Snapshot, Transaction<'a>);

/// So that a table can be passed in place of its name.
impl<S> AsRef<str> for Table<S> {
    fn as_ref(&self) -> &str {
        self.name()
    }
}

impl<S> fmt::Debug for Table<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Table").field(&self.name()).finish()
    }
}

/// Tables.
impl Db {
    /// The table with this name. It keeps the store open, unless you call [`Db::close`].
    pub fn table(&self, name: impl AsRef<str>) -> Table {
        let scope = self.scope.table(name.as_ref());
        Table { source: Self { scope, owners: None, ..self.clone() }, name: name.as_ref().into() }
    }

    /// The names of the tables that have keys, in order.
    #[must_use]
    pub fn table_names(&self) -> Vec<String> {
        self.state().table_names()
    }
}

impl Snapshot {
    /// A table in this state.
    pub fn table(&self, name: impl AsRef<str>) -> Table<Self> {
        Table { source: self.within(self.scope.table(name.as_ref())), name: name.as_ref().into() }
    }

    /// As [`Db::table_names`].
    #[must_use]
    pub fn table_names(&self) -> Vec<String> {
        let layout = self.scope.layout();
        let has_keys = |name: &&String| self.table(name).iter().keys().next().is_some();
        let mut names = Vec::from_iter(layout.shared.keys().filter(has_keys).cloned());
        let mut unread = Some(self.scope.first_table_key());
        while let Some(key) = unread.and_then(|from| self.first_stored_key(from)) {
            let name = key.get(layout.marks - 1..).and_then(split).map(|(name, _)| name);
            names.extend(name.map(str::to_owned));
            let table_end = |name| Interval::prefix(layout.prefix_of(name)).end().cloned();
            unread = name.map_or_else(|| Some(after(&key)), table_end).filter(|next| *next > key);
        }
        names.sort_unstable();
        names
    }
}

impl<'a> Transaction<'a> {
    /// A table within this transaction.
    pub fn table(&self, name: impl AsRef<str>) -> Table<Transaction<'a>> {
        let source = self.within(self.scope().table(name.as_ref()));
        Table { source, name: name.as_ref().into() }
    }
}

impl WriteBatch {
    /// Adds writes of a table to this batch.
    pub fn table(&mut self, name: impl AsRef<str>) -> Table<&mut Self> {
        Table { source: self, name: name.as_ref().into() }
    }
}

/// A table in a [`WriteBatch`].
impl Table<&mut WriteBatch> {
    /// As [`WriteBatch::put`].
    pub fn put(&mut self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) {
        self.put_with_lease(key, value, LeaseId(0));
    }

    /// As [`WriteBatch::put_with_lease`].
    pub fn put_with_lease(
        &mut self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        lease: impl Into<LeaseId>,
    ) {
        self.source.add(Some(&self.name), key.as_ref(), Some((value.as_ref(), lease.into())));
    }

    /// As [`WriteBatch::delete`].
    pub fn delete(&mut self, key: impl AsRef<[u8]>) {
        self.source.add(Some(&self.name), key.as_ref(), None);
    }

    /// As [`WriteBatch::delete_range`]. With `..`, it removes the table.
    pub fn delete_range(&mut self, keys: impl Into<Interval>) {
        self.source.add_range(Some(Arc::clone(&self.name)), keys.into());
    }

    /// As [`WriteBatch::delete_prefix`].
    pub fn delete_prefix(&mut self, prefix: impl AsRef<[u8]>) {
        self.delete_range(Interval::prefix(copy(prefix)));
    }
}
