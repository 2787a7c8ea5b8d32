//! Tests etcdctl through the gateway and the gRPC proxy, in front of revd and of the newest etcd.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use revd_requires::requires;

use crate::support::certificates::{Authority, Pair};
use crate::support::etcds::{LONG_TIMEOUTS, Release};
use crate::support::proxies::Proxy;
use crate::support::{self, Server, scratch};
use rcgen::DistinguishedName;

/// Runs etcdctl against one endpoint, with the flags that the endpoint needs.
struct Etcdctl {
    flags: Vec<String>,
}

impl Etcdctl {
    fn new(address: &str, more: &[&str]) -> Self {
        let flags = ["--endpoints", address].into_iter().chain(more.iter().copied());
        Self { flags: flags.map(str::to_owned).collect() }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = support::command(Release::Newest.program("etcdctl"));
        command.args(&self.flags).args(LONG_TIMEOUTS).args(line.split(' '));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// Runs a command, and returns its stdout and stderr.
    fn run(&self, line: &str, input: &str) -> String {
        let mut child = self.command(line).spawn().expect("etcdctl runs");
        let mut stdin = child.stdin.take().expect("it is ours");
        stdin.write_all(input.as_bytes()).expect("etcdctl reads");
        drop(stdin);
        let output = child.wait_with_output().expect("etcdctl ends");
        format!(
            "{line}: {} {}",
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        )
    }

    /// The first lines of a command that does not exit.
    fn first_lines(&self, line: &str, count: usize) -> String {
        let mut child = self.command(line).spawn().expect("etcdctl runs");
        let stdout = BufReader::new(child.stdout.take().expect("it is ours"));
        let lines: Vec<String> = stdout.lines().take(count).map_while(Result::ok).collect();
        let _ = child.kill();
        let _ = child.wait();
        format!("{line}: {}", lines.join("\n"))
    }

    /// Runs a typical series of commands, and returns their output.
    fn session(&self) -> Vec<String> {
        // Remove what an earlier session has left.
        self.run("del --prefix a", "");
        let mut printed = Vec::new();
        for line in ["put a 1", "put a/b 2", "get --prefix a", "get --from-key a/"] {
            printed.push(self.run(line, ""));
        }
        let txn = "value(\"a\") = \"1\"\n\nput a 3\nget a/b\n\nget a\n\n";
        printed.push(self.run("txn", txn));
        let grant = self.run("lease grant 100", "");
        let lease = grant.split(' ').nth(4).expect("the id of a lease").to_owned();
        for line in [
            format!("put --lease {lease} a/c 4"),
            format!("lease keep-alive --once {lease}"),
            format!("lease revoke {lease}"),
            "get a/c".to_owned(),
            "lock a/lock echo locked".to_owned(),
        ] {
            printed.push(self.run(&line, "").replace(&lease, "LEASE"));
        }
        let revision = self.run("get a -w fields", "");
        let revision = revision.lines().find_map(|line| line.strip_prefix("\"ModRevision\" : "));
        let watch = format!("watch --prev-kv --rev {} a", revision.expect("it has a revision"));
        printed.push(self.first_lines(&watch, 5).replace(&watch, "watch"));
        printed
    }
}

/// The servers behind the proxies: revd and the newest etcd.
fn commands() -> [Command; 2] {
    [support::revd(), support::command(Release::Newest.program("etcd"))]
}

#[requires(newest_etcd)]
#[tokio::test]
async fn etcdctl_sees_no_difference_between_a_proxy_and_its_server() {
    for command in commands() {
        let dir = scratch();
        let mut server = Server::start_with(command, dir.path(), &[]);
        drop(server.connect().await);
        let endpoint = server.client_url.trim_start_matches("http://").to_owned();
        let gateway = Proxy::start("gateway", dir.path(), &["--endpoints", &endpoint]);
        let advertised = ["--endpoints", &endpoint, "--advertise-client-url="];
        let grpc = Proxy::start("grpc-proxy", dir.path(), &advertised);
        let direct = Etcdctl::new(&endpoint, &[]).session();
        for proxy in [&gateway, &grpc] {
            assert_eq!(Etcdctl::new(&proxy.address, &[]).session(), direct);
        }
        assert!(direct.iter().any(|printed| printed.contains("locked")), "{direct:?}");
    }
}

/// The flags that make a server or a proxy present this certificate to its clients.
fn presenting(pair: &Pair) -> [&str; 4] {
    ["--cert-file", &pair.cert, "--key-file", &pair.key]
}

fn nameless(authority: &Authority) -> Pair {
    authority.issue_with("nameless", |about| about.distinguished_name = DistinguishedName::new())
}

fn rejected(dir: &Path, flags: &[&str]) -> String {
    let mut command = support::revd();
    command.current_dir(dir).args(["grpc-proxy", "start", "--listen-addr=127.0.0.1:0"]).args(flags);
    let output = command.output().expect("the binary runs");
    assert_eq!(output.status.code(), Some(1));
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[requires(newest_etcd)]
#[tokio::test]
async fn users_reach_their_namespace_with_tls_on_both_sides() {
    for command in commands() {
        let dir = scratch();
        let [inner, outer] = ["inner", "outer"].map(|name| Authority::new(dir.path(), name));
        let (server_pair, own, shown) =
            (inner.issue("server"), nameless(&inner), outer.issue("proxy"));
        let port = crate::support::free_port();
        let url = format!("https://127.0.0.1:{port}");
        let mut flags = vec!["--listen-client-urls", &url, "--advertise-client-urls", &url];
        flags.extend(presenting(&server_pair));
        flags.extend(["--trusted-ca-file", &inner.file]);
        let mut server = Server::start_with(command, dir.path(), &flags);
        server.logs("serving client traffic").await;

        let mut flags = vec!["--endpoints", &url, "--namespace=app/", "--cacert", &inner.file];
        flags.extend(["--cert", &own.cert, "--key", &own.key]);
        flags.extend(presenting(&shown));
        let proxy = Proxy::start("grpc-proxy", dir.path(), &flags);
        let tls = ["--cacert", outer.file.as_str()];
        let nobody = Etcdctl::new(&proxy.address, &tls);
        for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
            nobody.run(line, "");
        }
        // CVE-2018-16886: the proxy's certificate must not give its callers an identity.
        assert!(nobody.run("get a", "").contains("user name is empty"));
        let root = Etcdctl::new(&proxy.address, &[&tls[..], &["--user=root:secret"]].concat());
        let seen = root.session();
        assert!(seen.iter().any(|printed| printed.contains("locked")), "{seen:?}");
        let inside = ["--cacert", &inner.file, "--cert", &own.cert, "--key", &own.key];
        let direct = Etcdctl::new(&url, &[&inside[..], &["--user=root:secret"]].concat());
        let keys = direct.run("get --from-key --keys-only a", "");
        assert!(keys.contains("app/a\n") && !keys.contains("\na\n"), "{keys}");
    }
}

#[test]
fn cve_2018_16886_a_proxy_certificate_that_names_a_user_is_rejected() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let named = authority.issue("root");
    let printed = rejected(
        dir.path(),
        &["--endpoints=127.0.0.1:1", "--cert", &named.cert, "--key", &named.key],
    );
    assert!(printed.contains("has the common name") && printed.contains("root"), "{printed}");
    let printed = rejected(dir.path(), &["--endpoints=127.0.0.1:1", "--cert", &named.cert]);
    assert!(printed.contains("--cert is set, but --key is not"), "{printed}");
}
