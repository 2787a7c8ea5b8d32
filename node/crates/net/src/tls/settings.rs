//! The TLS settings of one [`TlsContext`](super::TlsContext), and the flags that they come from.

/// The remote party of a [`TlsContext`](super::TlsContext). It selects the flag names in errors,
/// the ALPN protocols, and whether client addresses are checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsRole {
    /// Clients and monitoring.
    Clients,
    /// Peers: the other members of the cluster.
    Members,
    /// The discovery service, with which the members of a new cluster register. Outgoing only.
    Registry,
    /// The servers behind a proxy. Outgoing only.
    Servers,
    /// The source cluster of a live migration. Outgoing only.
    Source,
}

impl TlsRole {
    /// The name of this role in log lines.
    pub(super) const fn endpoint(self) -> &'static str {
        match self {
            Self::Clients => "client",
            Self::Members => "peer",
            Self::Registry => "discovery",
            Self::Servers => "server",
            Self::Source => "source",
        }
    }

    /// This role's flag for a setting: `cert-file` becomes `--peer-cert-file` for peers.
    #[must_use]
    pub fn flag(self, name: &str) -> String {
        match (self, name) {
            (Self::Clients, "crl-file" | "cert-allowed-cn" | "cert-allowed-hostname") => {
                format!("--client-{name}")
            }
            (Self::Clients, _) => format!("--{name}"),
            (Self::Members, _) => format!("--peer-{name}"),
            (Self::Registry, "trusted-ca-file") => "--discovery-cacert".to_owned(),
            (Self::Source, "trusted-ca-file") => "--follow-cacert".to_owned(),
            (Self::Source, _) => format!("--follow-{}", name.trim_end_matches("-file")),
            (Self::Servers, "trusted-ca-file") => "--cacert".to_owned(),
            (Self::Servers, _) => format!("--{}", name.trim_end_matches("-file")),
            (Self::Registry, _) => format!("--discovery-{}", name.trim_end_matches("-file")),
        }
    }
}

/// The TLS settings of one context. Files are given by path, and an empty path means none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Settings {
    /// The certificate that listeners present, followed by its intermediates, in PEM format.
    pub cert_file: String,
    /// The private key for `cert_file`.
    pub key_file: String,
    /// The client certificate for outgoing connections; `cert_file` if empty.
    pub client_cert_file: String,
    /// The private key for `client_cert_file`.
    pub client_key_file: String,
    /// Whether clients must present a certificate (mutual TLS).
    pub client_cert_auth: bool,
    /// The CA bundle for verifying remote certificates; the system's CAs if empty. Setting it makes
    /// client certificates mandatory.
    pub trusted_ca_file: String,
    /// A certificate revocation list, in PEM or DER format.
    pub crl_file: String,
    /// The common names allowed in remote certificates; any if empty.
    pub allowed_cn: Vec<String>,
    /// A remote certificate must be valid for one of these host names, unless the list is empty.
    pub allowed_hostname: Vec<String>,
    /// Whether to use a self-signed certificate. Server certificates are then not verified.
    pub auto_tls: bool,
    /// The name to verify server certificates against; the dialled host if empty.
    pub server_name: String,
    /// Whether to accept a peer's client certificate that does not match its IP address.
    pub skip_client_san_verification: bool,
}

/// An invalid combination of TLS settings.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SettingsError {
    /// A certificate is given without its key, or the reverse.
    #[error("{given} is set, but {missing} is not: set both, or none")]
    Half {
        /// The flag of the file that is given.
        given: String,
        /// The flag of the missing file.
        missing: String,
    },
    /// Certificates are required or restricted, but any public CA could issue one.
    #[error(
        "{given} needs {ca}, which names the CAs whose certificates are accepted. To accept all \
         that this system trusts, name its bundle, such as /etc/ssl/certs/ca-certificates.crt"
    )]
    NoCa {
        /// The flag that asks for it.
        given: String,
        /// The flag of the CA file.
        ca: String,
    },
    /// Peers would present self-signed certificates, which no CA has issued.
    #[error(
        "--peer-auto-tls accepts every peer, so it cannot be combined with {0}. Set \
         --peer-cert-file and --peer-key-file instead, or remove {0}"
    )]
    SelfSignedPeers(String),
    /// Both allowed common names and allowed host names are set.
    #[error("{cn} and {hostname} cannot both be set: choose one of them")]
    TwoNames {
        /// The flag for common names.
        cn: String,
        /// The flag for host names.
        hostname: String,
    },
}

impl Settings {
    /// Whether a server certificate is configured, or will be generated.
    #[must_use]
    pub const fn has_certificate(&self) -> bool {
        self.auto_tls || !self.cert_file.is_empty()
    }

    /// Whether clients must present a certificate (mutual TLS).
    #[must_use]
    pub(crate) const fn asks_for_certificate(&self) -> bool {
        !self.auto_tls && (self.client_cert_auth || !self.trusted_ca_file.is_empty())
    }

    /// The flag of a setting that asks for client certificates, if there is one.
    #[must_use]
    pub fn certificate_demand(&self, role: TlsRole) -> Option<String> {
        let settings = [
            ("client-cert-auth", self.client_cert_auth),
            ("cert-allowed-cn", !self.allowed_cn.is_empty()),
            ("cert-allowed-hostname", !self.allowed_hostname.is_empty()),
            ("crl-file", !self.crl_file.is_empty()),
            ("trusted-ca-file", !self.trusted_ca_file.is_empty()),
        ];
        settings.into_iter().find(|(_, is_set)| *is_set).map(|(name, _)| role.flag(name))
    }

    /// Validates the combination of settings, without reading the files.
    ///
    /// # Errors
    /// [`SettingsError`].
    pub fn check(&self, role: TlsRole) -> Result<(), SettingsError> {
        for (certificate, key, prefix) in [
            (&self.cert_file, &self.key_file, ""),
            (&self.client_cert_file, &self.client_key_file, "client-"),
        ] {
            let flag = |name: &str| role.flag(&format!("{prefix}{name}"));
            let (given, missing) = match (certificate.is_empty(), key.is_empty()) {
                (false, true) => (flag("cert-file"), flag("key-file")),
                (true, false) => (flag("key-file"), flag("cert-file")),
                _ => continue,
            };
            return Err(SettingsError::Half { given, missing });
        }
        if !self.allowed_cn.is_empty() && !self.allowed_hostname.is_empty() {
            let (cn, hostname) = (role.flag("cert-allowed-cn"), role.flag("cert-allowed-hostname"));
            return Err(SettingsError::TwoNames { cn, hostname });
        }
        let listens = matches!(role, TlsRole::Clients | TlsRole::Members);
        match self.certificate_demand(role).filter(|_| listens) {
            Some(given)
                if role == TlsRole::Members && self.auto_tls && self.cert_file.is_empty() =>
            {
                Err(SettingsError::SelfSignedPeers(given))
            }
            Some(given) if self.trusted_ca_file.is_empty() => {
                Err(SettingsError::NoCa { given, ca: role.flag("trusted-ca-file") })
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection(role: TlsRole, settings: Settings) -> String {
        settings.check(role).expect_err("the settings are invalid").to_string()
    }

    #[test]
    fn an_incomplete_key_pair_is_rejected_with_its_flag_names() {
        let cert_file = "a.pem".to_owned();
        let half = Settings { cert_file: cert_file.clone(), ..Settings::default() };
        let why = rejection(TlsRole::Clients, half.clone());
        assert_eq!(why, "--cert-file is set, but --key-file is not: set both, or none");
        let why = rejection(TlsRole::Members, half);
        assert_eq!(why, "--peer-cert-file is set, but --peer-key-file is not: set both, or none");
        let half = Settings { client_key_file: cert_file, ..Settings::default() };
        let why = rejection(TlsRole::Members, half);
        assert!(why.starts_with("--peer-client-key-file is set, but --peer-client-cert"), "{why}");
    }

    #[test]
    fn allowed_common_names_and_host_names_exclude_each_other() {
        let list = vec!["a".to_owned()];
        let both =
            Settings { allowed_cn: list.clone(), allowed_hostname: list, ..Settings::default() };
        let why = rejection(TlsRole::Members, both);
        assert!(
            why.starts_with("--peer-cert-allowed-cn and --peer-cert-allowed-hostname"),
            "{why}"
        );
    }
}
