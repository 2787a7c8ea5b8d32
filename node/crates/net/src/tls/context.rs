//! [`TlsContext`]: holds the certificates for one kind of connection (such as client or peer
//! connections), reloads them when their files change, and builds the rustls configuration for TLS
//! or mutual TLS.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Mutex, MutexGuard};
use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::{ClientConfig, ServerConfig};

use super::accept::Acceptor;
use super::dial::Dialler;
use super::files::{Identity, Serials, identity, revoked, trust_store};
use super::protocol::{Offer, Protocol};
use super::reload::Reloadable;
use super::settings::{Settings, TlsRole};
use super::sni;
use super::verifier::{Revocation, Rules, SharedVerifier, Trust, Verifier};
use super::x509::{TrustStore, Usage};

/// The minimum time between two checks of the files.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// The protocol names for ALPN.
pub(super) const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";

/// A certificate, key or CA file cannot be loaded or generated.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {files}: {why}")]
pub struct TlsError {
    /// The flags and paths of the files.
    files: String,
    why: String,
}

impl TlsError {
    /// Creates an error for files that are given as pairs of flag and path.
    pub(super) fn for_files(paths: &[(String, String)], why: impl ToString) -> Self {
        let files = paths.iter().map(|(flag, path)| format!("{flag} {path}"));
        Self { files: files.collect::<Vec<_>>().join(", "), why: why.to_string() }
    }
}

/// The expiry of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The file with the certificate.
    pub file: String,
    /// The last second of its validity, in Unix time.
    pub at: i64,
}

/// The TLS settings and certificates for one [`TlsRole`]. It creates acceptors and diallers, and
/// reloads its files when they change. Cheap to clone.
#[derive(Clone)]
pub struct TlsContext(Arc<Inner>);

struct Inner {
    role: TlsRole,
    settings: Settings,
    offer: Offer,
    state: Mutex<State>,
}

struct State {
    files: Files,
    refreshed_at: Instant,
    rules: Arc<Rules>,
}

/// The files that are configured.
struct Files {
    /// Presented by listeners.
    own: Option<Reloadable<Arc<Identity>>>,
    /// Presented in outgoing connections instead of `own`.
    client: Option<Reloadable<Arc<Identity>>>,
    roots: Option<Reloadable<Arc<TrustStore>>>,
    revoked: Option<Reloadable<Arc<Serials>>>,
}

impl TlsContext {
    /// Loads the files that the settings name.
    ///
    /// # Errors
    /// [`TlsError`] if a certificate, key or CA file is unreadable or invalid.
    ///
    /// # Panics
    /// `protocol` fails [`Protocol::check`].
    pub fn open(role: TlsRole, settings: Settings, protocol: &Protocol) -> Result<Self, TlsError> {
        let offer = protocol
            .offer()
            .expect("the caller validated the TLS versions and cipher suites with Protocol::check");
        if settings.auto_tls && role != TlsRole::Clients {
            tracing::warn!(
                endpoint = role.endpoint(),
                "peer certificates are not verified: connections are encrypted but not \
                 authenticated"
            );
        }
        let mut files = Files::of(role, &settings);
        let (_, errors) = files.refresh();
        if let Some(error) = errors.into_iter().next() {
            return Err(error);
        }
        files.warn_of_missing_usages(role, &settings);
        let rules = files.rules(&settings);
        let state = Mutex::new(State { files, refreshed_at: Instant::now(), rules });
        Ok(Self(Arc::new(Inner { role, settings, offer, state })))
    }

    /// Returns an acceptor for a TLS port. With `also_plain`, it accepts plaintext connections,
    /// too.
    #[must_use]
    pub fn acceptor(&self, also_plain: bool) -> Acceptor {
        let Inner { role, settings, .. } = &*self.0;
        let checks_address = *role == TlsRole::Members && !settings.skip_client_san_verification;
        Acceptor::new(self.clone(), also_plain, checks_address)
    }

    /// Returns a dialler that uses this context for `https` and `unixs` URLs.
    #[must_use]
    pub fn dialler(&self) -> Dialler {
        Dialler::new(self.clone())
    }

    /// The expiry of each certificate that this context presents.
    #[must_use]
    pub fn ends(&self) -> Vec<End> {
        let Files { own, client, .. } = &self.state().files;
        let end = |file: &Reloadable<Arc<Identity>>| {
            Some(End { file: file.path().to_owned(), at: file.value()?.leaf.valid.1 })
        };
        own.iter().chain(client).filter_map(end).collect()
    }

    /// The earliest expiry of a CA in the CA file; `None` without such a file.
    #[must_use]
    pub fn ca_end(&self) -> Option<End> {
        let state = self.state();
        let file = state.files.roots.as_ref()?;
        Some(End { file: file.path().to_owned(), at: file.value()?.first_expiry()? })
    }

    /// The common name of the certificate for outgoing connections. A server may use it as the user
    /// name.
    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        self.state()
            .files
            .client_identity()?
            .leaf
            .common_name
            .clone()
            .filter(|name| !name.is_empty())
    }

    /// Whether both contexts trust a common CA for client certificates. CAs are compared by their
    /// public keys.
    #[must_use]
    pub fn shares_ca_with(&self, other: &Self) -> bool {
        let store = |context: &Self| context.0.state.lock().files.roots.as_ref()?.value().cloned();
        store(self).zip(store(other)).is_some_and(|(one, other)| one.shares_key_with(&other))
    }

    /// The name to verify server certificates against; empty for the host in the URL.
    pub(super) fn server_name(&self) -> &str {
        &self.0.settings.server_name
    }

    /// Whether a certificate or a CA file is configured.
    pub(super) fn has_options(&self) -> bool {
        let settings = &self.0.settings;
        settings.has_certificate() || !settings.trusted_ca_file.is_empty()
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(super) fn role(&self) -> TlsRole {
        self.0.role
    }

    pub(super) fn offers_tls13(&self) -> bool {
        self.0.offer.versions.contains(&&rustls::version::TLS13)
    }

    /// The configuration and the verifier for one incoming connection.
    pub(super) fn server_config(
        &self,
        is_sni_masked: bool,
    ) -> io::Result<(ServerConfig, Arc<Verifier>)> {
        let Inner { role, settings, offer, .. } = &*self.0;
        let state = self.state();
        let own = state.files.own.as_ref().and_then(Reloadable::value).cloned();
        let verifier = Verifier::new(Arc::clone(&state.rules), "");
        drop(state);
        let own = own.ok_or_else(|| io::Error::other("the listener has no certificate"))?;
        let provider = if is_sni_masked {
            Arc::new(sni::provider(&offer.provider))
        } else {
            Arc::clone(&offer.provider)
        };
        let builder = ServerConfig::builder_with_provider(provider);
        let builder = builder.with_protocol_versions(&offer.versions).map_err(io::Error::other)?;
        let builder = if settings.asks_for_certificate() {
            builder.with_client_cert_verifier(Arc::<Verifier>::clone(&verifier))
        } else {
            builder.with_no_client_auth()
        };
        let mut config = builder.with_cert_resolver(own.resolver());
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        config.alpn_protocols = match role {
            TlsRole::Clients => vec![HTTP2.to_vec(), HTTP1.to_vec()],
            TlsRole::Members | TlsRole::Registry | TlsRole::Servers | TlsRole::Source => {
                vec![HTTP1.to_vec()]
            }
        };
        Ok((config, verifier))
    }

    /// The configuration and the verifier for one outgoing connection to `host`.
    pub(super) fn client_config(&self, host: &str) -> io::Result<(ClientConfig, Arc<Verifier>)> {
        let Inner { role, offer, .. } = &*self.0;
        let state = self.state();
        let own = state.files.client_identity().cloned();
        let verifier = Verifier::new(Arc::clone(&state.rules), host);
        drop(state);
        let builder = ClientConfig::builder_with_provider(Arc::clone(&offer.provider));
        let builder = builder.with_protocol_versions(&offer.versions).map_err(io::Error::other)?;
        let builder =
            builder.dangerous().with_custom_certificate_verifier(Arc::<Verifier>::clone(&verifier));
        let mut config = match own {
            Some(own) => builder.with_client_cert_resolver(own.resolver()),
            None => builder.with_no_client_auth(),
        };
        config.resumption = Resumption::disabled();
        config.alpn_protocols = match role {
            TlsRole::Registry | TlsRole::Servers | TlsRole::Source => vec![HTTP2.to_vec()],
            TlsRole::Clients | TlsRole::Members => vec![HTTP1.to_vec()],
        };
        Ok((config, verifier))
    }

    /// A `rustls::ClientConfig` for an HTTP/1.1 client that opens its own connections, such as
    /// reqwest. It reloads the CA file, and reports a rejected server certificate as
    /// `rustls::Error::General`. The type is opaque, to keep rustls's version out of this API.
    ///
    /// # Errors
    /// No cipher suite fits the TLS versions.
    pub fn http1_client_config(&self) -> io::Result<impl std::any::Any + use<>> {
        let (mut config, _) = self.client_config("")?;
        config.dangerous().set_certificate_verifier(Arc::new(SharedVerifier(self.clone())));
        config.alpn_protocols = vec![HTTP1.to_vec()];
        Ok(config)
    }

    pub(super) fn rules(&self) -> Arc<Rules> {
        Arc::clone(&self.state().rules)
    }

    /// The state, after reloading changed files if [`REFRESH_INTERVAL`] has passed.
    fn state(&self) -> MutexGuard<'_, State> {
        let Inner { role, settings, state, .. } = &*self.0;
        let mut state = state.lock();
        if state.refreshed_at.elapsed() < REFRESH_INTERVAL {
            return state;
        }
        let (has_changed, errors) = state.files.refresh();
        state.refreshed_at = Instant::now();
        for error in errors {
            tracing::warn!(error = %error, "cannot reload a TLS file; the old one stays in use");
        }
        if has_changed {
            state.files.warn_of_missing_usages(*role, settings);
            state.rules = state.files.rules(settings);
            tracing::info!(endpoint = role.endpoint(), "reloaded TLS files");
        }
        state
    }
}

impl Files {
    fn of(role: TlsRole, settings: &Settings) -> Self {
        let paths = |files: &[(&str, &String)]| -> Option<Vec<(String, String)>> {
            let paths = files.iter().map(|(name, path)| (role.flag(name), (*path).clone()));
            files.iter().all(|(_, path)| !path.is_empty()).then(|| paths.collect())
        };
        let Settings { cert_file, key_file, client_cert_file, client_key_file, .. } = settings;
        let own = paths(&[("cert-file", cert_file), ("key-file", key_file)]);
        let client =
            paths(&[("client-cert-file", client_cert_file), ("client-key-file", client_key_file)]);
        let bundle = paths(&[("trusted-ca-file", &settings.trusted_ca_file)]);
        let list = paths(&[("crl-file", &settings.crl_file)]);
        Self {
            own: own.map(|files| Reloadable::new(files, identity)),
            client: client.map(|files| Reloadable::new(files, identity)),
            roots: bundle.map(|files| Reloadable::new(files, trust_store)),
            revoked: list.map(|files| Reloadable::new(files, revoked)),
        }
    }

    fn client_identity(&self) -> Option<&Arc<Identity>> {
        self.client.as_ref().or(self.own.as_ref())?.value()
    }

    /// Two members communicate if either can connect to the other, so a missing usage has no
    /// visible effect until a second member lacks it, too.
    fn warn_of_missing_usages(&self, role: TlsRole, settings: &Settings) {
        if role != TlsRole::Members {
            return;
        }
        let own = self.own.as_ref();
        let client = self.client.as_ref().or(own).filter(|_| settings.asks_for_certificate());
        for (file, usage) in [(own, Usage::Server), (client, Usage::Client)] {
            if let Some(file) = file
                && let Some(Err(error)) = file.value().map(|it| it.leaf.check_usage(usage))
            {
                tracing::warn!(
                    file = file.path(),
                    %error,
                    "peers will reject this member's certificate, and two such members cannot \
                     reach each other; reissue it with serverAuth and clientAuth"
                );
            }
        }
    }

    /// Reloads changed files. Returns whether any was reloaded, and the errors of invalid files.
    fn refresh(&mut self) -> (bool, Vec<TlsError>) {
        let identities = [&mut self.own, &mut self.client].into_iter().flatten();
        let roots = self.roots.as_mut().map(Reloadable::refresh);
        let results: Vec<_> = identities.map(Reloadable::refresh).chain(roots).collect();
        let mut has_changed = results.iter().any(|result| matches!(result, Ok(true)));
        if let Some(revoked) = &mut self.revoked {
            has_changed |= revoked.refresh().unwrap_or_else(|error| {
                tracing::warn!(
                    error = %error,
                    "all certificates are rejected until the revocation list can be read"
                );
                revoked.clear();
                true
            });
        }
        (has_changed, results.into_iter().filter_map(Result::err).collect())
    }

    fn rules(&self, settings: &Settings) -> Arc<Rules> {
        let trust = match self.roots.as_ref().and_then(Reloadable::value) {
            _ if settings.auto_tls => Trust::Any,
            Some(roots) => Trust::File(Arc::clone(roots)),
            None => Trust::System,
        };
        let revocation = match self.revoked.as_ref().map(Reloadable::value) {
            None => Revocation::None,
            Some(None) => Revocation::Unreadable,
            Some(Some(serials)) => Revocation::Listed(Arc::clone(serials)),
        };
        Arc::new(Rules {
            hints: trust.hints(),
            trust,
            revocation,
            common_names: settings.allowed_cn.clone(),
            host_names: settings.allowed_hostname.clone(),
        })
    }
}
