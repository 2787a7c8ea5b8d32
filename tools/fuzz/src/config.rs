//! The fuzz target for configuration parsing. The first byte of the input selects what the rest is:
//! `y` a YAML file, `a` arguments, `v` environment variables as `NAME=value`. Arguments and
//! variables are one per line; after a separator, variables may follow the arguments.

use revd::config::{Stop, fuzzing, visible};
use revd_server::config::InitialCluster;

use crate::input::{first_parts, join, tagged};

pub(crate) fn run(input: &[u8]) -> bool {
    let lines = |bytes| -> Vec<String> {
        String::from_utf8_lossy(bytes).lines().map(str::to_owned).collect()
    };
    let variables = |bytes| {
        let pair = |line: &String| line.split_once('=').map(|(a, b)| (a.to_owned(), b.to_owned()));
        lines(bytes).iter().filter_map(pair).collect()
    };
    let outcome = match input.split_first() {
        Some((b'y', file)) => fuzzing::read(Vec::new(), Vec::new(), Some(file)),
        Some((b'v', rest)) => fuzzing::read(Vec::new(), variables(rest), None),
        Some((b'a', rest)) => {
            let [arguments, rest] = first_parts(rest);
            let arguments = lines(arguments);
            assert_eq!(visible(arguments.clone()).len(), arguments.len());
            // The server parses this value only when it bootstraps.
            arguments.iter().for_each(|argument| drop(InitialCluster::parse(argument)));
            fuzzing::read(arguments, variables(rest), None)
        }
        _ => return false,
    };
    if let Err(Stop::Refused(error)) = &outcome {
        assert!(!error.to_string().is_empty(), "{error:?} has no message");
    }
    outcome.is_ok()
}

/// Valid combinations of options, with every kind of value among them.
const SETTINGS: [&[(&str, &str)]; 6] = [
    &[
        ("name", "a"),
        ("listen-client-urls", "http://127.0.0.1:2379,unix://socket:0"),
        ("advertise-client-urls", "http://[::1]:2379"),
        ("listen-peer-urls", "http://localhost:2380"),
        ("initial-cluster", "a=http://localhost:2380,b=http://127.0.0.1:12380"),
        ("initial-cluster-state", "existing"),
    ],
    &[
        ("heartbeat-interval", "100"),
        ("quota-backend-bytes", "8589934592"),
        ("grpc-keepalive-timeout", "1m30.5s"),
        ("auto-compaction-mode", "periodic"),
        ("auto-compaction-retention", "1h"),
        ("feature-gates", "LeaseCheckpoint=true"),
        ("experimental-initial-corrupt-check", "true"),
    ],
    &[
        ("log-level", "debug"),
        ("log-outputs", "stderr,revd.log"),
        ("enable-log-rotation", "true"),
        ("log-rotation-config-json", r#"{"maxsize": 10, "compress": true}"#),
        ("enable-distributed-tracing", "true"),
        ("cors", "http://localhost"),
    ],
    &[
        ("listen-client-urls", "https://127.0.0.1:2379"),
        ("cert-file", "a.pem"),
        ("key-file", "a.key"),
        ("tls-min-version", "TLS1.2"),
        ("cipher-suites", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"),
        ("auth-token", "simple"),
    ],
    &[
        ("discovery-token", "t"),
        ("discovery-endpoints", "http://127.0.0.1:1"),
        ("discovery-user", "root"),
        ("discovery-password", "secret"),
    ],
    &[("follow", "127.0.0.1:1"), ("follow-user", "root"), ("follow-password-file", "password")],
];

const SECTIONS: &str = "%YAML 1.2\n---\nName: &name a # comment\ninitial_cluster_token: *name\n\
    log-outputs: [stderr]\nclient-transport-security:\n  auto-tls: yes\n  allowed-cn:\n    - b\n  \
    trusted-ca-file: c\nlisten-client-urls: https://0.0.0.0:1\n\
    snapshot-count: 1e4\nunknown: {a: !!str 0x10, b: ~}\ndata-dir: >-\n  data\n";

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![tagged(b'y', SECTIONS), tagged(b'y', "name: a\r\n")];
    for options in SETTINGS {
        let text = |line: fn(&str, &str) -> String| -> String {
            options.iter().map(|(name, value)| line(name, value) + "\n").collect()
        };
        let arguments = text(|name, value| format!("--{name}\n{value}"));
        let variables =
            text(|name, value| format!("ETCD_{}={value}", name.to_uppercase().replace('-', "_")));
        seeds.extend([
            tagged(b'y', text(|name, value| format!("{name}: '{value}'"))),
            tagged(b'a', join([&arguments, "ETCD_MAX_TXN_OPS=5\nREVD_NAME_SERVER=127.0.0.1:53"])),
            tagged(b'v', variables),
        ]);
    }
    seeds
}
