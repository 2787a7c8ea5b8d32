//! Tracks the compact revision (*floor*) at which each running snapshot export started.
//!
//! After a later compaction, removing the compacted records would delete data that such an export
//! has yet to send. The removal is therefore postponed while the export exists. This crate has no
//! clock, so if an export takes too long, the application must cancel it.

use std::collections::BTreeMap;
use std::sync::Arc;

use revd_btree::Pin;

use crate::lock::Mutex;

/// The maximum number of concurrent exports.
pub(crate) const EXPORTS_MAX: usize = 16;

/// What an export holds.
#[derive(Debug)]
struct Held {
    floor: i64,
    /// The state of the tables, until their rows are sent.
    tables: Option<Arc<Pin<'static>>>,
}

#[derive(Debug, Default)]
struct All {
    held: BTreeMap<u64, Held>,
    next: u64,
}

/// The floors held by all exports of a store.
#[derive(Debug, Default)]
pub(crate) struct Floors {
    all: Mutex<All>,
}

impl Floors {
    /// The highest floor whose compacted records no export needs.
    pub(crate) fn lowest(&self) -> i64 {
        self.all.lock().held.values().map(|held| held.floor).min().unwrap_or(i64::MAX)
    }

    pub(crate) fn count(&self) -> usize {
        self.all.lock().held.len()
    }

    /// Releases all exports.
    pub(crate) fn release(&self) {
        let released = std::mem::take(&mut self.all.lock().held);
        drop(released);
    }

    /// Holds a floor and the current state of the tables. `None` if there are too many exports.
    pub(super) fn hold(self: &Arc<Self>, floor: i64, tables: Pin<'static>) -> Option<Hold> {
        let mut all = self.all.lock();
        if all.held.len() >= EXPORTS_MAX {
            return None;
        }
        let number = all.next;
        all.next += 1;
        all.held.insert(number, Held { floor, tables: Some(Arc::new(tables)) });
        Some(Hold { floors: Arc::clone(self), number })
    }
}

/// A hold on a compaction floor, until it is dropped or released.
#[derive(Debug)]
pub(super) struct Hold {
    floors: Arc<Floors>,
    number: u64,
}

impl Hold {
    /// False once the hold was released. If true, a pin taken before this call covers everything
    /// above the floor.
    pub(super) fn is_valid(&self) -> bool {
        self.floors.all.lock().held.contains_key(&self.number)
    }

    /// The state of the tables; `None` after they were sent or the hold was released.
    pub(super) fn tables(&self) -> Option<Arc<Pin<'static>>> {
        self.floors.all.lock().held.get(&self.number)?.tables.clone()
    }

    /// Releases the state of the tables, because their rows are sent.
    pub(super) fn drop_tables(&self) {
        let mut all = self.floors.all.lock();
        let tables = all.held.get_mut(&self.number).and_then(|held| held.tables.take());
        drop(all);
        drop(tables);
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let held = self.floors.all.lock().held.remove(&self.number);
        drop(held);
    }
}
