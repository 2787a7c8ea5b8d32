//! Validation of the URL, TLS and timing settings in a [`Config`], and of the features it needs.

use std::time::Duration;

use revd_member::MemberOptions;
use revd_net::tls::{ProtocolError, SettingsError, TlsRole};

use super::{Config, Discovery, TlsSettings, Url, Urls, is_local, requires_certificates};

/// The flag with the listen URLs for peers.
const PEER_URLS: &str = "listen-peer-urls";

/// The maximum election timeout, as in etcd. A cluster that loses its leader is unavailable for
/// that long.
const ELECTION_TIMEOUT_MS_MAX: u32 = 50_000;

/// Why a configuration is invalid. The messages refer to settings by etcd's flag names.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Invalid {
    /// An interval is zero.
    #[error("--{name} must be >0 (set to {value}ms)")]
    NotPositive {
        /// The setting.
        name: &'static str,
        /// The value of the setting, in milliseconds.
        value: u32,
    },
    /// The election timeout is shorter than five heartbeats.
    #[error(
        "--election-timeout[{election}ms] should be at least as 5 times as \
         --heartbeat-interval[{heartbeat}ms]"
    )]
    ElectionTooShort {
        /// The election timeout in milliseconds.
        election: u32,
        /// The heartbeat interval in milliseconds.
        heartbeat: u32,
    },
    /// The election timeout is longer than 50 s.
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u32),
    /// The interval between batches of writes is longer than 250 ms.
    #[error(
        "--write-batch-interval {0:?} is too long: a write may wait for the whole interval; set at \
         most {max:?}",
        max = MemberOptions::WRITE_BATCH_INTERVAL_MAX
    )]
    BatchIntervalTooLong(Duration),
    /// A listen URL has a host name instead of an IP address.
    #[error("expected IP in URL for binding ({0})")]
    ListenName(Url),
    /// A listen URL requires TLS, but no certificate is configured.
    #[error(
        "--{name} {url} needs a certificate: set {} and {}, or {}",
        side.flag("cert-file"), side.flag("key-file"), side.flag("auto-tls")
    )]
    NoCertificate {
        /// The setting.
        name: &'static str,
        /// The URL.
        url: Url,
        /// Whether the client or the peer settings lack the certificate.
        side: TlsRole,
    },
    /// A TLS setting has no effect, because no listener of its side has TLS.
    #[error(
        "{given} has no effect, because --{urls} has no https URL; change that, or remove {given}"
    )]
    NoTlsListener {
        /// The flag that asks for TLS.
        given: String,
        /// The setting with the URLs.
        urls: &'static str,
    },
    /// The client or the peer TLS settings are inconsistent.
    #[error(transparent)]
    Tls(#[from] SettingsError),
    /// The TLS versions or cipher suites are invalid.
    #[error(transparent)]
    Protocol(#[from] ProtocolError),
    /// The validity of self-signed certificates is zero.
    #[error("--self-signed-cert-validity is invalid, it should be greater than 0")]
    Validity,
    /// The same URL is configured as both a gRPC-only and an HTTP-only listener.
    #[error(
        "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {0}"
    )]
    Shared(Url),
    /// An item of `--cors` is neither `*` nor a web origin.
    #[error("--cors {0:?} must be \"*\" or an origin, such as \"https://pages.example:8443\"")]
    Site(String),
    /// An advertised URL has no host, so clients or peers cannot connect to it.
    #[error("--{name} '{url}' must be \"host:port\"")]
    AdvertisedHost {
        /// The setting.
        name: &'static str,
        /// The URL.
        url: Url,
    },
    /// The auth token settings, or the keys that they name, are invalid.
    #[error("{0}")]
    Tokens(String),
    /// The settings of self-managed membership are invalid, or conflict with others.
    #[error("{0}")]
    SelfManaged(String),
    /// A root password is set for a cluster that copies its users from another one.
    #[error("--follow copies the source cluster's users; remove --root-password-file")]
    RootPasswordWithFollow,
    /// A setting needs a cargo feature that this build lacks.
    #[error(
        "--{name} needs the cargo feature `{feature}` of revd-server, which this build lacks; \
         enable the feature, or remove the setting"
    )]
    MissingFeature {
        /// The setting.
        name: &'static str,
        /// The cargo feature.
        feature: &'static str,
    },
    /// The URL, key file, credentials or another setting of an archive cannot be used.
    #[error("{0}")]
    Archive(String),
    /// Writes are allowed for a console that is off.
    #[error("--console-allow-writes has no effect without a console; set --listen-console-urls")]
    ConsoleWritesWithoutUrls,
    /// Other machines could reach the console without TLS.
    #[error(
        "--listen-console-urls {0} is not a loopback address, so it needs TLS; use an https URL, \
         or listen on 127.0.0.1"
    )]
    ConsoleWithoutTls(Url),
    /// The console would admit local users whom the client port rejects.
    #[error(
        "--listen-console-urls {0} would bypass the client certificates that --trusted-ca-file \
         requires; use an https URL"
    )]
    ConsoleWithoutCertificates(Url),
    /// Other machines could use the console anonymously. Only a start can detect this.
    #[error(
        "--listen-console-urls {0} is not a loopback address, so it needs authentication, which \
         is off; enable it first or with --root-password-file, require client certificates with \
         --trusted-ca-file, or listen on 127.0.0.1"
    )]
    ConsoleWithoutAuth(Url),
}

impl Config {
    /// Checks that this build has the cargo features that the settings need.
    pub(crate) fn check_features(&self) -> Result<(), Invalid> {
        if !self.listen_console_urls.is_empty() && !cfg!(feature = "console") {
            return Err(Invalid::MissingFeature {
                name: "listen-console-urls",
                feature: "console",
            });
        }
        if self.profiling && !cfg!(feature = "pprof") {
            return Err(Invalid::MissingFeature { name: "enable-pprof", feature: "pprof" });
        }
        if matches!(self.discovery, Some(Discovery::Srv(_))) && !cfg!(feature = "srv") {
            return Err(Invalid::MissingFeature { name: "discovery-srv", feature: "srv" });
        }
        Ok(())
    }

    /// Checks the TLS settings, without reading any file.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn check_tls(&self) -> Result<(), Invalid> {
        self.tls.check()?;
        for (role, settings) in
            [(TlsRole::Clients, &self.client_tls), (TlsRole::Members, &self.peer_tls)]
        {
            settings.check(role)?;
            if settings.auto_tls && self.self_signed_cert_validity == 0 {
                return Err(Invalid::Validity);
            }
            let has_role = |name: &str| (name == PEER_URLS) == (role == TlsRole::Members);
            for (name, urls) in self.listen_urls().into_iter().filter(|(name, _)| has_role(name)) {
                let secure = urls.iter().find(|url| url.is_secure());
                if let (Some(url), false) = (secure, settings.has_certificate()) {
                    return Err(Invalid::NoCertificate { name, url: url.clone(), side: role });
                }
            }
            let mut own = self.listen_urls().into_iter().filter(|(name, _)| has_role(name));
            if !own.any(|(_, urls)| urls.iter().any(Url::is_secure))
                && let Some(given) = tls_demand(role, settings)
            {
                let urls = if role == TlsRole::Members { PEER_URLS } else { "listen-client-urls" };
                return Err(Invalid::NoTlsListener { given, urls });
            }
        }
        let mut clients = self.listen_client_urls.iter().chain(&self.listen_client_http_urls);
        let is_mandatory = requires_certificates(&self.client_tls) && clients.all(Url::is_secure);
        match self.listen_console_urls.iter().find(|url| is_mandatory && !url.is_secure()) {
            Some(url) => Err(Invalid::ConsoleWithoutCertificates(url.clone())),
            None => Ok(()),
        }
    }

    /// All lists of listen URLs, each with its flag name.
    pub(crate) const fn listen_urls(&self) -> [(&'static str, &Urls); 5] {
        [
            (PEER_URLS, &self.listen_peer_urls),
            ("listen-client-urls", &self.listen_client_urls),
            ("listen-client-http-urls", &self.listen_client_http_urls),
            ("listen-metrics-urls", &self.listen_metrics_urls),
            ("listen-console-urls", &self.listen_console_urls),
        ]
    }

    /// Checks the listen URLs and the advertised URLs.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn check_urls(&self) -> Result<(), Invalid> {
        for (_, urls) in self.listen_urls() {
            for url in urls {
                if url.socket().is_none() && url.listen_address().is_none() {
                    return Err(Invalid::ListenName(url.clone()));
                }
            }
        }
        if self.console_allow_writes && self.listen_console_urls.is_empty() {
            return Err(Invalid::ConsoleWritesWithoutUrls);
        }
        let is_open = |url: &&Url| !is_local(url) && !url.is_secure();
        if let Some(url) = self.listen_console_urls.iter().find(is_open) {
            return Err(Invalid::ConsoleWithoutTls(url.clone()));
        }
        let is_shared =
            |url: &&Url| self.listen_client_urls.iter().any(|other| other.shares_place(url));
        if let Some(url) = self.listen_client_http_urls.iter().find(is_shared) {
            return Err(Invalid::Shared(url.clone()));
        }
        let peer = self.initial_advertise_peer_urls.iter();
        let client = self.advertise_client_urls.iter();
        let peer = peer.map(|url| ("initial-advertise-peer-urls", url));
        for (name, url) in peer.chain(client.map(|url| ("advertise-client-urls", url))) {
            if url.socket().is_none() && url.host().is_empty() {
                return Err(Invalid::AdvertisedHost { name, url: url.clone() });
            }
        }
        Ok(())
    }

    /// Checks the heartbeat interval, the election timeout and the write batch interval.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn check_timing(&self) -> Result<(), Invalid> {
        let [heartbeat, election] = [self.member.heartbeat_interval, self.member.election_timeout]
            .map(|time| u32::try_from(time.as_millis()).unwrap_or(u32::MAX));
        for (name, value) in [("heartbeat-interval", heartbeat), ("election-timeout", election)] {
            if value == 0 {
                return Err(Invalid::NotPositive { name, value });
            }
        }
        if heartbeat.saturating_mul(5) > election {
            return Err(Invalid::ElectionTooShort { election, heartbeat });
        }
        if election > ELECTION_TIMEOUT_MS_MAX {
            return Err(Invalid::ElectionTooLong(election));
        }
        if self.member.write_batch_interval > MemberOptions::WRITE_BATCH_INTERVAL_MAX {
            return Err(Invalid::BatchIntervalTooLong(self.member.write_batch_interval));
        }
        Ok(())
    }
}

/// The flag of a setting that asks for TLS at a listener. A member without TLS needs its peer
/// certificate and CA to dial those that have it.
fn tls_demand(role: TlsRole, settings: &TlsSettings) -> Option<String> {
    let demand = settings.certificate_demand(role);
    if role == TlsRole::Members {
        return demand.filter(|flag| *flag != role.flag("trusted-ca-file"));
    }
    let own = if settings.cert_file.is_empty() { "auto-tls" } else { "cert-file" };
    demand.or_else(|| settings.has_certificate().then(|| role.flag(own)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn validation_error(change: impl FnOnce(&mut Config)) -> String {
        let mut config = Config::default();
        assert_eq!(config.validate(), Ok(()));
        change(&mut config);
        config.validate().expect_err("it is invalid").to_string()
    }

    #[test]
    fn the_write_batch_interval_has_a_limit() {
        let mut config = Config::default();
        config.member.write_batch_interval = Duration::from_millis(250);
        assert_eq!(config.validate(), Ok(()));
        let why =
            validation_error(|it| it.member.write_batch_interval = Duration::from_millis(251));
        assert!(why.starts_with("--write-batch-interval 251ms") && why.ends_with("250ms"), "{why}");
    }

    #[test]
    fn every_list_of_listen_urls_is_checked() {
        let urls = |text: &str| Urls::parse(text).unwrap();
        let why =
            validation_error(|config| config.listen_client_http_urls = urls("http://a.example:1"));
        assert!(why.starts_with("expected IP in URL"), "{why}");
        // The same address as the default client URL, `http://localhost:2379`.
        let why = validation_error(|config| {
            config.listen_client_http_urls = urls("http://127.0.0.1:2379")
        });
        assert!(why.ends_with("on the same url http://127.0.0.1:2379"), "{why}");
        let mut config = Config { listen_client_urls: urls("unix://a"), ..Config::default() };
        config.listen_client_http_urls = urls("unix://b");
        assert_eq!(config.validate(), Ok(()));
    }

    #[test]
    fn a_url_with_tls_needs_a_certificate() {
        let urls = |text: &str| Urls::parse(text).unwrap();
        let why =
            validation_error(|config| config.listen_metrics_urls = urls("unixs://127.0.0.1:8002"));
        let expected = "--listen-metrics-urls unixs://127.0.0.1:8002 needs a certificate: set \
                        --cert-file and --key-file, or --auto-tls";
        assert_eq!(why, expected);
        let why = validation_error(|config| {
            config.client_tls.auto_tls = true;
            config.listen_client_urls = urls("https://127.0.0.1:2");
            config.listen_peer_urls = urls("https://127.0.0.1:1");
        });
        assert!(why.ends_with("or --peer-auto-tls"), "{why}");
        let why = validation_error(|config| {
            config.peer_tls.auto_tls = true;
            config.self_signed_cert_validity = 0;
        });
        assert!(why.contains("greater than 0"), "{why}");
    }

    #[test]
    fn a_setting_is_rejected_exactly_if_its_feature_is_disabled() {
        let srv =
            crate::config::Srv { domain: "a".into(), suffix: String::new(), name_server: None };
        let with_srv = Config { discovery: Some(Discovery::Srv(srv)), ..Config::default() };
        let with_pprof = Config { profiling: true, ..Config::default() };
        let listen_console_urls = Urls::parse("http://127.0.0.1:1").unwrap();
        let with_console = Config { listen_console_urls, ..Config::default() };
        for (config, feature, is_enabled) in [
            (with_console, "feature `console`", cfg!(feature = "console")),
            (with_srv, "feature `srv`", cfg!(feature = "srv")),
            (with_pprof, "feature `pprof`", cfg!(feature = "pprof")),
        ] {
            match config.validate() {
                Ok(()) => assert!(is_enabled, "{feature}"),
                Err(error) => assert!(!is_enabled && error.to_string().contains(feature)),
            }
        }
    }

    #[test]
    fn an_invalid_cors_origin_is_reported() {
        let why =
            validation_error(|config| config.cors = vec!["*".to_owned(), "a.example".to_owned()]);
        assert!(why.starts_with("--cors \"a.example\" must be"), "{why}");
    }
}
