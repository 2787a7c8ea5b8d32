//! Graceful shutdown: stops the listeners, then waits for in-flight calls and open connections.

use std::convert::Infallible;
use std::time::Duration;

use tokio::sync::{mpsc, watch};

/// Tells listeners to stop, and waits for calls and connections to end.
#[derive(Debug)]
pub(crate) struct Stopper {
    stop: watch::Sender<bool>,
    calls: Group,
    connections: Group,
}

/// A wait group. Each task holds a sender that never sends, and the channel closes when the last is
/// dropped.
#[derive(Debug)]
struct Group {
    member: mpsc::Sender<Infallible>,
    ended: mpsc::Receiver<Infallible>,
}

impl Group {
    fn new() -> Group {
        let (member, ended) = mpsc::channel(1);
        Group { member, ended }
    }

    /// Waits until all tasks have ended.
    async fn ended(self) {
        let Group { member, mut ended } = self;
        drop(member);
        ended.recv().await;
    }
}

/// The shutdown signal that a listener and its connections hold. [`Connections::ended`] waits until
/// all clones are dropped.
#[derive(Clone, Debug)]
pub(crate) struct Stopping {
    stop: watch::Receiver<bool>,
    calls: mpsc::WeakSender<Infallible>,
    _connection: mpsc::Sender<Infallible>,
}

/// A guard for an in-flight call. Shutdown waits until it is dropped.
#[derive(Debug)]
pub(crate) struct Call {
    _member: Option<mpsc::Sender<Infallible>>,
}

/// The connections that are still open after shutdown has started.
#[derive(Debug)]
#[must_use]
pub(crate) struct Connections(Group);

impl Default for Stopper {
    fn default() -> Stopper {
        Stopper { stop: watch::Sender::new(false), calls: Group::new(), connections: Group::new() }
    }
}

impl Stopper {
    /// Creates the shutdown signal for one listener.
    #[must_use]
    pub(crate) fn share(&self) -> Stopping {
        Stopping {
            stop: self.stop.subscribe(),
            calls: self.calls.member.downgrade(),
            _connection: self.connections.member.clone(),
        }
    }

    /// Stops accepting connections and calls, and waits up to `timeout` for in-flight calls.
    pub(crate) async fn stop_accepting(self, timeout: Duration) -> Connections {
        self.stop_accepting_until(tokio::time::sleep(timeout)).await
    }

    /// As [`Stopper::stop_accepting`], but waits at most until `deadline` resolves.
    pub(crate) async fn stop_accepting_until(
        self,
        deadline: impl Future<Output = ()>,
    ) -> Connections {
        // An error means that there are no receivers left.
        let _ = self.stop.send(true);
        tokio::select! {
            biased;
            () = self.calls.ended() => {}
            () = deadline => tracing::warn!("stopped waiting for in-flight calls during shutdown"),
        }
        Connections(self.connections)
    }
}

impl Connections {
    /// Waits up to `timeout` for all connections to close, and returns whether they did. Any others
    /// are dropped with their runtime.
    pub(crate) async fn ended(self, timeout: Duration) -> bool {
        tokio::time::timeout(timeout, self.0.ended()).await.is_ok()
    }
}

impl Stopping {
    /// Registers an in-flight call until the returned guard is dropped.
    #[must_use]
    pub(crate) fn call(&self) -> Call {
        Call { _member: self.calls.upgrade() }
    }

    /// Resolves when shutdown is requested.
    pub(crate) async fn requested(&mut self) {
        // An error means that the `Stopper` was dropped, which also requests shutdown.
        drop(self.stop.wait_for(|stop| *stop).await);
    }
}
