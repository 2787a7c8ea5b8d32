//! Other programs that revd is tested with: two releases of etcd, and the last release of revd.
//!
//! Debian's packages have etcd 3.4, which old installations run. `tests/etcds/build-newest` builds
//! the current release, and `cargo xtask last-release` that of revd, into the target directory.

use std::path::{Path, PathBuf};

/// Flags for `etcdctl`, whose default timeouts are too short on busy CPUs: it allows two seconds
/// for connecting to a server that may still be starting, and for checking a password.
pub const LONG_TIMEOUTS: [&str; 2] = ["--dial-timeout=20s", "--command-timeout=20s"];

/// A release of etcd.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Release {
    /// Debian's, from the path. A test that uses it requires `etcd`.
    Debian,
    /// The current one. A test that uses it requires `newest_etcd`.
    Newest,
}

impl Release {
    /// Where a program of this release is: `etcd` or `etcdctl`.
    pub fn program(self, name: &str) -> PathBuf {
        match self {
            Self::Debian => name.into(),
            Self::Newest => built("newest-etcd").join(name),
        }
    }
}

/// The binary of revd's last release. A test that uses it requires `last_release`.
pub fn last_release() -> PathBuf {
    built("last-release").join("revd")
}

fn built(directory: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).with_file_name(directory)
}
