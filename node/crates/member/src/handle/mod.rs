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
mod long_reads;
mod metrics;
mod propose;
mod reads;
mod request;
mod shared;
mod statistics;
mod storage;
mod timeout;
mod transport;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use revd_replica::{Fatal, RequestId};
use tokio::sync::oneshot;

use crate::clock::moment;
pub use cluster_state::Status;
pub(crate) use inbox::{Inbox, PushError};
pub use leader::{Leader, Search};
pub use long_reads::LongRead;
pub(crate) use request::{Channels, Request, Responder};
pub(crate) use shared::Shared;
pub use statistics::Statistics;
pub use storage::Sizes;

use crate::MemberOptions;
use crate::config::{MemberConfig, Reloadable};
use crate::error::CallError;
use timeout::timeout;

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

    /// Replaces the settings that need no restart. A raised quota ends its NOSPACE alarm.
    pub fn reload(&self, settings: Reloadable) {
        // Held until the request is queued, so that the event loop ends with the same value.
        let mut current = self.shared.reloadable.write();
        // Fails only if the member is stopping.
        let _ = self.shared.inbox.push_urgent(Request::Reload(settings.limits()));
        *current = settings;
    }

    /// Returns the current value of the settings that need no restart. Drop it soon, because
    /// [`Handle::reload`] waits for that.
    pub fn reloadable(&self) -> impl Deref<Target = Reloadable> {
        self.shared.reloadable.read()
    }

    /// Returns what the member was started with.
    pub fn config(&self) -> &MemberConfig {
        &self.shared.config
    }

    /// Returns the settings that need a restart to change.
    pub fn options(&self) -> &MemberOptions {
        &self.shared.config.options
    }

    /// Returns why the member stopped, or `None` if it is running or the application stopped it.
    pub fn failure(&self) -> Option<Arc<str>> {
        self.shared.cluster.read().failure.clone()
    }

    /// Returns a new request ID. Each start of a member counts up from a random 64-bit number, so
    /// that no other member or start is likely to use it.
    pub fn next_request_id(&self) -> RequestId {
        self.shared.fast_paths.next_request_id()
    }

    /// Returns the request timeout: 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        self.shared.config.options.request_timeout()
    }

    async fn call<T>(&self, request: impl FnOnce(Responder<T>) -> Request) -> Result<T, CallError> {
        let (responder, response) = oneshot::channel();
        self.send(request(responder))?;
        let response = timeout(self.request_timeout(), response).await;
        response.ok_or(CallError::Timeout)?.unwrap_or(Err(CallError::Stopped))
    }

    fn send(&self, request: Request) -> Result<(), CallError> {
        self.shared.inbox.push(request).map_err(|error| match error {
            PushError::Full => CallError::TooManyRequests,
            PushError::Closed => CallError::Stopped,
        })
    }
}
