//! [`Handle`], the API through which an application calls a running member.
//!
//! This file sends requests to the core thread (the member's event loop) and awaits the responses.
//! The methods for each subject (proposals, reads, leases, leadership, storage, metrics) are in the
//! submodules.

mod cluster_state;
mod health;
mod inbox;
mod leader;
mod leadership;
mod leases;
mod metrics;
mod propose;
mod reads;
mod request;
mod shared;
mod statistics;
mod storage;
mod timeout;
mod transport;

use std::sync::Arc;
use std::time::Duration;

use revd_replica::{Fatal, RequestId};
use tokio::sync::oneshot;

pub use crate::clock::moment;
pub use cluster_state::Status;
pub(crate) use inbox::{Inbox, PushError};
pub use leader::{Leader, Search};
pub(crate) use request::{PendingCall, PersistResult, Proposal, Request, Responder};
pub(crate) use shared::Shared;
pub use statistics::Statistics;
pub use storage::Sizes;

use crate::config::MemberConfig;
use crate::error::CallError;
use request::ResponseReceiver;
use timeout::timeout;

/// Backpressure limit: the maximum number of requests queued for the core thread. Further requests
/// fail with [`CallError::TooManyRequests`].
pub const WAITING_BOUND: usize = 65_536;

/// After this time, a waiting call also fails if the member becomes unavailable.
const SLOW_CALL_AFTER: Duration = Duration::from_millis(250);

/// A handle to a running member. Cheap to clone.
///
/// The member runs until its [`Driver`](crate::Driver) is stopped or dropped, regardless of how
/// many handles remain.
#[derive(Clone)]
pub struct Handle {
    pub(crate) shared: Arc<Shared>,
}

impl Handle {
    /// Stops the member because of a fatal error that was detected outside the core thread.
    pub fn failed(&self, fatal: Fatal) {
        // Fails only if the member is already stopping.
        let _ = self.shared.inbox.push_urgent(Request::Failed(fatal));
    }

    /// Returns the configuration with which the member was started.
    pub fn member_config(&self) -> &MemberConfig {
        &self.shared.config
    }

    /// Returns why the member stopped, or `None` if it is running or the application stopped it.
    pub fn failure(&self) -> Option<Arc<str>> {
        self.shared.cluster.read().failure.clone()
    }

    /// Returns a request ID that is unique within the cluster.
    pub fn next_request_id(&self) -> RequestId {
        self.shared.next_request_id()
    }

    /// Returns the request timeout: 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        self.shared.config.request_timeout()
    }

    async fn call<T>(&self, request: impl FnOnce(Responder<T>) -> Request) -> Result<T, CallError> {
        self.wait_for_response(self.start_call(request)?).await
    }

    fn start_call<T>(
        &self,
        request: impl FnOnce(Responder<T>) -> Request,
    ) -> Result<ResponseReceiver<T>, CallError> {
        let (responder, response) = oneshot::channel();
        self.send(request(responder))?;
        Ok(response)
    }

    async fn wait_for_response<T>(
        &self,
        mut response: ResponseReceiver<T>,
    ) -> Result<T, CallError> {
        match timeout(SLOW_CALL_AFTER, &mut response).await {
            Some(result) => result.unwrap_or(Err(CallError::Stopped)),
            // Boxed, to keep the future of every call small.
            None => Box::pin(self.wait_while_available(response)).await,
        }
    }

    /// Times out early if the member becomes unavailable. Only slow calls check that, because
    /// subscribing takes a lock.
    async fn wait_while_available<T>(&self, response: ResponseReceiver<T>) -> Result<T, CallError> {
        tokio::select! {
            biased;
            result = timeout(self.request_timeout() - SLOW_CALL_AFTER, response) => {
                result.ok_or(CallError::Timeout)?.unwrap_or(Err(CallError::Stopped))
            }
            () = self.wait_for_availability(false) => Err(CallError::Timeout),
        }
    }

    fn send(&self, request: Request) -> Result<(), CallError> {
        self.shared.inbox.push(request).map_err(|error| match error {
            PushError::Full => CallError::TooManyRequests,
            PushError::Closed => CallError::Stopped,
        })
    }
}
