//! The endpoint list: the order in which endpoints are tried, and the connections to each.

use std::sync::Arc;

use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use tokio::sync::watch;

use super::ConnectError;
use super::diagnosis::Diagnosis;
use super::dial::Address;
use super::transport::{Settings, Transport};
use crate::failure::FailureKind;

/// A connection attempt: `None` while it is in progress.
type Connecting = watch::Receiver<Option<Result<Arc<Transport>, Diagnosis>>>;

pub(super) struct Endpoint {
    pub(super) address: Address,
    /// One connection for each runtime, because a connection stalls with the runtime that drives
    /// it.
    connections: Mutex<Vec<(runtime::Id, Connecting)>>,
}

/// The endpoints in the order in which a call tries them. Never empty.
pub(super) type Order = Arc<[Arc<Endpoint>]>;

pub(super) struct Endpoints {
    pub(super) settings: Arc<Settings>,
    order: Mutex<Order>,
}

fn is_usable(connecting: &Connecting) -> bool {
    let is_running = connecting.has_changed().is_ok();
    match &*connecting.borrow() {
        None => is_running,
        Some(result) => result.as_ref().is_ok_and(|transport| !transport.is_closed()),
    }
}

/// Creates the endpoints for these URLs. Those already in `known` keep their connections.
fn resolve(
    settings: &Settings,
    urls: &[String],
    known: &[Arc<Endpoint>],
) -> Result<Vec<Arc<Endpoint>>, ConnectError> {
    let mut all: Vec<Arc<Endpoint>> = Vec::new();
    for url in urls {
        let address = Address::parse(url, settings.tls_by_default)?;
        settings.connector.check(&address)?;
        let is_same = |endpoint: &&Arc<Endpoint>| endpoint.address.url == address.url;
        if all.iter().find(is_same).is_none() {
            let known = known.iter().find(is_same).cloned();
            let connections = Mutex::default();
            all.push(known.unwrap_or_else(|| Arc::new(Endpoint { address, connections })));
        }
    }
    if all.is_empty() { Err(ConnectError::NoEndpoint) } else { Ok(all) }
}

impl Endpoints {
    pub(super) fn new(settings: Settings, urls: &[String]) -> Result<Arc<Self>, ConnectError> {
        let order = Mutex::new(resolve(&settings, urls, &[])?.into());
        Ok(Arc::new(Self { settings: Arc::new(settings), order }))
    }

    /// A separate list with one endpoint.
    pub(super) fn only(&self, url: String) -> Result<Arc<Self>, ConnectError> {
        let order = Mutex::new(resolve(&self.settings, &[url], &self.order())?.into());
        Ok(Arc::new(Self { settings: Arc::clone(&self.settings), order }))
    }

    pub(super) fn order(&self) -> Order {
        Arc::clone(&self.order.lock())
    }

    /// Replaces the list. The current endpoint stays current if it is in the new one.
    pub(super) fn replace(&self, urls: &[String]) -> Result<(), ConnectError> {
        let mut all = resolve(&self.settings, urls, &self.order())?;
        let mut order = self.order.lock();
        let current = all.iter().position(|endpoint| Arc::ptr_eq(endpoint, &order[0]));
        all.rotate_left(current.unwrap_or(0));
        *order = all.into();
        Ok(())
    }

    /// Makes the next endpoint current if `endpoint` still is. Calls that fail together therefore
    /// advance the list only once.
    pub(super) fn fail_over_from(&self, endpoint: &Arc<Endpoint>) {
        let mut order = self.order.lock();
        if Arc::ptr_eq(&order[0], endpoint) {
            *order = order[1..].iter().chain(&order[..1]).cloned().collect();
        }
    }

    /// The connection to an endpoint. Concurrent calls share one connection attempt.
    pub(super) async fn connect(
        self: &Arc<Self>,
        endpoint: &Arc<Endpoint>,
    ) -> Result<Arc<Transport>, Diagnosis> {
        let mut connecting = {
            let (runtime, mut all) = (Handle::current().id(), endpoint.connections.lock());
            all.retain(|(_, connecting)| is_usable(connecting));
            let existing = all.iter().find(|(id, _)| *id == runtime);
            existing.map(|(_, connecting)| connecting.clone()).unwrap_or_else(|| {
                let connecting = self.start_connecting(endpoint);
                all.push((runtime, connecting.clone()));
                connecting
            })
        };
        let result = connecting.wait_for(Option::is_some).await.ok().and_then(|done| done.clone());
        result.unwrap_or_else(|| {
            Err((FailureKind::ConnectionLost, "the tokio runtime is shutting down".to_owned()))
        })
    }

    /// The attempt has its own task, so that cancelled calls neither restart a slow handshake nor
    /// keep the client on a dead endpoint.
    fn start_connecting(self: &Arc<Self>, endpoint: &Arc<Endpoint>) -> Connecting {
        let (done, connecting) = watch::channel(None);
        let (endpoints, endpoint) = (Arc::clone(self), Arc::clone(endpoint));
        tokio::spawn(async move {
            let result = Transport::connect(&endpoint.address, &endpoints.settings).await;
            if result.is_err() {
                endpoints.fail_over_from(&endpoint);
            }
            done.send_replace(Some(result.map(Arc::new)));
        });
        connecting
    }
}
