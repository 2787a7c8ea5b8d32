//! The released functions that take or return Raft messages and proposals.

use bytes::Bytes;
use revd_raft::{
    Input, Install, Message, NodeId, ReadId, ReadReady, Refused, RoleChange, SnapshotRequest, Term,
};

use super::{Command, Decoded, LostProposal};
use crate::consensus::deferral::Deferral;
use crate::consensus::failover::Detector;
use crate::job::PersistJob;
use crate::{
    Committed, Consensus, ConsensusOutput, EntryError, Job, LostEntry, Now, Proposals, Received,
};

#[deprecated(note = "use the methods of `RaftMessage`")]
pub mod wire {
    pub use revd_raft::FormatError as WireError;
    use revd_raft::Message;

    pub fn encode(message: &Message, out: &mut Vec<u8>) {
        message.encode_into(out);
    }

    pub fn decode(frame: bytes::Bytes) -> Result<Message, WireError> {
        Message::decode(frame)
    }
}

#[deprecated(note = "use `ConsensusOutput`")]
#[derive(Debug, Default)]
#[must_use = "this work is returned only once, and is lost if the output is dropped"]
pub struct Output {
    pub persist: Option<PersistJob>,
    pub jobs: Vec<Job>,
    pub messages: Vec<Message>,
    pub committed: Vec<Committed>,
    pub reads: Vec<ReadReady>,
    pub reads_failed: Vec<ReadId>,
    pub snapshots: Vec<SnapshotRequest>,
    pub install: Option<Install>,
    pub role: Option<RoleChange>,
}

fn convert(output: ConsensusOutput) -> Output {
    Output {
        messages: output.messages.into_iter().map(Into::into).collect(),
        persist: output.persist,
        jobs: output.jobs,
        committed: output.committed,
        reads: output.reads,
        reads_failed: output.reads_failed,
        snapshots: output.snapshots,
        install: output.install,
        role: output.role,
    }
}

#[doc(hidden)]
impl Consensus {
    #[deprecated(note = "use `handle`")]
    pub fn step(&mut self, input: Input) -> Result<(), Refused> {
        self.handle(input.into())
    }

    #[deprecated(note = "use `take_output`")]
    pub fn take(&mut self) -> Output {
        convert(self.take_output())
    }

    #[deprecated(note = "use `submit`")]
    pub fn propose(&mut self, entry: Bytes, decoded: Decoded) -> Result<(), Refused> {
        self.submit(entry, decoded.into())
    }

    #[deprecated(note = "use `submit_internal`")]
    pub fn propose_own(&mut self, command: Command) -> Result<(), Refused> {
        self.submit_internal(command.into())
    }
}

#[doc(hidden)]
impl Committed {
    #[deprecated(note = "use `take_decoded`")]
    pub fn decode(&mut self) -> Result<Decoded, EntryError> {
        self.take_decoded().map(Into::into)
    }
}

#[doc(hidden)]
impl<C> Proposals<C> {
    #[deprecated(note = "use `submit`")]
    pub fn propose(
        &mut self,
        consensus: &mut Consensus,
        (entry, decoded): (Bytes, Decoded),
        call: C,
    ) -> Result<(), (Refused, C)> {
        self.submit(consensus, entry, decoded.into(), call)
    }

    #[deprecated(note = "use `take_lost`")]
    pub fn lost(&mut self, term: Term) -> impl Iterator<Item = LostProposal<C>> {
        self.take_lost(term).map(|LostEntry { entry, decoded, call }| LostProposal {
            entry,
            decoded: decoded.into(),
            call,
        })
    }
}

#[doc(hidden)]
impl Deferral {
    #[deprecated(note = "use `take_output`")]
    pub fn take(&mut self, consensus: &mut Consensus, now: Now) -> Output {
        convert(self.take_output(consensus, now))
    }
}

#[doc(hidden)]
impl Detector {
    #[deprecated(note = "use `observe`")]
    pub fn received(&mut self, message: &Message, term: Term, now: Now) -> Option<u64> {
        self.observe(&message.clone().into(), term, now)
    }
}

#[doc(hidden)]
impl Received {
    #[deprecated(note = "use `raft_message`")]
    pub fn message(&self, from: NodeId, to: NodeId, term: Term) -> Message {
        self.raft_message(from, to, term).into()
    }
}
