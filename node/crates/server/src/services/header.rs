//! Builds response headers. As in etcd, the fields that are set depend on the method.
//!
//! | response | header |
//! | --- | --- |
//! | KV, Lease, Watch, Alarm, Status, Hash, HashKV, Downgrade, Auth | full ([`Header::at`]) |
//! | Cluster | the same, with revision 0 ([`Header::without_revision`]) |
//! | Defragment, MoveLeader, Snapshot | no header |
//! | responses inside a Txn | only the revision; empty for a nested Txn |
//!
//! `raft_term` is the term of the last entry that this member has applied, never that of an
//! election in progress. In the response to a proposal, it is the term of the proposed entry.

use revd_api::etcdserverpb::ResponseHeader;

use revd_member::Handle;

/// The header fields that are constant while a member runs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Header {
    cluster_id: u64,
    member_id: u64,
}

impl Header {
    /// Reads the cluster ID and member ID from a member.
    pub(crate) fn of(handle: &Handle) -> Self {
        let status = handle.status();
        Self { cluster_id: status.cluster_id, member_id: status.member_id }
    }

    /// A full header with the given revision and term.
    pub(crate) const fn at(self, revision: i64, raft_term: u64) -> Option<ResponseHeader> {
        Some(ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.member_id,
            revision,
            raft_term,
        })
    }

    /// A full header with the member's current published revision and term.
    pub(crate) fn now(self, handle: &Handle) -> Option<ResponseHeader> {
        self.at(handle.view().revision().0, handle.status().term)
    }

    /// The header of a Cluster response, whose revision is always 0.
    pub(crate) fn without_revision(self, handle: &Handle) -> Option<ResponseHeader> {
        self.at(0, handle.status().term)
    }
}
