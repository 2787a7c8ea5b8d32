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

/// The state that one export keeps from being removed.
#[derive(Debug)]
struct ExportState {
    floor: i64,
    /// The state of the tables, until their rows are sent.
    tables: Option<Arc<Pin<'static>>>,
}

#[derive(Debug, Default)]
struct Registry {
    held: BTreeMap<u64, ExportState>,
    next: u64,
}

/// The floors held by all exports of a store.
#[derive(Debug, Default)]
pub(crate) struct ExportFloors {
    registry: Mutex<Registry>,
}

impl ExportFloors {
    /// The highest floor whose compacted records no export needs.
    pub(crate) fn lowest(&self) -> i64 {
        self.registry.lock().held.values().map(|held| held.floor).min().unwrap_or(i64::MAX)
    }

    pub(crate) fn count(&self) -> usize {
        self.registry.lock().held.len()
    }

    /// Cancels all exports, by releasing the floors and tables that they hold.
    pub(crate) fn release(&self) {
        let released = std::mem::take(&mut self.registry.lock().held);
        drop(released);
    }

    /// Holds a floor and the current state of the tables. `None` if there are too many exports.
    pub(super) fn hold(self: &Arc<Self>, floor: i64, tables: Pin<'static>) -> Option<ExportGuard> {
        let mut registry = self.registry.lock();
        if registry.held.len() >= EXPORTS_MAX {
            return None;
        }
        let number = registry.next;
        registry.next += 1;
        registry.held.insert(number, ExportState { floor, tables: Some(Arc::new(tables)) });
        Some(ExportGuard { floors: Arc::clone(self), number })
    }
}

/// A hold on a compaction floor, until it is dropped or released.
#[derive(Debug)]
pub(super) struct ExportGuard {
    floors: Arc<ExportFloors>,
    number: u64,
}

impl ExportGuard {
    /// False once the hold was released. If true, a pin taken before this call covers everything
    /// above the floor.
    pub(super) fn is_valid(&self) -> bool {
        self.floors.registry.lock().held.contains_key(&self.number)
    }

    /// The state of the tables; `None` after they were sent or the hold was released.
    pub(super) fn tables(&self) -> Option<Arc<Pin<'static>>> {
        self.floors.registry.lock().held.get(&self.number)?.tables.clone()
    }

    /// Releases the state of the tables, because their rows are sent.
    pub(super) fn drop_tables(&self) {
        let mut registry = self.floors.registry.lock();
        let tables = registry.held.get_mut(&self.number).and_then(|held| held.tables.take());
        drop(registry);
        drop(tables);
    }
}

impl Drop for ExportGuard {
    fn drop(&mut self) {
        let held = self.floors.registry.lock().held.remove(&self.number);
        drop(held);
    }
}
