//! Holds the pin of each running export, so that the store can cancel one whose reader has stalled.

use std::collections::BTreeMap;
use std::sync::Arc;

use revd_btree::Pin;

use super::ExportError;
use crate::lock::Mutex;

/// The maximum number of concurrent exports.
const EXPORTS_MAX: usize = 16;

#[derive(Debug, Default)]
struct Registry {
    held: BTreeMap<u64, Pin<'static>>,
    next: u64,
}

/// The pins of all exports of a store.
#[derive(Debug, Default)]
pub(crate) struct ExportPins {
    registry: Mutex<Registry>,
}

impl ExportPins {
    pub(crate) fn count(&self) -> usize {
        self.registry.lock().held.len()
    }

    /// Cancels all exports.
    pub(crate) fn release(&self) {
        let released = std::mem::take(&mut self.registry.lock().held);
        drop(released);
    }

    pub(super) fn check_limit(&self) -> Result<(), ExportError> {
        if self.count() < EXPORTS_MAX { Ok(()) } else { Err(ExportError::TooMany(EXPORTS_MAX)) }
    }

    pub(crate) fn hold(self: &Arc<Self>, pin: Pin<'static>) -> ExportGuard {
        let mut registry = self.registry.lock();
        let number = registry.next;
        registry.next += 1;
        registry.held.insert(number, pin);
        ExportGuard { pins: Arc::clone(self), number }
    }
}

/// Keeps a pin until it is dropped or released.
#[derive(Debug)]
pub(crate) struct ExportGuard {
    pins: Arc<ExportPins>,
    number: u64,
}

impl ExportGuard {
    pub(crate) fn pin(&self) -> Result<Pin<'static>, ExportError> {
        self.pins.registry.lock().held.get(&self.number).cloned().ok_or(ExportError::Released)
    }
}

impl Drop for ExportGuard {
    fn drop(&mut self) {
        let held = self.pins.registry.lock().held.remove(&self.number);
        drop(held);
    }
}
