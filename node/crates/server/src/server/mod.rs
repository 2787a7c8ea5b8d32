//! The embeddable [`Server`]: startup, in-process clients and graceful shutdown.
//!
//! Accepting connections and peer traffic run on one dedicated thread, `revd-net`. That thread also
//! supervises the member: a member that detects that it has lost data is restarted within the same
//! `Server` and recovers from its peers.

mod blocking;
mod error;
mod exposure;
mod import;
mod instance;
mod locate;
mod peer_check;
mod ports;
mod report;
mod root_password;
mod set_aside;
mod supervisor;
mod suspension;
mod validate;

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Body as HttpBody;
use parking_lot::RwLock;
use revd_disk::{Disk, Real};
use revd_member::{Ended, Handle};
use tokio::sync::{oneshot, watch};
use tower_service::Service;

use crate::config::{Config, Reloadable};
use crate::grpc::{Answer, Services};
use crate::transport::workers::Worker;
use instance::ServerInstance;
use supervisor::Supervisor;

pub use error::StartError;

/// A running server.
///
/// Call [`Server::stop`] for a graceful shutdown. Dropping the server is like killing a process:
/// calls in flight are aborted and no checkpoint is written, but the data directory is unlocked.
pub struct Server {
    current: Arc<RwLock<CurrentInstance>>,
    client_addresses: Vec<SocketAddr>,
    peer_addresses: Vec<SocketAddr>,
    console_addresses: Vec<SocketAddr>,
    reload: watch::Sender<Reloadable>,
    stop: oneshot::Sender<()>,
    stopped: oneshot::Receiver<()>,
    ended: oneshot::Receiver<Result<Ended, String>>,
    /// The `revd-net` thread. It is dropped last, which cancels all remaining tasks.
    _net_thread: Worker,
}

/// The parts of the current instance that the application can access.
#[derive(Clone)]
struct CurrentInstance {
    member: Handle,
    services: Services,
}

impl CurrentInstance {
    fn of(instance: &ServerInstance) -> Self {
        let services =
            instance.ports().services().expect("a started server instance has its gRPC services");
        Self { member: instance.member().clone(), services: services.clone() }
    }
}

impl Server {
    /// Starts a server, and returns when it serves clients. Must be called in a tokio runtime.
    ///
    /// Cancel safe: dropping the future stops the server's threads, closes its ports and unlocks
    /// the data directory. The drop blocks until a file operation in progress has finished, which
    /// may be the replay of the WAL or the import of etcd's data.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running.
    pub async fn start(config: Config) -> Result<Self, StartError> {
        let disk = if config.member.without_sync {
            report::without_sync();
            Real::without_sync()
        } else {
            Real::new()
        };
        Self::start_on(Arc::new(disk), config).await
    }

    /// Starts a server on the given disk, such as `revd_disk::Sim` for fault injection. The disk
    /// decides whether writes are synced. Cancel safe, like [`Server::start`].
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running.
    pub async fn start_on(disk: Arc<dyn Disk>, config: Config) -> Result<Self, StartError> {
        Self::start_boxed(disk, config).await
    }

    /// An `async fn`, with every task that it spawns, is compiled in the crate that awaits it. As a
    /// trait object it is compiled once, in this crate and with this crate's optimization.
    #[inline(never)]
    fn start_boxed(
        disk: Arc<dyn Disk>,
        config: Config,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(Self::start_member(disk, config))
    }

    async fn start_member(disk: Arc<dyn Disk>, config: Config) -> Result<Self, StartError> {
        config.validate()?;
        let net_thread = Worker::start("revd-net")?;
        let mut supervisor = Supervisor::new(disk, config);
        let starting = net_thread.spawn(async move {
            let instance = supervisor.next().await;
            (supervisor, instance)
        });
        let (mut supervisor, instance) = starting.await?;
        let instance = instance?;
        let ports = instance.ports();
        let (client_addresses, peer_addresses) = (ports.client_addresses(), ports.peer_addresses());
        let console_addresses = ports.console_addresses();
        ports.store_listen_urls(&mut supervisor.config);
        let current = Arc::new(RwLock::new(CurrentInstance::of(&instance)));
        let (reload, reloads) = watch::channel(supervisor.config.reloadable.clone());
        let (stop, stopping) = oneshot::channel();
        let (has_stopped, stopped) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let current_instance = Arc::clone(&current);
        net_thread.spawn(async move {
            supervisor.run(instance, &current_instance, stopping, reloads, end).await;
            // Sending fails if the server was dropped.
            let _ = has_stopped.send(());
        });
        Ok(Self {
            current,
            client_addresses,
            peer_addresses,
            console_addresses,
            reload,
            stop,
            stopped,
            ended,
            _net_thread: net_thread,
        })
    }

    /// The server's member, for typed calls without protobuf. The handle is replaced when the
    /// member restarts after data loss, so do not keep it for long.
    #[must_use]
    pub fn member(&self) -> Handle {
        self.current.read().member.clone()
    }

    /// An in-process channel for the gRPC clients of `revd_api`. It needs no socket, and its calls
    /// run on the caller's runtime.
    #[must_use]
    pub fn channel(&self) -> Channel {
        Channel(Arc::clone(&self.current))
    }

    /// The TCP addresses for clients. A configured port 0 is replaced by the port that the kernel
    /// chose.
    #[must_use]
    pub fn client_addresses(&self) -> &[SocketAddr] {
        &self.client_addresses
    }

    /// The TCP addresses for peers, with port 0 replaced likewise.
    #[must_use]
    pub fn peer_addresses(&self) -> &[SocketAddr] {
        &self.peer_addresses
    }

    /// The TCP addresses of the web console, with port 0 replaced likewise.
    #[must_use]
    pub fn console_addresses(&self) -> &[SocketAddr] {
        &self.console_addresses
    }

    /// Has the server adopt [`Config::reloadable`], without waiting for that. It ignores the other
    /// settings. A raised quota ends its NOSPACE alarm.
    pub fn reconfigure(&self, config: Config) {
        self.reload.send_replace(config.reloadable);
    }

    /// Resolves when the server stops on its own, because the member was removed from the cluster
    /// or has failed. A self-managed server keeps running after a removal. Cancel safe.
    ///
    /// # Errors
    /// The reason for the failure.
    pub async fn ended(&mut self) -> Result<Ended, String> {
        (&mut self.ended).await.unwrap_or_else(|_| Err("the server has already ended".to_owned()))
    }

    /// Shuts down gracefully: transfers leadership, drains calls in flight for at most the request
    /// timeout, writes a final checkpoint, and unlocks the data directory.
    pub async fn stop(self) {
        // Sending fails if the server's thread has already exited.
        let _ = self.stop.send(());
        let _ = self.stopped.await;
    }
}

/// An in-process gRPC channel to a server; see [`Server::channel`]. Cheap to clone.
#[derive(Clone)]
pub struct Channel(Arc<RwLock<CurrentInstance>>);

impl<B> Service<Request<B>> for Channel
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>> + 'static,
{
    type Response = Response<Answer>;
    type Error = <Services as Service<Request<B>>>::Error;
    type Future = <Services as Service<Request<B>>>::Future;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let mut services = self.0.read().services.clone();
        services.call(request)
    }
}
