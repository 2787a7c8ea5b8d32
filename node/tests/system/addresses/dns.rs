//! Tests host names that resolve late, change, or have several addresses. Each process runs in a
//! mount namespace with the test's own hosts file and no name server.

use std::io::Write;
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

use revd_api::etcdserverpb::MemberAddRequest;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_requires::requires;

use crate::support::certificates::{Authority, openssl, presenting};
use crate::support::cluster::put_with_retry;
use crate::support::proxies::Proxy;
use crate::support::{self, Server, free_port, scratch};

pub const WAITING: &str = "waiting for DNS records";

/// A hosts file, and a directory for a server that uses it.
pub struct Hosts(pub tempfile::TempDir);

impl Hosts {
    pub fn new(lines: &str) -> Self {
        let hosts = Self(scratch());
        let files = [("nsswitch.conf", "hosts: files\n"), ("host.conf", "multi on\n")];
        for (name, text) in files.into_iter().chain([("resolv.conf", ""), ("hosts", "")]) {
            std::fs::write(hosts.0.path().join(name), text).unwrap();
        }
        hosts.set(lines);
        hosts
    }

    /// Overwrites the file in place, because a bind mount does not follow a rename.
    pub fn set(&self, lines: &str) {
        let file = std::fs::File::options().write(true).open(self.0.path().join("hosts"));
        file.unwrap().write_all(format!("{lines}\n{:200}\n", "").as_bytes()).unwrap();
    }

    pub fn command(&self) -> Command {
        let script = "for file in hosts host.conf nsswitch.conf resolv.conf; do \
                      mount --bind \"$0/$file\" /etc/$file || exit; done; exec \"$@\"";
        let mut command = support::command("unshare");
        command.args(["--mount", "sh", "-c", script]).arg(self.0.path());
        command.arg(env!("CARGO_BIN_EXE_revd"));
        command
    }

    fn start(&self, peer_port: u16, flags: &[&str]) -> Server {
        Server::start_on((free_port(), peer_port), self.command(), self.0.path(), flags)
    }

    /// Starts a member that advertises 127.0.0.1, and that `--initial-cluster` has as `m0.test`.
    fn start_named(&self, more: &[&str]) -> Server {
        let port = free_port();
        self.start(
            port,
            &[&[&*format!("--initial-cluster=m0=http://m0.test:{port}")], more].concat(),
        )
    }
}

async fn put(server: &mut Server) {
    put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
}

#[requires(mounts)]
#[tokio::test]
async fn a_member_waits_for_a_missing_and_for_a_stale_record_and_tries_every_address() {
    let hosts = Hosts::new("");
    let mut server = hosts.start_named(&[]);
    let line = server.logs(WAITING).await;
    assert!(line.contains(r#"cannot resolve \"m0.test\""#), "{line}");
    hosts.set("127.0.0.2 m0.test");
    server.logs("but missing from").await;
    hosts.set("127.0.0.2 m0.test\n127.0.0.3 m0.test\n127.0.0.1 m0.test");
    put(&mut server).await;
}

#[requires(mounts)]
#[tokio::test]
async fn the_wait_for_a_name_ends_with_a_lookup_error_or_a_signal() {
    let hosts = Hosts::new("");
    let (status, log) = hosts.start_named(&["--experimental-dns-wait=300ms"]).ended().await;
    let last = log.lines().last().unwrap();
    assert!(status.code() == Some(1) && last.contains(r#"cannot resolve \"m0.test\""#), "{log}");

    let hosts = Hosts::new("");
    let mut server = hosts.start_named(&["--experimental-dns-wait=1h"]);
    server.logs(WAITING).await;
    assert_eq!(server.terminate().signal(), Some(15));
}

#[requires(mounts)]
#[tokio::test]
async fn a_joining_member_waits_for_the_name_of_its_peer() {
    let (first, second) = (Hosts::new(""), Hosts::new(""));
    let ports = [free_port(), free_port()];
    let mut founder = first.start(ports[0], &[]);
    put(&mut founder).await;
    let own = format!("http://127.0.0.1:{}", ports[1]);
    let add = MemberAddRequest { peer_urls: vec![own.clone()], is_learner: true };
    ClusterClient::new(founder.connect().await).member_add(add).await.unwrap();
    let cluster = format!("--initial-cluster=m0=http://m0.test:{},m1={own}", ports[0]);
    let mut joining =
        second.start(ports[1], &["--name=m1", "--initial-cluster-state=existing", &cluster]);
    let line = joining.logs(WAITING).await;
    assert!(line.contains(r#"cannot resolve \"m0.test\""#), "{line}");
    second.set("127.0.0.2 m0.test\n127.0.0.1 m0.test");
    joining.logs("ready to serve client requests").await;
}

#[requires(mounts, openssl)]
#[tokio::test]
async fn any_reverse_name_of_a_peer_may_match_its_certificate() {
    let hosts = Hosts::new("127.0.0.1 first.test\n127.0.0.1 second.test m1.peers.test");
    let authority = Authority::new(hosts.0.path(), "ca");
    let named = |file: &str, name: &'static str| {
        let name = rcgen::SanType::DnsName(name.try_into().unwrap());
        authority.issue_with(file, |about| about.subject_alt_names = vec![name])
    };
    let (own, port) = (authority.issue("m0"), free_port());
    let flags = [
        format!("--listen-peer-urls=https://127.0.0.1:{port}"),
        format!("--peer-cert-file={}", own.cert),
        format!("--peer-key-file={}", own.key),
        format!("--peer-trusted-ca-file={}", authority.file),
    ];
    let mut server = hosts.start(port, &flags.each_ref().map(String::as_str));
    put(&mut server).await;
    let response = openssl(port, &presenting(&named("wildcard", "*.peers.test")), "/version");
    assert!(response.contains("etcdserver"), "{response}");
    let response = openssl(port, &presenting(&named("unknown", "unknown.test")), "/version");
    assert!(!response.contains("etcdserver"), "{response}");
    let line = server.logs("does not match any of DNSNames").await;
    assert!(line.contains("cannot resolve"), "{line}");
}

#[requires(mounts)]
#[tokio::test]
async fn proxies_listen_on_and_dial_every_address_of_a_name() {
    let hosts = Hosts::new("127.0.0.2 both.test\n127.0.0.1 both.test");
    let mut server = hosts.start(free_port(), &[]);
    put(&mut server).await;
    let endpoints = format!("--endpoints={}", server.client_url.replace("127.0.0.1", "both.test"));
    for kind in ["gateway", "grpc-proxy"] {
        let proxy =
            Proxy::start_on("both.test", hosts.command(), kind, hosts.0.path(), &[&endpoints]);
        let endpoint = tonic::transport::Endpoint::from_shared(format!("http://{}", proxy.address));
        put_with_retry(&mut KvClient::new(endpoint.unwrap().connect().await.unwrap()), "k", "v")
            .await;
        TcpStream::connect(proxy.address.replace("127.0.0.1", "127.0.0.2")).unwrap();
    }
}
