//! Keeps the plain keys and the tables apart within the one key space of a store. `FORMAT.md`
//! specifies how their keys are stored.

use std::borrow::Cow;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;

use crate::Interval;
use crate::index::KeyIndex;

/// Surrounds a table's name in its keys. No UTF-8 text has this byte.
pub(super) const MARK: u8 = 0xff;

/// Follows the root in place of a name, for the plain keys that start with the root. It is not
/// UTF-8, and sorts before the names.
const ESCAPE: &[u8] = b"\0\0\0\0\0\0\0\0\x80";

/// The stored keys from the first bound on, and below the second one.
pub(super) type Span = (Bytes, Option<Bytes>);

/// Where a store has its tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Layout {
    /// How many marks precede a table's name. They are the *root*.
    pub(super) marks: usize,
    /// The tables that 0.1.5 may have written among the plain keys, each with whether plain ranges
    /// leave it out.
    pub(super) shared: BTreeMap<String, bool>,
}

impl Layout {
    pub(super) const NEW: Self = Self { marks: 1, shared: BTreeMap::new() };

    /// A layout in which these keys of an earlier release stay where they are.
    pub(super) fn around(keys: &KeyIndex) -> Self {
        let (mut marks, mut rows, mut binary_keys) = (1, BTreeMap::<&str, u64>::new(), 0_u64);
        for (key, _) in keys.range(&[MARK], None) {
            if key[1..].starts_with(ESCAPE) {
                // A salvage has lost the stored layout.
                return Self::NEW;
            }
            marks = marks.max(1 + key.iter().take_while(|byte| **byte == MARK).count());
            match split(key) {
                Some((name, [_, ..])) => *rows.entry(name).or_default() += 1,
                _ => binary_keys += 1,
            }
        }
        // A binary key can look like a table's. One in four random bytes passes as a letter, so
        // about one in 300 stores of random keys has such a name.
        let is_table = |name: &str, rows: u64| {
            let is_letter = |it: char| it.is_alphanumeric() || " -_".contains(it);
            let odds = if name.chars().all(is_letter) { 4_u64 } else { 2 };
            let evidence = odds.saturating_pow(name.len() as u32).saturating_mul(rows);
            !name.is_empty() && evidence >= 4 * binary_keys
        };
        let shared = rows.into_iter().map(|(name, rows)| (name.to_owned(), is_table(name, rows)));
        Self { marks, shared: shared.collect() }
    }

    fn root(&self) -> Vec<u8> {
        vec![MARK; self.marks]
    }

    pub(super) fn prefix_of(&self, table: &str) -> Bytes {
        let root = if self.shared.contains_key(table) { vec![MARK] } else { self.root() };
        [&root, table.as_bytes(), &[MARK]].concat().into()
    }

    fn needs_escape(&self, key: &[u8]) -> bool {
        key.get(..self.marks).is_some_and(|start| start.iter().all(|byte| *byte == MARK))
    }

    /// How a plain key is stored. That keeps the order of the keys.
    pub(super) fn plain_key<'k>(&self, key: &'k [u8]) -> Cow<'k, [u8]> {
        if self.needs_escape(key) {
            [&self.root(), ESCAPE, key].concat().into()
        } else {
            key.into()
        }
    }

    /// The first stored key after all plain keys.
    fn plain_end(&self) -> Bytes {
        let escaped = Interval::prefix([&self.root(), ESCAPE].concat());
        escaped.end().expect("the escape does not end with a mark").clone()
    }
}

/// The table and the key in it, if a stored key starts with one mark and a name.
pub(super) fn split(key: &[u8]) -> Option<(&str, &[u8])> {
    let rest = key.strip_prefix(&[MARK])?;
    let len = rest.iter().position(|byte| *byte == MARK)?;
    Some((str::from_utf8(&rest[..len]).ok()?, &rest[len + 1..]))
}

/// The keys that a handle's calls concern: the plain keys of a store, or one of its tables.
#[derive(Clone, Debug)]
pub(super) struct Scope(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    path: Arc<Path>,
    layout: Arc<Layout>,
    /// `None` for the plain keys.
    prefix: Option<Bytes>,
    end: Option<Bytes>,
    /// The tables that lie among the plain keys, in order.
    excluded: Vec<Interval>,
}

impl Scope {
    /// The plain keys of the store in the file `path`.
    pub(super) fn new(path: Arc<Path>, layout: Layout) -> Self {
        let tables = layout.shared.iter().filter(|(_, is_table)| **is_table);
        let mut excluded =
            Vec::from_iter(tables.map(|it| Interval::prefix(layout.prefix_of(it.0))));
        excluded.sort_by(|one, other| one.start().cmp(other.start()));
        let end = Some(layout.plain_end());
        Self(Arc::new(Inner { path, layout: Arc::new(layout), prefix: None, end, excluded }))
    }

    pub(super) fn table(&self, name: &str) -> Self {
        let (path, layout) = (Arc::clone(&self.0.path), Arc::clone(&self.0.layout));
        let prefix = layout.prefix_of(name);
        // The prefix of an earlier table without a name is also that of the root.
        let root = layout.shared.contains_key(name).then(|| layout.root().into());
        let end = Interval::prefix(prefix.clone()).end().cloned().or(root);
        Self(Arc::new(Inner { path, layout, prefix: Some(prefix), end, excluded: Vec::new() }))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0.path
    }

    pub(super) fn layout(&self) -> &Layout {
        &self.0.layout
    }

    /// Whether it stores keys as a [`WriteBatch`](super::WriteBatch) has them.
    pub(super) fn is_as_in_batches(&self) -> bool {
        self.0.prefix.is_none() && *self.0.layout == Layout::NEW
    }

    /// How a key is stored. The empty key stays invalid.
    pub(super) fn key<'k>(&self, key: &'k [u8]) -> Cow<'k, [u8]> {
        match &self.0.prefix {
            Some(prefix) if !key.is_empty() => [prefix, key].concat().into(),
            _ => self.0.layout.plain_key(key),
        }
    }

    /// As [`Scope::key`], as a copy.
    pub(super) fn owned_key(&self, key: impl AsRef<[u8]>) -> Bytes {
        self.key(key.as_ref()).into_owned().into()
    }

    /// How many bytes [`Scope::key`] has put in front of this stored key.
    pub(super) fn added_len(&self, stored: &[u8]) -> usize {
        match &self.0.prefix {
            Some(prefix) => prefix.len(),
            None if self.0.layout.needs_escape(stored) => self.0.layout.marks + ESCAPE.len(),
            None => 0,
        }
    }

    /// The stored keys from the first to the last of `keys`. See [`Scope::is_excluded`].
    pub(super) fn interval(&self, keys: &Interval) -> Interval {
        let store = |key: &Bytes| match self.key(key) {
            Cow::Borrowed(_) => key.clone(),
            Cow::Owned(stored) => stored.into(),
        };
        match keys.end().map(store).or_else(|| self.0.end.clone()) {
            _ if keys.is_single() => Interval::one(store(keys.start())),
            Some(end) => Interval::between(store(keys.start()), end),
            None => Interval::starting_at(store(keys.start())),
        }
    }

    pub(super) fn has_exclusions(&self) -> bool {
        !self.0.excluded.is_empty()
    }

    /// Whether a stored key is no part of the range that it lies in.
    pub(super) fn is_excluded(&self, stored: &[u8]) -> bool {
        self.0.excluded.iter().any(|table| table.contains(stored))
    }

    /// Exactly the stored keys of `keys`, in order.
    pub(super) fn spans(&self, keys: &Interval) -> VecDeque<Span> {
        let stored = self.interval(keys);
        let (mut start, end) = (stored.start().clone(), stored.end().cloned());
        if stored.is_single() {
            return [(start.clone(), Some(after(&start)))].into();
        }
        let mut spans = VecDeque::with_capacity(1);
        for table in &self.0.excluded {
            spans.push_back((start.clone(), end.clone().min(Some(table.start().clone()))));
            start = start.max(table.end().expect("it has a name").clone());
        }
        spans.push_back((start, end));
        spans.retain(|(start, end)| end.as_ref().is_none_or(|end| start < end));
        spans
    }

    /// The stored keys of the tables that are not [shared](Layout::shared).
    pub(super) fn first_table_key(&self) -> Bytes {
        self.0.layout.plain_end()
    }
}

/// The first key after `key`.
pub(super) fn after(key: &[u8]) -> Bytes {
    [key, &[0]].concat().into()
}

/// The table of a key in a [`WriteBatch`](super::WriteBatch), if any, and the key in that.
pub(super) fn split_new(key: &[u8]) -> (Option<&str>, &[u8]) {
    match key.strip_prefix(&[MARK]).and_then(|rest| rest.strip_prefix(ESCAPE)) {
        Some(plain) => (None, plain),
        None => split(key).map_or((None, key), |(table, key)| (Some(table), key)),
    }
}
