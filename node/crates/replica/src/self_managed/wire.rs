//! The encoding of a report.

use prost::Message;
use revd_api::etcdserverpb as pb;

use super::report::{Process, Report, Standing, State};

impl Report {
    /// Encodes the report as a protobuf message.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let Process { name, nonce, peer_urls, size, voters_max, snapshot, snapshot_rank } =
            self.process.clone();
        let (id, generation) = (self.id, self.generation);
        let mut wire =
            Wire { name, nonce, peer_urls, size, snapshot, id, generation, ..Wire::default() };
        (wire.snapshot_revision, wire.snapshot_order) = snapshot_rank.unzip();
        (wire.incarnation, wire.rejects_caller) = (self.incarnation, self.rejects_caller);
        wire.voters_max = voters_max;
        (wire.last_term, wire.last_index) = self.last;
        wire.standing = STANDINGS.iter().take_while(|it| **it != self.standing).count() as u32;
        match &self.state {
            State::Empty { accepted } => (wire.state, wire.cluster) = (EMPTY, *accepted),
            State::Member { cluster, members, has_leader, has_removed_caller } => {
                (wire.state, wire.cluster) = (MEMBER, Some(*cluster));
                wire.members = members.iter().cloned().map(Into::into).collect();
                (wire.has_leader, wire.has_removed_caller) = (*has_leader, *has_removed_caller);
            }
            State::Removed { cluster } => (wire.state, wire.cluster) = (REMOVED, Some(*cluster)),
        }
        wire.encode_to_vec()
    }

    /// `None` if the report is malformed, or has a state that this release does not know. Such a
    /// process counts as silent, which is always safe.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let wire = Wire::decode(bytes).ok().filter(|wire| wire.id != 0)?;
        let Wire { name, nonce, peer_urls, size, snapshot, has_leader, has_removed_caller, .. } =
            wire;
        let members = wire.members.into_iter().map(Into::into).collect();
        let state = match (wire.state, wire.cluster) {
            (EMPTY, accepted) => State::Empty { accepted },
            (MEMBER, Some(cluster)) => {
                State::Member { cluster, members, has_leader, has_removed_caller }
            }
            (REMOVED, Some(cluster)) => State::Removed { cluster },
            _ => return None,
        };
        let voters_max = wire.voters_max;
        let snapshot_rank = wire.snapshot_revision.zip(wire.snapshot_order);
        Some(Self {
            process: Process { name, nonce, peer_urls, size, voters_max, snapshot, snapshot_rank },
            id: wire.id,
            generation: wire.generation,
            state,
            standing: *STANDINGS.get(wire.standing as usize)?,
            incarnation: wire.incarnation,
            rejects_caller: wire.rejects_caller,
            last: (wire.last_term, wire.last_index),
        })
    }
}

const EMPTY: u32 = 1;
const MEMBER: u32 = 2;
const REMOVED: u32 = 3;

const STANDINGS: [Standing; 3] = [Standing::Serving, Standing::Waiting, Standing::New];

/// Consecutive releases exchange this message, so a tag never changes its meaning.
#[derive(Message)]
struct Wire {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(uint64, tag = "2")]
    nonce: u64,
    #[prost(string, repeated, tag = "3")]
    peer_urls: Vec<String>,
    #[prost(uint32, tag = "4")]
    size: u32,
    #[prost(uint64, optional, tag = "5")]
    snapshot: Option<u64>,
    #[prost(uint64, tag = "6")]
    id: u64,
    #[prost(uint64, tag = "7")]
    generation: u64,
    #[prost(uint32, tag = "8")]
    state: u32,
    #[prost(uint64, optional, tag = "9")]
    cluster: Option<u64>,
    #[prost(message, repeated, tag = "10")]
    members: Vec<pb::Member>,
    #[prost(bool, tag = "11")]
    has_leader: bool,
    #[prost(bool, tag = "12")]
    has_removed_caller: bool,
    #[prost(uint32, tag = "13")]
    standing: u32,
    #[prost(uint64, optional, tag = "14")]
    incarnation: Option<u64>,
    #[prost(bool, tag = "15")]
    rejects_caller: bool,
    #[prost(uint64, tag = "16")]
    last_term: u64,
    #[prost(uint64, tag = "17")]
    last_index: u64,
    #[prost(int64, optional, tag = "18")]
    snapshot_revision: Option<i64>,
    #[prost(uint64, optional, tag = "19")]
    snapshot_order: Option<u64>,
    #[prost(uint32, optional, tag = "20")]
    voters_max: Option<u32>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Identity;
    use crate::self_managed::MemberView;

    #[test]
    fn the_encoding_is_stable_and_an_unknown_state_is_rejected() {
        let process = Process::new("a0".into(), 5, vec!["u".into()], 3);
        let view = MemberView::new(Identity { cluster: 9, member: 7 }, Vec::new());
        let report = Report::of_removed(&process, &view);
        let mut bytes = *b"\x0a\x02a0\x10\x05\x1a\x01u\x20\x03\x30\x07\x40\x03\x48\x09";
        assert_eq!(report.encode(), bytes);
        assert_eq!(Report::decode(&bytes), Some(report));
        bytes[14] = 4;
        assert_eq!(Report::decode(&bytes), None);
        assert_eq!(Report::decode(&[]), None);
    }
}
