//! The `v3lockpb.Lock` service: distributed locks for clients that do not implement etcd's
//! client-side locking algorithm themselves.
//!
//! `Lock` returns a key that exists as long as the lock is held. The key's create revision
//! increases with each new holder, so it can serve as a fencing token. A holder can also guard its
//! writes with a transaction that compares that revision.

use revd_api::etcdserverpb::DeleteRangeRequest;
use revd_api::v3lockpb as pb;

use super::wait_queues::{Access, WaitQueues, status};
use crate::errors::EtcdError;
use crate::grpc::call::Call;
use crate::status::Status;

/// The handlers of the Lock service.
pub(crate) struct LockService {
    queues: WaitQueues,
}

impl LockService {
    pub(super) const fn new(queues: WaitQueues) -> Self {
        Self { queues }
    }

    pub(crate) async fn lock(
        &self,
        call: Call<pb::LockRequest>,
    ) -> Result<pb::LockResponse, Status> {
        self.queues.context.admit(&call)?;
        let pb::LockRequest { name, lease } = &call.message;
        let lost = EtcdError::SessionExpired;
        let (place, header) = self.queues.wait(&call, name, *lease, None, lost).await?;
        let key = place.key().clone();
        place.keep();
        Ok(pb::LockResponse { header: Some(header), key })
    }

    pub(crate) async fn unlock(
        &self,
        call: Call<pb::UnlockRequest>,
    ) -> Result<pb::UnlockResponse, Status> {
        self.queues.context.admit(&call)?;
        let key = call.message.key.clone();
        let client = self.queues.client(&call, Access::Key, &key)?;
        let deleted = client.delete_with(DeleteRangeRequest { key, ..Default::default() }).await;
        let deleted = deleted.map_err(|error| status(&error, EtcdError::SessionExpired))?;
        Ok(pb::UnlockResponse { header: deleted.header })
    }
}
