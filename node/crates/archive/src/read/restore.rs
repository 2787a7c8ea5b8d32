//! Creates a member of a new cluster from a state in the archive.

use revd_mvcc::LeaseId;
use revd_mvcc::store::{CompactionProgress, Lease};
use revd_raft::{HardState, Index, Term};
use revd_replica::v2::V2Import;
use revd_replica::{Beginning, Member, NewMember};

use super::replay::Fingerprint;
use crate::{Error, Position, Timeline};

impl Timeline {
    /// Gives `member` the state at `position`, without its history. The new cluster starts at
    /// `revision`, which is also its compacted revision, and each lease has its granted TTL. If
    /// it `steps_back`, its first leader raises the revision further.
    /// Returns a fingerprint that is equal for members with equal data.
    ///
    /// # Errors
    /// [`Error`]. The member's directory then contains no member.
    pub fn restore(
        &self,
        position: &Position,
        (revision, steps_back): (i64, bool),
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
        let mut v2_keys = V2Import::new(0);
        // The v2 store can change after the last revision, and so after the last segment.
        let is_end = self.chains.last().is_some_and(|it| it.last() == position.moment);
        for node in self.read_v2((!is_end).then_some(position.moment.time))? {
            fingerprint.add_bytes(&node);
            v2_keys
                .add_encoded(&node)
                .map_err(|why| Error::corrupt(&self.name, why.to_string()))?;
        }
        if !v2_keys.is_empty() {
            member.v2_nodes(&v2_keys)?;
        }
        member.limits(tables.limits())?;
        let beginning = Beginning {
            applied: revd_raft::Position { index: Index(1), term: Term(1) },
            members: founders,
            accounts: tables.accounts(),
            compactions: CompactionProgress { scheduled: Some(revision), finished: Some(revision) },
            steps_back,
            ..Beginning::default()
        };
        member.log(beginning)?.finish(HardState::default())?;
        Ok(fingerprint.finish(&tables, revision) ^ u64::from(steps_back))
    }
}
