//! Checks that the tables of the authorization tests cover every gRPC method, HTTP route and server
//! mode.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use revd::commands::proxies::ProxyKind;
use revd_server::internal::MemberFacts;
use revd_server::internal::Offer;
use revd_server::internal::Traffic;
use revd_server::internal::{Check, Kind};

use super::messages;
use super::modes::{Mode, Port};
use super::operations::{GATEWAY_PREFIXES, OPERATIONS};
use crate::support;

#[test]
fn every_grpc_method_is_in_the_matrix() {
    let rows = OPERATIONS.iter().filter(|operation| operation.route().is_none());
    let tested: BTreeSet<String> =
        rows.map(|row| messages::grpc_path(&messages::method(row.name))).collect();
    // The gateway takes its routes from the .proto files, and so does the matrix.
    let declared = messages::methods().into_iter().map(|method| messages::grpc_path(&method));
    let traffic = Traffic::default();
    let served = traffic.methods().map(|method| format!("/{}/{}", method.service, method.name));
    let missing: BTreeSet<_> = declared.chain(served).filter(|it| !tested.contains(it)).collect();
    assert!(missing.is_empty(), "add these methods to operations.rs: {missing:?}");
}

#[test]
fn every_console_call_is_in_the_matrix() {
    let rows = OPERATIONS.iter().filter_map(|operation| operation.name.strip_prefix("POST /api/"));
    assert_eq!(rows.collect::<BTreeSet<_>>(), revd_console::calls().collect());
}

/// The crates that serve HTTP. Any string in them that starts with a slash may be a route.
const CRATES: [&str; 5] =
    ["server/src", "member/src", "proxy/src", "../src", "console/src/web/mod.rs"];

/// The routers that split paths. Any string that they compare with may be a path segment.
const ROUTERS: [&str; 9] = [
    "server/src/router/mod.rs",
    "server/src/observability/endpoints.rs",
    "server/src/observability/profiles.rs",
    "server/src/v2/callers.rs",
    "server/src/v2/members.rs",
    "server/src/v2/mod.rs",
    "server/src/v2/stats.rs",
    "member/src/peer_rpc/",
    "proxy/src/grpc/monitoring.rs",
];

/// Prefixes of strings that are not revd routes.
const NOT_ROUTES: &[&str] = &["/proc/", "/sys/", "/run/", "/_etcd/", "/_config/", "application/"];

fn rust_files(path: &Path, found: &mut Vec<PathBuf>) {
    let name = path.file_stem().unwrap().to_string_lossy();
    if name.ends_with("tests") {
        return;
    }
    if path.is_dir() {
        std::fs::read_dir(path)
            .unwrap()
            .for_each(|entry| rust_files(&entry.unwrap().path(), found));
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        found.push(path.to_owned());
    }
}

/// The strings in a source file, without its tests, that may be a path or a part of one.
fn path_literals(source: &str, is_router: bool) -> Vec<&str> {
    let lines = source.lines().take_while(|line| !line.ends_with("mod tests {"));
    let mut found = Vec::new();
    for line in lines.filter(|line| !line.trim_start().starts_with("//")) {
        for (at, _) in line.match_indices('"') {
            let Some((text, after)) = line[at + 1..].split_once('"') else { continue };
            let is_path_char = |c: char| c.is_ascii_alphanumeric() || "/._-".contains(c);
            let before = line[..at].trim_end_matches('b');
            let is_compared = after.contains("=>")
                || before.contains("matches!(")
                || ["== ", "starts_with(", "strip_prefix("].iter().any(|it| before.ends_with(it));
            if text.chars().all(is_path_char)
                && text.contains(|c: char| c.is_ascii_alphabetic())
                && (text.starts_with('/') || (is_router && is_compared))
            {
                found.push(text);
            }
        }
    }
    found
}

#[test]
fn path_literals_are_found_in_code_but_not_in_comments_or_tests() {
    let source = "// \"/comment\"\nconst A: &str = \"/a/b\";\n(b\"keys\", _) => text(\"ok\"),\n\
                  if name == \"c\" {}\nmod tests {\n\"/test\"";
    assert_eq!(path_literals(source, true), ["/a/b", "keys", "c"]);
    assert_eq!(path_literals(source, false), ["/a/b"]);
}

#[test]
fn every_http_route_is_in_the_matrix() {
    let routes = OPERATIONS.iter().filter_map(|operation| Some(operation.route()?.1));
    let mut tested: Vec<String> =
        routes.map(|path| path.split('?').next().unwrap().into()).collect();
    tested.extend(GATEWAY_PREFIXES.map(str::to_owned));
    tested.extend(messages::methods().iter().map(messages::grpc_path));
    let is_tested = |literal: &str| {
        let segments = format!("/{}/", literal.trim_matches('/'));
        tested.iter().any(|path| format!("{path}/").contains(&segments))
    };

    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("crates");
    assert!(ROUTERS.iter().all(|router| root.join(router).exists()), "a router has moved");
    let (mut files, mut missing) = (Vec::new(), BTreeSet::new());
    CRATES.iter().for_each(|name| rust_files(&root.join(name), &mut files));
    for file in files {
        let name = file.strip_prefix(&root).unwrap();
        let is_router = ROUTERS.iter().any(|router| name.starts_with(router));
        for literal in path_literals(&std::fs::read_to_string(&file).unwrap(), is_router) {
            if !is_tested(literal) && !NOT_ROUTES.iter().any(|it| literal.starts_with(it)) {
                missing.insert(format!("{literal} in {}", name.display()));
            }
        }
    }
    // The paths of the probes are composed from these names.
    let probes = Kind::ALL.map(|kind| format!("/{}", kind.name()));
    let checks = Check::ALL.map(|check| format!("/readyz/{}", check.name()));
    missing.extend(probes.into_iter().chain(checks).filter(|path| !is_tested(path)));
    assert!(missing.is_empty(), "add these to operations.rs, or to NOT_ROUTES: {missing:#?}");
}

/// The flags that choose a mode, a port, a group of routes or a source of identity. The matrix sets
/// each of them in some mode.
const MODE_FLAGS: &str = "
    listen-peer-urls listen-client-urls listen-client-http-urls listen-metrics-urls enable-v2
    enable-pprof initial-cluster-state discovery follow follow-cacert follow-cert follow-key
    follow-user follow-password-file cert-file key-file client-cert-auth trusted-ca-file
    peer-cert-file peer-key-file peer-trusted-ca-file auth-token
    listen-console-urls console-allow-writes
    endpoints advertise-client-url metrics-addr cert key cacert";

/// The flags that give no caller more access than in a mode of the matrix. A name that ends with a
/// hyphen stands for all flags that start with it.
const OTHER_FLAGS: &str = "
    name data-dir wal-dir socket-reuse-port heartbeat-interval election-timeout quota-backend-bytes
    max- grpc-keepalive- experimental-max-client-bytes snapshot- feature-gates
    experimental-enable-lease-checkpoint initial-advertise-peer-urls initial-cluster
    initial-cluster-token force-new-cluster strict-reconfig-check pre-vote read-replica
    experimental-promote-learners experimental-hand-over-if-slow discovery- advertise-client-urls
    client-crl-file client-cert-allowed- client-cert-file client-key-file auto-tls
    peer-client-cert-auth peer-crl-file peer-cert-allowed- peer-skip-client-san-verification
    peer-client-cert-file peer-client-key-file peer-auto-tls self-signed-cert-validity cipher-suites
    tls- cors host-whitelist enable-grpc-gateway auto-compaction- compaction- logger log- warning-
    enable-log-rotation metrics enable-distributed-tracing distributed-tracing-
    watch-progress-notify-interval corrupt-check-time unsafe-no-fsync auth-token-ttl bcrypt-cost
    config-file runtime-config-file check-config version
    listen-addr insecure-discovery insecure-skip-tls-verify namespace resolver- listen-cipher-suites
    debug endpoints-auto-sync-interval dial-keepalive- experimental-serializable-ordering
    experimental-enable-grpc-logging experimental-dns-wait initial-election-tick-advance
    compact-hash-check-time memory-mlock cluster- root-password-file fast-failover archive-
    leader-priority write-batch-interval";

/// An operator selects a mode with a flag, so a new flag has to be classified.
#[test]
fn every_flag_that_selects_a_mode_is_in_the_matrix() {
    let mut missing = BTreeSet::new();
    for command in [&["--help"][..], &["grpc-proxy", "start", "--help"]] {
        let help = support::revd().args(command).output().unwrap().stdout;
        let help = String::from_utf8(help).unwrap();
        let lines = help.lines().filter_map(|line| line.strip_prefix("      --"));
        let flags: Vec<_> = lines.map(|line| line.split(['=', '[', ' ']).next().unwrap()).collect();
        assert!(flags.contains(&"cert-file"), "the format of the help has changed:\n{help}");
        let is_known = |flag: &str| {
            let mut known = MODE_FLAGS.split_whitespace().chain(OTHER_FLAGS.split_whitespace());
            known.any(|known| known == flag || (known.ends_with('-') && flag.starts_with(known)))
        };
        missing.extend(flags.into_iter().filter(|flag| !is_known(flag)).map(str::to_owned));
    }
    assert!(missing.is_empty(), "add a mode for these, or add them to OTHER_FLAGS: {missing:?}");
    let deployment = include_str!("deployment.rs");
    for flag in MODE_FLAGS.split_whitespace().map(|flag| flag.trim_start_matches("peer-")) {
        let is_set =
            ["--", "--{prefix}"].iter().any(|it| deployment.contains(&format!("{it}{flag}")));
        assert!(is_set, "no mode sets --{flag}");
    }
}

/// The patterns here are exhaustive, so a new kind of port, state of a member or kind of proxy does
/// not compile until it has a mode.
#[test]
fn every_port_and_state_has_a_mode() {
    let port = |offer| match offer {
        Offer::Both => Port::Client,
        Offer::Grpc => Port::GrpcOnly,
        Offer::Http => Port::HttpOnly,
        Offer::Monitoring => Port::Metrics,
    };
    let served = [Offer::Both, Offer::Grpc, Offer::Http, Offer::Monitoring].map(port);
    for port in OPERATIONS.iter().flat_map(|operation| operation.ports).chain(&served) {
        assert!(Mode::ALL.iter().any(|mode| mode.ports().contains(port)), "no mode has {port:?}");
    }
    let MemberFacts {
        starting: _,   // Mode::Discovering
        leader: _,     // Mode::Leader, Mode::Follower, Mode::NoQuorum, Mode::Restarting
        is_learner: _, // Mode::Learner
        // It admits calls as a follower does.
        is_read_replica: _,
        // An alarm only rejects more requests.
        alarms: _,
        cluster_id: _,
        member_id: _,
        term: _,
        commit: _,
        applied: _,
        cluster_version: _,
        auth_revision: _,
    } = MemberFacts::default();
    let _ = |kind| match kind {
        ProxyKind::Grpc => Some(Mode::Proxy),
        // It forwards TCP connections and has no credentials.
        ProxyKind::Gateway => None,
    };
}
