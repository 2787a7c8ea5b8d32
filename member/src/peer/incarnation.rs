//! Detects a peer whose data directory was restored or imported a second time.
//!
//! Restoring the same snapshot again gives a member the same IDs and the same [`Origin`], but a
//! different Raft history. If the operator restores only some members again, their new entries can
//! have the same index and term as different entries on the other members, and Raft would treat
//! those entries as identical. So each restored or imported directory gets a random number, its
//! *incarnation*, and each member records the first incarnation that each peer presents. A peer
//! that later presents a different one is rejected.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use revd_disk::{Disk, Error, Open};

use super::origin::{Origin, replace_file};

const HEADER: &str = "x-revd-incarnation";

/// The name of the incarnation file in the member's directory. Each line has a member ID and its
/// incarnation, in hex.
pub const INCARNATIONS_FILE: &str = "incarnations";

/// Only initial members have an incarnation, so no real cluster comes near this limit.
const PEERS_MAX: usize = 256;
const LINE_BYTES: usize = 34;

/// The key of this member's own incarnation. No member has the ID 0.
const OWN: u64 = 0;

pub(crate) struct Incarnations {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    by_member: BTreeMap<u64, u64>,
}

impl Incarnations {
    /// Reads the file, or creates it. `None` if the member was not restored or imported, or if the
    /// disk is full.
    pub(crate) fn open(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        origin: Option<Origin>,
    ) -> Result<Option<Self>, Error> {
        if matches!(origin, None | Some(Origin::Empty)) {
            return Ok(None);
        }
        let path = dir.join(INCARNATIONS_FILE);
        let mut this =
            Self { disk: Arc::clone(disk), dir: dir.to_owned(), by_member: BTreeMap::new() };
        if disk.exists(&path)? {
            let mut text = vec![0; PEERS_MAX * LINE_BYTES];
            let len = disk.open(&path, Open::read())?.read_at(&mut text, 0)?;
            let hex = |text| u64::from_str_radix(text, 16).ok();
            let text = String::from_utf8_lossy(&text[..len]);
            let lines = text.lines().filter_map(|line| line.split_once(' '));
            this.by_member.extend(lines.filter_map(|(id, number)| hex(id).zip(hex(number))));
            return Ok(Some(this));
        }
        this.by_member.insert(OWN, RandomState::new().hash_one(std::time::SystemTime::now()));
        match this.store() {
            Err(error) if error.is_full() => Ok(None),
            stored => stored.map(|()| Some(this)),
        }
    }

    fn store(&self) -> Result<(), Error> {
        let line = |(id, number): (&u64, &u64)| format!("{id:016x} {number:016x}\n");
        let text: String = self.by_member.iter().map(line).collect();
        replace_file(&*self.disk, &self.dir, INCARNATIONS_FILE, &text)
    }

    pub(super) fn write_header(&self, headers: &mut HeaderMap) {
        if let Some(own) = self.by_member.get(&OWN) {
            headers.insert(HEADER, HeaderValue::from(*own));
        }
    }

    /// Returns false if the peer presents a different incarnation than it did first.
    pub(super) fn admit(&mut self, peer: u64, headers: &HeaderMap) -> bool {
        let presented = headers.get(HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        let Some(presented) = presented else { return true };
        if let Some(first) = self.by_member.get(&peer) {
            return *first == presented;
        }
        if self.by_member.len() < PEERS_MAX {
            self.by_member.insert(peer, presented);
            // This check only guards against operator error, so a failed write must not prevent the
            // cluster from forming.
            if let Err(error) = self.store() {
                tracing::warn!(%error, "cannot save the ID of a peer's restore or import");
            }
        }
        true
    }
}
