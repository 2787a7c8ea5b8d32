//! [`Services`]: the handle through which transports start gRPC calls. The module `crate::services`
//! supplies the service implementations through the `Dispatch` trait.

use std::sync::{Arc, Weak};

use http::HeaderMap;

use super::exchange::{CallInput, PendingCall, Work};
use super::methods::METHODS;
use super::span::CallSpan;
use super::traffic::{Method, Traffic};
use crate::limits::{Account, QUOTED_BYTES_MAX, truncate};
use crate::status::{Code, Status};

/// Runs calls. Implemented by the layer that owns the services.
pub(crate) trait Dispatch: Send + Sync {
    /// Starts a call whose only request has arrived, or whose request stream is open.
    fn start(&self, pending: PendingCall, input: CallInput) -> Work;

    /// Starts the span of a call, if the call is sampled.
    fn span(&self, method: &Arc<Method>, metadata: &HeaderMap) -> Option<Box<dyn CallSpan>>;
}

/// All services of one member. Cheap to clone.
#[derive(Clone)]
pub struct Services(Arc<Shared>);

/// A weak handle, through which a service calls other services without a reference cycle.
#[derive(Clone)]
pub(crate) struct WeakServices(Weak<Shared>);

impl WeakServices {
    /// Returns `None` once the services have been dropped.
    pub(crate) fn upgrade(&self) -> Option<Services> {
        self.0.upgrade().map(Services)
    }
}

struct Shared {
    dispatch: Box<dyn Dispatch>,
    traffic: Arc<Traffic>,
    receive_bytes_max: usize,
    /// The account for in-process calls.
    account: Account,
}

impl Services {
    /// `dispatch` gets a weak handle to the result, for services that call other services.
    pub(crate) fn with_dispatch(
        traffic: Arc<Traffic>,
        receive_bytes_max: usize,
        dispatch: impl FnOnce(WeakServices) -> Box<dyn Dispatch>,
    ) -> Self {
        Self(Arc::new_cyclic(|shared| {
            let dispatch = dispatch(WeakServices(Weak::clone(shared)));
            Shared { dispatch, traffic, receive_bytes_max, account: Account::unlimited() }
        }))
    }

    #[cfg(feature = "console")]
    pub(crate) fn downgrade(&self) -> WeakServices {
        WeakServices(Arc::downgrade(&self.0))
    }

    pub(super) fn dispatch(&self) -> &dyn Dispatch {
        &*self.0.dispatch
    }

    /// The counters of all methods.
    #[must_use]
    pub fn traffic(&self) -> &Traffic {
        &self.0.traffic
    }

    /// The maximum size of a request message.
    pub(crate) fn receive_bytes_max(&self) -> usize {
        self.0.receive_bytes_max
    }

    pub(super) fn account(&self) -> &Account {
        &self.0.account
    }

    /// The status for a call to an unknown method or service.
    pub(super) fn unknown(&self, path: &str) -> Status {
        let service = path.strip_prefix('/').and_then(|path| path.split_once('/'));
        let service = service.map_or(path, |(service, _)| service);
        let service = truncate(service, QUOTED_BYTES_MAX);
        let text = match METHODS.iter().any(|(known, _)| *known == service) {
            true => format!("unknown method for service {service}"),
            false => format!("unknown service {service}"),
        };
        Status::new(Code::Unimplemented, text)
    }
}
