//! Versions and cipher suites, under the names that etcd's flags have for them.
//!
//! All suites of the library are strong. Suites that only older programs have are known by name, so
//! that a list for etcd works: they are left out, with a warning.

use std::sync::Arc;

use rustls::SupportedProtocolVersion;
use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1MLKEM768, SECP384R1MLKEM1024};
use rustls::crypto::{CryptoProvider, SupportedKxGroup, aws_lc_rs};
use rustls::version::{TLS12, TLS13};

use super::p521::P521;

/// The versions and cipher suites of all connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protocol {
    /// The suites for TLS 1.2; all if empty. Those of TLS 1.3 cannot be chosen.
    pub cipher_suites: Vec<String>,
    /// The oldest version, `TLS1.2` or `TLS1.3`.
    pub min_version: String,
    /// The newest version; the newest that there is if empty.
    pub max_version: String,
}

impl Default for Protocol {
    fn default() -> Self {
        Self {
            cipher_suites: Vec::new(),
            min_version: OLDEST.to_owned(),
            max_version: String::new(),
        }
    }
}

const OLDEST: &str = "TLS1.2";
const NEWEST: &str = "TLS1.3";

/// One of these is needed, because HTTP/2 demands it.
const NEEDED: [&str; 2] =
    ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"];

/// Suites that etcd takes and revd does not have: they are weak, or belong to TLS 1.3, where
/// nothing is chosen.
const LEFT_OUT: [&str; 19] = [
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

/// Why versions or suites are refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ProtocolError {
    /// There is no such version.
    #[error("--{flag} {version:?} is unknown; it must be TLS1.2 or TLS1.3")]
    Version {
        /// The option.
        flag: &'static str,
        /// Its value.
        version: String,
    },
    /// No version is left.
    #[error("--tls-min-version {0} is newer than --tls-max-version {1}")]
    Reversed(String, String),
    /// Suites are chosen, but no version has them.
    #[error("--cipher-suites chooses for TLS1.2 alone, which --tls-min-version TLS1.3 excludes")]
    NoChoice,
    /// There is no such suite.
    #[error("unexpected TLS cipher suite {0:?} in --cipher-suites")]
    Suite(String),
    /// HTTP/2 would not work.
    #[error(
        "--cipher-suites is missing an HTTP/2-required AES_128_GCM_SHA256 cipher (need at least \
         one of {} or {})",
        NEEDED[0], NEEDED[1]
    )]
    NotEnough,
}

/// The versions and suites in the library's form.
pub(super) struct Offer {
    pub(super) provider: Arc<CryptoProvider>,
    pub(super) versions: Vec<&'static SupportedProtocolVersion>,
}

impl Protocol {
    /// Checks the names.
    ///
    /// # Errors
    /// [`ProtocolError`].
    pub fn check(&self) -> Result<(), ProtocolError> {
        self.offer().map(drop)
    }

    /// The names among the suites that have no effect.
    #[must_use]
    pub fn left_out(&self) -> Vec<&str> {
        let names = self.cipher_suites.iter().map(String::as_str);
        names.filter(|name| LEFT_OUT.contains(name)).collect()
    }

    pub(super) fn offer(&self) -> Result<Offer, ProtocolError> {
        let min = version("tls-min-version", &self.min_version, OLDEST)?;
        let max = version("tls-max-version", &self.max_version, NEWEST)?;
        if min > max {
            return Err(ProtocolError::Reversed(min.to_owned(), max.to_owned()));
        }
        let all = [(OLDEST, &TLS12), (NEWEST, &TLS13)];
        let versions = all.iter().filter(|(name, _)| (min..=max).contains(name));
        let versions = versions.map(|(_, version)| *version).collect();
        let mut provider = aws_lc_rs::default_provider();
        // The remaining groups of etcd. They come last, so outgoing connections do not prefer them.
        let more: [&dyn SupportedKxGroup; 3] = [&P521, SECP256R1MLKEM768, SECP384R1MLKEM1024];
        provider.kx_groups.extend(more);
        if !self.cipher_suites.is_empty() {
            if min == NEWEST {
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

    /// The chosen suites under their full names.
    fn chosen(&self) -> Result<Vec<String>, ProtocolError> {
        let known = aws_lc_rs::DEFAULT_CIPHER_SUITES;
        let known: Vec<String> = known.iter().map(|suite| format!("{:?}", suite.suite())).collect();
        let mut chosen = Vec::new();
        for name in &self.cipher_suites {
            // Go once had a shorter name for two of them.
            let full = [name.clone(), format!("{name}_SHA256")];
            match full.into_iter().find(|name| known.contains(name)) {
                Some(name) => chosen.push(name),
                None if LEFT_OUT.contains(&name.as_str()) => {}
                None => return Err(ProtocolError::Suite(name.clone())),
            }
        }
        if chosen.iter().any(|name| NEEDED.contains(&name.as_str())) {
            Ok(chosen)
        } else {
            Err(ProtocolError::NotEnough)
        }
    }
}

/// The version that a text names; `usual` if it is empty.
fn version(
    flag: &'static str,
    text: &str,
    usual: &'static str,
) -> Result<&'static str, ProtocolError> {
    match text {
        "" => Ok(usual),
        OLDEST => Ok(OLDEST),
        NEWEST => Ok(NEWEST),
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
        let beside = protocol(&[weak, NEEDED[0]], "", "");
        assert_eq!(offered(&beside), (3 + 1, 2), "the suites of TLS 1.3, and one");
        assert_eq!(beside.left_out(), [weak]);
    }

    #[test]
    fn suites_have_the_names_of_go() {
        let short = "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305";
        assert_eq!(offered(&protocol(&[short, NEEDED[1]], "", "")), (3 + 2, 2));
        let unknown = protocol(&["TLS_X", NEEDED[1]], "", "").check();
        assert_eq!(unknown, Err(ProtocolError::Suite("TLS_X".to_owned())));
        assert_eq!(protocol(&[NEEDED[1]], "TLS1.3", "").check(), Err(ProtocolError::NoChoice));
    }
}
