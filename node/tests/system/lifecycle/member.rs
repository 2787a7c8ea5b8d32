//! A single member whose data directory the tests use with different binaries: etcd, revd and
//! revd's last release.

use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use revd_api::etcdserverpb::kv_client::KvClient;

use crate::support::cluster::{WAIT_TIMEOUT, get, put_with_retry};
use crate::support::etcds::Release;
use crate::support::{self, Server, free_port, scratch};

pub const REVD: &str = env!("CARGO_BIN_EXE_revd");

pub struct Member {
    dir: tempfile::TempDir,
    ports: (u16, u16),
    wal_flag: Option<String>,
}

/// A command that restores a snapshot.
#[derive(Clone, Copy, Debug)]
pub enum Restorer {
    Revd,
    Etcdutl,
}

impl Restorer {
    pub fn run(self, snapshot: &Path, data: &Path, flags: &[String]) {
        let mut command = match self {
            Self::Revd => support::revd(),
            Self::Etcdutl => support::command(Release::Newest.program("etcdutl")),
        };
        command.args(matches!(self, Self::Etcdutl).then_some("snapshot"));
        succeeds(command.arg("restore").arg(snapshot).arg("--data-dir").arg(data).args(flags));
    }
}

/// Runs a command that must succeed, and returns its standard output.
pub fn succeeds(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

pub async fn write(server: &mut Server, value: &str) {
    put_with_retry(&mut KvClient::new(server.connect().await), "k", value).await;
}

pub async fn read(server: &mut Server) -> Option<String> {
    get(&mut KvClient::new(server.connect().await), "k", false).await
}

/// Writes a value, and saves a snapshot with it.
pub async fn save(server: &mut Server, value: &str, file: &Path) {
    write(server, value).await;
    succeeds(
        support::revctl()
            .args(["snapshot", "save"])
            .arg(file)
            .args(["--endpoints", &server.client_url]),
    );
}

impl Member {
    /// `wal_dir` is relative to the parent of the data directory `data`.
    pub fn new(wal_dir: Option<&str>) -> Self {
        let dir = scratch();
        let wal_flag = wal_dir.map(|wal| format!("--wal-dir={}", dir.path().join(wal).display()));
        Self { dir, ports: (free_port(), free_port()), wal_flag }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    /// Starts a binary with an empty log file.
    pub fn start(&self, program: impl AsRef<Path>) -> Server {
        std::fs::write(self.path("server.log"), "").unwrap();
        // etcd waits for an election timeout even when it is the only member.
        let mut flags = vec!["--heartbeat-interval=10", "--election-timeout=100"];
        flags.extend(self.wal_flag.as_deref());
        Server::start_on(self.ports, support::command(program.as_ref()), self.dir.path(), &flags)
    }

    /// Starts a binary, checks the key's value, writes another one, and kills the process.
    pub async fn run(&self, program: impl AsRef<Path>, found: Option<&str>, value: &str) {
        let mut server = self.start(program);
        assert_eq!(read(&mut server).await.as_deref(), found, "before writing {value:?}");
        write(&mut server, value).await;
    }

    /// The log output of a binary that must fail to start.
    pub async fn failure(&self, program: impl AsRef<Path>) -> String {
        let (status, log) = self.start(program).ended().await;
        assert!(!status.success(), "{log}");
        log
    }

    /// Checks that a binary either fails to start or serves this value. Returns whether it served.
    pub async fn fails_or_serves(&self, program: &Path, value: &str) -> bool {
        let (mut server, start) = (self.start(program), Instant::now());
        while server.is_alive() {
            let log = std::fs::read_to_string(&server.log).unwrap();
            if log.contains("ready to serve client requests") {
                assert_eq!(read(&mut server).await.as_deref(), Some(value), "{program:?}");
                return true;
            }
            assert!(start.elapsed() < WAIT_TIMEOUT, "{log}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        false
    }

    /// Restores a snapshot elsewhere, and replaces the `member` directory with the result.
    pub fn replace(&self, restorer: Restorer, snapshot: &Path) {
        let (fresh, member) = (scratch(), self.path("data/member"));
        let url = format!("http://127.0.0.1:{}", self.ports.1);
        let flags = [
            "--name=m0".to_owned(),
            format!("--initial-cluster=m0={url}"),
            format!("--initial-advertise-peer-urls={url}"),
        ];
        restorer.run(snapshot, &fresh.path().join("data"), &flags);
        std::fs::create_dir_all(&member).unwrap();
        std::fs::remove_dir_all(&member).unwrap();
        std::fs::rename(fresh.path().join("data/member"), member).unwrap();
    }

    pub fn revert(&self) -> Output {
        self.offline("revert-to-etcd")
    }

    /// Runs a subcommand of revd on the data directory.
    pub fn offline(&self, subcommand: &str) -> Output {
        let mut command = support::revd();
        command.args([subcommand, "--data-dir"]).arg(self.path("data"));
        command.args(&self.wal_flag).output().unwrap()
    }
}
