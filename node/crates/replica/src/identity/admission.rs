//! Decides which peers may connect to a process, and at which URLs it dials them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Addresses, Claim, Incarnations, Placement, Record};
use crate::planted::{Bug, planted};
use crate::time::Now;

/// For how long after its last request a connected process keeps its member's id, in nanoseconds.
/// Peers probe each other every 3 s. A connection alone proves nothing: its machine may be gone.
const INCUMBENCY: u64 = 5_000_000_000;

/// The same for a process without a stream, whose handshake may be about to complete.
const HANDSHAKE: u64 = 20_000_000;

/// A process that is rejected for this long has a rival that is alive.
const LOCKOUT: u64 = INCUMBENCY + 2_000_000_000;

/// Bounds each table. No cluster comes near it.
const ENTRIES_MAX: usize = 256;

/// The other end of a connection.
#[derive(Clone, Copy, Debug)]
pub enum Peer<'a> {
    /// It has made a claim. The flag says whether it has signed that with this process's secret.
    Claims(&'a Claim, bool),
    /// It has made no claim. The handshake of a stream names a member id.
    Anonymous(Option<u64>),
}

impl Peer<'_> {
    /// Its member id and its incarnation.
    fn directory(self) -> Option<(u64, Option<u64>)> {
        match self {
            Self::Claims(claim, _) => Some((claim.member, claim.incarnation)),
            Self::Anonymous(member) => member.map(|id| (id, None)),
        }
    }
}

/// Why a peer may not connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Rejection {
    /// The two have no address in common.
    #[error(
        "the two processes belong to different deployments, because their --cluster-peers or their \
         member lists have no address in common; check for a stale DNS record or a copied volume"
    )]
    OtherDeployment,
    /// It lacks the secret, and was not found at an address of the deployment.
    #[error(
        "the two processes have different cluster secrets, and one has not found the other at an \
         address in its --cluster-peers; check --cluster-secret-file and DNS"
    )]
    NoProof,
    /// Its member has had another data directory.
    #[error(
        "the data directory of one of the two members was copied, moved, emptied, restored or \
         imported without that of the other; mount the right volume, repeat the restore on all \
         members, or replace one of the two by a new member with an empty data directory"
    )]
    OtherIncarnation,
    /// Another process is connected as its member.
    #[error(
        "two running processes have the data of one member, and the later one takes no part in the \
         cluster; stop the one that runs on a copy"
    )]
    Duplicate,
}

/// What one process knows about its deployment.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    process: u64,
    placement: Placement,
    configured: Addresses,
    found: BTreeMap<String, Claim>,
    is_locked_out: bool,
    member: OpenMember,
}

/// What lasts only while the member is open.
#[derive(Clone, Debug, Default)]
struct OpenMember {
    id: u64,
    term: u64,
    applied_term: u64,
    /// The ids of the present and former members.
    ids: Arc<BTreeSet<u64>>,
    record: Record,
    stored: Option<Record>,
    listed: Addresses,
    /// Whether it advertises a URL that its own entry lacks. The others may then have moved too.
    has_unregistered_url: bool,
    /// The process that was last admitted as each member, and the time of its last request.
    incumbents: BTreeMap<u64, (u64, Now)>,
    /// The peers to which another process is connected as this member, and since when.
    rejected_by: BTreeMap<u64, Now>,
}

impl Admission {
    /// The state of a process without a member. `process` is a random number.
    #[must_use]
    pub fn new(process: u64, placement: Placement) -> Self {
        Self { process, configured: placement.addresses(), placement, ..Self::default() }
    }

    /// Where the settings put this process.
    #[must_use]
    pub const fn placement(&self) -> &Placement {
        &self.placement
    }

    /// Sets [`Placement::secret_check`].
    pub const fn set_secret_check(&mut self, check: u16) {
        self.placement.secret_check = check;
    }

    /// Starts acting as the member `id`. `stored` is what its directory has on disk.
    pub fn open(&mut self, id: u64, record: Record, stored: Option<Record>) {
        self.member = OpenMember { id, record, stored, ..OpenMember::default() };
    }

    /// Updates the member's term, and that of its last applied entry. Returns the record, if that
    /// must be stored.
    pub fn maintain(&mut self, term: u64, applied_term: u64) -> Option<&Record> {
        (self.member.term, self.member.applied_term) = (term, applied_term);
        Some(&self.member.record).filter(|record| Some(*record) != self.member.stored.as_ref())
    }

    /// Reports that a record from [`Admission::maintain`] is on disk.
    pub fn on_stored(&mut self, record: Record) {
        self.member.stored = Some(record);
    }

    /// Updates the ids and the peer URLs of the members, including this one, and the removed ids.
    pub fn set_members(
        &mut self,
        members: &[(u64, Vec<String>)],
        removed: impl IntoIterator<Item = u64>,
    ) {
        self.member.ids = Arc::new(members.iter().map(|(id, _)| *id).chain(removed).collect());
        let own = members.iter().find(|(id, _)| *id == self.member.id);
        let lacks_url =
            |urls: &[String]| self.placement.own_urls.iter().any(|it| !urls.contains(it));
        self.member.has_unregistered_url = own.is_some_and(|(_, urls)| lacks_url(urls));
        let OpenMember { record, listed, incumbents, rejected_by, .. } = &mut self.member;
        let is_member = |id| members.iter().any(|(member, _)| *member == id);
        *listed = Addresses::of(members.iter().flat_map(|(_, urls)| urls));
        record.retain(listed, is_member);
        incumbents.retain(|id, _| is_member(*id));
        rejected_by.retain(|id, _| is_member(*id));
    }

    /// The incarnations that the member insists on.
    #[must_use]
    pub fn incarnations(&self) -> Incarnations {
        let OpenMember { id, record, term, applied_term, ids, .. } = &self.member;
        let mut known = record.incarnations().clone();
        // Until then a peer may go back, continue there, and return as another incarnation.
        known.peers.retain(|_, _| record.has_effect(*term));
        // Before that, its member list may lack members that the others' copies had.
        let is_complete = record.has_effect(*applied_term) && ids.contains(id);
        known.listed = is_complete.then(|| Arc::clone(ids));
        known
    }

    /// Whether the data directory had not taken part in this deployment before this start.
    #[must_use]
    pub const fn has_just_moved(&self) -> bool {
        self.member.record.has_just_moved()
    }

    /// Whether the data directory has just moved, and no election has taken place since.
    #[must_use]
    pub const fn awaits_moved_majority(&self) -> bool {
        self.has_just_moved() && !self.member.record.has_effect(self.member.term)
    }

    /// An index from which on no copy of the data directory, nor its original, has the same log.
    /// Call it once this process has applied an entry of its own, at or before `applied`.
    pub fn history_start(&mut self, generation: u64, applied: u64) -> u64 {
        self.member.record.history_start(self.placement.history_key(generation), applied)
    }

    /// What this process says about itself.
    #[must_use]
    pub fn claim(&self) -> Claim {
        let OpenMember { id, record, stored, .. } = &self.member;
        // On a full disk, the next start would draw another incarnation.
        let is_lasting = *id != 0 && !record.is_new_since(stored.as_ref());
        Claim {
            process: self.process,
            member: *id,
            incarnation: Some(record.incarnations().own).filter(|_| is_lasting),
            is_self_managed: self.placement.is_self_managed,
            addresses: self.addresses(),
        }
    }

    fn addresses(&self) -> Addresses {
        if self.placement.is_self_managed {
            return self.configured.clone();
        }
        let listed = self.member.listed.without(self.member.record.foreign());
        if self.has_outdated_list() { listed.with(&self.configured) } else { listed }
    }

    /// Whether a member that is not self-managed must find its peers by its settings.
    fn has_outdated_list(&self) -> bool {
        let OpenMember { record, listed, .. } = &self.member;
        !(record.foreign().is_empty() && listed.overlaps(&self.configured))
    }

    /// Checks that a peer belongs to this deployment, whether or not it can prove that.
    ///
    /// # Errors
    /// [`Rejection::OtherDeployment`].
    pub(crate) fn check_deployment(&self, claim: &Claim) -> Result<(), Rejection> {
        let own = self.addresses();
        // During a conversion, the two kinds of settings may spell the addresses differently.
        let is_comparable = claim.is_self_managed == self.placement.is_self_managed
            && !(own.is_empty() || claim.addresses.is_empty());
        if is_comparable && !own.overlaps(&claim.addresses) && !planted(Bug::AdmitOtherDeployment) {
            return Err(Rejection::OtherDeployment);
        }
        Ok(())
    }

    /// Reports that a peer has dialled this process as its member. If the directory seems to be a
    /// copy, and this is a peer of the original, then their member list proves it to have moved.
    ///
    /// Returns whether the peer must retry, because that is not on disk yet.
    pub fn on_dialled(&mut self, claim: &Claim) -> bool {
        let OpenMember { record, stored, term, .. } = &mut self.member;
        if self.placement.is_self_managed {
            return false;
        }
        record.return_to(claim, *term);
        let has_returned = |stored: &Record| {
            stored.incarnations().own != record.incarnations().own
                && !record.is_new_since(Some(stored))
        };
        stored.as_ref().is_some_and(has_returned)
    }

    /// Checks a peer before its request is served, or before its response is believed.
    ///
    /// # Errors
    /// Any [`Rejection`] but [`Rejection::Duplicate`].
    pub fn check(&mut self, peer: Peer<'_>, now: Now) -> Result<(), Rejection> {
        if let Peer::Claims(claim, _) = peer {
            self.check_deployment(claim)?;
            let incumbent = self.member.incumbents.get_mut(&claim.member);
            incumbent.into_iter().filter(|it| it.0 == claim.process).for_each(|it| it.1 = now);
        }
        let is_signed = matches!(peer, Peer::Claims(claim, true) if claim.is_self_managed);
        if self.placement.is_self_managed && !is_signed && !self.has_found(peer) {
            return Err(Rejection::NoProof);
        }
        if peer.directory().is_some_and(|(id, found)| self.incarnations().rejects(id, found)) {
            return Err(Rejection::OtherIncarnation);
        }
        Ok(())
    }

    /// Whether this peer has responded at a URL of the deployment.
    #[must_use]
    pub fn has_found(&self, peer: Peer<'_>) -> bool {
        let Peer::Claims(claim, _) = peer else { return false };
        self.found.values().any(|found| found.process == claim.process)
    }

    /// Admits a stream from a peer that has passed [`Admission::check`]. `is_connected` says
    /// whether its member has an open stream. Returns whether such streams must now be closed.
    ///
    /// # Errors
    /// [`Rejection::Duplicate`].
    pub fn admit(
        &mut self,
        peer: Peer<'_>,
        is_connected: bool,
        now: Now,
    ) -> Result<bool, Rejection> {
        let incumbents = &mut self.member.incumbents;
        let mut replaces = false;
        if let Peer::Claims(Claim { process, member, .. }, _) = peer {
            let other = incumbents.get(member).filter(|(known, _)| known != process);
            let incumbency = if is_connected { INCUMBENCY } else { HANDSHAKE };
            replaces = is_connected && other.is_some();
            if other.is_some_and(|(_, at)| now.0 < at.0 + incumbency) {
                return Err(Rejection::Duplicate);
            }
            if incumbents.len() < ENTRIES_MAX || other.is_some() {
                incumbents.insert(*member, (*process, now));
            }
        }
        Ok(replaces)
    }

    /// Records that a peer that has passed [`Admission::check`] has accepted a stream. Only then is
    /// its incarnation kept: a peer that rejects this member is about to be replaced, or this one.
    pub fn on_accepted(&mut self, peer: Peer<'_>) {
        if let Some((id, Some(incarnation))) = peer.directory() {
            self.member.record.meet(id, incarnation);
        }
    }

    /// Records whether a peer has rejected the latest handshake with [`Rejection::Duplicate`].
    pub fn set_rejected_by(&mut self, peer: u64, is_rejected: bool, now: Now) {
        if is_rejected {
            let since = self.member.rejected_by.entry(peer).or_insert(now);
            self.is_locked_out |= now.0 > since.0 + LOCKOUT;
        } else {
            self.member.rejected_by.remove(&peer);
        }
    }

    /// Whether another process certainly runs as this member. This one must then stay out until it
    /// is restarted, or it would take the place of its original as soon as that restarts.
    #[must_use]
    pub const fn is_locked_out(&self) -> bool {
        self.is_locked_out
    }

    /// Whether the member must send no Raft message. Otherwise it and its duplicate could each
    /// complete a quorum, with different peers.
    #[must_use]
    pub fn is_duplicate(&self) -> bool {
        self.is_locked_out || !self.member.rejected_by.is_empty()
    }

    /// Records what has responded at a URL from the settings or the member list, if anything.
    ///
    /// # Errors
    /// [`Rejection::OtherDeployment`]. The URL then leads to no peer.
    pub fn found(&mut self, url: &str, finding: Option<Claim>) -> Result<(), Rejection> {
        self.found.remove(url);
        if let Some(claim) = &finding {
            self.check_deployment(claim)?;
        }
        let finding = finding.filter(|_| self.found.len() < ENTRIES_MAX);
        self.found.extend(finding.map(|finding| (url.to_owned(), finding)));
        Ok(())
    }

    /// Whether a URL in the member list may belong to the deployment that the directory has left.
    /// `has_ordinal` says whether the settings lead to that member anyway.
    #[must_use]
    pub fn is_foreign(&self, url: &str, has_ordinal: bool) -> bool {
        // A copy may have the same DNS name, and its member list has the original's IP addresses.
        let has_one_name = self.placement.is_self_managed && self.configured.len() == 1;
        self.member.record.foreign().contains(url) || (has_one_name && has_ordinal)
    }

    /// Forgets what was found at all other URLs.
    pub fn retain_found(&mut self, urls: &[String]) {
        self.found.retain(|url, _| urls.contains(url));
    }

    /// The URLs at which to dial the member `id`, best first, given those in the member list.
    #[must_use]
    pub fn routes(&self, id: u64, registered: &[String]) -> Vec<String> {
        let is_own = |url: &&String| !self.is_foreign(url, true);
        let has_moved = self.member.has_unregistered_url || self.has_outdated_list();
        let is_guessing = has_moved && !self.placement.is_self_managed;
        // The handshake tells which of them is the member's.
        let guesses = self.placement.cluster_urls.iter().filter(|_| is_guessing);
        let guesses = guesses.filter(|url| !self.placement.own_urls.contains(url));
        let found = self.found.iter().filter(|(_, claim)| claim.member == id).map(|(url, _)| url);
        let found = found.filter(|_| !planted(Bug::DialOnlyRegistered));
        let urls = found.chain(registered.iter().filter(is_own));
        urls.chain(guesses).cloned().collect()
    }
}
