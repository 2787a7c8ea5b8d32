//! Asynchronous persistence: issues *persists* (requests to the application to make the term, the
//! vote and new entries durable), and delays the actions that depend on them.
//!
//! At most one persist is in flight, and the member keeps running meanwhile. Three things must wait
//! for the disk:
//!
//! | action | must be durable first |
//! | --- | --- |
//! | granting or requesting a vote | term and vote: a member that forgot them could vote twice |
//! | acknowledging entries | the term, and the acknowledged entries |
//! | a leader counting itself in a majority | the entries |
//!
//! No other message depends on durable state. Even a heartbeat response may be sent before the term
//! is durable. The response only confirms that this member has not voted in a later term. A crash
//! cannot make that false, because a vote is sent only after its term is durable.

use crate::error::RaftError;
use crate::number::{Index, PersistNumber};
use crate::output::{HardState, Persist, Role};
use crate::planted::planted;
use crate::raft::Raft;

#[derive(Clone, Debug)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
pub(crate) struct Persistence {
    outstanding: Option<Outstanding>,
    /// The term and vote most recently returned in a persist.
    pub(crate) sent: HardState,
    /// The term and vote on disk.
    pub(crate) durable: HardState,
    last: PersistNumber,
}

/// What becomes durable when the persist with this number completes.
#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "planted-bugs", derive(Hash))]
struct Outstanding {
    number: PersistNumber,
    hard_state: HardState,
    /// The last entry of this persist that is still in the log; `None` if the persist has no
    /// entries.
    last: Option<Index>,
}

impl Persistence {
    pub(crate) fn new(durable: HardState) -> Persistence {
        Persistence { outstanding: None, sent: durable, durable, last: PersistNumber(0) }
    }

    /// Whether no persist is in flight.
    pub(crate) fn is_idle(&self) -> bool {
        self.outstanding.is_none()
    }

    /// Records that the log was truncated from `from`, so that completing the outstanding persist
    /// does not mark the replacement entries as durable.
    pub(crate) fn truncated(&mut self, from: Index) {
        if let Some(Outstanding { last: Some(last), .. }) = &mut self.outstanding {
            *last = (*last).min(from.previous());
        }
    }
}

impl Raft {
    pub(crate) fn take_persist(&mut self) -> Option<Persist> {
        planted!(self, ForgetTerm => self.persistence.skip_unless_voted(self.hard_state));
        let hard_state = (self.hard_state != self.persistence.sent).then_some(self.hard_state);
        let is_wanted = match self.install {
            None => !self.defers_persist(),
            // The snapshot will replace the log. But the driver may first have to finish a
            // checkpoint, which needs the applied entries.
            Some(_) => {
                !self.install_requested && self.log.persisted() < self.apply_queue.handed_out()
            }
        };
        let entries_due = self.log.has_unsent() && is_wanted;
        if !self.persistence.is_idle() || (hard_state.is_none() && !entries_due) {
            return None;
        }
        let (truncate_from, entries) = if entries_due {
            let pool = &mut self.pool;
            self.log.take_unsent(|count| pool.get(count))
        } else {
            (None, Vec::new())
        };
        self.persistence.last.0 += 1;
        self.persistence.sent = self.hard_state;
        let number = self.persistence.last;
        self.persistence.outstanding = Some(Outstanding {
            number,
            hard_state: self.hard_state,
            last: entries.last().map(|entry| entry.index),
        });
        self.stats.persists += 1;
        Some(Persist { number, hard_state, truncate_from, entries })
    }

    pub(crate) fn persisted(&mut self, number: PersistNumber) -> Result<(), RaftError> {
        let outstanding = &mut self.persistence.outstanding;
        let done = outstanding.take_if(|outstanding| outstanding.number == number).ok_or(
            RaftError::NotPersisting {
                outstanding: outstanding.map(|outstanding| outstanding.number),
                found: number,
            },
        )?;
        self.persistence.durable = done.hard_state;
        if let Some(last) = done.last {
            self.log.persisted_to(last);
        }
        match self.role {
            Role::Leader => self.advance_commit(),
            Role::Candidate => self.request_votes(),
            Role::Follower | Role::PreCandidate => {}
        }
        Ok(())
    }

    /// Whether the current term and vote are durable.
    pub(crate) fn vote_is_durable(&self) -> bool {
        planted!(self, VoteBeforeDurable => return true);
        self.persistence.durable == self.hard_state
    }

    /// Sends the votes and acknowledgements that had to wait for the disk.
    pub(crate) fn send_durable_responses(&mut self) {
        if self.follower_state.vote_response_due && self.vote_is_durable() {
            self.follower_state.vote_response_due = false;
            if let Some(candidate) = self.hard_state.vote {
                self.send_vote_response(candidate, true);
            }
        }
        if self.role == Role::Follower && self.persistence.durable.term == self.hard_state.term {
            self.acknowledge();
        }
        planted!(self, VoteBeforeDurable => self.request_votes_if_candidate());
    }
}
