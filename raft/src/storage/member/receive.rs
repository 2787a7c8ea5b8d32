//! Handles the messages of peers.

use bytes::Bytes;

use super::{Member, PEER_BACKLOG_TIMEOUTS};
use crate::storage::message::{self, Chunk, Envelope, Notice};
use crate::storage::requests::encode_entry;
use crate::storage::snapshot::NewFile;
use crate::storage::{Error, State, incarnations, transfer};
use crate::{ConfChange, NodeId, RaftInput, RaftMessage, Role, Rpc, Term};

/// The most senders outside the configuration whose addresses are kept.
const UNLISTED_MAX: usize = 64;

impl<S: State> Member<S> {
    /// Handles a message that another member's [`Member::run`] has sent.
    ///
    /// # Errors
    /// [`Error::Message`]; [`Error::OtherCluster`]; [`Error::LostDirectory`]. It can continue.
    pub fn receive(&mut self, message: impl Into<Bytes>) -> Result<(), Error> {
        let Envelope { cluster, message, sender, notice, incarnations } =
            message::decode(message.into())?;
        let from = message.from;
        if ![0, cluster].contains(&self.storage.cluster) {
            return Err(Error::OtherCluster(from));
        }
        // Another member may have had this address.
        if message.to != self.config.id || self.is_waiting_for_space() {
            return Ok(());
        }
        for (id, given) in incarnations::decode(&incarnations) {
            let is_other = self.storage.incarnations.get(&id).is_some_and(|it| *it != given);
            if is_other && [from, message.to].contains(&id) {
                return Err(Error::LostDirectory(id));
            }
        }
        self.storage.cluster = cluster;
        self.record_sender(from, sender);
        let stored = self.storage.add_incarnations(&incarnations);
        let handled = stored.and_then(|()| self.dispatch(message, notice));
        self.disk_failure = self.disk_failure.take().or(handled.err());
        Ok(())
    }

    fn record_sender(&mut self, from: NodeId, address: String) {
        let members = self.raft.configuration();
        if self.senders.len() >= UNLISTED_MAX && !self.senders.contains_key(&from) {
            self.senders.retain(|id, _| members.contains(*id));
        }
        self.senders.insert(from, address);
    }

    fn on_message(&mut self, message: RaftMessage) {
        let term = message.term;
        match &message.body {
            // A backlog would grow without a limit if the peers' states are faster.
            Rpc::Propose { .. } | Rpc::Append { .. } if self.lags_by(PEER_BACKLOG_TIMEOUTS) => {
                return;
            }
            Rpc::Propose { proposals }
                if term == self.raft.status().term
                    && !proposals
                        .first()
                        .is_some_and(|it| self.forwarded.is_new(term, it.data())) =>
            {
                return;
            }
            Rpc::Heartbeat { .. } => self.leader_heard = self.ticks,
            _ => {}
        }
        self.handle(RaftInput::Message(message));
    }

    fn dispatch(&mut self, message: RaftMessage, notice: Option<Notice>) -> Result<(), Error> {
        let from = message.from;
        match notice {
            None => self.on_message(message),
            Some(Notice::Leaderless) => self.tell_if_removed(from),
            Some(Notice::Removed(index)) => self.removed_at = self.removed_at.max(Some(index)),
            Some(Notice::Chunk(chunk)) => return self.on_chunk(from, &chunk),
            Some(it) => _ = self.outgoing.entry(from).and_modify(|own| own.acknowledge(&it)),
        }
        Ok(())
    }

    fn tell_if_removed(&mut self, id: NodeId) {
        let members = self.raft.configuration();
        if members.voters().is_empty() || members.contains(id) {
            return;
        }
        if self.raft.status().sealed {
            self.notices.insert(id, Notice::Removed(self.applied.index));
            return;
        }
        // Until the seal, the others may need its vote. But a snapshot does not record the seal, so
        // this member may wait for one that it has applied. Any further change serves as well, and
        // the leader rejects this one while the seal is really missing.
        let change = ConfChange::Noop;
        let data = encode_entry(self.config.id, self.requests.next_id(), &change.encode());
        self.handle(RaftInput::ProposeConfiguration { change, data });
    }

    fn on_chunk(&mut self, from: NodeId, chunk: &Chunk) -> Result<(), Error> {
        if chunk.id.0 < self.raft.status().term || self.received.is_some() {
            return Ok(());
        }
        let stored = transfer::store(&mut self.incoming, from, chunk, &self.storage, self.ticks);
        let is_stored = matches!(stored, Ok(true));
        let notice = if is_stored {
            Notice::Stored(chunk.id, chunk.offset)
        } else {
            Notice::Cancelled(chunk.id)
        };
        // The response to a late duplicate must not replace that to the current chunk.
        match self.notices.get(&from) {
            Some(&Notice::Stored(id, offset)) if (id, offset) >= (chunk.id, chunk.offset) => {}
            _ => drop(self.notices.insert(from, notice)),
        }
        if let Some(done) = self.incoming.take_if(|_| is_stored && chunk.data.is_empty()) {
            self.offer(done.from, done.id.0, done.file);
        }
        stored.map(drop)
    }

    /// Lets the core decide whether to install a complete snapshot.
    fn offer(&mut self, from: NodeId, term: Term, file: NewFile) {
        let (position, to) = (file.head.position, self.config.id);
        let body = Rpc::Snapshot { position, configuration: file.head.configuration.clone() };
        self.handle(RaftInput::Message(RaftMessage { from, to, term, body }));
        self.received = (self.raft.status().installing == Some(position)).then_some(file);
    }

    /// A leader sends nothing to a member that it has removed, and a learner never campaigns.
    pub(super) fn ask_if_leaderless(&mut self) {
        if self.ticks >= self.leader_heard + self.election_ticks()
            && self.raft.status().role != Role::Leader
        {
            self.leader_heard = self.ticks;
            let others =
                self.raft.configuration().members().into_iter().filter(|id| *id != self.config.id);
            others.for_each(|id| _ = self.notices.entry(id).or_insert(Notice::Leaderless));
        }
    }
}
