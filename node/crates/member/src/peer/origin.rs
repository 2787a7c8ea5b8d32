//! Records where a member's initial state came from, so that members with different initial data
//! cannot form a cluster.
//!
//! Member and cluster IDs are computed from flags, so the IDs do not reveal that one member was
//! restored from a snapshot while another started empty. Raft assumes that all initial members have
//! the same state, so a Raft snapshot from one member would silently overwrite the other's
//! different data. So each member sends its *origin* (empty, imported from etcd, or restored from a
//! particular snapshot) in the stream handshake, and rejects a peer whose origin conflicts with its
//! own.
//!
//! A member that joined a running cluster, or was created by an earlier release, has no origin and
//! conflicts with no peer.

use std::fmt;
use std::path::Path;

use http::{HeaderMap, HeaderValue};
use revd_disk::{Disk, Error, Open};

const HEADER: &str = "x-revd-origin";

/// An upper bound for the length of an encoded origin.
const TEXT_BYTES_MAX: usize = 64;

/// Where a member's initial state came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The member bootstrapped a new, empty cluster.
    Empty,
    /// The member was imported from an etcd data directory.
    Etcd,
    /// The member was restored from a snapshot with this
    /// `revd_replica::recovery::import::fingerprint`.
    Snapshot(u64),
}

impl Origin {
    /// The name of the file in the member's directory.
    pub const FILE_NAME: &str = "origin";

    /// Whether a member with this origin began with data.
    #[must_use]
    pub const fn has_data(origin: Option<Self>) -> bool {
        !matches!(origin, None | Some(Self::Empty))
    }

    /// Returns whether members with these origins must not form a cluster.
    #[must_use]
    pub fn conflicts_with(self, other: Self) -> bool {
        match (self, other) {
            // etcd may have run on only some of the restored members.
            (Self::Etcd, Self::Snapshot(_)) | (Self::Snapshot(_), Self::Etcd) => false,
            _ => self != other,
        }
    }

    /// Reads the origin of the member in `dir`. Returns `None` if it has none, or one that this
    /// release does not recognize.
    ///
    /// # Errors
    /// If the file exists but cannot be read.
    pub fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, Error> {
        let file = match disk.open(&dir.join(Self::FILE_NAME), Open::read()) {
            Err(error) if error.is_not_found() => return Ok(None),
            file => file?,
        };
        let mut text = [0; TEXT_BYTES_MAX];
        let len = file.read_at(&mut text, 0)?;
        Ok(Self::decode(&text[..len]))
    }

    /// Records the origin of the member in `dir`, atomically and durably.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn store(self, disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
        revd_disk::replace_file(
            disk,
            &dir.join(Self::FILE_NAME),
            format!("{}\n", self.encode()).as_bytes(),
        )
    }

    pub(crate) fn from_headers(headers: &HeaderMap) -> Option<Self> {
        Self::decode(headers.get(HEADER)?.as_bytes())
    }

    pub(crate) fn write_header(origin: Option<Self>, headers: &mut HeaderMap) {
        if let Some(origin) = origin {
            let value = HeaderValue::try_from(origin.encode());
            headers.insert(HEADER, value.expect("an origin is printable ASCII"));
        }
    }

    fn encode(self) -> String {
        match self {
            Self::Empty => "empty".to_owned(),
            Self::Etcd => "etcd".to_owned(),
            Self::Snapshot(fingerprint) => format!("snapshot {fingerprint:016x}"),
        }
    }

    fn decode(text: &[u8]) -> Option<Self> {
        match std::str::from_utf8(text).ok()?.trim() {
            "empty" => Some(Self::Empty),
            "etcd" => Some(Self::Etcd),
            other => {
                u64::from_str_radix(other.strip_prefix("snapshot ")?, 16).ok().map(Self::Snapshot)
            }
        }
    }
}

impl fmt::Display for Origin {
    /// Formats a phrase that completes "the member …".
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => f.write_str("started empty"),
            Self::Etcd => f.write_str("started with etcd's data"),
            Self::Snapshot(fingerprint) => {
                write!(f, "was restored from a snapshot (fingerprint {fingerprint:016x})")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Origin::{Empty, Etcd, Snapshot};
    use super::*;

    #[test]
    fn an_origin_survives_its_file_and_its_header() {
        let (disk, dir) = (revd_disk::Sim::new(1), Path::new(""));
        assert_eq!(Origin::load(&disk, dir).unwrap(), None);
        assert_eq!(Origin::from_headers(&HeaderMap::new()), None);
        for origin in [Snapshot(u64::MAX), Snapshot(1), Empty, Etcd] {
            origin.store(&disk, dir).unwrap();
            disk.crash(1);
            assert_eq!(Origin::load(&disk, dir).unwrap(), Some(origin));
            let mut headers = HeaderMap::new();
            Origin::write_header(Some(origin), &mut headers);
            assert_eq!(Origin::from_headers(&headers), Some(origin));
        }
    }

    #[test]
    fn data_conflicts_with_no_data_and_with_another_snapshot() {
        for (one, other, conflicts) in [
            (Empty, Empty, false),
            (Etcd, Etcd, false),
            (Snapshot(1), Snapshot(1), false),
            (Snapshot(1), Etcd, false),
            (Snapshot(1), Snapshot(2), true),
            (Snapshot(1), Empty, true),
            (Etcd, Empty, true),
        ] {
            assert_eq!(one.conflicts_with(other), conflicts, "{one:?}, {other:?}");
            assert_eq!(other.conflicts_with(one), conflicts, "{other:?}, {one:?}");
        }
    }
}
