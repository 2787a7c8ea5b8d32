//! The flags of the proxies: their tables, and their clap definitions.

use std::time::Duration;

use clap::builder::ValueParser;
use clap::{Arg, ArgAction};

use crate::config::value;

/// The type of a flag's value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    /// Comma-separated strings. If the flag is repeated, its values accumulate.
    List,
    Bool,
    Duration,
    Number,
}

/// A flag's name, kind, default and help text.
pub(super) type Flag = (&'static str, Kind, &'static str, &'static str);

/// The flags of both proxies.
pub(super) const SHARED: &[Flag] = &[
    (
        "listen-addr",
        Kind::Text,
        "127.0.0.1:23790",
        "Address to listen on for clients, as host:port.",
    ),
    (
        "endpoints",
        Kind::List,
        "127.0.0.1:2379",
        "Client endpoints of the cluster's members, as host:port or URLs.",
    ),
    (
        "discovery-srv",
        Kind::Text,
        "",
        "DNS domain whose SRV records list the members. It replaces --endpoints, and is looked up \
         only at startup.",
    ),
    (
        "discovery-srv-name",
        Kind::Text,
        "",
        "Suffix of the SRV service name, as in _etcd-client-<suffix>._tcp.<domain>.",
    ),
    ("insecure-discovery", Kind::Bool, "false", "Also use the SRV records of members without TLS."),
    (
        "experimental-dns-wait",
        Kind::Duration,
        "1m0s",
        "How long to retry at startup if the SRV records or the host name of a listen address do \
         not resolve.",
    ),
];

pub(super) const GATEWAY: &[Flag] = &[
    (
        "trusted-ca-file",
        Kind::Text,
        "",
        "CA bundle for verifying the members' certificates. If set, the gateway verifies a member \
         with its own TLS handshake before forwarding each connection.",
    ),
    (
        "retry-delay",
        Kind::Duration,
        "1m0s",
        "After a connection to a member fails, the gateway prefers the other members for this \
         long.",
    ),
];

pub(super) const GRPC_PROXY: &[Flag] = &[
    (
        "namespace",
        Kind::Text,
        "",
        "Prefix to add to every key, so that clients see only that part of the key space. It does \
         not replace authentication.",
    ),
    (
        "advertise-client-url",
        Kind::Text,
        "127.0.0.1:23790",
        "Address that the proxy returns as the only entry of the member list. If empty, it returns \
         the cluster's members.",
    ),
    (
        "resolver-prefix",
        Kind::Text,
        "",
        "Key prefix under which the proxy registers itself. The member list then contains all \
         proxies with the same prefix. Requires --resolver-ttl.",
    ),
    (
        "resolver-ttl",
        Kind::Number,
        "0",
        "TTL of the registration under --resolver-prefix, in seconds.",
    ),
    (
        "metrics-addr",
        Kind::Text,
        "",
        "Additional URLs to listen on that serve only metrics and health checks, such as \
         http://127.0.0.1:2381.",
    ),
    (
        "cert",
        Kind::Text,
        "",
        "Client certificate for mutual TLS with the members. It must have no Common Name, or every \
         client would act as that user.",
    ),
    ("key", Kind::Text, "", "Private key for --cert."),
    (
        "cacert",
        Kind::Text,
        "",
        "CA bundle for verifying the members' certificates. The default is the system's CAs.",
    ),
    (
        "insecure-skip-tls-verify",
        Kind::Bool,
        "false",
        "Do not verify the members' certificates. Use this only for tests.",
    ),
    ("cert-file", Kind::Text, "", "Server certificate that the proxy presents to its clients."),
    ("key-file", Kind::Text, "", "Private key for --cert-file."),
    (
        "trusted-ca-file",
        Kind::Text,
        "",
        "CA bundle for verifying client certificates. Setting it makes client certificates \
         mandatory.",
    ),
    ("client-crl-file", Kind::Text, "", "Certificate revocation list for client certificates."),
    ("auto-tls", Kind::Bool, "false", "Generate a self-signed certificate to present to clients."),
    (
        "self-signed-cert-validity",
        Kind::Number,
        "1",
        "Validity of the certificate that --auto-tls generates, in years.",
    ),
    (
        "data-dir",
        Kind::Text,
        "default.proxy",
        "Directory for the certificate that --auto-tls generates. The proxy stores nothing else.",
    ),
    (
        "listen-cipher-suites",
        Kind::List,
        "",
        "TLS 1.2 cipher suites to allow for connections with clients and members, by their Go \
         names. The default is all supported suites.",
    ),
    (
        "tls-min-version",
        Kind::Text,
        "TLS1.2",
        "Minimum TLS version for connections with clients and members: TLS1.2 or TLS1.3.",
    ),
    (
        "tls-max-version",
        Kind::Text,
        "",
        "Maximum TLS version for connections with clients and members. The default is the newest \
         supported version.",
    ),
    (
        "max-concurrent-streams",
        Kind::Number,
        "10000",
        "Maximum number of concurrent gRPC calls and streams on one client connection.",
    ),
    (
        "grpc-keepalive-interval",
        Kind::Duration,
        "2h0m0s",
        "Idle time after which the proxy pings a client to check that the connection is alive. 0 \
         disables the pings.",
    ),
    (
        "grpc-keepalive-timeout",
        Kind::Duration,
        "20s",
        "Time to wait for the response to a keepalive ping before closing the client's connection. \
         0 means 20s.",
    ),
    (
        "grpc-keepalive-min-time",
        Kind::Duration,
        "0s",
        "Minimum time between a client's keepalive pings. The third ping that comes too early \
         closes the connection. 0 disables the check.",
    ),
    (
        "dial-keepalive-time",
        Kind::Duration,
        "0s",
        "Time between health checks of the member that the proxy is using. 0 disables the checks.",
    ),
    (
        "dial-keepalive-timeout",
        Kind::Duration,
        "20s",
        "Time to wait for the response to a member health check before sending new calls to the \
         next member. 0 means 20s.",
    ),
    (
        "endpoints-auto-sync-interval",
        Kind::Duration,
        "0s",
        "Time between updates of the endpoints from the cluster's member list. 0 disables the \
         updates.",
    ),
    (
        "max-send-bytes",
        Kind::Number,
        "0",
        "Maximum size of a request to forward, in bytes. 0 means that only the members' own limit \
         applies.",
    ),
    (
        "max-recv-bytes",
        Kind::Number,
        "0",
        "Maximum size of a response message from a member, in bytes. 0 means no limit.",
    ),
    (
        "experimental-serializable-ordering",
        Kind::Bool,
        "false",
        "Ensure that a serializable read never returns an older revision than an earlier response \
         of this proxy.",
    ),
    (
        "experimental-enable-grpc-logging",
        Kind::Bool,
        "false",
        "Log every gRPC call, without its request and response messages.",
    ),
    (
        "enable-pprof",
        Kind::Bool,
        "false",
        "Serve CPU profiles under /debug/pprof on the client port.",
    ),
    ("debug", Kind::Bool, "false", "Log at the debug level."),
];

/// Flags of etcd's gRPC proxy that are accepted but have no effect. The help text is the reason.
pub(super) const NO_EFFECT: &[Flag] = &[
    (
        "permit-without-stream",
        Kind::Bool,
        "false",
        "the health checks of --dial-keepalive-time are always sent, even without open calls",
    ),
    (
        "experimental-leasing-prefix",
        Kind::Text,
        "",
        "reads are not cached, and writes do not invalidate the caches of etcd's leasing clients",
    ),
];

pub(super) fn argument(&(name, kind, default, help): &Flag) -> Arg {
    let argument = Arg::new(name).long(name).help(help).hide_default_value(default.is_empty());
    match kind {
        Kind::List => argument
            .value_name("LIST")
            .action(ArgAction::Append)
            .value_delimiter(',')
            .default_value(default),
        Kind::Bool => argument
            .value_name("BOOL")
            .overrides_with(name)
            .num_args(0..=1)
            .require_equals(true)
            .default_missing_value("true")
            .default_value(default)
            .value_parser(ValueParser::new(boolean)),
        Kind::Text => argument.value_name("TEXT").overrides_with(name).default_value(default),
        Kind::Duration => argument
            .value_name("DURATION")
            .overrides_with(name)
            .default_value(default)
            .value_parser(ValueParser::new(duration)),
        Kind::Number => argument
            .value_name("NUMBER")
            .overrides_with(name)
            .default_value(default)
            .value_parser(clap::value_parser!(u32)),
    }
}

fn boolean(text: &str) -> Result<bool, String> {
    value::boolean(text).ok_or_else(|| "expected true or false".to_owned())
}

fn duration(text: &str) -> Result<Duration, String> {
    let expected = || "expected a duration, such as 1m30s".to_owned();
    value::duration_nanos(text).map(Duration::from_nanos).ok_or_else(expected)
}
