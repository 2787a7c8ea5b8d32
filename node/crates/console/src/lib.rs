//! The web console of a revd member. It opens no socket, and reaches the store only through the
//! gRPC API, with the identity of the caller.
//!
//! ```text
//!  browser ─► server ─► web ─► calls ─► store, revd-admin ─► Host: the member's gRPC services
//! ```
//!
//! `web` checks and routes a request, and serves the pages. `calls` has the handlers that
//! `api.d.ts` describes. Each response is bounded, and the pages poll, so a browser that stops
//! reading causes no queue.

#![cfg_attr(not(test), deny(clippy::disallowed_methods))]

mod calls;
mod charts;
mod error;
mod health;
mod host;
mod store;
mod tokens;
mod web;
mod wire;

use std::sync::Arc;

use futures_util::future::BoxFuture;
use http::{Request, Response};
use tonic::body::Body;

pub use charts::SAMPLE_INTERVAL;
pub use host::{Audited, Caller, Credentials, Host, Report, Reservation, Transport};

/// The sessions, charts and handlers of one member. Cheap to clone.
#[derive(Clone)]
pub struct Console(Arc<calls::Shared>);

impl Console {
    /// Unless it `allows_writes`, the console rejects every change, even from `root`.
    #[must_use]
    pub fn new(allows_writes: bool) -> Self {
        Self(Arc::new(calls::Shared::new(allows_writes)))
    }

    /// Serves one request, in a tokio runtime. Dropping the future cancels a read, but not a write.
    pub fn respond(
        &self,
        host: Arc<dyn Host>,
        request: Request<Body>,
    ) -> BoxFuture<'static, Response<Body>> {
        Box::pin(web::respond(Arc::clone(&self.0), host, request))
    }

    /// Adds the member's page `/metrics` to the charts. Call it every [`SAMPLE_INTERVAL`].
    pub fn sample(&self, metrics: String) {
        self.0.charts.lock().add(metrics, std::time::Instant::now(), wire::unix_time() as u64);
    }
}

/// The name of each call below `/api/`.
pub fn calls() -> impl Iterator<Item = &'static str> {
    calls::SESSION_CALLS.into_iter().chain(calls::ROUTES.iter().map(|route| route.0))
}
