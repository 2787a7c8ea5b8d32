//! etcdctl through both proxies, which stand before revd and before the newest etcd.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use revd_requires::requires;

use crate::support::certificates::{Authority, Pair};
use crate::support::etcds::{LONG_TIMEOUTS, Release};
use crate::support::proxies::Proxy;
use crate::support::{Server, scratch};
use rcgen::DistinguishedName;

/// A program that etcdctl talks to, and what it is told for that.
struct Way {
    flags: Vec<String>,
}

impl Way {
    fn new(address: &str, more: &[&str]) -> Self {
        let flags = ["--endpoints", address].into_iter().chain(more.iter().copied());
        Self { flags: flags.map(str::to_owned).collect() }
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(Release::Newest.program("etcdctl"));
        command.args(&self.flags).args(LONG_TIMEOUTS).args(line.split(' '));
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        command
    }

    /// What a command prints on both streams.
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

    /// The first lines of a command that does not end.
    fn first_lines(&self, line: &str, count: usize) -> String {
        let mut child = self.command(line).spawn().expect("etcdctl runs");
        let stdout = BufReader::new(child.stdout.take().expect("it is ours"));
        let lines: Vec<String> = stdout.lines().take(count).map_while(Result::ok).collect();
        let _ = child.kill();
        let _ = child.wait();
        format!("{line}: {}", lines.join("\n"))
    }

    /// What a user does in an hour.
    fn session(&self) -> Vec<String> {
        // What another session has left.
        self.run("del --prefix a", "");
        let mut said = Vec::new();
        for line in ["put a 1", "put a/b 2", "get --prefix a", "get --from-key a/"] {
            said.push(self.run(line, ""));
        }
        let txn = "value(\"a\") = \"1\"\n\nput a 3\nget a/b\n\nget a\n\n";
        said.push(self.run("txn", txn));
        let grant = self.run("lease grant 100", "");
        let lease = grant.split(' ').nth(4).expect("the id of a lease").to_owned();
        for line in [
            format!("put --lease {lease} a/c 4"),
            format!("lease keep-alive --once {lease}"),
            format!("lease revoke {lease}"),
            "get a/c".to_owned(),
            "lock a/lock echo locked".to_owned(),
        ] {
            said.push(self.run(&line, "").replace(&lease, "LEASE"));
        }
        let revision = self.run("get a -w fields", "");
        let revision = revision.lines().find_map(|line| line.strip_prefix("\"ModRevision\" : "));
        let watch = format!("watch --prev-kv --rev {} a", revision.expect("it has a revision"));
        said.push(self.first_lines(&watch, 5).replace(&watch, "watch"));
        said
    }
}

/// The servers to stand before: revd, and the newest etcd.
fn commands() -> [Command; 2] {
    [Command::new(env!("CARGO_BIN_EXE_revd")), Command::new(Release::Newest.program("etcd"))]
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
        let direct = Way::new(&endpoint, &[]).session();
        for proxy in [&gateway, &grpc] {
            assert_eq!(Way::new(&proxy.address, &[]).session(), direct);
        }
        assert!(direct.iter().any(|said| said.contains("locked")), "{direct:?}");
    }
}

/// The flags of a server, or of a proxy towards its clients, that shows this certificate.
fn showing(pair: &Pair) -> [&str; 4] {
    ["--cert-file", &pair.cert, "--key-file", &pair.key]
}

fn nameless(authority: &Authority) -> Pair {
    authority.issue_with("nameless", |about| about.distinguished_name = DistinguishedName::new())
}

fn refused(dir: &Path, flags: &[&str]) -> String {
    let mut command = Command::new(env!("CARGO_BIN_EXE_revd"));
    command.current_dir(dir).args(["grpc-proxy", "start", "--listen-addr=127.0.0.1:0"]).args(flags);
    let output = command.output().expect("the program runs");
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
        flags.extend(showing(&server_pair));
        flags.extend(["--trusted-ca-file", &inner.file]);
        let mut server = Server::start_with(command, dir.path(), &flags);
        server.logs("serving client traffic").await;

        let mut flags = vec!["--endpoints", &url, "--namespace=app/", "--cacert", &inner.file];
        flags.extend(["--cert", &own.cert, "--key", &own.key]);
        flags.extend(showing(&shown));
        let proxy = Proxy::start("grpc-proxy", dir.path(), &flags);
        let tls = ["--cacert", outer.file.as_str()];
        let nobody = Way::new(&proxy.address, &tls);
        for line in ["user add root:secret", "user grant-role root root", "auth enable"] {
            nobody.run(line, "");
        }
        // CVE-2018-16886: no certificate of the proxy's makes its callers somebody.
        assert!(nobody.run("get a", "").contains("user name is empty"));
        let root = Way::new(&proxy.address, &[&tls[..], &["--user=root:secret"]].concat());
        let seen = root.session();
        assert!(seen.iter().any(|said| said.contains("locked")), "{seen:?}");
        let inside = ["--cacert", &inner.file, "--cert", &own.cert, "--key", &own.key];
        let direct = Way::new(&url, &[&inside[..], &["--user=root:secret"]].concat());
        let keys = direct.run("get --from-key --keys-only a", "");
        assert!(keys.contains("app/a\n") && !keys.contains("\na\n"), "{keys}");
    }
}

#[test]
fn cve_2018_16886_a_certificate_that_names_a_user_is_refused() {
    let dir = scratch();
    let authority = Authority::new(dir.path(), "ca");
    let named = authority.issue("root");
    let said = refused(
        dir.path(),
        &["--endpoints=127.0.0.1:1", "--cert", &named.cert, "--key", &named.key],
    );
    assert!(said.contains("has the common name") && said.contains("root"), "{said}");
    let said = refused(dir.path(), &["--endpoints=127.0.0.1:1", "--cert", &named.cert]);
    assert!(said.contains("--cert is set, but --key is not"), "{said}");
}
