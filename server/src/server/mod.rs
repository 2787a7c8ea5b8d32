//! A whole server as one value.
//!
//! The work that belongs to no client runs on one thread of the server, its *home*: accepting
//! connections, and the streams to other members. On this thread the server lives one *life* after
//! another (`life.rs`): a member that has lost data ends, starts again by itself, and is refilled
//! by the other members.

mod blocking;
mod error;
mod exposure;
mod inherited;
mod life;
mod peer_check;
mod ports;
mod report;
mod security;

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http::{Request, Response};
use hyper::body::Body as HttpBody;
use parking_lot::RwLock;
use revd_disk::{Disk, Real};
use revd_member::fields::causes;
use revd_member::{Ended, Handle};
use tokio::sync::oneshot;
use tower_service::Service;

use crate::config::Config;
use crate::grpc::{Answer, Services};
use crate::http::workers::Worker;
use life::Life;

pub use error::StartError;
pub(crate) use security::Security;

/// After this many lives, a member that loses data again before it serves stays down: an operator
/// has to look at it.
const LIVES: u32 = 4;

/// A running server. Dropping it is like killing a process: no call is finished, no checkpoint
/// written. Only the data directory is released.
pub struct Server {
    current: Arc<RwLock<Current>>,
    client_addresses: Vec<SocketAddr>,
    peer_addresses: Vec<SocketAddr>,
    stop: oneshot::Sender<()>,
    stopped: oneshot::Receiver<()>,
    ended: oneshot::Receiver<Result<Ended, String>>,
    /// The server's own thread. Dropped last, it cuts off whatever still runs.
    _home: Worker,
}

/// What the embedding program reaches of the current life.
#[derive(Clone)]
struct Current {
    member: Handle,
    services: Services,
}

impl Current {
    fn of(life: &Life) -> Self {
        let services = life.ports().services().expect("the member of a life is behind its ports");
        Self { member: life.member().clone(), services: services.clone() }
    }
}

impl Server {
    /// Starts a server, and returns when it serves clients. Must be called in a tokio runtime.
    ///
    /// Cancel safe: dropping the future ends the server's threads, closes its ports and unlocks the
    /// data directory. The drop blocks until a file operation in progress has ended, which may be
    /// the replay of the WAL or the import of etcd's data.
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running.
    pub async fn start(config: impl Into<Config>) -> Result<Self, StartError> {
        let config = config.into();
        let disk = if config.without_sync {
            report::without_sync();
            Real::without_sync()
        } else {
            Real::new()
        };
        Self::start_on(Arc::new(disk), config).await
    }

    /// Starts a server on a given disk, such as the simulated one of `revd_disk`. Whether that disk
    /// syncs is its own affair. Cancel safe, like [`Server::start`].
    ///
    /// # Errors
    /// [`StartError`]. Nothing is left running.
    pub async fn start_on(
        disk: Arc<dyn Disk>,
        config: impl Into<Config>,
    ) -> Result<Self, StartError> {
        Self::start_boxed(disk, config.into()).await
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
        let home = Worker::start("revd-net")?;
        let mut lives = Lives { disk, config, begun: 0 };
        let beginning = home.spawn(async move {
            let life = lives.next().await;
            (lives, life)
        });
        let (mut lives, life) = beginning.await?;
        let life = life?;
        let ports = life.ports();
        let (client_addresses, peer_addresses) = (ports.client_addresses(), ports.peer_addresses());
        ports.keep_in(&mut lives.config);
        let current = Arc::new(RwLock::new(Current::of(&life)));
        let (stop, stopping) = oneshot::channel();
        let (has_stopped, stopped) = oneshot::channel();
        let (end, ended) = oneshot::channel();
        let seen = Arc::clone(&current);
        home.spawn(async move {
            lives.live(life, &seen, stopping, end).await;
            // An error means that the server was dropped, so nobody waits.
            let _ = has_stopped.send(());
        });
        Ok(Self { current, client_addresses, peer_addresses, stop, stopped, ended, _home: home })
    }

    /// The member behind the server, with typed calls instead of protobuf messages. Each new life
    /// of the server has a new handle.
    #[must_use]
    pub fn member(&self) -> Handle {
        self.current.read().member.clone()
    }

    /// Connects the clients of `revd_api` to the services within the process, without a socket.
    /// Calls run on the caller's runtime.
    #[must_use]
    pub fn channel(&self) -> Channel {
        Channel(Arc::clone(&self.current))
    }

    /// The TCP addresses for clients. A port 0 of the settings is replaced by the port that the
    /// system chose.
    #[must_use]
    pub fn client_addresses(&self) -> &[SocketAddr] {
        &self.client_addresses
    }

    /// The TCP addresses for other members, with their ports as above.
    #[must_use]
    pub fn peer_addresses(&self) -> &[SocketAddr] {
        &self.peer_addresses
    }

    /// Resolves when the server ends by itself: after the cluster has removed the member, or
    /// because the member cannot go on. Cancel safe.
    ///
    /// # Errors
    /// Why the member cannot go on, as text.
    pub async fn ended(&mut self) -> Result<Ended, String> {
        (&mut self.ended).await.unwrap_or_else(|_| Err("the server has already ended".to_owned()))
    }

    /// Stops the server: hands leadership over, waits for the calls in progress for at most the
    /// request timeout, writes a last checkpoint, and releases the data directory.
    pub async fn stop(self) {
        // An error means that the server's thread has ended already.
        let _ = self.stop.send(());
        let _ = self.stopped.await;
    }
}

/// What the lives of one server have in common.
struct Lives {
    disk: Arc<dyn Disk>,
    config: Config,
    begun: u32,
}

impl Lives {
    /// Begins the next life, and another one if the member finds out before it serves that it has
    /// lost data.
    ///
    /// # Errors
    /// [`StartError`]; [`StartError::LostTooOften`] after [`LIVES`] lives, however they ended.
    async fn next(&mut self) -> Result<Life, StartError> {
        while self.begun < LIVES {
            self.begun += 1;
            match Life::begin(Arc::clone(&self.disk), self.config.clone()).await {
                Err(StartError::Lost) => {}
                outcome => return outcome,
            }
        }
        Err(StartError::LostTooOften)
    }

    /// Runs the server until it is told to stop or cannot go on.
    async fn live(
        mut self,
        mut life: Life,
        seen: &RwLock<Current>,
        mut stopping: oneshot::Receiver<()>,
        end: oneshot::Sender<Result<Ended, String>>,
    ) {
        let outcome = loop {
            let ended = tokio::select! {
                told = &mut stopping => return match told {
                    Ok(()) => life.stop().await,
                    // The server was dropped, and its directory is free when that is done.
                    Err(_) => drop(life),
                },
                ended = life.ended() => ended,
            };
            if !matches!(ended, Ok(Ended::Lost)) {
                break (Some(life), ended);
            }
            life.stop().await;
            let next = tokio::select! {
                _ = &mut stopping => return,
                next = self.next() => next,
            };
            match next {
                Ok(next) => life = next,
                Err(StartError::Removed) => break (None, Ok(Ended::Removed)),
                Err(error) => break (None, Err(causes(&error))),
            }
            *seen.write() = Current::of(&life);
        };
        let (life, ended) = outcome;
        // The server may have been dropped; then `stopping` resolves at once.
        let _ = end.send(ended);
        let _ = stopping.await;
        if let Some(life) = life {
            life.stop().await;
        }
    }
}

/// The services of a server within its process, see [`Server::channel`]. Cheap to clone.
#[derive(Clone)]
pub struct Channel(Arc<RwLock<Current>>);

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
