//! Loads the pages that a write will read, so that the writer does not wait for the disk.

use std::sync::Arc;

use super::txn::{select, succeeds};
use super::{Branch, ReadContext, View, compare};
use crate::error::{Fatal, ReadError};
use crate::key_value::LeaseId;
use crate::request::{Op, Put, Txn};
use crate::store::{LEASES, lease_row};

/// What a write reads from the file: the records that it compares or copies, or the rows of leases.
/// Other writes need only the index.
///
/// A writer that has other duties calls [`Store::is_cached`](crate::Store::is_cached) first. If
/// that is false, it publishes, has another thread call [`View::prefetch`], passes the result to
/// [`Store::apply_prefetch`](crate::Store::apply_prefetch), and writes. None of this affects the
/// result of the write.
#[derive(Clone, Debug)]
pub struct Prefetch(Reads);

#[derive(Clone, Debug)]
enum Reads {
    Txn(Arc<Txn>),
    Leases(Vec<LeaseId>),
}

/// The results of a transaction's conditions at one revision. With them, the writer need not read
/// the compared records, which may exceed the page cache.
#[derive(Debug)]
pub struct PrefetchResult {
    txn: Option<Arc<Txn>>,
    revision: i64,
    results: Vec<bool>,
}

impl PrefetchResult {
    /// The branches of `txn` at `revision`, if this has evaluated exactly that.
    pub(crate) fn branch(self, txn: &Txn, revision: i64) -> Option<Branch<'_>> {
        self.txn.filter(|own| self.revision == revision && **own == *txn)?;
        let mut results = self.results.into_iter();
        select(txn, &mut |_| Ok(results.next().expect("the same branches are selected"))).ok()
    }
}

impl Prefetch {
    /// The reads of a put, if it has any.
    #[must_use]
    pub fn put(put: &Put) -> Option<Self> {
        let txn = || Txn { success: vec![Op::Put(put.clone())], ..Txn::default() };
        put.ignore_value.then(|| Self(Reads::Txn(txn().into())))
    }

    /// The reads of a transaction, if it has any besides its deferred ones.
    #[must_use]
    pub fn txn(txn: &Txn) -> Option<Self> {
        let reads_records = |txn: &Txn| {
            txn.compare.iter().any(compare::reads_records)
                || ops(txn).any(|op| matches!(op, Op::Put(put) if put.ignore_value))
        };
        any_level(txn, &reads_records).then(|| Self(Reads::Txn(txn.clone().into())))
    }

    /// The reads for granting, updating or revoking these leases.
    #[must_use]
    pub fn leases(ids: impl IntoIterator<Item = LeaseId>) -> Self {
        Self(Reads::Leases(ids.into_iter().collect()))
    }

    pub(crate) fn load(&self, context: &ReadContext<'_>) -> Result<PrefetchResult, Fatal> {
        let mut done =
            PrefetchResult { txn: None, revision: context.revision, results: Vec::new() };
        match &self.0 {
            Reads::Txn(txn) => {
                select(txn, &mut |txn| {
                    succeeds(context, txn).inspect(|it| done.results.push(*it))
                })?;
                load_kept_values(context, txn)?;
                done.txn = Some(Arc::clone(txn));
            }
            Reads::Leases(ids) => {
                for id in ids {
                    context.records.pin().row(LEASES, lease_row(*id))?;
                }
            }
        }
        Ok(done)
    }
}

impl View {
    /// Loads the pages that a write would read in the published state.
    ///
    /// # Errors
    /// [`Fatal`] if storage fails; [`ReadError::Abandoned`] for a handle of [`View::cancellable`].
    pub fn prefetch(&self, prefetch: &Prefetch) -> Result<PrefetchResult, ReadError> {
        let (snapshot, pin) = self.pinned();
        self.unless_cancelled(
            prefetch.load(&self.read_context(&snapshot, pin)).map_err(ReadError::from),
        )
    }
}

/// Covers both branches, because the conditions may have another result when the write runs.
fn load_kept_values(context: &ReadContext<'_>, txn: &Txn) -> Result<(), Fatal> {
    ops(txn).try_for_each(|op| match op {
        Op::Put(put) if put.ignore_value => {
            context.get(&put.key, context.revision as u64).map(drop)
        }
        Op::Txn(nested) => load_kept_values(context, nested),
        _ => Ok(()),
    })
}

fn ops(txn: &Txn) -> impl Iterator<Item = &Op> {
    txn.success.iter().chain(&txn.failure)
}

/// Whether `holds` is true for a transaction, or for one that is nested in it.
fn any_level(txn: &Txn, holds: &impl Fn(&Txn) -> bool) -> bool {
    holds(txn) || ops(txn).any(|op| matches!(op, Op::Txn(nested) if any_level(nested, holds)))
}
