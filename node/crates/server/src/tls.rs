//! A server's TLS contexts for clients, peers and the source of a live migration, with self-signed
//! certificates and expiry warnings.
//!
//! Certificate reload and the verification for mutual TLS are implemented in [`revd_net::tls`].

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use revd_member::metric::{Family, Value};
use revd_net::tls::{End, TlsContext, TlsError, TlsRole, self_signed};

use crate::bootstrap::DataDir;
use crate::config::{Config, Discovery, TlsSettings, Url, Urls};

/// Expiry warnings are repeated once a day.
const SECONDS_PER_DAY: i64 = 24 * 60 * 60;
const WARNING_INTERVAL: Duration = Duration::from_secs(SECONDS_PER_DAY.unsigned_abs());

/// A certificate with fewer days left causes a warning.
const EXPIRY_WARNING_DAYS: i64 = 30;

/// The TLS contexts of a server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct ServerTls {
    pub(crate) clients: TlsContext,
    pub(crate) members: TlsContext,
    /// For connections to the source cluster of a live migration.
    pub(crate) source: Option<TlsContext>,
}

impl ServerTls {
    /// Loads the configured TLS files, and generates self-signed certificates if `auto_tls` is set.
    ///
    /// # Errors
    /// [`TlsError`]: a file cannot be used.
    pub(super) fn open(config: &Config, directory: &DataDir) -> Result<Self, TlsError> {
        let left_out = config.tls.left_out();
        if !left_out.is_empty() {
            tracing::warn!(
                suites = left_out.join(","),
                "ignoring cipher suites that are weak or belong to TLS 1.3"
            );
        }
        let context = |role, settings: TlsSettings, name, urls: [&Urls; 4]| {
            for url in urls.into_iter().flatten().filter(|url| !url.is_secure()) {
                warn_of_plaintext(url, &settings);
            }
            let dir = directory.path().join("fixtures").join(name);
            let hosts = urls.into_iter().flatten().filter(|url| url.is_secure()).map(host);
            let mut hosts: Vec<String> = hosts.collect();
            hosts.sort();
            hosts.dedup();
            let years = config.self_signed_cert_validity;
            let settings = self_signed::complete(settings, role, &dir, hosts, years)?;
            warn_if_accessible(&dir);
            TlsContext::open(role, settings, &config.tls)
        };
        let (none, clients, members) = (
            &Urls::default(),
            [
                &config.listen_client_urls,
                &config.listen_client_http_urls,
                &config.listen_metrics_urls,
                &config.listen_console_urls,
            ],
            &config.listen_peer_urls,
        );
        let mut peer_tls = config.peer_tls.clone();
        if let (Some(Discovery::Srv(srv)), "") = (&config.discovery, &*peer_tls.trusted_ca_file) {
            // As in etcd, peer certificates must be valid for the discovery domain, whose owner
            // also controls the SRV records.
            srv.domain.trim_end_matches('.').clone_into(&mut peer_tls.server_name);
        }
        warn_if_accessible(directory.path());
        let source = config
            .follow
            .as_ref()
            .map(|source| TlsContext::open(TlsRole::Source, (*source.tls).clone(), &config.tls));
        Ok(Self {
            source: source.transpose()?,
            clients: context(TlsRole::Clients, config.client_tls.clone(), "client", clients)?,
            members: context(TlsRole::Members, peer_tls, "peer", [members, none, none, none])?,
        })
    }

    /// The days until each certificate expires, by file.
    fn days_left(&self) -> Vec<(String, i64)> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        let expiries_of = |context: &TlsContext| context.ends().into_iter().chain(context.ca_end());
        let mut ends: Vec<End> =
            expiries_of(&self.clients).chain(expiries_of(&self.members)).collect();
        ends.sort_by(|one, other| one.file.cmp(&other.file));
        // Clients and peers may use the same certificate.
        ends.dedup_by(|one, other| one.file == other.file);
        ends.into_iter().map(|end| (end.file, (end.at - now).div_euclid(SECONDS_PER_DAY))).collect()
    }

    /// The metric `revd_certificate_days_left`.
    pub(crate) fn family(&self) -> Family {
        let row = |(file, days): (String, i64)| {
            let file = file.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            (format!("file=\"{file}\""), Value::Gauge(days))
        };
        Family {
            name: "revd_certificate_days_left",
            help: "Days until a certificate or CA of this server expires.",
            rows: self.days_left().into_iter().map(row).collect(),
        }
    }

    /// Warns once a day of certificates that have expired or expire soon. Never returns.
    pub(super) async fn warn_of_expiry(self) {
        loop {
            for (file, days) in self.days_left() {
                if days < 0 {
                    tracing::warn!(
                        file,
                        "days-left" = days,
                        "a certificate has expired; replace the file (no restart is needed)"
                    );
                } else if days < EXPIRY_WARNING_DAYS {
                    tracing::warn!(
                        file,
                        "days-left" = days,
                        "a certificate expires soon; replace the file (no restart is needed)"
                    );
                }
            }
            tokio::time::sleep(WARNING_INTERVAL).await;
        }
    }
}

/// Warns if a directory is accessible to other users.
fn warn_if_accessible(directory: &Path) {
    // The directory may not exist, or only on a simulated disk.
    let Ok(metadata) = std::fs::metadata(directory) else { return };
    let mode = metadata.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        tracing::warn!(
            path = %directory.display(),
            permission = format!("{mode:o}"),
            "a directory with secrets is accessible to other users; set its mode to 700"
        );
    }
}

/// Warns, with etcd's messages, if TLS settings are ignored for a plaintext URL.
fn warn_of_plaintext(url: &Url, settings: &TlsSettings) {
    let url = url.as_str();
    if settings.has_certificate() {
        tracing::warn!(
            url,
            "scheme is http or unix while key and cert files are present; ignoring key and cert \
             files"
        );
    }
    if settings.client_cert_auth {
        tracing::warn!(
            url,
            "scheme is http or unix while --client-cert-auth is enabled; ignoring client cert \
             auth for this URL"
        );
    } else if !settings.has_certificate() && !settings.trusted_ca_file.is_empty() {
        tracing::warn!(url, "ignoring the trusted CA file for this URL, which has no TLS");
    }
}

/// The host name that a self-signed certificate needs for a URL.
fn host(url: &Url) -> String {
    if url.socket().is_some() { "localhost".to_owned() } else { url.host().to_owned() }
}
