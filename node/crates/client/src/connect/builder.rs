//! The builder for a [`Connection`] that needs more settings than [`Options`] has.

use std::fmt;
use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite};

use super::dial::Connector;
use super::endpoints::Endpoints;
use super::login::{Login, token_header};
use super::transport::Settings;
use super::{ConnectError, Connection, Options};

/// Longer than the 5 s that servers require between pings by default.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(5);

/// Configures and opens a [`Connection`]. Created by [`Connection::builder`].
#[derive(Clone)]
#[must_use]
pub struct Builder {
    options: Options,
    keepalive: (Duration, Duration),
    sync_interval: Duration,
    token: Option<String>,
    is_login_local: bool,
}

/// Omits the token.
impl fmt::Debug for Builder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Builder").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Builder {
    pub(super) const fn new(options: Options) -> Self {
        let keepalive = (KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT);
        Self {
            options,
            keepalive,
            sync_interval: Duration::ZERO,
            token: None,
            is_login_local: false,
        }
    }

    /// While calls are open, pings a server that has been silent for `interval`, and closes the
    /// connection if it does not respond within `timeout`. The defaults are 10 s and 5 s. Zero
    /// for either disables pings.
    ///
    /// Servers close connections that ping more often than their `--grpc-keepalive-min-time`.
    pub fn keepalive(self, interval: Duration, timeout: Duration) -> Self {
        Self { keepalive: (interval, timeout), ..self }
    }

    /// Calls [`Connection::sync_endpoints`] at this interval, in the runtime that opens the
    /// connection. After a failure the endpoints stay as they are. Zero, the default, disables it.
    pub fn auto_sync(self, interval: Duration) -> Self {
        Self { sync_interval: interval, ..self }
    }

    /// Uses an existing token, such as a JWT. If the options also have a user, that user logs in
    /// when the token is rejected.
    pub fn token(self, token: impl Into<String>) -> Self {
        Self { token: Some(token.into()), ..self }
    }

    /// Logs in even at a revd member that has no leader, for calls that need no quorum. Such a
    /// member checks the password against its own state, which may be stale. At etcd, the login
    /// still needs a quorum.
    pub fn local_login(self, is_login_local: bool) -> Self {
        Self { is_login_local, ..self }
    }

    /// As [`Connection::open`].
    ///
    /// # Errors
    /// [`ConnectError`].
    pub async fn open(self) -> Result<Connection, ConnectError> {
        let connector = Connector::sockets(&self.options);
        self.open_over(connector).await
    }

    /// As [`Connection::open_with`].
    ///
    /// # Errors
    /// [`ConnectError`].
    pub async fn open_with<D, F, S>(self, dial: D) -> Result<Connection, ConnectError>
    where
        D: Fn(String) -> F + Send + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        self.open_over(Connector::custom(dial)).await
    }

    /// Boxed, so that the crates which await it do not each compile it.
    fn open_over(
        self,
        connector: Connector,
    ) -> tonic::codegen::BoxFuture<Connection, ConnectError> {
        Box::pin(self.start(connector))
    }

    async fn start(self, connector: Connector) -> Result<Connection, ConnectError> {
        let Self { options, keepalive, sync_interval, token, is_login_local } = self;
        let settings = Settings {
            connector,
            tls_by_default: options.tls.is_some(),
            connect_timeout: options.connect_timeout,
            stream_window_bytes: options.unread_bytes,
            keepalive_interval: keepalive.0,
            keepalive_timeout: keepalive.1,
        };
        let endpoints = Endpoints::new(settings, &options.endpoints)?;
        let token = token.map(|token| token_header(&token).ok_or(ConnectError::Token));
        let login = match (options.user, token.transpose()?) {
            (None, None) => None,
            (Some((user, password)), None) => {
                let login = Login::new(Some((user.clone(), password)), None, is_login_local);
                let logged_in = login.renew(&endpoints, None).await;
                logged_in.map_err(|status| ConnectError::LogIn { user, status })?;
                Some(Arc::new(login))
            }
            (user, token) => Some(Arc::new(Login::new(user, token, is_login_local))),
        };
        if !sync_interval.is_zero() {
            tokio::spawn(auto_sync(Arc::downgrade(&endpoints), login.clone(), sync_interval));
        }
        Ok(Connection { endpoints, login })
    }
}

/// Runs until the connection is dropped.
async fn auto_sync(endpoints: Weak<Endpoints>, login: Option<Arc<Login>>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(endpoints) = endpoints.upgrade() else { return };
        // A failed sync is retried at the next interval.
        drop(Connection { endpoints, login: login.clone() }.sync_endpoints().await);
    }
}
