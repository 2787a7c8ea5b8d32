//! Tests DNS SRV discovery against a name server that runs inside the test.

use std::net::{SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use hickory_resolver::proto::op::{Message, OpCode, ResponseCode};
use hickory_resolver::proto::rr::rdata::SRV;
use hickory_resolver::proto::rr::{Name, RData, Record, RecordType};
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::kv_client::KvClient;
use revd_api::etcdserverpb::{Member, MemberAddRequest, MemberListRequest};
use revd_requires::requires;

use crate::addresses::dns::{Hosts, WAITING};
use crate::support::cluster::WAIT_TIMEOUT;
use crate::support::cluster::{get, put_with_retry};
use crate::support::proxies::Proxy;
use crate::support::{self, Server, free_port, scratch};

/// Service, port and target.
type Service = (&'static str, u16, &'static str);

/// A name server, with all its records.
#[derive(Clone)]
struct Names {
    address: SocketAddr,
    records: Arc<Mutex<Vec<Service>>>,
}

impl Names {
    fn serve() -> Self {
        let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
        let names = Self { address: socket.local_addr().unwrap(), records: Arc::default() };
        let server = names.clone();
        // The thread ends with the test's process.
        std::thread::spawn(move || {
            let mut buffer = [0; 4096];
            loop {
                let (length, from) = socket.recv_from(&mut buffer).unwrap();
                let query = Message::from_vec(&buffer[..length]).unwrap();
                socket.send_to(&server.response(&query).to_vec().unwrap(), from).unwrap();
            }
        });
        names
    }

    fn add(&self, service: &'static str, port: u16, target: &'static str) {
        self.records.lock().unwrap().push((service, port, target));
    }

    fn response(&self, query: &Message) -> Message {
        let asked = &query.queries[0];
        let mut response = Message::response(query.metadata.id, OpCode::Query);
        response.queries.push(asked.clone());
        let records = self.records.lock().unwrap();
        let name = asked.name.to_ascii().to_lowercase();
        let known = |service: &str| asked.query_type == RecordType::SRV && service == name;
        for (_, port, target) in records.iter().filter(|(service, ..)| known(service)) {
            let data = RData::SRV(SRV::new(0, 0, *port, Name::from_ascii(target).unwrap()));
            response.add_answer(Record::from_rdata(asked.name.clone(), 60, data));
        }
        if response.answers.is_empty() {
            response.metadata.response_code = ResponseCode::NXDomain;
        }
        response
    }

    fn command(&self) -> Command {
        let mut command = support::revd();
        command.env("REVD_NAME_SERVER", self.address.to_string());
        command
    }

    fn start(&self, dir: &Path, peer_port: u16, name: &str, more: &[&str]) -> Server {
        let mut flags = vec!["--name", name, "--initial-cluster=", "--discovery-srv=Test"];
        flags.extend(["--discovery-srv-name=green", "--strict-reconfig-check=false"]);
        flags.extend(more);
        Server::start_on((free_port(), peer_port), self.command(), dir, &flags)
    }
}

async fn members(server: &mut Server) -> Vec<Member> {
    let list = MemberListRequest { linearizable: true };
    let mut client = ClusterClient::new(server.connect().await);
    let start = Instant::now();
    loop {
        match client.member_list(list).await {
            Ok(list) => return list.into_inner().members,
            Err(status) => assert!(start.elapsed() < WAIT_TIMEOUT, "{status}"),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn members_find_each_other_and_a_later_one_finds_them() {
    let names = Names::serve();
    let service = "_etcd-server-green._tcp.test.";
    let dirs: Vec<_> = (0..4).map(|_| scratch()).collect();
    let ports: Vec<u16> = (0..4).map(|_| free_port()).collect();
    // The record of another cluster.
    names.add("_etcd-server._tcp.test.", 1, "localhost.");
    for (port, target) in ports.iter().zip(["localhost.", "LocalHost.", "127.0.0.1."]) {
        names.add(service, *port, target);
    }
    let start =
        |n: usize, more: &[&str]| names.start(dirs[n].path(), ports[n], &format!("m{n}"), more);
    let mut servers: Vec<Server> = (0..3).map(|n| start(n, &[])).collect();
    for server in &mut servers {
        put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
        assert_eq!(members(server).await.len(), 3);
    }
    let peer_urls = vec![format!("http://127.0.0.1:{}", ports[3])];
    let add = MemberAddRequest { peer_urls, is_learner: false };
    let mut client = ClusterClient::new(servers[0].connect().await);
    client.member_add(add).await.unwrap();
    names.add(service, ports[3], "localhost.");
    let mut joined = start(3, &["--initial-cluster-state=existing"]);
    let mut kv = KvClient::new(joined.connect().await);
    assert_eq!(get(&mut kv, "k", false).await.as_deref(), Some("v"));
    let mut all: Vec<String> = members(&mut joined).await.into_iter().map(|m| m.name).collect();
    all.sort_unstable();
    assert_eq!(all, ["m0", "m1", "m2", "m3"]);
}

/// Kubernetes gives its containers such a search list, and services are named without the suffix.
#[requires(mounts)]
#[tokio::test]
async fn a_short_domain_is_looked_up_below_those_of_the_search_list() {
    let (names, dir, port) = (Names::serve(), scratch(), free_port());
    names.add("_etcd-server._tcp.etcd.svc.example.", port, "127.0.0.1.");
    let list = dir.path().join("resolv.conf");
    std::fs::write(&list, "search ns.svc.example svc.example\nnameserver 127.0.0.1\n").unwrap();
    let list = list.to_str().unwrap();
    let mut command = support::command("unshare");
    command.env("REVD_NAME_SERVER", names.address.to_string());
    command.args(["--mount", "sh", "-c"]);
    command.arg("mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"");
    command.args([list, env!("CARGO_BIN_EXE_revd")]);
    let flags = ["--initial-cluster=", "--discovery-srv=etcd"];
    let mut server = Server::start_on((free_port(), port), command, dir.path(), &flags);
    assert_eq!(members(&mut server).await.len(), 1);
}

#[requires(mounts)]
#[tokio::test]
async fn a_member_waits_for_its_record_and_for_the_address_of_every_target() {
    let (names, hosts, port) = (Names::serve(), Hosts::new(""), free_port());
    let mut command = hosts.command();
    command.env("REVD_NAME_SERVER", names.address.to_string());
    let flags = ["--initial-cluster=", "--discovery-srv=test."];
    let mut server = Server::start_on((free_port(), port), command, hosts.0.path(), &flags);
    server.logs("no SRV record names this member").await;
    names.add("_etcd-server._tcp.test.", free_port(), "m1.test.");
    names.add("_etcd-server._tcp.test.", port, "m0.test.");
    server.logs(r#"cannot resolve \"m0.test\""#).await;
    hosts.set("127.0.0.1 m0.test");
    server.logs(r#""error":"cannot resolve \"m1.test\""#).await;
    hosts.set("127.0.0.1 m0.test m1.test");
    let line = server.logs("discovered the members of the cluster").await;
    assert!(line.contains("m0=http://m0.test") && line.contains("0=http://m1.test"), "{line}");
}

/// Starts a member that must fail, and returns the reason in its last line.
fn rejected(mut command: Command, domain: &str) -> String {
    let (dir, peer) = (scratch(), format!("http://127.0.0.1:{}", free_port()));
    let output = command
        .current_dir(dir.path())
        .args(["--name=me", "--experimental-dns-wait=0s", "--discovery-srv", domain])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--listen-client-urls=http://127.0.0.1:0", "--advertise-client-urls=http://a:1"])
        .stdin(Stdio::null())
        .output()
        .unwrap();
    assert_eq!(output.status.code(), Some(1));
    let stderr = String::from_utf8(output.stderr).unwrap();
    let line: serde_json::Value = serde_json::from_str(stderr.lines().last().unwrap()).unwrap();
    assert_eq!(line["msg"], "discovery failed");
    line["error"].as_str().unwrap().replace(&peer, "OWN")
}

#[test]
fn mistakes_in_the_records_are_explained_in_one_line() {
    let names = Names::serve();
    names.add("_etcd-server._tcp.others.", 2380, "127.0.0.7.");
    names.add("_etcd-server._tcp.others.", 2379, "127.0.0.7.");
    // This target says that the domain does not have the service (RFC 2782).
    names.add("_etcd-server-ssl._tcp.none.", 2380, ".");
    assert_eq!(
        rejected(names.command(), "empty.test"),
        "discovery: found no SRV records that list members for empty.test: \
         _etcd-server-ssl._tcp.empty.test: no such name; _etcd-server._tcp.empty.test: no such name"
    );
    assert_eq!(
        rejected(names.command(), "others"),
        "cannot find local etcd member \"me\" in SRV records: they name http://127.0.0.7:2379, \
         http://127.0.0.7:2380, and this member is at --initial-advertise-peer-urls=OWN"
    );
    let none = rejected(names.command(), "none");
    assert!(
        none.starts_with("discovery: found no SRV records that list members for none: \"\": "),
        "{none}"
    );
}

#[tokio::test]
async fn proxies_find_their_servers_by_the_records_for_clients() {
    let (names, dir) = (Names::serve(), scratch());
    let mut server = Server::start(dir.path());
    put_with_retry(&mut KvClient::new(server.connect().await), "k", "v").await;
    let port = server.client_url.rsplit_once(':').unwrap().1.parse().unwrap();
    names.add("_etcd-client-blue._tcp.test.", port, "127.0.0.1.");
    let flags = ["--discovery-srv=test", "--discovery-srv-name=blue", "--insecure-discovery"];
    for kind in ["gateway", "grpc-proxy"] {
        let proxy = Proxy::start_with(names.command(), kind, dir.path(), &flags);
        let url = format!("http://{}", proxy.address);
        let channel =
            tonic::transport::Endpoint::from_shared(url).unwrap().connect().await.unwrap();
        assert_eq!(get(&mut KvClient::new(channel), "k", false).await.as_deref(), Some("v"));
    }
    let gateway = ["gateway", "start", "--experimental-dns-wait=200ms"];
    let rejected = names.command().args(gateway).args(&flags[..2]).output().unwrap();
    let printed = String::from_utf8_lossy(&rejected.stderr).into_owned();
    assert!(
        rejected.status.code() == Some(1) && printed.contains("--insecure-discovery"),
        "{printed}"
    );
    assert!(printed.contains(WAITING), "{printed}");
}

#[test]
fn a_record_of_another_scheme_is_named() {
    let names = Names::serve();
    let (dir, port) = (scratch(), free_port());
    names.add("_etcd-server-ssl-green._tcp.test.", port, "127.0.0.1.");
    let mut server = names.start(dir.path(), port, "me", &[]);
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let (status, log) = runtime.block_on(server.ended());
    assert_eq!(status.code(), Some(1));
    let expected = format!(
        "discovery: found no SRV records that list members for Test: https://127.0.0.1:{port} is \
         this member, but it advertises http; _etcd-server-green._tcp.Test: no such name"
    );
    assert!(log.contains(&expected), "{log}");
}
