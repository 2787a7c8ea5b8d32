//! Dials endpoints over TCP or Unix sockets, with TLS or mutual TLS, or through a custom connector.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::Uri;
use hyper_util::client::legacy::connect::HttpConnector;
use parking_lot::Mutex;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, RootCertStore};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::TlsConnector;
use tower_service::Service;

use super::{ConnectError, Options, Tls};

pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

type Dialing = Pin<Box<dyn Future<Output = io::Result<Box<dyn Io>>> + Send>>;

/// A parsed endpoint.
#[derive(Clone, Debug)]
pub(super) struct Address {
    /// As configured, with a scheme.
    pub(super) url: String,
    /// The scheme and authority of requests.
    pub(super) origin: Uri,
    pub(super) has_tls: bool,
    /// The path of a Unix socket.
    socket: Option<String>,
}

impl Address {
    pub(super) fn parse(endpoint: &str, tls_by_default: bool) -> Result<Self, ConnectError> {
        let socket = endpoint.strip_prefix("unix:").or_else(|| endpoint.strip_prefix("unixs:"));
        let socket = socket.map(|path| path.strip_prefix("//").unwrap_or(path).to_owned());
        let url = match socket.is_some() || endpoint.contains("://") {
            true => endpoint.to_owned(),
            false if tls_by_default => format!("https://{endpoint}"),
            false => format!("http://{endpoint}"),
        };
        let scheme = url.split(':').next().unwrap_or_default().to_ascii_lowercase();
        let has_tls = scheme == "https" || scheme == "unixs";
        let invalid = |why: String| ConnectError::Endpoint { endpoint: url.clone(), why };
        if tls_by_default && !has_tls && !["http", "unix"].contains(&scheme.as_str()) {
            // A typo in the scheme must not turn off encryption.
            return Err(invalid("the URL scheme is not https, http, unixs or unix".to_owned()));
        }
        let parsed = if socket.is_some() { "http://localhost" } else { &url }.parse::<Uri>();
        let authority = parsed.map_err(|why| invalid(why.to_string()))?.into_parts().authority;
        let authority = authority.ok_or_else(|| invalid("the URL has no host".to_owned()))?;
        let origin = Uri::builder().scheme(if has_tls { "https" } else { "http" });
        let origin = origin.authority(authority).path_and_query("/").build();
        let origin = origin.map_err(|why| invalid(why.to_string()))?;
        Ok(Self { url, origin, has_tls, socket })
    }
}

pub(super) enum Connector {
    Sockets(Sockets),
    /// In a mutex, because the application's function need not be `Sync`.
    Custom(Mutex<Box<dyn Fn(String) -> Dialing + Send>>),
}

pub(super) struct Sockets {
    tls: Tls,
    /// Built for the first endpoint with TLS, because loading the system's CAs is slow.
    config: OnceLock<Result<Arc<ClientConfig>, String>>,
    connect_timeout: Duration,
}

impl Connector {
    pub(super) fn sockets(options: &Options) -> Self {
        let (tls, config) = (options.tls.clone().unwrap_or_default(), OnceLock::new());
        Self::Sockets(Sockets { tls, config, connect_timeout: options.connect_timeout })
    }

    pub(super) fn custom<D, F, S>(dial: D) -> Self
    where
        D: Fn(String) -> F + Send + 'static,
        F: Future<Output = io::Result<S>> + Send + 'static,
        S: Io + 'static,
    {
        Self::Custom(Mutex::new(Box::new(move |url| {
            let dialing = dial(url);
            Box::pin(async move { Ok(Box::new(dialing.await?) as Box<dyn Io>) })
        })))
    }

    /// Checks that the TLS settings are usable for this address.
    pub(super) fn check(&self, address: &Address) -> Result<(), ConnectError> {
        let Self::Sockets(sockets) = self else { return Ok(()) };
        let unusable = |why| ConnectError::Tls { endpoint: address.url.clone(), why };
        sockets.tls_for(address).map(drop).map_err(unusable)
    }

    pub(super) async fn dial(&self, address: &Address) -> io::Result<Box<dyn Io>> {
        match self {
            Self::Sockets(sockets) => sockets.dial(address).await,
            Self::Custom(dial) => {
                let dialing = dial.lock()(address.url.clone());
                dialing.await
            }
        }
    }
}

impl Sockets {
    async fn dial(&self, address: &Address) -> io::Result<Box<dyn Io>> {
        let socket: Box<dyn Io> = match &address.socket {
            #[cfg(unix)]
            Some(path) => Box::new(tokio::net::UnixStream::connect(path).await?),
            #[cfg(not(unix))]
            Some(_) => return Err(io::Error::other("this platform has no Unix sockets")),
            None => {
                let mut tcp = HttpConnector::new();
                tcp.enforce_http(false);
                tcp.set_nodelay(true);
                // hyper divides the timeout among the addresses of a host, so each one is tried.
                tcp.set_connect_timeout(Some(self.connect_timeout));
                let connected = tcp.call(address.origin.clone()).await;
                Box::new(connected.map_err(io::Error::other)?.into_inner())
            }
        };
        match self.tls_for(address).map_err(io::Error::other)? {
            Some((tls, name)) => Ok(Box::new(tls.connect(name, socket).await?)),
            None => Ok(socket),
        }
    }

    fn tls_for(
        &self,
        address: &Address,
    ) -> Result<Option<(TlsConnector, ServerName<'static>)>, String> {
        if !address.has_tls {
            return Ok(None);
        }
        let config = self.config.get_or_init(|| client_config(&self.tls).map(Arc::new)).clone()?;
        let host = address.origin.host().unwrap_or_default().trim_matches(['[', ']']);
        let name = self.tls.server_name.as_deref().unwrap_or(host);
        let invalid = |_| format!("{name:?} is neither a DNS name nor an IP address");
        Ok(Some((config.into(), ServerName::try_from(name.to_owned()).map_err(invalid)?)))
    }
}

fn certificates(pem: &[u8], what: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let all = CertificateDer::pem_slice_iter(pem).collect::<Result<Vec<_>, _>>();
    all.map_err(|why| format!("the {what} is not valid PEM: {why}"))
}

fn client_config(tls: &Tls) -> Result<ClientConfig, String> {
    let (authorities, source) = match tls.authorities.is_empty() {
        true => (rustls_native_certs::load_native_certs().certs, "the system's trust store"),
        false => (certificates(&tls.authorities, "CA bundle")?, "the CA bundle"),
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(authorities);
    if roots.is_empty() {
        return Err(format!("{source} has no certificate; provide the cluster's CA in PEM form"));
    }
    let provider = rustls::crypto::CryptoProvider::get_default().cloned();
    let provider = provider.unwrap_or_else(|| rustls::crypto::aws_lc_rs::default_provider().into());
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .map_err(|why| why.to_string())?
        .with_root_certificates(roots);
    let mut config = match &tls.identity {
        None => config.with_no_client_auth(),
        Some((chain, key)) => {
            let key = PrivateKeyDer::from_pem_slice(key)
                .map_err(|_| "the client key is not an unencrypted private key in PEM form")?;
            config
                .with_client_auth_cert(certificates(chain, "client certificate")?, key)
                .map_err(|why| format!("the client certificate does not match its key: {why}"))?
        }
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}
