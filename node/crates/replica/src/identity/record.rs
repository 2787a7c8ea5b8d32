//! The file in which a data directory records where it has run, and with whom.
//!
//! A directory whose ids follow from flags, or that is started in another deployment, gets a random
//! number, its *incarnation*. Each member keeps the first incarnation that each peer presents, and
//! rejects any other. Such a directory has the same ids as the one that the member knows, but its
//! log may have different entries with the same index and term.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use revd_disk::{Disk, Error, Open, replace_file};

use super::{Addresses, Claim, Placement};
use crate::planted::{Bug, planted};

/// The name of the file in the member's directory.
pub const FILE_NAME: &str = "incarnations";

/// Beyond this number, the peers that are no longer members are forgotten.
const PEERS_MAX: usize = 128;
const FILE_BYTES_MAX: usize = 64 << 10;

/// The incarnations that a member knows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Incarnations {
    /// That of its own directory: 0 if it has a random id, and has never moved.
    pub own: u64,
    /// That of each peer, by member id.
    pub peers: BTreeMap<u64, u64>,
    /// The present and former members, if these include all that began this incarnation with it.
    /// Any other member has joined since, and so has the incarnation 0.
    pub(super) listed: Option<Arc<BTreeSet<u64>>>,
}

impl Incarnations {
    /// Those of a directory that has not met a peer.
    #[must_use]
    pub const fn new(own: u64) -> Self {
        Self { own, peers: BTreeMap::new(), listed: None }
    }

    /// Whether this member has had another data directory, or has come from a copy of the cluster.
    /// An earlier release may present no incarnation.
    #[must_use]
    pub fn rejects(&self, member: u64, presented: Option<u64>) -> bool {
        let has_joined = self.listed.as_ref().is_some_and(|listed| !listed.contains(&member));
        let known = self.peers.get(&member).copied().or(has_joined.then_some(0));
        known.zip(presented).is_some_and(|(known, presented)| known != presented)
            && !planted(Bug::AdmitOtherIncarnation)
    }
}

/// One incarnation of the directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Incarnation {
    known: Incarnations,
    /// The term when it began. Only a majority can raise the term, so until then it has no effect.
    term: u64,
    /// Whether it was self-managed, and its configured addresses. `None` for an earlier release.
    deployment: Option<(bool, Addresses)>,
    /// The addresses in the member list that belong to another deployment.
    foreign: Addresses,
}

/// What a member knows when it opens its data directory.
#[derive(Clone, Debug, Default)]
pub struct Opening {
    /// The current term in the vote file.
    pub term: u64,
    /// The cluster's generation.
    pub generation: u64,
    /// The addresses in the member list.
    pub listed: Addresses,
    /// Whether the member advertises or listens on an address of its entry, under whatever name.
    pub is_at_listed_address: bool,
    /// Whether the directory was created from a snapshot, or from etcd's files.
    pub is_restored: bool,
    /// Whether the member has just been created empty, as one of its cluster's initial members.
    pub is_founder: bool,
    /// Whether the member has just been forced to be a new cluster.
    pub is_forced: bool,
    /// Whether `--force-new-cluster` is set, even if it is ignored.
    pub has_force_flag: bool,
    /// The next incarnation, in case one is needed.
    pub random: u64,
}

/// Where a directory starts, compared with its record and with the member list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Start {
    /// In the deployment in which it has run, or for the first time.
    InPlace,
    /// In another deployment.
    Moved,
    /// The member is joining, or is a copy for which an earlier release kept no record. The member
    /// list `is_foreign` if it has no address of this self-managed deployment.
    Unregistered { is_foreign: bool },
}

/// etcd ignores `--initial-cluster` after the first start, so that flag alone proves no move.
const fn has_stayed(placement: &Placement, opening: &Opening) -> bool {
    opening.is_at_listed_address && !placement.is_self_managed
}

/// The contents of the file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    current: Incarnation,
    /// What applies again if the directory returns before the current incarnation has had effect.
    former: Option<Incarnation>,
    /// The [`Placement::history_key`], and an index from which on the log is that history's own.
    history: Option<(u64, u64)>,
    /// [`Opening::has_force_flag`] of the last start. `None` for an earlier release.
    pub(crate) has_force_flag: Option<bool>,
}

impl Record {
    /// The record with which a member starts. `stored` is that of its previous start.
    #[must_use]
    pub fn open(stored: Option<Self>, placement: &Placement, opening: &Opening) -> Self {
        let is_first = stored.is_none();
        let mut record = stored.unwrap_or_default();
        record.has_force_flag = Some(opening.has_force_flag);
        record.resume_former(placement, opening.term);
        let (start, configured) = (record.classify(placement, opening), placement.addresses());
        // The same flags would give an emptied directory the same ids.
        let has_derived_ids =
            opening.is_restored || (opening.is_founder && !placement.is_self_managed);
        if start == Start::Moved || (is_first && has_derived_ids) {
            let known = Incarnations::new(opening.random.max(1));
            let next = Incarnation { known, term: opening.term, ..Incarnation::default() };
            let former = std::mem::replace(&mut record.current, next);
            record.former = (start == Start::Moved).then_some(former);
        }
        let Incarnation { foreign, deployment, .. } = &mut record.current;
        if matches!(start, Start::Moved | Start::Unregistered { is_foreign: true }) {
            *foreign = opening.listed.without(&configured);
        } else if has_stayed(placement, opening) {
            // It is back before the member list had its URLs from elsewhere.
            *foreign = foreign.without(&configured);
        }
        if !configured.is_empty() || deployment.is_none() {
            *deployment = Some((placement.is_self_managed, configured));
        }
        record.history = match start == Start::InPlace && !opening.is_forced {
            true => record.history.or(Some((placement.history_key(opening.generation), 0))),
            // No real key is 0, so `history_start` begins a new history.
            false => Some((0, 0)),
        };
        record
    }

    /// Undoes a move that has had no effect, if the directory has left its new place again.
    fn resume_former(&mut self, placement: &Placement, term: u64) {
        let names_former =
            !placement.is_self_managed && self.current.foreign.overlaps(&placement.addresses());
        if self.has_effect(term) {
            self.former = None;
        } else if (names_former || self.current.is_elsewhere(placement))
            && let Some(former) = self.former.take()
        {
            self.current = former;
        }
    }

    fn classify(&self, placement: &Placement, opening: &Opening) -> Start {
        let (configured, is_self_managed) = (placement.addresses(), placement.is_self_managed);
        let listed = opening.listed.without(&self.current.foreign);
        let is_unlisted = !configured.is_empty() && !listed.overlaps(&configured);
        let is_own_listed = listed.overlaps(&Addresses::of(&placement.own_urls));
        if self.current.is_elsewhere(placement)
            && (is_self_managed || is_unlisted)
            && !has_stayed(placement, opening)
        {
            Start::Moved
        } else if self.current.deployment.is_none() && !is_own_listed {
            Start::Unregistered { is_foreign: is_unlisted && is_self_managed }
        } else {
            Start::InPlace
        }
    }

    /// Whether a self-managed member with this term would begin a new incarnation.
    #[must_use]
    pub fn is_new_in(
        stored: Option<&Self>,
        placement: &Placement,
        term: u64,
        is_restored: bool,
    ) -> bool {
        let opening = Opening { term, is_restored, ..Opening::default() };
        Self::open(stored.cloned(), placement, &opening).is_new_since(stored)
    }

    /// The incarnation of the directory, and those of its peers.
    #[must_use]
    pub const fn incarnations(&self) -> &Incarnations {
        &self.current.known
    }

    /// Whether [`Record::open`] has begun a new incarnation.
    #[must_use]
    pub fn is_new_since(&self, stored: Option<&Self>) -> bool {
        let earlier = stored.into_iter().flat_map(|it| it.former.iter().chain([&it.current]));
        let own = self.current.known.own;
        own != 0 && earlier.map(|it| it.known.own).all(|earlier| earlier != own)
    }

    /// Resumes the former incarnation if `claim` comes from one of its peers, unless the current
    /// one has had effect.
    pub(super) fn return_to(&mut self, claim: &Claim, term: u64) {
        let (has_effect, foreign) = (self.has_effect(term), &self.current.foreign);
        let is_peer = |former: &mut Incarnation| match former.known.peers.get(&claim.member) {
            Some(known) => claim.incarnation == Some(*known),
            None => claim.addresses.overlaps(foreign),
        };
        if let Some(former) = self.former.take_if(|former| !has_effect && is_peer(former)) {
            self.current = Incarnation { deployment: self.current.deployment.take(), ..former };
        }
    }

    pub(super) const fn has_just_moved(&self) -> bool {
        self.former.is_some()
    }

    pub(super) const fn has_effect(&self, term: u64) -> bool {
        term > self.current.term
    }

    pub(super) const fn foreign(&self) -> &Addresses {
        &self.current.foreign
    }

    /// Forgets what the member list no longer has. An address may then be registered again.
    pub(super) fn retain(&mut self, listed: &Addresses, is_member: impl Fn(u64) -> bool) {
        let Incarnation { known, foreign, .. } = &mut self.current;
        *foreign = foreign.without(&foreign.without(listed));
        if known.peers.len() >= PEERS_MAX {
            known.peers.retain(|id, _| is_member(*id));
        }
    }

    pub(super) fn meet(&mut self, member: u64, incarnation: u64) {
        let peers = &mut self.current.known.peers;
        if peers.len() < PEERS_MAX || peers.contains_key(&member) {
            peers.insert(member, incarnation);
        }
    }

    /// Returns the start of the history with this key. If it is a new one, that is `applied`.
    pub(super) fn history_start(&mut self, key: u64, applied: u64) -> u64 {
        self.history.take_if(|(known, _)| *known != key);
        self.history.get_or_insert((key, applied)).1
    }

    /// Reads the file in `dir`, if there is one.
    ///
    /// # Errors
    /// If it cannot be read.
    pub fn load(disk: &dyn Disk, dir: &Path) -> Result<Option<Self>, Error> {
        let file = match disk.open(&dir.join(FILE_NAME), Open::read()) {
            Err(error) if error.is_not_found() => return Ok(None),
            file => file?,
        };
        let mut bytes = vec![0; FILE_BYTES_MAX];
        let len = file.read_at(&mut bytes, 0)?;
        let mut record = Self::default();
        for line in String::from_utf8_lossy(&bytes[..len]).lines() {
            // A later release may add lines.
            let _ = match line.split_once(' ') {
                Some(("former", rest)) => record.former.get_or_insert_default().read(rest),
                Some(("history", rest)) => pair(rest).map(|it| record.history = Some(it)),
                Some(("force-flag", is_set)) => {
                    is_set.parse().ok().map(|it| record.has_force_flag = Some(it))
                }
                _ => record.current.read(line),
            };
        }
        Ok(Some(record))
    }

    /// Replaces the file in `dir`, atomically and durably.
    ///
    /// # Errors
    /// If it cannot be written.
    pub fn store(&self, disk: &dyn Disk, dir: &Path) -> Result<(), Error> {
        let former = self.former.iter().flat_map(Incarnation::lines);
        let history = self.history.map(|(key, start)| format!("history {key:x} {start:x}\n"));
        let flag = self.has_force_flag.map(|is_set| format!("force-flag {is_set}\n"));
        let lines = self.current.lines().chain(former.map(|line| format!("former {line}")));
        replace_file(
            disk,
            &dir.join(FILE_NAME),
            lines.chain(history).chain(flag).collect::<String>().as_bytes(),
        )
    }
}

fn pair(text: &str) -> Option<(u64, u64)> {
    let (first, second) = text.split_once(' ')?;
    u64::from_str_radix(first, 16).ok().zip(u64::from_str_radix(second, 16).ok())
}

impl Incarnation {
    /// Whether it has run in a deployment of the same kind that has none of these addresses.
    fn is_elsewhere(&self, placement: &Placement) -> bool {
        self.deployment.as_ref().is_some_and(|(is_self_managed, addresses)| {
            *is_self_managed == placement.is_self_managed
                && !addresses.overlaps(&placement.addresses())
        })
    }

    /// Release 0.1.2 reads the lines with two numbers, and ignores the others.
    fn lines(&self) -> impl Iterator<Item = String> {
        let numbers = [(&0, &self.known.own)].into_iter().chain(&self.known.peers);
        let deployment = self.deployment.as_ref().map(|(is_self_managed, addresses)| {
            format!("{} {addresses}\n", if *is_self_managed { "self-managed" } else { "static" })
        });
        numbers
            .map(|(member, incarnation)| format!("{member:016x} {incarnation:016x}\n"))
            .chain([format!("term {:x}\n", self.term), format!("foreign {}\n", self.foreign)])
            .chain(deployment)
    }

    fn read(&mut self, line: &str) -> Option<()> {
        match line.split_once(' ')? {
            ("term", term) => self.term = u64::from_str_radix(term, 16).ok()?,
            ("foreign", addresses) => self.foreign = Addresses::parse(addresses)?,
            (mode @ ("self-managed" | "static"), addresses) => {
                self.deployment = Some((mode != "static", Addresses::parse(addresses)?));
            }
            _ => match pair(line)? {
                (0, own) => self.known.own = own,
                (member, incarnation) => drop(self.known.peers.insert(member, incarnation)),
            },
        }
        Some(())
    }
}
