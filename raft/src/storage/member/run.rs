//! Performs the core's outputs.

use std::collections::BTreeSet;

use super::{Member, Recipient, propose_change};
use crate::storage::message::{self, Notice};
use crate::storage::requests::Awaited;
use crate::storage::{Completion, Error, Outcome, RequestId, State, incarnations};
use crate::{ChangeStep, ConfChange, NodeId, RaftInput, RaftMessage, Role};

pub(super) type Transport<'a> = &'a mut dyn FnMut(Recipient<'_>, Vec<u8>);

impl<S: State> Member<S> {
    /// Does the pending work, and returns the requests that have ended. `send` gets each message
    /// for another member. It must not block for long: if it cannot send a message, it drops it.
    ///
    /// A run applies as many commands as the earlier runs suggest will take a fifth of the election
    /// timeout, and at least 8. It leaves the rest to later runs: see [`Member::has_backlog`]. The
    /// only member of a cluster sends no heartbeats, and applies all.
    ///
    /// # Errors
    /// After [`Error::is_full`], keep calling: the member continues once there is space. Until then
    /// it drops messages, and new requests fail. After any other error, drop the member.
    pub fn run(
        &mut self,
        mut send: impl FnMut(Recipient<'_>, Vec<u8>),
    ) -> Result<Vec<Completion<S::Response>>, Error> {
        self.pace.begin_run();
        let performed = self.perform_or_make_room(&mut send);
        self.backlog.record(self.ticks, self.applied.index, self.raft.status().commit);
        match performed {
            // Requests must end on a full disk, too. The next run reports it.
            Err(error) if error.is_full() && !self.requests.completions.is_empty() => {}
            performed => performed?,
        }
        Ok(std::mem::take(&mut self.requests.completions))
    }

    fn perform_or_make_room(&mut self, send: Transport<'_>) -> Result<(), Error> {
        let received = self.disk_failure.take().map_or(Ok(()), Err);
        let mut performed = self.perform_outputs(send);
        if performed.as_ref().is_err_and(Error::is_full)
            && let Some(persist) = self.output.persist.take()
        {
            // The backlog may be what fills the disk, so it must not wait for this write.
            performed = self.perform_outputs(send).and(performed);
            self.output.persist = Some(persist);
        }
        let is_full =
            [&received, &performed].iter().any(|it| it.as_ref().is_err_and(Error::is_full));
        if is_full && self.ticks >= self.make_room_at {
            performed = self.make_room().and_then(|()| self.perform_outputs(send));
            self.make_room_at =
                if performed.is_ok() { 0 } else { self.ticks + self.election_ticks() };
        }
        performed.and(received)
    }

    fn perform_outputs(&mut self, send: Transport<'_>) -> Result<(), Error> {
        for (to, notice) in std::mem::take(&mut self.notices) {
            self.send_notice(to, &notice, send);
        }
        loop {
            self.failure.clone().map_or(Ok(()), Err)?;
            if self.output.is_empty() {
                self.continue_transfers(send)?;
                self.complete_changes();
                self.take_output();
            }
            if self.output.is_empty() {
                break;
            }
            // Followers write their copies while this member writes its own.
            let trailer = self.trailer(None);
            std::mem::take(&mut self.output.messages)
                .iter()
                .for_each(|it| self.send(it, &trailer, send));
            self.write_output()?;
            self.finish_output()?;
        }
        self.received.take_if(|_| self.raft.status().installing.is_none());
        let applied = self.applied.index;
        let is_readable = |it: &Awaited| matches!(it, Awaited::Applied(index) if *index <= applied);
        self.requests.complete_all(is_readable, || Outcome::Readable);
        self.compact_if_due()
    }

    /// The backlog comes last, so that no message waits for the state.
    fn take_output(&mut self) {
        self.raft.take_output_into(&mut self.output);
        self.backlog.append(&mut self.output.committed);
        if self.output.is_empty() {
            self.output.committed = self.next_batch();
        }
    }

    pub(super) fn send(&self, message: &RaftMessage, trailer: &[u8], send: Transport<'_>) {
        let (id, bytes) = (message.to, message::encode(self.storage.cluster, message, trailer));
        let address = self.address(id).unwrap_or("");
        // Any member but the leader may have missed the entry that has moved the recipient.
        let given = self.senders.get(&id).filter(|_| self.raft.status().role != Role::Leader);
        let stored = self.addresses.get(&id).into_iter().chain(given).map(String::as_str);
        let others = stored.chain(self.unapplied.of(id)).filter(|it| !["", address].contains(it));
        for address in BTreeSet::from_iter(others) {
            send(Recipient { id, address }, bytes.clone());
        }
        send(Recipient { id, address }, bytes);
    }

    fn trailer(&self, notice: Option<&Notice>) -> Vec<u8> {
        let (id, members) = (self.config.id, self.raft.configuration());
        let address = self.unapplied.of(id).next().or(self.address(id)).unwrap_or("");
        let known = self.storage.incarnations.iter();
        let current = known.filter(|it| *it.0 == id || members.contains(*it.0));
        message::trailer(address, notice, &incarnations::encode(current))
    }

    pub(super) fn send_notice(&self, to: NodeId, notice: &Notice, send: Transport<'_>) {
        let trailer = self.trailer(Some(notice));
        self.send(&message::without_effect(self.config.id, to), &trailer, send);
    }

    /// Performs the parts of the output that need the disk. It can be repeated after an error.
    fn write_output(&mut self) -> Result<(), Error> {
        if let Some(persist) = &self.output.persist {
            self.storage.persist(persist)?;
            self.pace.was_busy = true;
            persist.entries.iter().for_each(|entry| self.unapplied.append(entry));
            self.raft.handle(RaftInput::Persisted(persist.number))?;
            self.output.persist = None;
        }
        if self.output.install.is_some() {
            self.install()?;
            self.output.install = None;
        }
        let mut committed = std::mem::take(&mut self.output.committed);
        let applied = self.apply(&committed);
        committed.retain(|entry| entry.index > self.applied.index);
        self.output.committed = committed;
        applied?;
        while let Some(fetch) = self.output.fetches.first() {
            self.raft.handle(RaftInput::Fetched(self.storage.fetch(fetch)?))?;
            self.output.fetches.remove(0);
        }
        Ok(())
    }

    fn finish_output(&mut self) -> Result<(), Error> {
        let output = std::mem::take(&mut self.output);
        for read in output.reads {
            self.requests.set(RequestId(read.id.0), Awaited::Applied(read.index));
        }
        for id in output.reads_failed {
            self.requests.complete(RequestId(id.0), Outcome::Failed);
        }
        output.snapshots.iter().try_for_each(|request| self.start_transfer(request))
    }

    /// Completes the applied changes once the next one can start, or starts their second part.
    fn complete_changes(&mut self) {
        if self.raft.status().role == Role::Leader && self.raft.pending_change().is_some() {
            return;
        }
        let sealed = self.requests.open.iter_mut().filter(|(_, it)| it.awaits == Awaited::Seal);
        for (id, learner) in Vec::from_iter(sealed.map(|(id, it)| (*id, it.learner.take()))) {
            let change = learner.map(|id| ConfChange::from(ChangeStep::AddLearner(id)));
            match change.map(|it| propose_change(&mut self.raft, id, &it, &it.encode())) {
                None => self.requests.complete(id, Outcome::Changed),
                Some(Ok(awaits)) => self.requests.set(id, awaits),
                Some(Err(_)) => self.requests.complete(id, Outcome::Failed),
            }
        }
    }
}
