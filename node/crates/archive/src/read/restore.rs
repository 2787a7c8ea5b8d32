//! Creates a member of a new cluster from a state in the archive.

use revd_mvcc::LeaseId;
use revd_mvcc::store::{CompactionProgress, Lease};
use revd_raft::{Index, Term};
use revd_replica::{Beginning, Member, NewMember};

use super::replay::Fingerprint;
use crate::{Error, Position, Timeline};

/// Far more revisions than a cluster writes while its archive lags: 11 days at 1,000 per second.
const REVISION_STEP: i64 = 1_000_000_000;

impl Timeline {
    /// A revision for a restored cluster that is above any that the clients of these timelines have
    /// seen. It is rounded, so that it stays the same while the archive grows a little.
    #[must_use]
    pub fn next_revision(all: &[Self]) -> i64 {
        let highest = all.iter().map(Self::highest_revision).max().unwrap_or(0);
        (highest / REVISION_STEP + 2).saturating_mul(REVISION_STEP)
    }

    /// Gives `member` the state at `position`, without its history. The new cluster starts at
    /// `revision`, which is also its compacted revision, and each lease has its granted TTL.
    /// Returns a fingerprint that is equal for members with equal data.
    ///
    /// # Errors
    /// [`Error`]. The member's directory then contains no member.
    pub fn restore(
        &self,
        position: &Position,
        revision: i64,
        mut member: NewMember,
        founders: Vec<Member>,
    ) -> Result<u64, Error> {
        if !(position.moment.revision..i64::MAX / 4 * 3).contains(&revision) {
            return Err(Error::Invalid(format!("a cluster cannot start at revision {revision}")));
        }
        let mut fingerprint = Fingerprint::default();
        let tables = self.read_state(position, &|_| true, &mut |change| {
            member.keys().put(change.sub, change.kv.as_ref())?;
            fingerprint.add_key(change);
            Ok(())
        })?;
        for (&id, &ttl) in tables.leases() {
            member.keys().lease(LeaseId(id), Lease::new(ttl))?;
        }
        let beginning = Beginning {
            applied: revd_raft::Position { index: Index(1), term: Term(1) },
            members: founders,
            accounts: tables.accounts(),
            compactions: CompactionProgress { scheduled: Some(revision), finished: Some(revision) },
            ..Beginning::default()
        };
        let bumped = (revision > position.moment.revision).then_some(revision);
        member.log(beginning)?.finish(revd_replica::restored_state(bumped))?;
        Ok(fingerprint.finish(&tables, revision))
    }
}
