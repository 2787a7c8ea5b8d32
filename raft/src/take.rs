//! [`Raft::take_output`]: collects the pending work into a [`RaftOutput`].

use crate::message::RaftMessage;
use crate::number::{FetchNumber, Index};
use crate::output::{RaftOutput, Role, RoleChange};
use crate::planted::{invariant, planted};
use crate::raft::Raft;
use crate::status::Status;

impl Raft {
    /// Returns all work produced since the last call. Very cheap if there is none.
    pub fn take_output(&mut self) -> RaftOutput {
        let mut output = RaftOutput::default();
        self.take_output_into(&mut output);
        output
    }

    /// Like [`Raft::take_output`], but reuses the memory of an `output` that has been processed,
    /// dropping its contents. Nothing is allocated if the driver reads the lists by reference or
    /// drains them.
    pub fn take_output_into(&mut self, output: &mut RaftOutput) {
        self.reclaim(output);
        self.advance_configuration();
        if self.role == Role::Leader {
            self.propose_held();
            self.begin_reads();
            self.broadcast_append();
        } else {
            self.forward_reads();
            self.send_durable_responses();
        }
        self.forward_proposals();
        output.persist = self.take_persist();
        output.install = self.take_install();
        self.take_committed(output);
        self.take_fetch();
        // These lists are usually empty, and swapping empty lists is cheap.
        std::mem::swap(&mut output.messages, &mut self.outbox);
        std::mem::swap(&mut output.fetches, &mut self.fetches);
        std::mem::swap(&mut output.snapshots, &mut self.snapshots);
        self.reads.take(&mut output.reads, &mut output.reads_failed);
        output.role = self.take_role();
        self.evict();
        self.assert_order();
    }

    /// Returns only the messages that are ready to be sent. With [`Raft::send_heartbeats`], this
    /// lets a driver keep its leader or followers while it is too busy for other work.
    pub fn take_messages(&mut self) -> Vec<RaftMessage> {
        std::mem::take(&mut self.outbox)
    }

    /// Empties `output` for its next use.
    fn reclaim(&mut self, output: &mut RaftOutput) {
        for message in output.messages.drain(..) {
            self.pool.recycle_message(message);
        }
        if let Some(persist) = output.persist.take() {
            self.pool.recycle(persist.entries);
        }
        output.committed.clear();
        output.reads.clear();
        output.reads_failed.clear();
        output.fetches.clear();
        output.snapshots.clear();
    }

    fn take_committed(&mut self, output: &mut RaftOutput) {
        if self.install.is_some() {
            return;
        }
        let commit = if self.applies_only_persisted {
            self.commit.min(self.log.persisted()).max(self.apply_queue.handed_out())
        } else {
            self.commit
        };
        planted!(self, ApplyBeyondCommit => commit = self.log.last().index);
        self.apply_queue.take(&self.log, commit, &mut output.committed);
        self.stats.handed_out += output.committed.len() as u64;
    }

    /// Requests the next entries to apply from the driver, if they are no longer in memory.
    fn take_fetch(&mut self) {
        if self.install.is_some() {
            return;
        }
        let number = FetchNumber(self.last_fetch.0 + 1);
        if let Some(fetch) = self.apply_queue.fetch(&self.log, self.commit, number) {
            self.last_fetch = number;
            self.stats.fetches += 1;
            self.fetches.push(fetch);
        }
    }

    fn take_role(&mut self) -> Option<RoleChange> {
        let now = RoleChange { term: self.hard_state.term, role: self.role, leader: self.leader };
        let changed = now != self.reported_role;
        self.reported_role = now;
        changed.then_some(now)
    }

    /// Removes entries from memory that are probably not needed soon.
    fn evict(&mut self) {
        // A leader subtracts the bytes of an entry when it is committed, so it still needs that
        // entry.
        let keep = if self.role == Role::Leader { self.commit.next() } else { Index(u64::MAX) };
        self.log.evict(self.config.tail_bytes, keep);
        let (now, ticks) = (self.leader_state.now, self.config.election_ticks);
        let responsive = self.leader_state.peers.iter().filter(|peer| peer.was_heard(now, ticks));
        let done =
            responsive.map(|peer| peer.matched).fold(self.apply_queue.handed_out(), Index::min);
        if self.configuration.is_single_member(self.config.id) {
            // There are no followers that could need these entries.
            self.log.evict(0, self.apply_queue.handed_out().next().min(keep));
        } else {
            self.log.evict(self.config.idle_tail_bytes, done.next().min(keep));
        }
    }

    /// Checks the order of the indexes and terms.
    fn assert_order(&self) {
        let Status { applied, handed_out, commit, persisted, last, .. } = self.status();
        invariant!(
            applied <= handed_out && handed_out <= commit && commit <= last.index,
            "expected applied ({applied}) <= returned for applying ({handed_out}) <= committed \
             ({commit}) <= last entry ({last})"
        );
        invariant!(persisted <= last.index, "persisted {persisted} is past the log end {last}");
        let (term, sent) = (self.hard_state.term, self.persistence.sent.term);
        invariant!(
            sent <= term && last.term <= term,
            "term {term} is lower than the persisted term {sent} or that of the last entry {last}"
        );
        let own = self.log.term(self.leader_state.term_start_index);
        invariant!(
            self.role != Role::Leader
                || own == Some(term)
                || self.leader_state.term_start_index < commit,
            "the leader of {term} has no entry of its own term"
        );
    }
}
