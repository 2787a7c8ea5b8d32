//! Locates the binaries that revd is tested against: etcd releases, and revd's last release.
//!
//! Debian packages etcd 3.4, which old installations run. `tests/etcds/build-newest` builds the
//! current etcd release into the target directory, and `cargo xtask last-release` builds revd's
//! last release there. `tests/etcds/build-older` builds the etcd releases in between, for the tests
//! that `cargo xtask long` runs.

use std::path::{Path, PathBuf};

/// Flags for `etcdctl`, whose default timeouts are too short on busy CPUs: it allows two seconds
/// for connecting to a server that may still be starting, and for checking a password.
pub const LONG_TIMEOUTS: [&str; 2] = ["--dial-timeout=20s", "--command-timeout=20s"];

/// A release of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Debian's package, found in `PATH`. A test that uses it requires `etcd`.
    Debian,
    /// The current one. A test that uses it requires `newest_etcd`.
    Newest,
}

impl Release {
    /// The path of this release's `etcd` or `etcdctl`.
    pub fn program(self, name: &str) -> PathBuf {
        match self {
            Self::Debian => name.into(),
            Self::Newest => built("newest-etcd").join(name),
        }
    }
}

/// Any supported release of etcd, by its minor version. A test that uses 5 or 6 requires
/// `older_etcds`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Minor(pub u64);

impl Minor {
    /// The server.
    pub fn etcd(self) -> PathBuf {
        self.program("etcd")
    }

    /// The binary that has the `snapshot restore` command.
    pub fn etcdutl(self) -> PathBuf {
        self.program(if self.0 == 4 { "etcdctl" } else { "etcdutl" })
    }

    fn program(self, name: &str) -> PathBuf {
        match self.0 {
            4 => Release::Debian.program(name),
            7 => Release::Newest.program(name),
            minor => built(&format!("etcd-3.{minor}")).join(name),
        }
    }
}

/// The binary of revd's last release. A test that uses it requires `last_release`.
pub fn last_release() -> PathBuf {
    built(&format!("revd-{}", revd_server::internal::PREVIOUS_RELEASE)).join("revd")
}

/// The last release with the flat layout of the data directory. It also requires `last_release`.
pub fn release_0_1_1() -> PathBuf {
    built("revd-0.1.1").join("revd")
}

fn built(directory: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(directory)
}
