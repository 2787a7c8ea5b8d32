//! Rewrites error messages to name [`Config`](super::Config) fields instead of flags.
//!
//! Error messages are written once, in several crates, with the flags of the `revd` binary. They
//! are translated here, when an error that leaves this crate is displayed. No decision depends on
//! the text: a flag that is missing from the tables is shown unchanged.
//!
//! The choice is process-wide, because `Display` takes no argument, and because it depends only on
//! whether the application has these flags.

use std::error::Error;
use std::iter::successors;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use revd_net::tls::TlsRole;

static NAMES_FLAGS: AtomicBool = AtomicBool::new(false);

/// Makes start and restore errors in this process name etcd's flags, such as `--wal-dir`, instead
/// of fields, such as `Config::wal_dir`. For applications that accept those flags.
pub fn name_flags_in_errors() {
    NAMES_FLAGS.store(true, Relaxed);
}

/// The flags whose field has the same name, with underscores.
const SAME_NAME: &[&str] = &[
    "advertise-client-urls",
    "console-allow-writes",
    "cors",
    "data-dir",
    "discovery",
    "election-timeout",
    "follow",
    "force-new-cluster",
    "heartbeat-interval",
    "host-whitelist",
    "initial-advertise-peer-urls",
    "initial-cluster",
    "initial-cluster-state",
    "initial-cluster-token",
    "listen-client-http-urls",
    "listen-client-urls",
    "listen-console-urls",
    "listen-metrics-urls",
    "listen-peer-urls",
    "max-request-bytes",
    "name",
    "quota-backend-bytes",
    "root-password-file",
    "self-signed-cert-validity",
    "wal-dir",
];

const OTHER_NAME: &[(&str, &str)] = &[
    ("archive-key-file", "archive.location.key_file"),
    ("archive-retention", "archive.retention"),
    ("archive-url", "archive.location.url"),
    ("auth-token", "auth.token"),
    ("cipher-suites", "tls.cipher_suites"),
    ("cluster-peers", "self_managed.peers"),
    ("cluster-restore-bump-revision", "self_managed.restore_bump_revision"),
    ("cluster-restore-from", "self_managed.restore_from"),
    ("cluster-secret-file", "self_managed.secret_file"),
    ("cluster-size-file", "self_managed.size"),
    ("discovery-endpoints", "discovery.endpoints"),
    ("discovery-password", "registry_user.password"),
    ("discovery-srv", "discovery.domain"),
    ("discovery-token", "discovery.token"),
    ("discovery-user", "registry_user.name"),
    ("enable-pprof", "profiling"),
    ("follow-password-file", "follow.user.password_file"),
    ("socket-reuse-port", "reuse_port"),
    ("tls-max-version", "tls.max_version"),
    ("tls-min-version", "tls.min_version"),
];

const TLS_FIELDS: [(TlsRole, &str); 4] = [
    (TlsRole::Clients, "client_tls"),
    (TlsRole::Members, "peer_tls"),
    (TlsRole::Registry, "discovery.tls"),
    (TlsRole::Source, "follow.tls"),
];

/// The TLS option names, in the form that [`TlsRole::flag`] accepts.
const TLS_OPTIONS: &[&str] = &[
    "auto-tls",
    "cert-allowed-cn",
    "cert-allowed-hostname",
    "cert-file",
    "client-cert-auth",
    "client-cert-file",
    "client-key-file",
    "crl-file",
    "key-file",
    "skip-client-san-verification",
    "trusted-ca-file",
];

/// The field for a flag, which includes its leading dashes.
fn field(flag: &str) -> Option<String> {
    let name = flag.strip_prefix("--")?;
    if SAME_NAME.contains(&name) {
        return Some(name.replace('-', "_"));
    }
    if let Some((_, field)) = OTHER_NAME.iter().find(|(other, _)| *other == name) {
        return Some((*field).to_owned());
    }
    TLS_FIELDS.iter().find_map(|(role, settings)| {
        let option = TLS_OPTIONS.iter().find(|option| role.flag(option) == flag)?;
        Some(format!("{settings}.{}", option.replace("cert-allowed", "allowed").replace('-', "_")))
    })
}

/// Replaces each known flag at the start of a word, so that paths and quoted values are unchanged.
fn translate(text: &str) -> String {
    let word = |word: &str| {
        let rest = word.trim_start_matches(['(', '`']);
        let end = rest.find(|c: char| !c.is_ascii_alphanumeric() && c != '-');
        let (flag, after) = rest.split_at(end.unwrap_or(rest.len()));
        let before = &word[..word.len() - rest.len()];
        field(flag)
            .map_or_else(|| word.to_owned(), |field| format!("{before}Config::{field}{after}"))
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ")
}

/// An error whose text and causes may name flags. [`impl_error`] makes it an [`Error`].
pub(crate) trait FlagError {
    fn flag_text(&self) -> String;

    fn flag_source(&self) -> Option<&(dyn Error + 'static)>;

    /// The text to display. A cause cannot be translated in place, so the causes up to the last one
    /// that names a flag become part of this text.
    fn text(&self) -> String {
        let mut text = self.flag_text();
        if NAMES_FLAGS.load(Relaxed) {
            return text;
        }
        for cause in causes(self).take(merged_causes(self)).map(ToString::to_string) {
            if !text.contains(&cause) {
                text = format!("{text}: {cause}");
            }
        }
        translate(&text)
    }

    /// The first cause that is not part of [`FlagError::text`].
    fn remaining_source(&self) -> Option<&(dyn Error + 'static)> {
        causes(self).nth(if NAMES_FLAGS.load(Relaxed) { 0 } else { merged_causes(self) })
    }
}

fn causes(error: &(impl FlagError + ?Sized)) -> impl Iterator<Item = &(dyn Error + 'static)> {
    successors(error.flag_source(), |cause| (*cause).source())
}

fn merged_causes(error: &(impl FlagError + ?Sized)) -> usize {
    let texts: Vec<String> = causes(error).map(ToString::to_string).collect();
    texts.iter().rposition(|text| translate(text) != *text).map_or(0, |last| last + 1)
}

/// Implements `Display` and `Error` for a [`FlagError`], and `From` for the listed variants.
macro_rules! impl_error {
    ($error:ident { $($variant:ident($inner:ty),)* }) => {
        impl std::fmt::Display for $error {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str(&self.text())
            }
        }

        impl std::error::Error for $error {
            fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
                self.remaining_source()
            }
        }

        $(impl From<$inner> for $error {
            fn from(inner: $inner) -> Self {
                Self::$variant(inner)
            }
        })*
    };
}

pub(crate) use impl_error;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    #[test]
    fn only_flags_that_begin_a_word_are_replaced() {
        for (text, translated) in [
            ("--wal-dir /a/--wal-dir is \"--cors\"", "Config::wal_dir /a/--wal-dir is \"--cors\""),
            ("(--election-timeout[1ms])", "(Config::election_timeout[1ms])"),
            ("--initial-cluster-state=existing", "Config::initial_cluster_state=existing"),
            ("--client-crl-file, --other.", "Config::client_tls.crl_file, --other."),
            ("--peer-cert-allowed-cn", "Config::peer_tls.allowed_cn"),
            ("--follow-cacert é", "Config::follow.tls.trusted_ca_file é"),
        ] {
            assert_eq!(translate(text), translated);
        }
    }

    #[test]
    fn the_fields_exist() {
        let config = format!("{:#?}", Config::default());
        let flags = SAME_NAME.iter().chain(OTHER_NAME.iter().map(|(flag, _)| flag));
        let tls = TLS_OPTIONS.iter().map(|option| TlsRole::Members.flag(option));
        for flag in flags.map(|flag| format!("--{flag}")).chain(tls) {
            let field = field(&flag).unwrap();
            // An optional setting is `None` by default, so its fields cannot be checked.
            for name in field.split('.') {
                assert!(config.contains(&format!(" {name}: ")), "{field}");
                if config.contains(&format!(" {name}: None")) {
                    break;
                }
            }
        }
    }

    #[test]
    fn a_cause_that_names_a_flag_becomes_part_of_the_text() {
        #[derive(Debug, thiserror::Error)]
        #[error("check --wal-dir")]
        struct Cause(#[source] std::io::Error);
        struct Outer(Cause);
        impl FlagError for Outer {
            fn flag_text(&self) -> String {
                "failed".to_owned()
            }

            fn flag_source(&self) -> Option<&(dyn Error + 'static)> {
                Some(&self.0)
            }
        }
        let error = Outer(Cause(std::io::Error::other("gone")));
        assert_eq!(error.text(), "failed: check Config::wal_dir");
        assert_eq!(error.remaining_source().unwrap().to_string(), "gone");
    }
}
