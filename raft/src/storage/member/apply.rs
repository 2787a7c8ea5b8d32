//! Applies committed entries, and ends their requests.

use super::Member;
use crate::storage::requests::{Awaited, decode_entry};
use crate::storage::{Error, Outcome, State, addresses};
use crate::{Entry, EntryKind, Index, RaftInput, Role, Status};

/// The most commands in a batch. A leader sends heartbeats between full batches, because commands
/// that have suddenly become slow make a run much longer than it was meant to be.
const BATCH_COMMANDS_MAX: u64 = 256;

impl<S: State> Member<S> {
    /// Takes the next batch from the backlog, as far as this run may still apply it.
    pub(super) fn next_batch(&mut self) -> Vec<Entry> {
        let (Status { role, persisted, .. }, stored) = (self.raft.status(), self.state.applied());
        let has_no_peer = role == Role::Leader && self.raft.peers().next().is_none();
        let limit = if has_no_peer { u64::MAX } else { self.pace.remaining() };
        let (limit, mut count) = (limit.min(BATCH_COMMANDS_MAX), 0);
        self.backlog.take_while(|entry| {
            count += u64::from(new_command(entry, stored).is_some());
            // A durable state must not get ahead of the log, which may wait for disk space.
            count <= limit && entry.index <= persisted
        })
    }

    /// If the disk is full, this applies only some of the entries.
    pub(super) fn apply(&mut self, entries: &[Entry]) -> Result<(), Error> {
        let stored = self.state.applied();
        let commands = Vec::from_iter(entries.iter().filter_map(|it| new_command(it, stored)));
        let mut responses = Vec::with_capacity(commands.len());
        let result = match self.apply_commands(&commands, &mut responses) {
            Err(error) if !error.is_full() => return Err(error),
            result => result,
        };
        let end = commands.get(responses.len()).map_or(Index(u64::MAX), |it| it.0);
        let mut responses = commands.iter().map(|it| it.0).zip(responses).peekable();
        for entry in entries.iter().take_while(|it| it.index < end) {
            self.finish_entry(entry, responses.next_if(|it| it.0 == entry.index).map(|it| it.1))?;
        }
        if commands.len() as u64 == BATCH_COMMANDS_MAX && self.pace.remaining() > 0 {
            self.raft.send_heartbeats();
        }
        result
    }

    /// Passes commands to the state, and checks that it keeps its contract.
    pub(super) fn apply_commands(
        &mut self,
        commands: &[(Index, &[u8])],
        responses: &mut Vec<S::Response>,
    ) -> Result<(), Error> {
        if commands.is_empty() {
            return Ok(());
        }
        let before = self.state.applied().unwrap_or_default();
        let result = match self.state.apply_batch(commands, responses).map_err(Error::State) {
            Err(error) if !error.is_full() => return Err(error),
            result => result,
        };
        let count = responses.len();
        self.pace.commands += count as u64;
        self.pace.was_busy |= count > 0;
        if count > commands.len() || (count < commands.len() && result.is_ok()) {
            return Err(Error::WrongResponses { commands: commands.len(), responses: count });
        }
        self.check_applied("apply", commands[..count].last().map_or(before, |it| it.0))?;
        result
    }

    /// Does all for an entry but to apply its command.
    fn finish_entry(&mut self, entry: &Entry, response: Option<S::Response>) -> Result<(), Error> {
        if entry.term > self.applied.term {
            // Only the leader of a proposal's term accepts it.
            let is_lost = |it: &Awaited| matches!(it, Awaited::Entry(term) if *term < entry.term);
            self.requests.complete_all(is_lost, || Outcome::Failed);
        }
        let decoded = decode_entry(&entry.data);
        let outcome = if entry.kind == EntryKind::Configuration {
            let data = entry.data.slice_ref(decoded.map_or(&[], |it| it.2));
            Some(if self.apply_change(&Entry { data, ..*entry })? {
                Outcome::Changed
            } else {
                Outcome::Failed
            })
        } else {
            self.raft.handle(RaftInput::Applied(entry.index))?;
            response.map(Outcome::Applied)
        };
        self.applied = entry.position();
        self.unsaved = (self.unsaved.0 + 1, self.unsaved.1 + entry.bytes() as u64);
        match decoded.filter(|it| it.0 == self.config.id).map(|it| it.1).zip(outcome) {
            Some((id, Outcome::Changed)) => self.requests.set(id, Awaited::Seal),
            Some((id, outcome)) => self.requests.complete(id, outcome),
            None => {}
        }
        Ok(())
    }

    /// Returns whether the change was valid.
    fn apply_change(&mut self, entry: &Entry) -> Result<bool, Error> {
        let (is_valid, added) =
            (self.raft.apply_change(entry)?, addresses::decode_change(&entry.data));
        let is_valid = is_valid || added.is_some();
        self.addresses
            .retain(|id, _| *id == self.config.id || self.raft.configuration().contains(*id));
        self.addresses.extend(added.unwrap_or_default());
        self.unapplied.remove_through(entry.index);
        Ok(is_valid)
    }
}

/// `None` if the entry has no command, or a state that has applied `stored` has it already.
pub(super) fn new_command(entry: &Entry, stored: Option<Index>) -> Option<(Index, &[u8])> {
    let is_new = entry.kind != EntryKind::Configuration && stored < Some(entry.index);
    decode_entry(&entry.data).filter(|_| is_new).map(|it| (entry.index, it.2))
}
