//! The released message types, which mirror the wire format.

use crate::*;

#[deprecated(note = "use `RaftMessage`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub from: NodeId,
    pub to: NodeId,
    pub term: Term,
    pub body: Body,
}

#[deprecated(note = "use `Rpc`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    PreVote { campaign: Term, last: Position, committed: Position },
    PreVoteAnswer { campaign: Term, granted: bool, committed: Position },
    Vote { last: Position, committed: Position, transfer: bool },
    VoteAnswer { granted: bool, committed: Position },
    Append { previous: Position, entries: Vec<Entry>, commit: Index },
    Appended { matched: Index, counts: bool },
    AppendRefused { previous: Index, hint: Position },
    Heartbeat { commit: Index, round: u64 },
    HeartbeatAnswer { round: u64 },
    Read { ids: Vec<ReadId> },
    ReadAnswer { reads: Vec<ReadReady> },
    Propose { proposals: Vec<Proposal> },
    TimeoutNow,
    Snapshot { position: Position, configuration: Configuration },
}

#[deprecated(note = "use `ForwardedProposal`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Proposal {
    Normal(Bytes),
    Configuration { change: Change, data: Bytes },
}

#[deprecated(note = "use `ConfChange`")]
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Change {
    Keep,
    Simple(ChangeStep),
    Joint { steps: Vec<ChangeStep>, leaves_by_itself: bool },
    Leave,
}

impl Message {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        RaftMessage::from(self.clone()).encode()
    }

    pub fn encode_into(&self, out: &mut Vec<u8>) {
        RaftMessage::from(self.clone()).encode_into(out);
    }

    pub fn decode(bytes: Bytes) -> Result<Message, FormatError> {
        RaftMessage::decode(bytes).map(Into::into)
    }
}

impl Change {
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        ConfChange::from(self.clone()).encode()
    }

    pub fn decode(bytes: &[u8]) -> Result<Change, FormatError> {
        ConfChange::decode(bytes).map(Into::into)
    }
}

impl From<Message> for RaftMessage {
    fn from(message: Message) -> Self {
        Self { from: message.from, to: message.to, term: message.term, body: message.body.into() }
    }
}

impl From<RaftMessage> for Message {
    fn from(message: RaftMessage) -> Self {
        Self { from: message.from, to: message.to, term: message.term, body: message.body.into() }
    }
}

impl From<Body> for Rpc {
    fn from(body: Body) -> Self {
        match body {
            Body::PreVote { campaign, last, committed } => {
                Self::PreVote { campaign, last, committed }
            }
            Body::PreVoteAnswer { campaign, granted, committed } => {
                Self::PreVoteResponse { campaign, granted, committed }
            }
            Body::VoteAnswer { granted, committed } => Self::VoteResponse { granted, committed },
            Body::Append { previous, entries, commit } => {
                Self::Append { previous, entries, commit }
            }
            Body::Appended { matched, counts } => {
                Self::AppendResponse { matched, counts_for_quorum: counts }
            }
            Body::AppendRefused { previous, hint } => Self::AppendRejected { previous, hint },
            Body::Heartbeat { commit, round } => Self::Heartbeat { commit, round },
            Body::HeartbeatAnswer { round } => Self::HeartbeatResponse { round },
            Body::TimeoutNow => Self::TimeoutNow,
            Body::Snapshot { position, configuration } => {
                Self::Snapshot { position, configuration }
            }
            Body::Propose { proposals } => {
                Self::Propose { proposals: proposals.into_iter().map(Into::into).collect() }
            }
            Body::Vote { last, committed, transfer } => {
                Self::Vote { last, committed, ignore_lease: transfer }
            }
            Body::Read { ids } => format::read_request(ids),
            Body::ReadAnswer { reads } => format::read_response(reads),
        }
    }
}

impl From<Rpc> for Body {
    fn from(rpc: Rpc) -> Self {
        match rpc {
            Rpc::PreVote { campaign, last, committed } => {
                Self::PreVote { campaign, last, committed }
            }
            Rpc::PreVoteResponse { campaign, granted, committed } => {
                Self::PreVoteAnswer { campaign, granted, committed }
            }
            Rpc::VoteResponse { granted, committed } => Self::VoteAnswer { granted, committed },
            Rpc::Append { previous, entries, commit } => Self::Append { previous, entries, commit },
            Rpc::AppendResponse { matched, counts_for_quorum: counts } => {
                Self::Appended { matched, counts }
            }
            Rpc::AppendRejected { previous, hint } => Self::AppendRefused { previous, hint },
            Rpc::Heartbeat { commit, round } => Self::Heartbeat { commit, round },
            Rpc::HeartbeatResponse { round } => Self::HeartbeatAnswer { round },
            Rpc::TimeoutNow => Self::TimeoutNow,
            Rpc::Snapshot { position, configuration } => Self::Snapshot { position, configuration },
            Rpc::Propose { proposals } => {
                Self::Propose { proposals: proposals.into_iter().map(Into::into).collect() }
            }
            Rpc::Vote { last, committed, ignore_lease } => {
                Self::Vote { last, committed, transfer: ignore_lease }
            }
            Rpc::ReadIndex { mut ids, confirms_leader } => {
                ids.splice(..0, confirms_leader.then_some(ReadId(0)));
                Self::Read { ids }
            }
            Rpc::ReadIndexResponse { reads } => Self::ReadAnswer { reads },
            Rpc::Pulse { silence_ns_min } => Self::ReadAnswer {
                reads: vec![ReadReady { id: ReadId(0), index: Index(silence_ns_min) }],
            },
        }
    }
}

impl From<Proposal> for ForwardedProposal {
    fn from(proposal: Proposal) -> Self {
        match proposal {
            Proposal::Normal(data) => Self::Normal(data),
            Proposal::Configuration { change, data } => {
                Self::Configuration { change: change.into(), data }
            }
        }
    }
}

impl From<ForwardedProposal> for Proposal {
    fn from(proposal: ForwardedProposal) -> Self {
        match proposal {
            ForwardedProposal::Normal(data) => Self::Normal(data),
            ForwardedProposal::Configuration { change, data } => {
                Self::Configuration { change: change.into(), data }
            }
        }
    }
}

impl From<Change> for ConfChange {
    fn from(change: Change) -> Self {
        match change {
            Change::Keep => Self::Noop,
            Change::Simple(step) => Self::Simple(step),
            Change::Joint { steps, leaves_by_itself } => {
                Self::Joint { steps, auto_leave: leaves_by_itself }
            }
            Change::Leave => Self::Leave,
        }
    }
}

impl From<ConfChange> for Change {
    fn from(change: ConfChange) -> Self {
        match change {
            ConfChange::Noop => Self::Keep,
            ConfChange::Simple(step) => Self::Simple(step),
            ConfChange::Joint { steps, auto_leave } => {
                Self::Joint { steps, leaves_by_itself: auto_leave }
            }
            ConfChange::Leave => Self::Leave,
        }
    }
}
