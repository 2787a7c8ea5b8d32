//! One side of a server: its files, and what acceptors and the dialler use of them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustls::client::Resumption;
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig};

use super::accept::Acceptor;
use super::certificate::Certificate;
use super::dial::Dialler;
use super::judge::{Judge, Revocation, Trust};
use super::kept::Kept;
use super::protocol::{Offer, Protocol};
use super::read::{Serials, pair, revoked, roots};
use super::settings::{Settings, Towards};
use super::trust::TrustStore;

/// How often files are looked at, at most.
const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// Why a side cannot be made of its options.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("cannot use {files}: {why}")]
pub struct TlsError {
    /// The options with their files.
    files: String,
    why: String,
}

impl TlsError {
    /// The error about files, each with its flag.
    pub(super) fn about(named: &[(String, String)], why: impl ToString) -> Self {
        let files = named.iter().map(|(flag, path)| format!("{flag} {path}"));
        Self { files: files.collect::<Vec<_>>().join(", "), why: why.to_string() }
    }
}

/// When a certificate of the server's own ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct End {
    /// The file with the certificate.
    pub file: String,
    /// The last second in which it is valid, since 1970.
    pub at: i64,
}

/// One side of a server. Cheap to clone.
#[derive(Clone)]
pub struct Side(Arc<Inner>);

struct Inner {
    towards: Towards,
    settings: Settings,
    offer: Offer,
    state: Mutex<State>,
}

struct State {
    files: Files,
    looked_at: Instant,
    current: Current,
}

/// The files of a side, as far as there are any.
struct Files {
    /// What the ports show.
    own: Option<Kept<Arc<CertifiedKey>>>,
    /// What is shown to whom this side dials, if not the same.
    dialling: Option<Kept<Arc<CertifiedKey>>>,
    roots: Option<Kept<Arc<TrustStore>>>,
    revoked: Option<Kept<Arc<Serials>>>,
}

/// What connections use that begin now.
#[derive(Clone)]
pub(super) struct Current {
    /// None without a certificate.
    pub(super) accepting: Option<Arc<ServerConfig>>,
    pub(super) dialling: Arc<ClientConfig>,
}

impl Side {
    /// Reads the files that the options name.
    ///
    /// # Errors
    /// [`TlsError`]: a file cannot be used.
    ///
    /// # Panics
    /// The protocol is one that [`Protocol::check`] refuses.
    pub fn open(
        towards: Towards,
        settings: Settings,
        protocol: &Protocol,
    ) -> Result<Self, TlsError> {
        let offer = protocol.offer().expect("the protocol was checked");
        if settings.auto_tls && towards != Towards::Clients {
            tracing::warn!(
                endpoint = towards.endpoint(),
                "nobody's certificate is checked: connections are encrypted, but with whomever"
            );
        }
        let mut files = Files::of(towards, &settings);
        let (_, unusable) = files.look();
        if let Some(error) = unusable.into_iter().next() {
            return Err(error);
        }
        let current = files.current(towards, &settings, &offer);
        let current = current.map_err(|why| TlsError::about(&[], why))?;
        let state = Mutex::new(State { files, looked_at: Instant::now(), current });
        Ok(Self(Arc::new(Inner { towards, settings, offer, state })))
    }

    /// Accepts connections at a port: with TLS, and also without if `also_plain`.
    #[must_use]
    pub fn acceptor(&self, also_plain: bool) -> Acceptor {
        let Inner { towards, settings, .. } = &*self.0;
        let checks_address = *towards == Towards::Members && !settings.skip_client_san_verification;
        Acceptor::new(self.clone(), also_plain, checks_address)
    }

    /// Dials others, with TLS where their URLs ask for it.
    #[must_use]
    pub fn dialler(&self) -> Dialler {
        Dialler::new(self.clone())
    }

    /// When the certificates end that the server shows.
    #[must_use]
    pub fn ends(&self) -> Vec<End> {
        self.current();
        let Files { own, dialling, .. } = &self.0.state.lock().files;
        let end = |kept: &Kept<Arc<CertifiedKey>>| {
            let leaf = kept.value()?.cert.first()?;
            Some(End { file: kept.path().to_owned(), at: Certificate::read(leaf)?.valid.1 })
        };
        own.iter().chain(dialling).filter_map(end).collect()
    }

    /// When the first CA in the CA file expires; `None` without such a file.
    #[must_use]
    pub fn ca_end(&self) -> Option<End> {
        self.current();
        let state = self.0.state.lock();
        let file = state.files.roots.as_ref()?;
        Some(End { file: file.path().to_owned(), at: file.value()?.first_expiry()? })
    }

    /// The common name in the certificate that is shown to whom this side dials. Servers may take
    /// the caller for the user of this name.
    #[must_use]
    pub fn common_name(&self) -> Option<String> {
        let Files { own, dialling, .. } = &self.0.state.lock().files;
        let shown = dialling.as_ref().and_then(Kept::value).or(own.as_ref().and_then(Kept::value));
        let leaf = Certificate::read(shown?.cert.first()?)?;
        leaf.common_name.filter(|name| !name.is_empty())
    }

    /// Whether both sides require client certificates and accept those of one CA. CAs are compared
    /// by their public keys. Two sides without a CA file share the system's CAs.
    #[must_use]
    pub fn shares_ca_with(&self, other: &Self) -> bool {
        let store = |side: &Self| side.0.state.lock().files.roots.as_ref()?.value().cloned();
        let are_required = [self, other].iter().all(|side| side.0.settings.asks_for_certificate());
        are_required
            && match (store(self), store(other)) {
                (Some(one), Some(other)) => one.shares_key_with(&other),
                (one, other) => one.is_none() && other.is_none(),
            }
    }

    /// The name that others' certificates must have, if it is not that of their URLs.
    pub(super) fn server_name(&self) -> &str {
        &self.0.settings.server_name
    }

    /// Whether there is a certificate of this side's own, or of an authority.
    pub(super) fn has_options(&self) -> bool {
        let settings = &self.0.settings;
        settings.has_certificate() || !settings.trusted_ca_file.is_empty()
    }

    pub(super) fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    pub(super) fn towards(&self) -> Towards {
        self.0.towards
    }

    /// What a connection uses that begins now. Looks at the files, if that was not done just now.
    pub(super) fn current(&self) -> Current {
        let Inner { towards, settings, offer, state } = &*self.0;
        let mut state = state.lock();
        if state.looked_at.elapsed() < LOOK_AGAIN {
            return state.current.clone();
        }
        state.looked_at = Instant::now();
        let (has_changed, unusable) = state.files.look();
        for error in unusable {
            tracing::warn!(
                error = %error,
                "a file for TLS has changed and cannot be used; the old one stays in use"
            );
        }
        if has_changed {
            match state.files.current(*towards, settings, offer) {
                Ok(current) => {
                    state.current = current;
                    let endpoint = towards.endpoint();
                    tracing::info!(endpoint, "files for TLS have changed and were read again");
                }
                Err(why) => tracing::warn!(error = why, "the changed files for TLS are of no use"),
            }
        }
        state.current.clone()
    }
}

impl Files {
    fn of(towards: Towards, settings: &Settings) -> Self {
        let named = |files: &[(&str, &String)]| -> Option<Vec<(String, String)>> {
            let named = files.iter().map(|(name, path)| (towards.flag(name), (*path).clone()));
            files.iter().all(|(_, path)| !path.is_empty()).then(|| named.collect())
        };
        let Settings { cert_file, key_file, client_cert_file, client_key_file, .. } = settings;
        let own = named(&[("cert-file", cert_file), ("key-file", key_file)]);
        let dialling =
            named(&[("client-cert-file", client_cert_file), ("client-key-file", client_key_file)]);
        let bundle = named(&[("trusted-ca-file", &settings.trusted_ca_file)]);
        let list = named(&[("crl-file", &settings.crl_file)]);
        Self {
            own: own.map(|files| Kept::new(files, pair)),
            dialling: dialling.map(|files| Kept::new(files, pair)),
            roots: bundle.map(|files| Kept::new(files, roots)),
            revoked: list.map(|files| Kept::new(files, revoked)),
        }
    }

    /// Reads what has changed. Returns whether there is anything new, and which files cannot be
    /// used.
    fn look(&mut self) -> (bool, Vec<TlsError>) {
        let pairs = [&mut self.own, &mut self.dialling].into_iter().flatten().map(Kept::look);
        let looked: Vec<_> = pairs.chain(self.roots.as_mut().map(Kept::look)).collect();
        let mut has_changed = looked.iter().any(|looked| matches!(looked, Ok(true)));
        if let Some(revoked) = &mut self.revoked {
            has_changed |= revoked.look().unwrap_or_else(|error| {
                tracing::warn!(
                    error = %error,
                    "without the list of revoked certificates, whoever shows one is refused"
                );
                revoked.forget();
                true
            });
        }
        (has_changed, looked.into_iter().filter_map(Result::err).collect())
    }

    fn judge(&self, settings: &Settings, offer: &Offer) -> Judge {
        let trust = match self.roots.as_ref().and_then(Kept::value) {
            _ if settings.auto_tls => Trust::Anybody,
            Some(roots) => Trust::Bundle(Arc::clone(roots)),
            None => Trust::System,
        };
        let revocation = match self.revoked.as_ref().map(Kept::value) {
            None => Revocation::Unlisted,
            Some(None) => Revocation::Unreadable,
            Some(Some(serials)) => Revocation::Listed(Arc::clone(serials)),
        };
        Judge {
            trust,
            revocation,
            common_names: settings.allowed_cn.clone(),
            host_names: settings.allowed_hostname.clone(),
            algorithms: offer.provider.signature_verification_algorithms,
        }
    }

    fn current(
        &self,
        towards: Towards,
        settings: &Settings,
        offer: &Offer,
    ) -> Result<Current, String> {
        let judge = Arc::new(self.judge(settings, offer));
        let own = self.own.as_ref().and_then(Kept::value);
        let shown = self.dialling.as_ref().and_then(Kept::value).or(own);
        let accepting = own.map(|pair| accepting(towards, settings, offer, pair, &judge));
        let accepting = accepting.transpose().map_err(|error| error.to_string())?;
        let dialling = dialling(towards, offer, shown, judge).map_err(|error| error.to_string())?;
        Ok(Current { accepting: accepting.map(Arc::new), dialling: Arc::new(dialling) })
    }
}

/// The library's form of what a port does.
fn accepting(
    towards: Towards,
    settings: &Settings,
    offer: &Offer,
    pair: &Arc<CertifiedKey>,
    judge: &Arc<Judge>,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(&offer.provider));
    let builder = builder.with_protocol_versions(&offer.versions)?;
    let builder = if settings.asks_for_certificate() {
        builder.with_client_cert_verifier(Arc::<Judge>::clone(judge))
    } else {
        builder.with_no_client_auth()
    };
    let pair = SingleCertAndKey::from(Arc::clone(pair));
    let mut config = builder.with_cert_resolver(Arc::new(pair));
    config.session_storage = Arc::new(NoServerSessionStorage {});
    config.send_tls13_tickets = 0;
    config.alpn_protocols = match towards {
        Towards::Clients => vec![HTTP2.to_vec(), HTTP1.to_vec()],
        Towards::Members | Towards::Registry | Towards::Servers | Towards::Source => {
            vec![HTTP1.to_vec()]
        }
    };
    Ok(config)
}

/// The library's form of what a dialler does.
fn dialling(
    towards: Towards,
    offer: &Offer,
    shown: Option<&Arc<CertifiedKey>>,
    judge: Arc<Judge>,
) -> Result<ClientConfig, rustls::Error> {
    let builder = ClientConfig::builder_with_provider(Arc::clone(&offer.provider));
    let builder = builder.with_protocol_versions(&offer.versions)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(judge);
    let mut config = match shown {
        Some(pair) => {
            let pair = SingleCertAndKey::from(Arc::clone(pair));
            builder.with_client_cert_resolver(Arc::new(pair))
        }
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    config.alpn_protocols = match towards {
        Towards::Registry | Towards::Servers | Towards::Source => vec![HTTP2.to_vec()],
        Towards::Clients | Towards::Members => vec![HTTP1.to_vec()],
    };
    Ok(config)
}

/// The names of protocols in the list from which client and server choose.
const HTTP2: &[u8] = b"h2";
const HTTP1: &[u8] = b"http/1.1";
