//! Generators of random messages, entries and configuration changes.

use bytes::Bytes;
use revd_raft::*;
use revd_sim::Chance;

/// The number of message types.
const KINDS: u64 = 14;

/// Generates random values from a seed.
pub(crate) struct Rng(Chance);

impl Rng {
    pub(crate) fn new(seed: u64) -> Self {
        Self(Chance::new(seed))
    }

    pub(crate) fn next(&mut self) -> u64 {
        self.0.next()
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0.below(bound)
    }

    pub(crate) fn flag(&mut self) -> bool {
        self.below(2) == 0
    }

    fn position(&mut self) -> Position {
        Position::new(Index(self.below(1 << 40)), Term(self.next()))
    }

    pub(crate) fn bytes(&mut self) -> Bytes {
        let length = self.below(40) as usize;
        (0..length).map(|_| self.next() as u8).collect()
    }

    fn list<T>(&mut self, mut item: impl FnMut(&mut Self) -> T) -> Vec<T> {
        (0..self.below(5)).map(|_| item(self)).collect()
    }

    fn step(&mut self) -> ChangeStep {
        let node = NodeId(self.next());
        match self.below(3) {
            0 => ChangeStep::AddVoter(node),
            1 => ChangeStep::AddLearner(node),
            _ => ChangeStep::Remove(node),
        }
    }

    pub(crate) fn change(&mut self) -> ConfChange {
        match self.below(4) {
            0 => ConfChange::Noop,
            1 => ConfChange::Simple(self.step()),
            2 => ConfChange::Joint { auto_leave: self.flag(), steps: self.list(Self::step) },
            _ => ConfChange::Leave,
        }
    }

    fn proposal(&mut self) -> ForwardedProposal {
        if self.flag() {
            ForwardedProposal::Normal(self.bytes())
        } else {
            ForwardedProposal::Configuration { change: self.change(), data: self.bytes() }
        }
    }

    pub(crate) fn entry(&mut self, index: Index) -> Entry {
        let kinds = [EntryKind::Normal, EntryKind::Configuration, EntryKind::Empty];
        let kind = kinds[self.below(3) as usize];
        Entry { term: Term(self.next()), index, kind, data: self.bytes() }
    }

    fn append(&mut self) -> Rpc {
        let previous = self.position();
        let mut index = previous.index;
        let entries = self.list(|rng| {
            index = index.next();
            rng.entry(index)
        });
        Rpc::Append { previous, entries, commit: Index(self.next()) }
    }

    /// Generates a message. `turn` selects one of the [`KINDS`] types, round robin.
    pub(crate) fn message(&mut self, turn: u64) -> RaftMessage {
        let (from, to) = (NodeId(self.next()), NodeId(self.next()));
        RaftMessage { from, to, term: Term(self.next()), body: self.body(turn % KINDS) }
    }

    fn body(&mut self, kind: u64) -> Rpc {
        match kind {
            0 => Rpc::PreVote {
                campaign: Term(self.next()),
                last: self.position(),
                committed: self.position(),
            },
            1 => Rpc::PreVoteResponse {
                campaign: Term(self.next()),
                granted: self.flag(),
                committed: self.position(),
            },
            2 => Rpc::Vote {
                last: self.position(),
                committed: self.position(),
                ignore_lease: self.flag(),
            },
            3 => Rpc::VoteResponse { granted: self.flag(), committed: self.position() },
            4 => self.append(),
            5 => {
                Rpc::AppendResponse { matched: Index(self.next()), counts_for_quorum: self.flag() }
            }
            6 => Rpc::AppendRejected { previous: Index(self.next()), hint: self.position() },
            7 => Rpc::Heartbeat { commit: Index(self.next()), round: self.next() },
            8 => Rpc::HeartbeatResponse { round: self.next() },
            9 => {
                let ids = self.list(|rng| ReadId(rng.next()));
                Rpc::ReadIndex { confirms_leader: !ids.is_empty() && self.flag(), ids }
            }
            10 if self.flag() => Rpc::Pulse { silence_ns_min: self.next() },
            10 => Rpc::ReadIndexResponse {
                reads: self
                    .list(|rng| ReadReady { id: ReadId(rng.next()), index: Index(rng.next()) }),
            },
            11 => Rpc::Propose { proposals: self.list(Self::proposal) },
            12 => Rpc::TimeoutNow,
            _ => {
                let voters = [1, 2, 3].map(NodeId);
                let configuration = Configuration::new(voters, [NodeId(7)]).unwrap();
                Rpc::Snapshot { position: self.position(), configuration }
            }
        }
    }
}
