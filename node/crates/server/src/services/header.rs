//! Builds response headers. As in etcd, the fields that are set depend on the method.
//!
//! | response | header |
//! | --- | --- |
//! | Cluster | all fields but the revision |
//! | Snapshot | all fields, in the first message |
//! | responses inside a Txn | only the revision; empty for a nested Txn |
//! | all others | all fields |
//!
//! `raft_term` is the term of the last entry that this member has applied, never that of an
//! election in progress. In the response to a proposal, it is the term of the proposed entry.

use revd_api::etcdserverpb::ResponseHeader;
use revd_member::Handle;

/// The header of a response that reflects `revision`.
pub(crate) fn at(member: &Handle, revision: i64) -> Option<ResponseHeader> {
    let status = member.status();
    Some(ResponseHeader {
        cluster_id: status.cluster_id,
        member_id: status.member_id,
        revision,
        raft_term: status.term,
        leader_id: status.leader,
    })
}

/// The header of the response to an entry of `raft_term`.
pub(crate) fn of_entry(member: &Handle, revision: i64, raft_term: u64) -> Option<ResponseHeader> {
    at(member, revision).map(|header| ResponseHeader { raft_term, ..header })
}

/// The header with the member's published revision.
pub(crate) fn now(member: &Handle) -> Option<ResponseHeader> {
    at(member, member.view().revision().0)
}
