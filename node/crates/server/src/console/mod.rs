//! Serves the web console ([`revd_console`]) over HTTP/1.1, on a thread of its own, so that no
//! client request queues behind a page.
//!
//! - `host`: the member, as the console sees it;
//! - `callers`: logins, and the identity with which the console calls the API;
//! - `write_timeout`: closes the connection of a browser that has stopped reading.

mod callers;
mod host;
#[cfg(test)]
mod tests;
mod write_timeout;

use std::sync::Arc;

use http::Request;
use hyper::body::Incoming;
use revd_console::{Console, SAMPLE_INTERVAL};
use revd_net::closing::SharedStream;
use revd_net::connection::Connection;
use revd_net::task::boxed;
use tokio::sync::Semaphore;
use tokio::time::MissedTickBehavior;

use crate::config::{Config, Invalid, is_local, requires_certificates};
use crate::limits::Account;
use crate::observability::metrics;
use crate::router::backend::Backend;
use crate::router::gate::Gate;
use crate::services::ServiceSet;
use crate::transport::accept::{Bounds, Place, accept_all};
use crate::transport::http1;
use crate::transport::http1_memory::MeteredConnection;
use crate::transport::listen::Listener;
use crate::transport::shutdown::{Stopper, Stopping};
use crate::transport::workers::{Worker, Workers};
use host::RequestHost;
use write_timeout::WriteTimeout;

/// The maximum number of connections to all console URLs. A browser opens up to six.
const CONNECTIONS_MAX: usize = 256;

/// Serves the listeners, with a part of the clients' limits. Returns the console's thread, unless
/// there are none.
pub(crate) fn start(
    config: &Config,
    listeners: Vec<Listener>,
    backend: &Arc<Backend>,
    gate: &Gate,
    clients: &Bounds,
    stopper: &Stopper,
) -> std::io::Result<Option<Arc<Workers>>> {
    if listeners.is_empty() {
        return Ok(None);
    }
    let console = Console::new(config.console_allow_writes);
    let thread = Worker::start("revd-console")?;
    // If this fails, the thread only competes more with those that serve clients.
    thread.spawn(async { revd_disk::request_default_time_slices() });
    thread.spawn(sample(console.clone(), Arc::clone(backend)));
    let thread = Arc::new(Workers::of(thread));
    // Further connections could use up the file descriptors that the storage needs.
    let share = (clients.connections.available_permits() / 4).clamp(1, CONNECTIONS_MAX);
    let connections = Arc::new(Semaphore::new(clients.connections.forget_permits(share)));
    let bounds = Bounds { connections, budget: clients.budget.clone() };
    for listener in listeners {
        log_urls(config, &listener);
        let port = ConsolePort {
            console: console.clone(),
            backend: Arc::clone(backend),
            gate: gate.clone(),
            is_exposed: !is_local(listener.url()),
        };
        let serve = move |stream, account, stopping| port.clone().serve(stream, account, stopping);
        let place = Place::Workers(Arc::clone(&thread));
        tokio::spawn(boxed(accept_all(listener, bounds.clone(), stopper.share(), place, serve)));
    }
    Ok(Some(thread))
}

fn log_urls(config: &Config, listener: &Listener) {
    for url in listener.urls() {
        let writes = config.console_allow_writes;
        tracing::info!(url = url.as_str(), "allows-writes" = writes, "serving the web console");
    }
}

/// Fails if other machines can reach a console that cannot authenticate them. A live migration
/// whose source does not respond passes: each request is checked again.
pub(crate) async fn check_exposure(config: &Config, services: &ServiceSet) -> Result<(), Invalid> {
    if let Some(url) = config.listen_console_urls.iter().find(|url| !is_local(url))
        && !requires_certificates(&config.client_tls)
        && matches!(callers::has_users(services).await, Ok(false))
    {
        return Err(Invalid::ConsoleWithoutAuth(url.clone()));
    }
    Ok(())
}

/// Supplies the charts until the thread stops.
async fn sample(console: Console, backend: Arc<Backend>) {
    let context = backend.attached().await;
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        console.sample(metrics::render(context, false));
    }
}

/// Serves the connections of one listener. Cheap to clone.
#[derive(Clone)]
struct ConsolePort {
    console: Console,
    backend: Arc<Backend>,
    gate: Gate,
    /// Whether other machines can connect.
    is_exposed: bool,
}

impl ConsolePort {
    /// Requests are not registered with `stopping`, so graceful shutdown does not drain them.
    async fn serve(self, stream: Connection, account: Account, mut stopping: Stopping) {
        let is_secure = stream.is_secure();
        let certificate = stream.certificate_name().map(str::to_owned);
        let stream = match MeteredConnection::new(stream, &account) {
            Ok(stream) => SharedStream::new(WriteTimeout::new(stream)),
            Err(error) => {
                tracing::warn!(error = %error, "rejected a connection: out of client memory");
                return;
            }
        };
        let handler = |request: Request<Incoming>| {
            let has_users =
                self.backend.context().is_some_and(|it| it.member.permissions().is_enabled());
            let host = RequestHost {
                backend: Arc::clone(&self.backend),
                gate: self.gate.clone(),
                account: account.clone(),
                certificate: certificate.clone(),
                needs_user: certificate.is_none() && (self.is_exposed || (is_secure && has_users)),
            };
            self.console.respond(Arc::new(host), request.map(tonic::body::Body::new))
        };
        tokio::select! {
            biased;
            () = http1::serve(stream.clone(), stopping.clone(), handler) => {}
            // Browsers do not half-close, so this is a disconnect, which cancels the request.
            () = stream.eof(|| true) => return,
        }
        tokio::select! {
            () = stream.linger() => {}
            () = stopping.requested() => {}
        }
    }
}
