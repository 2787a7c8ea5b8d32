//! The API of earlier releases, as adapters to the current one.

#![allow(deprecated)]

#[doc(hidden)]
mod messages;

#[doc(hidden)]
pub use self::messages::{Body, Change, Message, Proposal};
use crate::*;
pub use crate::{ProgressState as Feed, RaftError as Refused};

#[deprecated(note = "renamed to `InitialState`")]
pub type Restart = InitialState;

#[deprecated(note = "use `RaftInput`")]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    Tick,
    Campaign,
    Message(Message),
    Persisted(PersistNumber),
    Fetched(Fetched),
    Applied(Index),
    ConfigurationApplied { index: Index, configuration: Configuration },
    ConfigurationRejected { index: Index },
    Checkpointed(Index),
    Read(ReadId),
    Propose(Bytes),
    ProposeConfiguration { change: Change, data: Bytes },
    Transfer(NodeId),
    LeaderLost(NodeId),
    Unreachable(NodeId),
    SnapshotReport { to: NodeId, outcome: SnapshotOutcome },
    Installed(Position),
    InstallFailed(Position),
}

impl From<Input> for RaftInput {
    fn from(input: Input) -> Self {
        match input {
            Input::Tick => Self::Tick,
            Input::Campaign => Self::Campaign,
            Input::Persisted(number) => Self::Persisted(number),
            Input::Fetched(fetched) => Self::Fetched(fetched),
            Input::Applied(index) => Self::Applied(index),
            Input::ConfigurationApplied { index, configuration } => {
                Self::ConfigurationApplied { index, configuration }
            }
            Input::ConfigurationRejected { index } => Self::ConfigurationRejected { index },
            Input::Checkpointed(index) => Self::Checkpointed(index),
            Input::Read(id) => Self::Read(id),
            Input::Propose(data) => Self::Propose(data),
            Input::Transfer(to) => Self::Transfer(to),
            Input::LeaderLost(leader) => Self::LeaderLost(leader),
            Input::Unreachable(peer) => Self::Unreachable(peer),
            Input::SnapshotReport { to, outcome } => Self::SnapshotReport { to, outcome },
            Input::Installed(position) => Self::Installed(position),
            Input::InstallFailed(position) => Self::InstallFailed(position),
            Input::Message(message) => Self::Message(message.into()),
            Input::ProposeConfiguration { change, data } => {
                Self::ProposeConfiguration { change: change.into(), data }
            }
        }
    }
}

#[deprecated(note = "use `RaftOutput`")]
#[must_use = "this work is returned only once, and is lost if the output is dropped"]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Output {
    pub persist: Option<Persist>,
    pub messages: Vec<Message>,
    pub committed: Vec<Entry>,
    pub reads: Vec<ReadReady>,
    pub reads_failed: Vec<ReadId>,
    pub fetches: Vec<Fetch>,
    pub snapshots: Vec<SnapshotRequest>,
    pub install: Option<Install>,
    pub role: Option<RoleChange>,
}

impl Output {
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Both message types have the same size, so `collect` reuses the vector's memory.
macro_rules! convert_output {
    ($from:ident => $to:ident) => {
        $to {
            messages: $from.messages.into_iter().map(Into::into).collect(),
            persist: $from.persist,
            committed: $from.committed,
            reads: $from.reads,
            reads_failed: $from.reads_failed,
            fetches: $from.fetches,
            snapshots: $from.snapshots,
            install: $from.install,
            role: $from.role,
        }
    };
}

#[doc(hidden)]
impl Raft {
    #[deprecated(note = "use `handle`")]
    pub fn step(&mut self, input: Input) -> Result<(), Refused> {
        self.handle(input.into())
    }

    #[deprecated(note = "use `handle_message`")]
    pub fn receive(&mut self, message: &mut Message) -> Result<(), Refused> {
        let body = std::mem::replace(&mut message.body, Body::TimeoutNow);
        let mut current = Message { body, ..*message }.into();
        let result = self.handle_message(&mut current);
        *message = current.into();
        result
    }

    #[deprecated(note = "use `take_output`")]
    pub fn take(&mut self) -> Output {
        let current = self.take_output();
        convert_output!(current => Output)
    }

    #[deprecated(note = "use `take_output_into`")]
    pub fn take_into(&mut self, output: &mut Output) {
        let used = std::mem::take(output);
        let mut current = convert_output!(used => RaftOutput);
        self.take_output_into(&mut current);
        *output = convert_output!(current => Output);
    }

    #[deprecated(note = "use `propose_conf_change`")]
    pub fn propose_configuration(
        &mut self,
        change: &Change,
        data: Bytes,
    ) -> Result<Position, Refused> {
        self.propose_conf_change(&change.clone().into(), data)
    }
}

#[doc(hidden)]
impl Configuration {
    #[deprecated(note = "use `apply`")]
    pub fn changed(&self, change: &Change) -> Result<Configuration, ChangeError> {
        self.apply(&change.clone().into())
    }

    #[deprecated(note = "renamed to `single_voter`")]
    pub fn lone(voter: NodeId) -> Configuration {
        Self::single_voter(voter)
    }

    #[deprecated(note = "renamed to `is_single_member`")]
    pub fn is_lone(&self, node: NodeId) -> bool {
        self.is_single_member(node)
    }

    #[deprecated(note = "renamed to `auto_leave`")]
    pub fn leaves_by_itself(&self) -> bool {
        self.auto_leave()
    }
}

#[doc(hidden)]
impl InitialState {
    #[deprecated(note = "renamed to `set_first_index`")]
    pub fn log_begins_at(&mut self, first: Index) {
        self.set_first_index(first);
    }

    #[deprecated(note = "renamed to `recovering_until_confirmed`")]
    pub fn recovering_until_told(&mut self) {
        self.recovering_until_confirmed();
    }
}
