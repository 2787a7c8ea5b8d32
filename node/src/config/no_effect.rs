//! The table of etcd options that revd accepts but that have no effect, each with its reason.

use super::options::{NoEffect, NoEffectOption};
use super::value::Kind;

const BBOLT: &str =
    "revd does not use bbolt. A write is durable in the WAL before it is acknowledged.";
const DISCOVERY_POLLS: &str = "Discovery needs no keepalive pings: revd polls the discovery \
                               service, and --discovery-request-timeout ends each request to a \
                               dead server.";
const V2_PROXY: &str = "These flags configure the v2 proxy, which etcd 3.6 removed.";

const fn not_needed(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    reason: &'static str,
) -> NoEffectOption {
    NoEffectOption { name, kind, default, category: NoEffect::NotNeeded, reason }
}

pub(crate) const NO_EFFECT: &[NoEffectOption] = &[
    not_needed(
        "max-wals",
        Kind::Count,
        "5",
        "WAL files are released automatically once they are no longer needed for recovery.",
    ),
    not_needed("max-snapshots", Kind::Count, "5", "There are no snapshot files to retain."),
    not_needed("backend-bbolt-freelist-type", Kind::Text, "map", BBOLT),
    not_needed("backend-batch-interval", Kind::Duration, "0ns", BBOLT),
    not_needed("backend-batch-limit", Kind::Count, "0", BBOLT),
    not_needed(
        "raft-read-timeout",
        Kind::Duration,
        "5000000000ns",
        "Peer connections have no read timeout, so a slow peer is not disconnected. TCP keepalive \
         detects dead peers.",
    ),
    not_needed(
        "raft-write-timeout",
        Kind::Duration,
        "5000000000ns",
        "A peer connection is reopened only after 5 s without any progress, so large messages on \
         slow links do not time out.",
    ),
    not_needed(
        "socket-reuse-address",
        Kind::Bool,
        "true",
        "SO_REUSEADDR is always set, as it is for every listener in Go.",
    ),
    not_needed("discovery-keepalive-time", Kind::Duration, "2000000000ns", DISCOVERY_POLLS),
    not_needed("discovery-keepalive-timeout", Kind::Duration, "6000000000ns", DISCOVERY_POLLS),
    not_needed(
        "discovery-fallback",
        Kind::Text,
        "exit",
        "A member always exits if the discovered cluster is full. etcd's other choice was to fall \
         back to the v2 proxy, which revd does not have.",
    ),
    not_needed(
        "bootstrap-defrag-threshold-megabytes",
        Kind::Count,
        "0",
        "Free space is reclaimed while the member runs, and does not count against the quota.",
    ),
    not_needed(
        "downgrade-check-time",
        Kind::Duration,
        "5000000000ns",
        "A rollback of revd has no downgrade phase to check.",
    ),
    not_needed(
        "log-package-levels",
        Kind::Text,
        "",
        "This flag sets log levels per Go package, for the logger that etcd 3.5 removed. Use \
         --log-level.",
    ),
    not_needed(
        "v2-deprecation",
        Kind::Text,
        "not-yet",
        "This flag selects a stage in etcd's removal of its v2 store. revd serves the v2 API only \
         with --enable-v2.",
    ),
    not_needed(
        "proxy",
        Kind::Text,
        "off",
        "This flag enables the v2 proxy, which etcd 3.6 removed. Any value other than 'off' is \
         rejected.",
    ),
    not_needed("proxy-failure-wait", Kind::Count, "5000", V2_PROXY),
    not_needed("proxy-refresh-interval", Kind::Count, "30000", V2_PROXY),
    not_needed("proxy-dial-timeout", Kind::Count, "1000", V2_PROXY),
    not_needed("proxy-write-timeout", Kind::Count, "5000", V2_PROXY),
    not_needed("proxy-read-timeout", Kind::Count, "0", V2_PROXY),
    NoEffectOption {
        name: "experimental-enable-v2v3",
        kind: Kind::Text,
        default: "",
        category: NoEffect::NotImplemented,
        reason: "Not implemented: v2 keys are not visible through the v3 API. The startup warning \
                 lists this flag in its not-built-yet field. etcd 3.6 removed this flag.",
    },
];
