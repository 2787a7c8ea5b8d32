//! TLS versions and cipher suites, configured with the names that etcd's flags use.
//!
//! rustls implements only strong suites. The names of Go's weak suites are accepted and ignored
//! with a warning, so that a list written for etcd still works.

use std::sync::Arc;

use rustls::SupportedProtocolVersion;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1MLKEM768, SECP384R1MLKEM1024};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::version::{TLS12, TLS13};

use super::p521::P521;

/// The TLS versions and cipher suites for all connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The allowed TLS 1.2 suites; all if empty. TLS 1.3 suites are not configurable.
    pub cipher_suites: Vec<String>,
    /// The minimum version, `TLS1.2` or `TLS1.3`.
    pub min_version: String,
    /// The maximum version; the newest supported one if empty.
    pub max_version: String,
}

impl Default for Protocol {
    fn default() -> Self {
        Self {
            cipher_suites: Vec::new(),
            min_version: TLS_1_2.to_owned(),
            max_version: String::new(),
        }
    }
}

const TLS_1_2: &str = "TLS1.2";
const TLS_1_3: &str = "TLS1.3";

/// HTTP/2 requires at least one of these.
const HTTP2_SUITES: [&str; 2] =
    ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"];

/// Suites that etcd accepts and revd ignores: weak ones, and those of TLS 1.3, which are not
/// configurable.
const IGNORED_SUITES: [&str; 19] = [
    "TLS_RSA_WITH_RC4_128_SHA",
    "TLS_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA",
    "TLS_RSA_WITH_AES_256_CBC_SHA",
    "TLS_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_RC4_128_SHA",
    "TLS_ECDHE_RSA_WITH_3DES_EDE_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA",
    "TLS_ECDHE_RSA_WITH_AES_256_CBC_SHA",
    "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA256",
    "TLS_AES_128_GCM_SHA256",
    "TLS_AES_256_GCM_SHA384",
    "TLS_CHACHA20_POLY1305_SHA256",
];

/// An invalid choice of TLS versions or cipher suites.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProtocolError {
    /// The version is unknown.
    #[error("--{flag} {version:?} is unknown; it must be TLS1.2 or TLS1.3")]
    Version {
        /// The flag's name, without dashes.
        flag: &'static str,
        /// Its value.
        version: String,
    },
    /// The minimum version is above the maximum.
    #[error("--tls-min-version {0} is newer than --tls-max-version {1}")]
    Reversed(String, String),
    /// Cipher suites are set, but TLS 1.2, the only version to which they apply, is disabled.
    #[error("--cipher-suites applies only to TLS1.2, which --tls-min-version TLS1.3 disables")]
    NoChoice,
    /// The cipher suite is unknown.
    #[error("unexpected TLS cipher suite {0:?} in --cipher-suites")]
    Suite(String),
    /// The list has none of the suites that HTTP/2 requires.
    #[error(
        "--cipher-suites is missing an HTTP/2-required AES_128_GCM_SHA256 cipher (need at least \
         one of {} or {})",
        HTTP2_SUITES[0], HTTP2_SUITES[1]
    )]
    NotEnough,
}

/// The versions and suites that rustls offers in a handshake.
pub(super) struct Offer {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
}

impl Protocol {
    /// Validates the versions and cipher suites.
    ///
    /// # Errors
    /// [`ProtocolError`].
    pub fn check(&self) -> Result<(), ProtocolError> {
        self.offer().map(drop)
    }

    /// The configured cipher suites that are ignored.
    #[must_use]
    pub fn left_out(&self) -> Vec<&str> {
        let names = self.cipher_suites.iter().map(String::as_str);
        names.filter(|name| IGNORED_SUITES.contains(name)).collect()
    }

    pub(super) fn offer(&self) -> Result<Offer, ProtocolError> {
        let min = version("tls-min-version", &self.min_version, TLS_1_2)?;
        let max = version("tls-max-version", &self.max_version, TLS_1_3)?;
        if min > max {
            return Err(ProtocolError::Reversed(min.to_owned(), max.to_owned()));
        }
        let all = [(TLS_1_2, &TLS12), (TLS_1_3, &TLS13)];
        let versions = all.iter().filter(|(name, _)| (min..=max).contains(name));
        let versions = versions.map(|(_, version)| *version).collect();
        let mut provider = aws_lc_rs::default_provider();
        // The other key exchange groups that etcd supports. They come last, so outgoing connections
        // do not prefer them.
        let more: [&dyn SupportedKxGroup; 3] = [&P521, SECP256R1MLKEM768, SECP384R1MLKEM1024];
        provider.kx_groups.extend(more);
        if !self.cipher_suites.is_empty() {
            if min == TLS_1_3 {
                return Err(ProtocolError::NoChoice);
            }
            let chosen = self.chosen()?;
            provider.cipher_suites.retain(|suite| {
                let name = format!("{:?}", suite.suite());
                suite.tls13().is_some() || chosen.contains(&name)
            });
        }
        Ok(Offer { provider: Arc::new(provider), versions })
    }

    /// The full names of the configured suites that rustls implements.
    fn chosen(&self) -> Result<Vec<String>, ProtocolError> {
        let known = aws_lc_rs::DEFAULT_CIPHER_SUITES;
        let known: Vec<String> = known.iter().map(|suite| format!("{:?}", suite.suite())).collect();
        let mut chosen = Vec::new();
        for name in &self.cipher_suites {
            // Go also accepts the two ChaCha20 suites without the `_SHA256` suffix.
            let full = [name.clone(), format!("{name}_SHA256")];
            match full.into_iter().find(|name| known.contains(name)) {
                Some(name) => chosen.push(name),
                None if IGNORED_SUITES.contains(&name.as_str()) => {}
                None => return Err(ProtocolError::Suite(name.clone())),
            }
        }
        if chosen.iter().any(|name| HTTP2_SUITES.contains(&name.as_str())) {
            Ok(chosen)
        } else {
            Err(ProtocolError::NotEnough)
        }
    }
}

/// Parses a version name. An empty one means `default`.
fn version(
    flag: &'static str,
    text: &str,
    default: &'static str,
) -> Result<&'static str, ProtocolError> {
    match text {
        "" => Ok(default),
        TLS_1_2 => Ok(TLS_1_2),
        TLS_1_3 => Ok(TLS_1_3),
        _ => Err(ProtocolError::Version { flag, version: text.to_owned() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn protocol(suites: &[&str], min: &str, max: &str) -> Protocol {
        let cipher_suites = suites.iter().map(|name| (*name).to_owned()).collect();
        Protocol { cipher_suites, min_version: min.to_owned(), max_version: max.to_owned() }
    }

    fn offered(protocol: &Protocol) -> (usize, usize) {
        let offer = protocol.offer().unwrap();
        (offer.provider.cipher_suites.len(), offer.versions.len())
    }

    #[test]
    fn versions_are_a_range() {
        assert_eq!(offered(&Protocol::default()), (9, 2));
        assert_eq!(offered(&protocol(&[], "TLS1.3", "")), (9, 1));
        assert_eq!(offered(&protocol(&[], "", "TLS1.2")), (9, 1));
        let why = protocol(&[], "TLS1.3", "TLS1.2").check().unwrap_err();
        assert!(matches!(why, ProtocolError::Reversed(..)), "{why}");
        let why = protocol(&[], "TLS1.1", "").check().unwrap_err().to_string();
        assert!(why.starts_with("--tls-min-version \"TLS1.1\" is unknown"), "{why}");
    }

    #[test]
    fn ghsa_5x4g_q5rc_36jp_weak_suites_are_never_used() {
        let weak = "TLS_RSA_WITH_RC4_128_SHA";
        assert_eq!(protocol(&[weak], "", "").check(), Err(ProtocolError::NotEnough));
        let mixed = protocol(&[weak, HTTP2_SUITES[0]], "", "");
        assert_eq!(offered(&mixed), (3 + 1, 2), "three TLS 1.3 suites, and one for TLS 1.2");
        assert_eq!(mixed.left_out(), [weak]);
    }

    #[test]
    fn suites_have_the_names_of_go() {
        let short = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
        assert_eq!(offered(&protocol(&[short, HTTP2_SUITES[1]], "", "")), (3 + 2, 2));
        let unknown = protocol(&["TLS_X", HTTP2_SUITES[1]], "", "").check();
        assert_eq!(unknown, Err(ProtocolError::Suite("TLS_X".to_owned())));
        assert_eq!(
            protocol(&[HTTP2_SUITES[1]], "TLS1.3", "").check(),
            Err(ProtocolError::NoChoice)
        );
    }
}
