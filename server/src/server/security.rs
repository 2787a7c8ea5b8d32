//! What a server needs for TLS: its side towards clients, and its side towards other members.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use revd_member::metric::{Family, Value};
use revd_member::tls::{End, Side, TlsError, Towards, self_made};

use crate::bootstrap::DataDir;
use crate::config::{Config, Discovery, TlsSettings, Url, Urls};

/// A day in seconds, as a number and as the time between two warnings.
const DAY: i64 = 24 * 60 * 60;
const WARN_AGAIN: Duration = Duration::from_secs(DAY.unsigned_abs());

/// With fewer days left, a certificate is warned about.
const FEW_DAYS: i64 = 30;

/// Both sides of a server. Cheap to clone.
#[derive(Clone)]
pub(crate) struct Security {
    pub(crate) clients: Side,
    pub(crate) members: Side,
    /// Towards the cluster that is followed.
    pub(crate) source: Option<Side>,
}

impl Security {
    /// Reads the files that the settings name, and makes those that the server is to make itself.
    ///
    /// # Errors
    /// [`TlsError`]: a file cannot be used.
    pub(super) fn open(config: &Config, directory: &DataDir) -> Result<Self, TlsError> {
        let left_out = config.tls.left_out();
        if !left_out.is_empty() {
            tracing::warn!(
                suites = left_out.join(","),
                "some cipher suites cannot be chosen: they are weak, or belong to TLS 1.3"
            );
        }
        let side = |towards, settings: TlsSettings, name, urls: [&Urls; 3]| {
            for url in urls.into_iter().flatten().filter(|url| !url.is_secure()) {
                warn_of_plain(url, &settings);
            }
            let dir = directory.path().join("fixtures").join(name);
            let hosts = urls.into_iter().flatten().filter(|url| url.is_secure()).map(host);
            let mut hosts: Vec<String> = hosts.collect();
            hosts.sort();
            hosts.dedup();
            let years = config.self_signed_cert_validity;
            let settings = self_made::complete(settings, towards, &dir, hosts, years)?;
            warn_if_open(&dir);
            Side::open(towards, settings, &config.tls)
        };
        let (none, clients, members) = (
            &Urls::default(),
            [
                &config.listen_client_urls,
                &config.listen_client_http_urls,
                &config.listen_metrics_urls,
            ],
            &config.listen_peer_urls,
        );
        let mut peer_tls = config.peer_tls.clone();
        if let (Some(Discovery::Srv(srv)), "") = (&config.discovery, &*peer_tls.trusted_ca_file) {
            // As in etcd: whoever has the domain names the members, and can certify them, too.
            srv.domain.trim_end_matches('.').clone_into(&mut peer_tls.server_name);
        }
        warn_if_open(directory.path());
        let source = config
            .follow
            .as_ref()
            .map(|source| Side::open(Towards::Source, (*source.tls).clone(), &config.tls));
        Ok(Self {
            source: source.transpose()?,
            clients: side(Towards::Clients, config.client_tls.clone(), "client", clients)?,
            members: side(Towards::Members, peer_tls, "peer", [members, none, none])?,
        })
    }

    /// The days that are left of each certificate.
    fn days_left(&self) -> Vec<(String, i64)> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let now = i64::try_from(now).unwrap_or(i64::MAX);
        let of_side = |side: &Side| side.ends().into_iter().chain(side.ca_end());
        let mut ends: Vec<End> = of_side(&self.clients).chain(of_side(&self.members)).collect();
        ends.sort_by(|one, other| one.file.cmp(&other.file));
        // Both sides may have the same certificate.
        ends.dedup_by(|one, other| one.file == other.file);
        ends.into_iter().map(|end| (end.file, (end.at - now).div_euclid(DAY))).collect()
    }

    /// The days for `/metrics`.
    pub(crate) fn family(&self) -> Family {
        let row = |(file, days): (String, i64)| {
            let file = file.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
            (format!("file=\"{file}\""), Value::Gauge(days))
        };
        Family {
            name: "revd_certificate_days_left",
            help: "Days until a certificate of this server ends.",
            rows: self.days_left().into_iter().map(row).collect(),
        }
    }

    /// Warns of certificates that end soon, once a day, for as long as this is awaited.
    pub(super) async fn warn(self) {
        loop {
            for (file, days) in self.days_left() {
                if days < 0 {
                    tracing::warn!(
                        file,
                        "days-left" = days,
                        "a certificate has expired; replace the file, which needs no restart"
                    );
                } else if days < FEW_DAYS {
                    tracing::warn!(
                        file,
                        "days-left" = days,
                        "a certificate ends soon; a new file in its place is used at once"
                    );
                }
            }
            tokio::time::sleep(WARN_AGAIN).await;
        }
    }
}

/// Warns if other users of the machine can look into a directory.
fn warn_if_open(directory: &Path) {
    // One that does not exist, or that the program's own disk has, is nobody else's.
    let Ok(about) = std::fs::metadata(directory) else { return };
    let mode = about.permissions().mode() & 0o777;
    if mode & 0o077 != 0 {
        tracing::warn!(
            path = %directory.display(),
            permission = format!("{mode:o}"),
            "other users of this machine may look into a directory with secrets; 700 keeps them out"
        );
    }
}

/// Warns if options for TLS do not hold for a URL, in etcd's words.
fn warn_of_plain(url: &Url, settings: &TlsSettings) {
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

/// The host for which a certificate of a URL is made.
fn host(url: &Url) -> String {
    if url.socket().is_some() { "localhost".to_owned() } else { url.host().to_owned() }
}
