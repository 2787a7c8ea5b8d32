//! The table of etcd's options that are accepted without an effect. Each needs its reason in
//! `docs/configuration.md`.

use super::options::{Other, Without};
use super::value::Kind;

const fn other(without: Without, name: &'static str, kind: Kind, default: &'static str) -> Other {
    Other { name, kind, default, without }
}

/// The options of etcd that revd accepts without doing anything for them.
pub(crate) const OTHERS: &[Other] = &[
    other(Without::Meaning, "max-wals", Kind::Count, "5"),
    other(Without::Meaning, "max-snapshots", Kind::Count, "5"),
    other(Without::Meaning, "backend-bbolt-freelist-type", Kind::Text, "map"),
    other(Without::Meaning, "backend-batch-interval", Kind::Duration, "0ns"),
    other(Without::Meaning, "backend-batch-limit", Kind::Count, "0"),
    other(Without::Meaning, "raft-read-timeout", Kind::Duration, "5000000000ns"),
    other(Without::Meaning, "raft-write-timeout", Kind::Duration, "5000000000ns"),
    other(Without::Meaning, "socket-reuse-address", Kind::Switch, "true"),
    other(Without::Meaning, "discovery-keepalive-time", Kind::Duration, "2000000000ns"),
    other(Without::Meaning, "discovery-keepalive-timeout", Kind::Duration, "6000000000ns"),
    other(Without::Meaning, "discovery-fallback", Kind::Text, "exit"),
    other(Without::Meaning, "bootstrap-defrag-threshold-megabytes", Kind::Count, "0"),
    other(Without::Meaning, "downgrade-check-time", Kind::Duration, "5000000000ns"),
    other(Without::Meaning, "log-package-levels", Kind::Text, ""),
    other(Without::Meaning, "v2-deprecation", Kind::Text, "not-yet"),
    // Any other value is refused: it asks for another program.
    other(Without::Meaning, "proxy", Kind::Text, "off"),
    other(Without::Meaning, "proxy-failure-wait", Kind::Count, "5000"),
    other(Without::Meaning, "proxy-refresh-interval", Kind::Count, "30000"),
    other(Without::Meaning, "proxy-dial-timeout", Kind::Count, "1000"),
    other(Without::Meaning, "proxy-write-timeout", Kind::Count, "5000"),
    other(Without::Meaning, "proxy-read-timeout", Kind::Count, "0"),
    other(Without::Effect, "experimental-enable-v2v3", Kind::Text, ""),
];
