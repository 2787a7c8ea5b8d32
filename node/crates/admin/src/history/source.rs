//! Where past versions come from: a cluster, a snapshot or an archive.

use std::collections::BTreeMap;

use bytes::Bytes;
use revd_archive::{Target, Time};
use revd_client::KeyValue;

use crate::failure::{Failure, Outcome};
use crate::sort::Table;

/// The keys to read.
pub enum Scope {
    /// One key.
    Key(Bytes),
    /// All keys that start with this.
    Prefix(Bytes),
}

impl Scope {
    /// Whether the key is one of them.
    pub fn contains(&self, key: &[u8]) -> bool {
        match self {
            Self::Key(only) => key == &only[..],
            Self::Prefix(prefix) => key.starts_with(prefix),
        }
    }
}

/// Revisions whose states can all be read, as can the changes between them.
#[derive(Clone, Copy)]
pub struct Span {
    /// The oldest revision.
    pub first: i64,
    /// The newest revision.
    pub last: i64,
    /// The time of the first state.
    pub start: Option<Time>,
}

impl Span {
    /// The revisions from `first` to `last`, both included.
    pub const fn new(first: i64, last: i64, start: Option<Time>) -> Self {
        Self { first, last, start }
    }

    pub(crate) fn contains(&self, revision: i64) -> bool {
        (self.first..=self.last).contains(&revision)
    }
}

/// The granted TTL of each lease, in seconds.
pub type Ttls = BTreeMap<i64, i64>;
/// Receives a key of a state. A failure ends the read.
pub type VisitKey<'a> = &'a mut dyn FnMut(KeyValue) -> Outcome;
/// Receives a change, with its time if that is known. A failure ends the read.
pub type VisitChange<'a> = &'a mut dyn FnMut(Option<Time>, KeyValue) -> Outcome;

/// A history of keys. A visitor must not call a source.
pub trait Source {
    /// A noun phrase for messages.
    fn name(&self) -> String;

    /// Oldest first.
    fn spans(&self) -> Vec<Span>;

    /// The revision of a state that can be read.
    fn resolve(&mut self, target: Target) -> Outcome<i64>;

    /// Visits each key that exists at `revision` at least once, in any order. Returns the leases
    /// that the source has recorded.
    fn state(&mut self, scope: &Scope, revision: i64, visit: VisitKey<'_>) -> Outcome<Ttls>;

    /// Like [`Source::state`], but visits each key once, in key order.
    fn sorted_state(&mut self, scope: &Scope, revision: i64, visit: VisitKey<'_>) -> Outcome {
        let mut table = Table::<KeyValue, 1>::default();
        self.state(scope, revision, &mut |kv| table.set(&kv.key, 0, &kv))?;
        let mut rows = table.into_rows()?;
        while let Some((_, [Some(kv)])) = rows.next_row()? {
            visit(kv)?;
        }
        Ok(())
    }

    /// Visits the changes above the revision `after`, up to `last`, in order. A deletion has
    /// version 0.
    fn changes(&mut self, scope: &Scope, after: i64, last: i64, visit: VisitChange<'_>) -> Outcome;
}

/// [`Source::resolve`] for a source with one span and no times.
pub fn resolve_revision(name: &str, span: Span, target: Target) -> Outcome<i64> {
    let has = format!("{name} has revisions {} to {}", span.first, span.last);
    Err(Failure::error(match target {
        Target::Latest => return Ok(span.last),
        Target::Revision(revision) if span.contains(revision) => return Ok(revision),
        Target::Revision(revision) if revision < span.first => format!(
            "revision {revision} was compacted: {has}; read it from --archive URL, or from an \
             older --snapshot FILE"
        ),
        Target::Revision(revision) => format!("there is no revision {revision}: {has}"),
        _ => format!(
            "{name} records no times; add --archive URL, or give a revision, which `revctl \
             history --prefix PREFIX` shows for each change"
        ),
    }))
}
