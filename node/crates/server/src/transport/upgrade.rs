//! HTTP/1.1 protocol upgrades, which websockets use.
//!
//! The connection's task also runs the upgraded protocol, so the connection counts toward the
//! limits until it closes.

use std::pin::Pin;
use std::sync::Arc;

use http::request::Parts;
use hyper::upgrade::{OnUpgrade, Upgraded};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

type Work = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Holds the future that serves a connection after an upgrade, if a handler has supplied one.
/// Clones share the slot.
#[derive(Clone, Default)]
pub(crate) struct UpgradeSlot(Arc<Mutex<Option<Work>>>);

/// Lets a handler take over a connection whose client has requested an upgrade.
#[cfg_attr(not(feature = "websockets"), allow(dead_code, reason = "only websockets upgrade"))]
pub(crate) struct Upgrade {
    stream: OnUpgrade,
    upgrade_slot: UpgradeSlot,
}

impl UpgradeSlot {
    /// Returns an [`Upgrade`] if the client requests one.
    pub(crate) fn offer(&self, head: &mut Parts) -> Option<Upgrade> {
        let stream = head.extensions.remove::<OnUpgrade>()?;
        Some(Upgrade { stream, upgrade_slot: self.clone() })
    }

    /// Runs the upgraded protocol, if there is one.
    pub(crate) async fn run(self) {
        let work = self.0.lock().take();
        if let Some(work) = work {
            work.await;
        }
    }
}

impl Upgrade {
    /// Takes over the connection once the 101 response is sent.
    #[cfg_attr(not(feature = "websockets"), allow(dead_code, reason = "only websockets upgrade"))]
    pub(crate) fn serve<F>(self, serve: impl FnOnce(TokioIo<Upgraded>) -> F + Send + 'static)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Self { stream, upgrade_slot } = self;
        let work = async move {
            match stream.await {
                Ok(stream) => serve(TokioIo::new(stream)).await,
                Err(error) => tracing::debug!(error = %error, "cannot upgrade a connection"),
            }
        };
        *upgrade_slot.0.lock() = Some(Box::pin(work));
    }
}
