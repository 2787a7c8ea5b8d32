//! Named tables, as views of the keys with one prefix.

use std::fmt;

use bytes::Bytes;

use super::{Db, Iter, Pending, Result, Snapshot, Transaction, Watcher, WriteBatch, copy};
use crate::{Interval, KeyValue, LeaseId};

/// Surrounds a table's name in its keys. No UTF-8 text has this byte.
const MARK: u8 = 0xff;

/// A named set of keys. It needs no creation, and exists as long as it has a key.
///
/// `S` is what it was taken from: a [`Db`], a [`Snapshot`], a [`Transaction`] or a [`WriteBatch`].
/// It has their calls, with keys that are relative to the table. All tables share the store's
/// revisions, leases and quota, so one transaction or batch can change several. Call their `table`
/// for each access, because its result borrows them. It takes a name; of a `Table` that is passed
/// instead, only the name counts.
///
/// ```
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let db = revd_mvcc::Db::open(&dir)?;
/// let (users, by_mail) = (db.table("users"), db.table("users by mail"));
/// let mut batch = revd_mvcc::WriteBatch::new();
/// batch.table(&users).put("17", "ann@example.com");
/// batch.table(&by_mail).put("ann@example.com", "17");
/// db.write(batch)?;
///
/// let id = by_mail.get("ann@example.com")?.unwrap();
/// assert!(users.contains_key(id) && users.key_count() == 1);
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
///
/// # Tables and plain keys
///
/// A table's keys are plain keys with a prefix: the byte `0xff`, the name, and `0xff` again. So no
/// two tables overlap, and no plain key that is text is in a table. Calls on the `Db` itself see
/// these keys with their prefix, so `db.delete_range("p"..)` also removes all tables. To leave them
/// out, end a range at `[0xff]`. If your plain keys are binary and may start with that byte, put
/// them in a table too.
#[derive(Clone)]
pub struct Table<S = Db> {
    source: S,
    prefix: Bytes,
}

impl<S> Table<S> {
    fn new(source: S, name: &str) -> Self {
        Self { source, prefix: [&[MARK], name.as_bytes(), &[MARK]].concat().into() }
    }

    /// Its name.
    #[must_use]
    pub fn name(&self) -> &str {
        str::from_utf8(&self.prefix[1..self.prefix.len() - 1]).expect("the name was a `str`")
    }

    /// The empty key stays invalid.
    fn key(&self, key: impl AsRef<[u8]>) -> Vec<u8> {
        let key = key.as_ref();
        if key.is_empty() { Vec::new() } else { [&self.prefix, key].concat() }
    }

    fn interval(&self, keys: impl Into<Interval>) -> Interval {
        keys.into().within(&self.prefix)
    }
}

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
    /// The table with this name. Like a clone of the `Db`, it keeps the store open.
    pub fn table(&self, name: impl AsRef<str>) -> Table {
        Table::new(self.clone(), name.as_ref())
    }

    /// The names of the tables that have keys, in order.
    #[must_use]
    pub fn table_names(&self) -> Vec<String> {
        self.snapshot().table_names()
    }
}

impl Snapshot {
    /// A table in this state.
    pub fn table(&self, name: impl AsRef<str>) -> Table<Self> {
        Table::new(self.clone(), name.as_ref())
    }

    /// As [`Db::table_names`].
    #[must_use]
    pub fn table_names(&self) -> Vec<String> {
        let mut names = Vec::new();
        let mut unread = Some(Bytes::from_static(&[MARK]));
        while let Some(key) = unread.and_then(|from| self.range(from..).keys().next()) {
            let end = key[1..].iter().position(|byte| *byte == MARK).map(|len| len + 1);
            names.extend(end.and_then(|end| String::from_utf8(key[1..end].to_vec()).ok()));
            unread = match end {
                Some(end) => Interval::prefix(key.slice(..=end)).end().cloned(),
                None => Some([&key[..], &[0]].concat().into()),
            };
        }
        names.sort_unstable();
        names
    }
}

impl Transaction<'_> {
    /// A table within this transaction.
    pub fn table(&mut self, name: impl AsRef<str>) -> Table<&mut Self> {
        Table::new(self, name.as_ref())
    }
}

impl WriteBatch {
    /// Adds writes of a table to this batch.
    pub fn table(&mut self, name: impl AsRef<str>) -> Table<&mut Self> {
        Table::new(self, name.as_ref())
    }
}

/// The reads of a table whose iterators have this lifetime.
macro_rules! reads {
    ($iter:lifetime) => {
        /// As [`Db::get`].
        ///
        /// # Errors
        /// If the file cannot be read.
        pub fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>> {
            self.source.get(self.key(key))
        }

        /// As [`Db::get_key_value`].
        ///
        /// # Errors
        /// If the file cannot be read.
        pub fn get_key_value(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>> {
            let found = self.source.get_key_value(self.key(key))?;
            Ok(found.map(|kv| KeyValue { key: kv.key.slice(self.prefix.len()..), ..kv }))
        }

        /// As [`Db::contains_key`].
        #[must_use]
        pub fn contains_key(&self, key: impl AsRef<[u8]>) -> bool {
            self.source.contains_key(self.key(key))
        }

        /// As [`Db::range`].
        pub fn range(&self, keys: impl Into<Interval>) -> Iter<$iter> {
            let mut iter = self.source.range(self.interval(keys));
            iter.hidden = self.prefix.len();
            iter
        }

        /// As [`Db::prefix`].
        pub fn prefix(&self, prefix: impl AsRef<[u8]>) -> Iter<$iter> {
            self.range(Interval::prefix(copy(prefix)))
        }

        /// Iterates over the table, from either end.
        #[doc(alias("first", "last"))]
        pub fn iter(&self) -> Iter<$iter> {
            self.range(..)
        }

        /// The number of keys in the table. At the latest revision, this takes logarithmic time.
        #[doc(alias("len", "is_empty"))]
        #[must_use]
        pub fn key_count(&self) -> u64 {
            self.iter().keys().count() as u64
        }
    };
}

/// The writes of a table, with the receiver and the results of its source.
macro_rules! writes {
    ($receiver:ty: $put:ty, $delete:ty, $delete_range:ty) => {
        /// As [`Db::put`].
        #[doc(alias("insert"))]
        pub fn put(self: $receiver, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> $put {
            let key = self.key(key);
            self.source.put(key, value)
        }

        /// As [`Db::put_with_lease`].
        pub fn put_with_lease(
            self: $receiver,
            key: impl AsRef<[u8]>,
            value: impl AsRef<[u8]>,
            lease: LeaseId,
        ) -> $put {
            let key = self.key(key);
            self.source.put_with_lease(key, value, lease)
        }

        /// As [`Db::delete`].
        #[doc(alias("remove"))]
        pub fn delete(self: $receiver, key: impl AsRef<[u8]>) -> $delete {
            let key = self.key(key);
            self.source.delete(key)
        }

        /// As [`Db::delete_range`]. With `..`, it removes the table.
        #[doc(alias = "clear")]
        pub fn delete_range(self: $receiver, keys: impl Into<Interval>) -> $delete_range {
            let keys = self.interval(keys);
            self.source.delete_range(keys)
        }

        /// As [`Db::delete_prefix`].
        pub fn delete_prefix(self: $receiver, prefix: impl AsRef<[u8]>) -> $delete_range {
            self.delete_range(Interval::prefix(copy(prefix)))
        }
    };
}

/// Each call is durable when it returns, and fails as that of the [`Db`] does.
impl Table {
    reads!('static);
    writes!(&Self: Result<i64>, Result<bool>, Result<u64>);

    /// As [`Db::compare_and_swap`].
    pub fn compare_and_swap(
        &self,
        key: impl AsRef<[u8]>,
        expected: Option<&[u8]>,
        new: Option<&[u8]>,
    ) -> Result<bool> {
        self.source.compare_and_swap(self.key(key), expected, new)
    }

    /// As [`Db::put_async`].
    pub fn put_async(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Pending<i64> {
        self.source.put_async(self.key(key), value)
    }

    /// As [`Db::delete_async`].
    pub fn delete_async(&self, key: impl AsRef<[u8]>) -> Pending<bool> {
        self.source.delete_async(self.key(key))
    }

    /// As [`Db::watch_range`]. With `..`, it watches the table.
    pub fn watch_range(&self, keys: impl Into<Interval>, from: i64) -> Result<Watcher> {
        let mut watcher = self.source.watch_range(self.interval(keys), from)?;
        watcher.hidden = self.prefix.len();
        Ok(watcher)
    }

    /// As [`Db::watch_prefix`].
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>, from: i64) -> Result<Watcher> {
        self.watch_range(Interval::prefix(copy(prefix)), from)
    }

    /// As [`Db::watch`].
    pub fn watch(&self, key: impl AsRef<[u8]>, from: i64) -> Result<Watcher> {
        self.watch_range(copy(key), from)
    }
}

/// A table in a [`Snapshot`].
impl Table<Snapshot> {
    reads!('static);
}

/// A table in a [`Transaction`]. Its reads see the transaction's writes.
impl<'a> Table<&mut Transaction<'a>> {
    reads!('a);
    writes!(&mut Self: Result<()>, Result<bool>, Result<u64>);
}

/// A table in a [`WriteBatch`].
impl Table<&mut WriteBatch> {
    writes!(&mut Self: (), (), ());
}
