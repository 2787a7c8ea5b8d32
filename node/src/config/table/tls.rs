//! TLS options for client and peer connections.

use super::{Field, Kind, OptionSpec, option};

const TLS: &str = "TLS";

pub(super) const OPTIONS: &[OptionSpec] = &[
    option(
        TLS,
        "cert-file",
        Field::Text(|c| &mut c.client_tls.cert_file),
        "",
        "Server certificate for the client and metrics listeners: a PEM file, including any \
         intermediate certificates.",
    ),
    option(
        TLS,
        "key-file",
        Field::Text(|c| &mut c.client_tls.key_file),
        "",
        "Unencrypted private key for --cert-file.",
    ),
    option(
        TLS,
        "client-cert-auth",
        Field::Bool(|c| &mut c.client_tls.client_cert_auth),
        "false",
        "Require a client certificate (mutual TLS). With authentication enabled, its Common Name \
         is the client's user name.",
    ),
    option(
        TLS,
        "trusted-ca-file",
        Field::Text(|c| &mut c.client_tls.trusted_ca_file),
        "",
        "CA bundle for verifying client certificates. Setting it makes client certificates \
         mandatory.",
    ),
    option(
        TLS,
        "client-crl-file",
        Field::Text(|c| &mut c.client_tls.crl_file),
        "",
        "Certificate revocation list for client certificates, in PEM or DER format.",
    ),
    option(
        TLS,
        "client-cert-allowed-hostname",
        Field::List(|c| &mut c.client_tls.allowed_hostname),
        "",
        "Accept only client certificates that are valid for one of these host names.",
    ),
    option(
        TLS,
        "client-cert-allowed-cn",
        Field::List(|c| &mut c.client_tls.allowed_cn),
        "",
        "Accept only client certificates that have one of these Common Names. etcd has this option \
         only in its configuration file.",
    )
    .revd_only(),
    option(
        TLS,
        "client-cert-file",
        Field::Text(|c| &mut c.client_tls.client_cert_file),
        "",
        "Client certificate that etcd uses to connect to its own client port. revd does not need \
         one.",
    ),
    option(
        TLS,
        "client-key-file",
        Field::Text(|c| &mut c.client_tls.client_key_file),
        "",
        "Private key for --client-cert-file.",
    ),
    option(
        TLS,
        "auto-tls",
        Field::Bool(|c| &mut c.client_tls.auto_tls),
        "false",
        "Generate a self-signed certificate for the client listeners.",
    ),
    option(
        TLS,
        "peer-cert-file",
        Field::Text(|c| &mut c.peer_tls.cert_file),
        "",
        "Certificate for peer connections: a PEM file, including any intermediate certificates.",
    ),
    option(
        TLS,
        "peer-key-file",
        Field::Text(|c| &mut c.peer_tls.key_file),
        "",
        "Unencrypted private key for --peer-cert-file.",
    ),
    option(
        TLS,
        "peer-client-cert-auth",
        Field::Bool(|c| &mut c.peer_tls.client_cert_auth),
        "false",
        "Require a client certificate from peers (mutual TLS).",
    ),
    option(
        TLS,
        "peer-trusted-ca-file",
        Field::Text(|c| &mut c.peer_tls.trusted_ca_file),
        "",
        "CA bundle for verifying peer certificates. Setting it makes peer certificates mandatory.",
    ),
    option(
        TLS,
        "peer-crl-file",
        Field::Text(|c| &mut c.peer_tls.crl_file),
        "",
        "Certificate revocation list for peer certificates, in PEM or DER format.",
    ),
    option(
        TLS,
        "peer-cert-allowed-cn",
        Field::List(|c| &mut c.peer_tls.allowed_cn),
        "",
        "Accept only peer certificates that have one of these Common Names.",
    ),
    option(
        TLS,
        "peer-cert-allowed-hostname",
        Field::List(|c| &mut c.peer_tls.allowed_hostname),
        "",
        "Accept only peer certificates that are valid for one of these host names.",
    ),
    option(
        TLS,
        "peer-skip-client-san-verification",
        Field::Bool(|c| &mut c.peer_tls.skip_client_san_verification),
        "false",
        "Do not check that a connecting peer's address matches the subject alternative names in \
         its certificate.",
    ),
    option(
        TLS,
        "peer-client-cert-file",
        Field::Text(|c| &mut c.peer_tls.client_cert_file),
        "",
        "Client certificate for outgoing peer connections. The default is --peer-cert-file.",
    ),
    option(
        TLS,
        "peer-client-key-file",
        Field::Text(|c| &mut c.peer_tls.client_key_file),
        "",
        "Private key for --peer-client-cert-file.",
    ),
    option(
        TLS,
        "peer-auto-tls",
        Field::Bool(|c| &mut c.peer_tls.auto_tls),
        "false",
        "Generate a self-signed certificate for peer connections. They are then encrypted, but not \
         authenticated.",
    ),
    option(
        TLS,
        "self-signed-cert-validity",
        Field::Number(Kind::Count, |c| &mut c.self_signed_cert_validity),
        "1",
        "Validity of the certificates that --auto-tls and --peer-auto-tls generate, in years.",
    ),
    option(
        TLS,
        "cipher-suites",
        Field::List(|c| &mut c.tls.cipher_suites),
        "",
        "TLS 1.2 cipher suites to allow, by their Go names. The default is all supported suites. \
         TLS 1.3 suites are not configurable.",
    ),
    option(
        TLS,
        "tls-min-version",
        Field::Text(|c| &mut c.tls.min_version),
        "TLS1.2",
        "Minimum TLS version: TLS1.2 or TLS1.3.",
    ),
    option(
        TLS,
        "tls-max-version",
        Field::Text(|c| &mut c.tls.max_version),
        "",
        "Maximum TLS version: TLS1.2 or TLS1.3. The default is the newest supported version.",
    ),
];
