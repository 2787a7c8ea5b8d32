//! The memory that a gRPC call reserves for its request, on any transport.

use std::sync::Arc;

use revd_member::memory::MemoryGuard;
use revd_net::task::{BoxFuture, boxed};

use super::cost::RequestCost;
use crate::limits::{Account, Charge, Exhausted, Expected, Need, UNCHARGED_BYTES};

/// Resolves to the charge for a request that has had to wait.
pub(super) type PendingCharge = BoxFuture<'static, Result<Charge, Exhausted>>;

/// The reservation of one call.
#[derive(Debug)]
pub(super) struct CallMemory {
    account: Account,
    pub(super) cost: RequestCost,
    /// Covers a large request while it arrives.
    incoming: Option<Box<(Charge, Expected)>>,
    /// Covers a single request in every form and queue. Its Raft proposals share the guard.
    request: Option<MemoryGuard>,
}

impl CallMemory {
    pub(super) fn new(account: &Account, cost: RequestCost) -> Self {
        Self { account: account.clone(), cost, incoming: None, request: None }
    }

    /// Takes the charge for all bytes of a request that has begun to arrive.
    pub(super) fn admit(&mut self, charge: Charge) {
        let expected = self.account.expect(charge.bytes());
        self.incoming = Some(Box::new((charge, expected)));
    }

    pub(super) const fn is_admitted(&self) -> bool {
        self.incoming.is_some()
    }

    /// Reserves the memory that a single request needs once it is decoded. If the request was
    /// admitted, it may have to wait for that, and [`CallMemory::keep`] must follow.
    pub(super) fn reserve_request(
        &mut self,
        message: &[u8],
    ) -> Result<Option<PendingCharge>, Exhausted> {
        let (bytes, account) = (self.cost.bytes(message), &self.account);
        match self.incoming.take().map(|incoming| incoming.0) {
            Some(charge) if !account.has_room_beyond(Need::Continue, bytes, charge.bytes()) => {
                return Ok(Some(boxed(charge.grow(bytes))));
            }
            Some(mut charge) => charge.resize(bytes).map(|()| self.keep(charge))?,
            None if bytes > UNCHARGED_BYTES => self.keep(account.charge(bytes)?),
            None => {}
        }
        Ok(None)
    }

    pub(super) fn keep(&mut self, charge: Charge) {
        self.request = Some(MemoryGuard::new(Arc::new(charge)));
    }

    /// The reservation of the request, unless the request is small.
    pub(super) fn request(&self) -> Option<MemoryGuard> {
        self.request.clone()
    }
}
