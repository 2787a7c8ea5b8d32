//! The flags of the proxies: their tables, and their clap definitions.

use clap::{Arg, ArgAction};
use revd_proxy::Config;

use crate::config::options::{Field, OptionSpec, option};
use crate::config::value::{self, Kind};

pub(super) type Flag = OptionSpec<Config>;

/// The help of a proxy has no groups.
const fn flag(
    name: &'static str,
    field: Field<Config>,
    default: &'static str,
    help: &'static str,
) -> Flag {
    option("", name, field, default, help)
}

/// The flags of both proxies.
pub(super) const SHARED: &[Flag] = &[
    flag(
        "listen-addr",
        Field::Text(|c| &mut c.listen_addr),
        "127.0.0.1:23790",
        "Address to listen on for clients, as host:port.",
    ),
    flag(
        "endpoints",
        Field::List(|c| &mut c.servers.endpoints),
        "127.0.0.1:2379",
        "Client endpoints of the cluster's members, as host:port or URLs.",
    ),
    flag(
        "discovery-srv",
        Field::Custom(Kind::Text),
        "",
        "DNS domain whose SRV records list the members. It replaces --endpoints, and is looked up \
         only at startup.",
    ),
    flag(
        "discovery-srv-name",
        Field::Custom(Kind::Text),
        "",
        "Suffix of the SRV service name, as in _etcd-client-<suffix>._tcp.<domain>.",
    ),
    flag(
        "insecure-discovery",
        Field::Custom(Kind::Bool),
        "false",
        "Also use the SRV records of members without TLS.",
    ),
    flag(
        "experimental-dns-wait",
        Field::Duration(|c| &mut c.dns_wait),
        "1m0s",
        "How long to retry at startup if the SRV records or the host name of a listen address do \
         not resolve.",
    ),
];

pub(super) const GATEWAY: &[Flag] = &[
    flag(
        "trusted-ca-file",
        Field::Text(|c| &mut c.server_tls.trusted_ca_file),
        "",
        "CA bundle for verifying the members' certificates. If set, the gateway verifies a member \
         with its own TLS handshake before forwarding each connection.",
    ),
    flag(
        "retry-delay",
        Field::Duration(|c| &mut c.retry_delay),
        "1m0s",
        "After a connection to a member fails, the gateway prefers the other members for this \
         long.",
    ),
];

pub(super) const GRPC_PROXY: &[Flag] = &[
    flag(
        "namespace",
        Field::Text(|c| &mut c.namespace),
        "",
        "Prefix to add to every key, so that clients see only that part of the key space. It does \
         not replace authentication.",
    ),
    flag(
        "advertise-client-url",
        Field::Text(|c| &mut c.registration.advertise_client_url),
        "127.0.0.1:23790",
        "Address that the proxy returns as the only entry of the member list. If empty, it returns \
         the cluster's members.",
    ),
    flag(
        "resolver-prefix",
        Field::Text(|c| &mut c.registration.resolver_prefix),
        "",
        "Key prefix under which the proxy registers itself. The member list then contains all \
         proxies with the same prefix. Requires --resolver-ttl.",
    ),
    flag(
        "resolver-ttl",
        Field::Number(Kind::Count, |c| &mut c.registration.resolver_ttl),
        "0",
        "TTL of the registration under --resolver-prefix, in seconds.",
    ),
    flag(
        "metrics-addr",
        Field::Text(|c| &mut c.metrics_addr),
        "",
        "Additional URLs to listen on that serve only metrics and health checks, such as \
         http://127.0.0.1:2381.",
    ),
    flag(
        "cert",
        Field::Text(|c| &mut c.server_tls.cert_file),
        "",
        "Client certificate for mutual TLS with the members. It must have no Common Name, or every \
         client would act as that user.",
    ),
    flag("key", Field::Text(|c| &mut c.server_tls.key_file), "", "Private key for --cert."),
    flag(
        "cacert",
        Field::Text(|c| &mut c.server_tls.trusted_ca_file),
        "",
        "CA bundle for verifying the members' certificates. The default is the system's CAs.",
    ),
    flag(
        "insecure-skip-tls-verify",
        Field::Bool(|c| &mut c.server_tls.auto_tls),
        "false",
        "Do not verify the members' certificates. Use this only for tests.",
    ),
    flag(
        "cert-file",
        Field::Text(|c| &mut c.client_tls.cert_file),
        "",
        "Server certificate that the proxy presents to its clients.",
    ),
    flag(
        "key-file",
        Field::Text(|c| &mut c.client_tls.key_file),
        "",
        "Private key for --cert-file.",
    ),
    flag(
        "trusted-ca-file",
        Field::Text(|c| &mut c.client_tls.trusted_ca_file),
        "",
        "CA bundle for verifying client certificates. Setting it makes client certificates \
         mandatory.",
    ),
    flag(
        "client-crl-file",
        Field::Text(|c| &mut c.client_tls.crl_file),
        "",
        "Certificate revocation list for client certificates.",
    ),
    flag(
        "auto-tls",
        Field::Bool(|c| &mut c.client_tls.auto_tls),
        "false",
        "Generate a self-signed certificate to present to clients.",
    ),
    flag(
        "self-signed-cert-validity",
        Field::Number(Kind::Count, |c| &mut c.self_signed_cert_validity),
        "1",
        "Validity of the certificate that --auto-tls generates, in years.",
    ),
    flag(
        "data-dir",
        Field::Custom(Kind::Text),
        "default.proxy",
        "Directory for the certificate that --auto-tls generates. The proxy stores nothing else.",
    ),
    flag(
        "listen-cipher-suites",
        Field::List(|c| &mut c.protocol.cipher_suites),
        "",
        "TLS 1.2 cipher suites to allow for connections with clients and members, by their Go \
         names. The default is all supported suites.",
    ),
    flag(
        "tls-min-version",
        Field::Text(|c| &mut c.protocol.min_version),
        "TLS1.2",
        "Minimum TLS version for connections with clients and members: TLS1.2 or TLS1.3.",
    ),
    flag(
        "tls-max-version",
        Field::Text(|c| &mut c.protocol.max_version),
        "",
        "Maximum TLS version for connections with clients and members. The default is the newest \
         supported version.",
    ),
    flag(
        "max-concurrent-streams",
        Field::Number(Kind::Count, |c| &mut c.max_concurrent_streams),
        "10000",
        "Maximum number of concurrent gRPC calls and streams on one client connection.",
    ),
    flag(
        "grpc-keepalive-interval",
        Field::Custom(Kind::Duration),
        "2h0m0s",
        "Idle time after which the proxy pings a client to check that the connection is alive. 0 \
         disables the pings.",
    ),
    flag(
        "grpc-keepalive-timeout",
        Field::Custom(Kind::Duration),
        "20s",
        "Time to wait for the response to a keepalive ping before closing the client's connection. \
         0 means 20s.",
    ),
    flag(
        "grpc-keepalive-min-time",
        Field::Custom(Kind::Duration),
        "0s",
        "Minimum time between a client's keepalive pings. The third ping that comes too early \
         closes the connection. 0 disables the check.",
    ),
    flag(
        "dial-keepalive-time",
        Field::Custom(Kind::Duration),
        "0s",
        "Time between health checks of the member that the proxy is using. 0 disables the checks.",
    ),
    flag(
        "dial-keepalive-timeout",
        Field::Custom(Kind::Duration),
        "20s",
        "Time to wait for the response to a member health check before sending new calls to the \
         next member. 0 means 20s.",
    ),
    flag(
        "endpoints-auto-sync-interval",
        Field::Custom(Kind::Duration),
        "0s",
        "Time between updates of the endpoints from the cluster's member list. 0 disables the \
         updates.",
    ),
    flag(
        "max-send-bytes",
        Field::Custom(Kind::Count),
        "0",
        "Maximum size of a request to forward, in bytes. 0 means that only the members' own limit \
         applies.",
    ),
    flag(
        "max-recv-bytes",
        Field::Custom(Kind::Count),
        "0",
        "Maximum size of a response message from a member, in bytes. 0 means no limit.",
    ),
    flag(
        "experimental-serializable-ordering",
        Field::Bool(|c| &mut c.serializable_ordering),
        "false",
        "Ensure that a serializable read never returns an older revision than an earlier response \
         of this proxy.",
    ),
    flag(
        "experimental-enable-grpc-logging",
        Field::Bool(|c| &mut c.log_calls),
        "false",
        "Log every gRPC call, without its request and response messages.",
    ),
    flag(
        "enable-pprof",
        Field::Custom(Kind::Bool),
        "false",
        "Serve CPU profiles under /debug/pprof on the client port.",
    ),
    flag("debug", Field::Custom(Kind::Bool), "false", "Log at the debug level."),
];

/// Flags of etcd's gRPC proxy that are accepted but have no effect. The help text is the reason.
pub(super) const NO_EFFECT: &[Flag] = &[
    flag(
        "permit-without-stream",
        Field::Custom(Kind::Bool),
        "false",
        "the health checks of --dial-keepalive-time are always sent, even without open calls",
    ),
    flag(
        "experimental-leasing-prefix",
        Field::Custom(Kind::Text),
        "",
        "reads are not cached, and writes do not invalidate the caches of etcd's leasing clients",
    ),
];

/// Unlike the server's flags, a repeated list accumulates, and texts keep their spaces and quotes,
/// which may be part of a key prefix.
pub(super) fn argument(flag: &Flag) -> Arg {
    let kind = flag.field.kind();
    let argument = crate::config::argument(flag.name, kind)
        .require_equals(kind == Kind::Bool)
        .help(flag.help)
        .default_value(flag.default)
        .hide_default_value(flag.default.is_empty());
    match kind {
        Kind::List => argument.action(ArgAction::Append).value_delimiter(','),
        Kind::Text => argument.overrides_with(flag.name),
        _ => argument
            .overrides_with(flag.name)
            .value_parser(move |text: &str| value::normalize(kind, text)),
    }
}
