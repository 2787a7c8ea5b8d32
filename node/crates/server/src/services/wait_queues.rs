//! The wait queues that the Lock and Election services share. A queue is a set of keys under the
//! name of a lock or election, one for each lease that holds it or waits for it. Calls with the
//! same lease share a key.
//!
//! Both services run the lock and election algorithms of `revd_client` on behalf of the caller,
//! over an in-process channel to the other services.
//!
//! A waiting call is a future with one watch. It holds no thread, and its memory is charged to the
//! client memory budget. If a waiting call is dropped, for example because the client cancels it,
//! the server deletes the call's key from the wait queue under the server's own identity, because
//! the caller's credentials may have expired by then.

use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb::ResponseHeader;
use revd_client::queue::{Place, Queue};
use revd_client::{Client, Error};
use revd_replica::auth::Need;

use super::checks::ServiceContext;
use crate::auth::CallerIdentity;
use crate::errors::{self, EtcdError};
use crate::grpc::call::Call;
use crate::grpc::{InternalChannel, WeakServices};
use crate::limits::Account;
use crate::status::{Code, Status};

/// The TTL of the lease that the server grants for a caller that supplies none.
const DEFAULT_LEASE_TTL: Duration = Duration::from_secs(60);

/// The approximate memory of a waiting call, mostly the buffers of its watch.
const WAITER_BYTES: usize = 32 * 1024;

/// Creates in-process clients and waits in queues on behalf of callers. Cheap to clone.
#[derive(Clone)]
pub(super) struct WaitQueues {
    pub(super) context: ServiceContext,
    services: WeakServices,
}

/// The permission that a call needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Access {
    /// Read the keys of the queue with the given name.
    Queue,
    /// Write the given key.
    Key,
}

impl WaitQueues {
    pub(super) const fn new(context: ServiceContext, services: WeakServices) -> Self {
        Self { context, services }
    }

    /// Returns a client with the caller's permissions. Each request that it makes is authorized
    /// separately. The check here rejects invalid credentials and stale auth revisions up front.
    pub(super) fn client<T>(
        &self,
        call: &Call<T>,
        access: Access,
        name: &[u8],
    ) -> Result<Client<InternalChannel>, Status> {
        let (first, end) = ([name, b"/"].concat(), [name, b"0"].concat());
        let need = match access {
            Access::Queue => Need::Read { key: &first, range_end: &end },
            Access::Key => Need::Write { key: name, range_end: b"" },
        };
        // An empty key is rejected later, with the error for a missing key.
        if access == Access::Queue || !name.is_empty() {
            let authorized = self.context.authorize(&call.identity, call.method.name, &need);
            authorized.map_err(|status| unknown(status.message()))?;
        }
        Ok(self.client_as(call.identity.clone(), &call.account))
    }

    fn client_as(&self, principal: CallerIdentity, account: &Account) -> Client<InternalChannel> {
        let (services, account) = (self.services.clone(), account.clone());
        let client =
            Client::new(InternalChannel { services, principal, account }).with_one_server();
        // The member limits the waits for a quorum, and the caller's deadline all others. A further
        // timeout would fail the waiters of a long queue, whose reads wait for each other.
        let client = client.with_call_timeout(Duration::MAX);
        client.has_seen(self.context.member.view().revision().0);
        client
    }

    /// Waits until the caller is first in a queue. Returns its entry, and the header of the
    /// response that confirmed this. Fails with `lost` if the caller's key is deleted meanwhile.
    pub(super) async fn wait<T>(
        &self,
        call: &Call<T>,
        name: &[u8],
        lease: i64,
        value: Option<Bytes>,
        lost: EtcdError,
    ) -> Result<(Place<InternalChannel>, ResponseHeader), Status> {
        let client = self.client(call, Access::Queue, name)?;
        let _charge = call.account.charge(WAITER_BYTES).map_err(errors::exhausted)?;
        let cleanup_client = self.client_as(CallerIdentity::internal(), &call.account);
        let wait = async {
            let queue = match lease {
                // The caller does not know this lease, so it cannot retry with it.
                0 => Queue::new(client.clone(), name, client.lease(DEFAULT_LEASE_TTL).await?),
                lease => Queue::new(client, name, lease).held_by_lease(),
            };
            let mut place = queue.swept_by(cleanup_client).enter(value).await?;
            let header = place.first().await?;
            Ok((place, header))
        };
        wait.await.map_err(|error| status(&error, lost))
    }
}

/// The status for a failed recipe. As in etcd, the message is kept and the code becomes `UNKNOWN`.
pub(super) fn status(error: &Error, lost: EtcdError) -> Status {
    match (error, error.status()) {
        (Error::PlaceLost { .. }, _) => lost.into(),
        (_, Some(status)) => unknown(status.message()),
        (_, None) => unknown(&error.to_string()),
    }
}

fn unknown(text: &str) -> Status {
    Status::new(Code::Unknown, text.to_owned())
}
