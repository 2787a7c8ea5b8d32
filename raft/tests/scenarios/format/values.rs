//! Generators of random messages, entries and configuration changes.

use bytes::Bytes;
use revd_raft::*;

/// The number of message types.
const KINDS: u64 = 14;

/// A seeded random number generator (SplitMix64).
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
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

    pub(crate) fn change(&mut self) -> Change {
        match self.below(4) {
            0 => Change::Keep,
            1 => Change::Simple(self.step()),
            2 => Change::Joint { leaves_by_itself: self.flag(), steps: self.list(Self::step) },
            _ => Change::Leave,
        }
    }

    fn proposal(&mut self) -> Proposal {
        if self.flag() {
            Proposal::Normal(self.bytes())
        } else {
            Proposal::Configuration { change: self.change(), data: self.bytes() }
        }
    }

    pub(crate) fn entry(&mut self, index: Index) -> Entry {
        let kinds = [EntryKind::Normal, EntryKind::Configuration, EntryKind::Empty];
        let kind = kinds[self.below(3) as usize];
        Entry { term: Term(self.next()), index, kind, data: self.bytes() }
    }

    fn append(&mut self) -> Body {
        let previous = self.position();
        let mut index = previous.index;
        let entries = self.list(|rng| {
            index = index.next();
            rng.entry(index)
        });
        Body::Append { previous, entries, commit: Index(self.next()) }
    }

    /// Generates a message. `turn` selects one of the [`KINDS`] types, round robin.
    pub(crate) fn message(&mut self, turn: u64) -> Message {
        let (from, to) = (NodeId(self.next()), NodeId(self.next()));
        Message { from, to, term: Term(self.next()), body: self.body(turn % KINDS) }
    }

    fn body(&mut self, kind: u64) -> Body {
        match kind {
            0 => Body::PreVote {
                campaign: Term(self.next()),
                last: self.position(),
                committed: self.position(),
            },
            1 => Body::PreVoteAnswer {
                campaign: Term(self.next()),
                granted: self.flag(),
                committed: self.position(),
            },
            2 => Body::Vote {
                last: self.position(),
                committed: self.position(),
                transfer: self.flag(),
            },
            3 => Body::VoteAnswer { granted: self.flag(), committed: self.position() },
            4 => self.append(),
            5 => Body::Appended { matched: Index(self.next()), counts: self.flag() },
            6 => Body::AppendRefused { previous: Index(self.next()), hint: self.position() },
            7 => Body::Heartbeat { commit: Index(self.next()), round: self.next() },
            8 => Body::HeartbeatAnswer { round: self.next() },
            9 => Body::Read { ids: self.list(|rng| ReadId(rng.next())) },
            10 => Body::ReadAnswer {
                reads: self
                    .list(|rng| ReadReady { id: ReadId(rng.next()), index: Index(rng.next()) }),
            },
            11 => Body::Propose { proposals: self.list(Self::proposal) },
            12 => Body::TimeoutNow,
            _ => {
                let voters = [1, 2, 3].map(NodeId);
                let configuration = Configuration::new(voters, [NodeId(7)]).unwrap();
                Body::Snapshot { position: self.position(), configuration }
            }
        }
    }
}
