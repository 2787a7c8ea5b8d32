//! Differential TLS tests: revd and the newest etcd get the same certificates, files and
//! `ClientHello`s, and must agree.
//!
//! Every case also states its expected result, so a broken generator cannot make both agree by
//! making both fail.

mod chains;
mod der;
mod files;
mod generate;
mod hellos;
mod probe;

use std::path::Path;

use revd_requires::requires;

use self::chains::{Case, Expected, HOST_CASES, cases};
use self::generate::{Chain, Issued};
use self::probe::{accepts_client, accepts_server};
use crate::support::certificates::Authority;
use crate::support::etcds::{LONG_TIMEOUTS, Release};
use crate::support::{self, Server, free_port, scratch};

const REVD: &str = env!("CARGO_BIN_EXE_revd");

/// A server that requires certificates at its client and peer ports.
struct Target {
    server: Server,
    client_port: u16,
    peer_port: u16,
    _dir: tempfile::TempDir,
}

impl Target {
    /// Starts revd and etcd, in this order, with a CA file.
    async fn both(roots: &str, more: &[&str]) -> [Self; 2] {
        let mut both = [Path::new(REVD), &Release::Newest.program("etcd")].map(|program| {
            let dir = scratch();
            let own = Authority::new(dir.path(), "ca").issue("server");
            let [cert, key] = [own.cert, own.key].map(|path| std::fs::read(path).unwrap());
            Self::spawn(program, [&cert, &key, roots.as_bytes()], more)
        });
        for target in &mut both {
            target.server.logs("serving client traffic").await;
        }
        both
    }

    /// Starts a binary with the given contents of its certificate, key and CA files.
    fn spawn(program: &Path, files: [&[u8]; 3], more: &[&str]) -> Self {
        let (dir, client_port, peer_port) = (scratch(), free_port(), free_port());
        let mut flags = vec![
            format!("--listen-client-urls=https://127.0.0.1:{client_port}"),
            format!("--listen-peer-urls=https://127.0.0.1:{peer_port}"),
            "--heartbeat-interval=10".to_owned(),
            "--election-timeout=100".to_owned(),
        ];
        for (flag, content) in ["cert-file", "key-file", "trusted-ca-file"].into_iter().zip(files) {
            let path = dir.path().join(flag);
            std::fs::write(&path, content).unwrap();
            flags.extend(["", "peer-"].map(|side| format!("--{side}{flag}={}", path.display())));
        }
        let flags: Vec<&str> =
            flags.iter().map(String::as_str).chain(more.iter().copied()).collect();
        let server = Server::start_with(support::command(program), dir.path(), &flags);
        Self { server, client_port, peer_port, _dir: dir }
    }
}

/// Collects all disagreements of a test, so that one run shows them all.
#[derive(Default)]
struct Findings(Vec<String>);

impl Findings {
    fn compare(&mut self, what: &str, [revd, etcd]: [bool; 2], expected: [bool; 2]) {
        if [revd, etcd] != expected {
            self.0.push(format!("{what}: revd {revd}, etcd {etcd}, expected {expected:?}"));
        }
    }

    fn assert_none(&self) {
        assert!(self.0.is_empty(), "{} cases differ:\n{}", self.0.len(), self.0.join("\n"));
    }
}

fn issue_all() -> Vec<(&'static Case, Issued)> {
    let issue = |case: &'static Case| (case, Chain::changed(case.name, case.change).issue());
    let all: Vec<_> = cases().map(issue).collect();
    assert!(all.len() >= 150);
    println!("{} chains", all.len());
    all
}

#[requires(newest_etcd, openssl)]
#[tokio::test]
async fn both_accept_the_same_chains_from_clients_and_peers() {
    let all = issue_all();
    let usable = all.iter().filter(|(case, _)| case.expected != Expected::InvalidCaFile);
    let roots: String = usable.clone().map(|(_, issued)| issued.roots_pem()).collect();
    let [mut revd, etcd] = Target::both(&roots, &[]).await;
    let mut findings = Findings::default();
    for (Case { name, expected, .. }, issued) in usable {
        let mut found = [[false; 2]; 2];
        for (at, target) in [&revd, &etcd].into_iter().enumerate() {
            found[0][at] = accepts_client(target.client_port, issued).await;
            found[1][at] = accepts_client(target.peer_port, issued).await;
        }
        findings.compare(&format!("{name}, as client"), found[0], expected.as_client());
        findings.compare(&format!("{name}, as peer"), found[1], expected.as_peer());
    }
    findings.assert_none();
    revd.server.logs("has a 1024-bit RSA key, which is too weak; reissue it").await;
    revd.server.logs("larger than 64 KiB; shorten the certificate chain").await;
}

/// The commands dial with the same code as members and proxies, in revd and in etcd.
#[requires(newest_etcd, openssl)]
#[tokio::test]
async fn both_accept_the_same_chains_from_servers() {
    let (etcdctl, mut findings) = (Release::Newest.program("etcdctl"), Findings::default());
    for (Case { name, expected, .. }, issued) in &issue_all() {
        let (revd, etcd) = tokio::join!(
            accepts_server(
                Path::new(env!("CARGO_BIN_EXE_revctl")),
                &["get", "key", LONG_TIMEOUTS[0], LONG_TIMEOUTS[1]],
                issued
            ),
            accepts_server(&etcdctl, &["get", "key", LONG_TIMEOUTS[0], LONG_TIMEOUTS[1]], issued),
        );
        findings.compare(name, [revd, etcd], expected.as_server());
    }
    findings.assert_none();
}

/// The flag uses the same comparison as a client does, and needs no name server.
#[requires(newest_etcd)]
#[tokio::test]
async fn both_match_the_same_host_names() {
    let issue = |(name, _): &(&str, bool)| {
        Chain::changed(name, |chain| chain.leaf.names(&[der::dns(name)])).issue()
    };
    let all: Vec<_> = HOST_CASES.iter().map(issue).collect();
    let roots: String = all.iter().map(Issued::roots_pem).collect();
    let allowed = "--client-cert-allowed-hostname=m0.etcd,m_1.a.1,Fqdn.Example.,odd+name,::2";
    let [revd, etcd] = Target::both(&roots, &[allowed]).await;
    let mut findings = Findings::default();
    for ((name, expected), issued) in HOST_CASES.iter().zip(&all) {
        let found = [
            accepts_client(revd.client_port, issued).await,
            accepts_client(etcd.client_port, issued).await,
        ];
        findings.compare(name, found, [*expected; 2]);
    }
    findings.assert_none();
}

/// Changes one bit of a certificate with every supported extension, before it is signed. The long
/// tier tries every bit.
#[requires(newest_etcd)]
#[tokio::test]
async fn both_accept_the_same_chains_with_a_flipped_bit() {
    let rich = Chain::changed("rich", chains::with_every_extension);
    let [revd, etcd] = Target::both(&rich.issue().roots_pem(), &[]).await;
    let (mut findings, mut accepted, mut count) = (Findings::default(), 0, 0);
    let step = usize::try_from(revd_sim::sample(23)).unwrap();
    for is_leaf in [true, false] {
        for bit in (0..).step_by(step) {
            let Some(issued) = rich.issue_with_flipped_bit(is_leaf, bit) else { break };
            let found = [
                accepts_client(revd.client_port, &issued).await,
                accepts_client(etcd.client_port, &issued).await,
            ];
            let what = format!("leaf {is_leaf}, byte {}, mask {:#x}", bit / 8, 1 << (bit % 8));
            findings.compare(&what, found, [found[1]; 2]);
            (accepted, count) = (accepted + usize::from(found[1]), count + 1);
        }
    }
    println!("{accepted} of {count} chains were accepted");
    findings.assert_none();
    assert!(accepted > count / 10 && accepted < count * 9 / 10);
}
