//! The memory that a gRPC call reserves for its request, on any transport.

use std::sync::Arc;

use revd_member::memory::MemoryGuard;

use super::cost::RequestCost;
use crate::limits::{Account, Exhausted, UNCHARGED_BYTES};

/// The reservation of one call.
#[derive(Debug)]
pub(super) struct CallMemory {
    account: Account,
    pub(super) cost: RequestCost,
    /// Covers a single request in every form and queue. Its Raft proposals share the guard.
    request: Option<MemoryGuard>,
}

impl CallMemory {
    pub(super) fn new(account: &Account, cost: RequestCost) -> Self {
        Self { account: account.clone(), cost, request: None }
    }

    /// Reserves the memory that a single request needs once it is decoded.
    pub(super) fn reserve_request(&mut self, message: &[u8]) -> Result<(), Exhausted> {
        let bytes = self.cost.bytes(message);
        if bytes > UNCHARGED_BYTES {
            self.request = Some(MemoryGuard::new(Arc::new(self.account.charge(bytes)?)));
        }
        Ok(())
    }

    /// The reservation of the request, unless the request is small.
    pub(super) fn request(&self) -> Option<MemoryGuard> {
        self.request.clone()
    }
}
