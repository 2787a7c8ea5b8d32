//! Detects a peer whose directory was restored or imported again.
//!
//! A second restore of one snapshot gives a member the same IDs and the same [`Origin`], but
//! another Raft history. A member that the operator has forgotten would take entries with the same
//! index and term for equal. So each restored or imported directory gets a random number, its
//! incarnation, and remembers the first one that each peer has shown.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use revd_disk::{Disk, Error, Open};

use super::origin::{Origin, replace_file};

const HEADER: &str = "x-revd-incarnation";

/// The file in the member's directory: a member ID and its incarnation in each line, in hex.
pub const INCARNATIONS_FILE: &str = "incarnations";

/// Only initial members have an incarnation, so no cluster gets near this.
const PEERS_MAX: usize = 256;
const LINE_BYTES: usize = 34;

/// No member has the ID 0, so it stands for this one.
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

    /// False if the peer shows another incarnation than it did first.
    pub(super) fn admit(&mut self, peer: u64, headers: &HeaderMap) -> bool {
        let shown = headers.get(HEADER).and_then(|value| value.to_str().ok()?.parse().ok());
        let Some(shown) = shown else { return true };
        if let Some(first) = self.by_member.get(&peer) {
            return *first == shown;
        }
        if self.by_member.len() < PEERS_MAX {
            self.by_member.insert(peer, shown);
            // This is only a guard against a mistake, and must not keep a cluster from forming.
            if let Err(error) = self.store() {
                tracing::warn!(%error, "cannot record the incarnation of a peer");
            }
        }
        true
    }
}
