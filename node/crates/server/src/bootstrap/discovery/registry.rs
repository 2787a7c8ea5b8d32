//! etcd's v3 discovery (`--discovery-endpoints`): new members register in the key space of an
//! existing cluster, the *registry*.
//!
//! The size of the new cluster is at `/_etcd/registry/<token>/_config/size`, and the registrations
//! are at `/_etcd/registry/<token>/members/<member id>`. Registration is idempotent, so an
//! interrupted member can repeat it.

use revd_api::mvccpb::KeyValue;
use revd_client::{Client, ConnectError, Connection, Keys, Options};
use revd_net::tls::{Protocol, TlsContext, TlsRole};
use tokio::sync::OnceCell;
use tonic::Code;

use super::DiscoveryError;
use super::protocol::{self, BACKOFF, DiscoveryBackend, POLL_INTERVAL, Registration};
use crate::config::{self, RegistryUser};
use crate::transport::dial;

/// A client for the discovery keys of one new cluster.
pub(super) struct Registry<'a> {
    settings: &'a config::Registry,
    user: Option<&'a RegistryUser>,
    tls: TlsContext,
    /// Connected on first use.
    client: OnceCell<Client<Connection>>,
}

/// Why a request to the registry failed.
#[derive(Debug, thiserror::Error)]
enum RequestError {
    #[error(transparent)]
    Connect(#[from] ConnectError),
    #[error("cannot log in: the request timed out")]
    LogInTimeout,
    #[error(transparent)]
    Call(#[from] revd_client::Error),
}

impl RequestError {
    /// Whether a retry would fail in the same way.
    fn is_permanent(&self) -> bool {
        let status = match self {
            Self::Connect(ConnectError::LogIn { status, .. }) => Some(status),
            Self::Connect(_) => return true,
            Self::LogInTimeout => None,
            Self::Call(error) => error.status(),
        };
        let permanent = [Code::InvalidArgument, Code::PermissionDenied, Code::Unauthenticated];
        status.is_some_and(|status| permanent.contains(&status.code()))
    }
}

impl DiscoveryBackend for Registry<'_> {
    async fn size(&self) -> Result<usize, DiscoveryError> {
        let key = format!("{}/_config/size", self.prefix());
        let get = |client: Client<_>| {
            let key = key.clone();
            async move { client.get(key).await }
        };
        let found = self.with_retries(get).await?;
        let found = found.map(|kv| String::from_utf8_lossy(&kv.value).into_owned());
        protocol::size(key, found.as_deref())
    }

    async fn members(&mut self) -> Result<Vec<Registration>, DiscoveryError> {
        let prefix = format!("{}/members/", self.prefix());
        let list = |client: Client<_>| {
            let keys = Keys::prefix(prefix.clone());
            async move { client.list(keys).await }
        };
        let mut kvs = self.with_retries(list).await?.kvs;
        kvs.sort_by_key(|kv| kv.create_revision);
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let registration = |kv: &KeyValue| Registration {
            id: text(kv.key.strip_prefix(prefix.as_bytes()).unwrap_or(&kv.key)),
            entry: text(&kv.value),
        };
        Ok(kvs.iter().map(registration).collect())
    }

    async fn register(&mut self, own: &Registration) -> Result<(), DiscoveryError> {
        let key = format!("{}/members/{}", self.prefix(), own.id);
        let put = |client: Client<_>| {
            let (key, entry) = (key.clone(), own.entry.clone());
            async move { client.put(key, entry).await }
        };
        self.with_retries(put).await.map(drop)
    }

    async fn changed(&self) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

impl<'a> Registry<'a> {
    /// Creates the client without connecting. It authenticates as `user`, if there is one.
    pub(super) fn new(
        settings: &'a config::Registry,
        user: Option<&'a RegistryUser>,
        protocol: &Protocol,
    ) -> Result<Self, DiscoveryError> {
        let tls = TlsContext::open(TlsRole::Registry, (*settings.tls).clone(), protocol)?;
        Ok(Self { settings, user, tls, client: OnceCell::new() })
    }

    fn prefix(&self) -> String {
        format!("/_etcd/registry/{}", self.settings.token)
    }

    /// Retries a request with backoff until it succeeds or fails permanently. There is no deadline.
    async fn with_retries<T, F>(
        &self,
        request: impl Fn(Client<Connection>) -> F,
    ) -> Result<T, DiscoveryError>
    where
        F: Future<Output = Result<T, revd_client::Error>>,
    {
        let mut backoff = BACKOFF;
        loop {
            let attempt = async {
                let client = self.client.get_or_try_init(|| self.open()).await?;
                Ok::<_, RequestError>(request(client.clone()).await?)
            };
            match attempt.await {
                Ok(response) => return Ok(response),
                Err(error) if error.is_permanent() => {
                    return Err(DiscoveryError::Refused(error.to_string()));
                }
                Err(error) => tracing::warn!(
                    endpoints = self.settings.endpoints.join(","),
                    error = %error,
                    "request to the discovery service failed; retrying"
                ),
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn open(&self) -> Result<Client<Connection>, RequestError> {
        let mut options = Options::new(&self.settings.endpoints);
        options.connect_timeout = self.settings.dial_timeout;
        options.user = self.user.map(|user| (user.name.clone(), user.password.clone()));
        let timeout = self.settings.request_timeout;
        let opened = tokio::time::timeout(timeout, dial::connect(&self.tls, options)).await;
        let connection = opened.map_err(|_| RequestError::LogInTimeout)??;
        Ok(Client::new(connection).with_call_timeout(timeout))
    }
}
