//! The fast path for linearizable reads in a single-member cluster, which need no read index. Such
//! reads wait neither for a slow disk nor for another thread.
//!
//! A linearizable read must see every write that any member acknowledged before the read started.
//! This member acknowledges a write only after *publishing* it, that is, making it visible to local
//! readers. The published state is therefore sufficient as long as no other member can acknowledge
//! anything. Two conditions ensure that:
//!
//! - This member is the leader and the only member. With other voters, another member could become
//!   leader and acknowledge writes. Even a learner learns which entries are committed, and could
//!   respond to its own clients before this member has published them.
//! - At some point since the first condition became true, the whole log was published, including
//!   the first entry of this leader's term. Before that point, this member may not know what was
//!   acknowledged before a restart, and a just-removed member may know entries that are not
//!   published here.
//!
//! The fast path is disabled before it could become unsafe. No message is sent to a new member
//! until the change that adds it is applied here. No other member can be elected without this
//! member's vote, and this member steps down before it votes. Both kinds of message come from
//! [`Consensus::take_output`], so the driver calls [`SingleMemberReads::look`] after each `take`,
//! to re-evaluate the conditions before it sends any message.
//!
//! A reader may find the fast path enabled, and then be delayed while the cluster moves on without
//! this member. Its read is still linearizable: the state that it reads contains everything
//! acknowledged when it found the fast path enabled, which was after the read started.

use revd_raft::{Position, Role};

use crate::consensus::Consensus;

/// Tracks whether linearizable reads may skip the read index because this is the only member.
#[derive(Clone, Copy, Debug, Default)]
pub struct SingleMemberReads(bool);

impl SingleMemberReads {
    /// Re-evaluates whether reads may skip the read index. `applied` is the last published entry.
    pub fn look(&mut self, consensus: &Consensus, applied: Position) -> bool {
        let status = consensus.status();
        let is_only = status.role == Role::Leader && consensus.is_lone();
        let has_all = applied == status.last && applied.term == status.term;
        self.0 = is_only && (self.0 || has_all);
        self.0
    }
}
