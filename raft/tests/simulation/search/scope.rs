//! The bounds of a search.

use revd_raft::*;
use revd_sim::Chance;

use crate::plan::Plan;

/// An input that does not follow from earlier ones. A scope limits how often each kind occurs, on
/// all members together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Request {
    /// The election timeout of a voter expires.
    Timeout,
    /// A leader's clock ticks. It sends heartbeats, and checks its quorum at every second tick.
    Heartbeat,
    /// A proposal at a leader.
    Proposal,
    /// A proposal at a follower.
    Forward,
    Read,
    /// A restart, after any part of the pending write.
    Crash,
    /// A restart in recovery, without any suffix of the log.
    Damage,
    /// One of [`Scope::changes`].
    Change,
    Suspicion,
    Transfer,
    Resignation,
    /// A checkpoint, and a compaction of the log up to it.
    Compaction,
    /// A driver enables deferral, or disables it again.
    Deferral,
    /// A driver delays its campaigns.
    Delay,
}

/// How many requests of each kind are left.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Budget([u8; Request::Delay as usize + 1]);

impl Budget {
    pub(super) fn of(self, request: Request) -> u8 {
        self.0[request as usize]
    }

    pub(super) fn sum(self) -> u64 {
        self.0.into_iter().map(u64::from).sum()
    }

    pub(super) fn after(mut self, request: Option<Request>) -> Budget {
        if let Some(request) = request {
            self.0[request as usize] -= 1;
        }
        self
    }
}

/// Work of the driver that may complete at any later time, instead of before the next input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Slow {
    Disk,
    Apply,
}

#[derive(Clone, Debug)]
pub(super) struct Scope {
    pub(super) voters: u64,
    pub(super) learners: u64,
    pub(super) config: Config,
    pub(super) budget: Budget,
    pub(super) changes: Vec<ConfChange>,
    pub(super) slow: Vec<Slow>,
    /// The search starts after an election of member 1, whose first entry all members have applied.
    pub(super) has_leader: bool,
}

impl Scope {
    /// Three voters with empty logs. Without pre-vote and the leader lease, which only prevent
    /// elections, each timeout may depose a leader.
    pub(super) fn new(requests: &[(Request, u8)]) -> Scope {
        let mut config = Config::new(NodeId(1));
        (config.heartbeat_ticks, config.election_ticks) = (1, 2);
        (config.pre_vote, config.check_quorum, config.check_changes) = (false, false, false);
        config.max_reads = 2;
        let mut budget = Budget::default();
        for &(request, count) in requests {
            budget.0[request as usize] = count;
        }
        let (changes, slow) = Default::default();
        Scope { voters: 3, learners: 0, config, budget, changes, slow, has_leader: false }
    }

    pub(super) fn with_leader(self) -> Scope {
        Scope { has_leader: true, ..self }
    }

    pub(super) fn members(self, voters: u64, learners: u64) -> Scope {
        Scope { voters, learners, ..self }
    }

    pub(super) fn slow(self, slow: &[Slow]) -> Scope {
        Scope { slow: slow.to_vec(), ..self }
    }

    pub(super) fn changes(self, changes: impl IntoIterator<Item: Into<ConfChange>>) -> Scope {
        Scope { changes: changes.into_iter().map(Into::into).collect(), ..self }
    }

    pub(super) fn config(mut self, set: impl FnOnce(&mut Config)) -> Scope {
        set(&mut self.config);
        self
    }

    /// The search decides about losses and delays itself, so the plan has none.
    pub(super) fn plan(&self) -> Plan {
        Plan {
            voters: self.voters,
            learners: self.learners,
            initial: Position::default(),
            config: self.config.clone(),
            loss: 0,
            repeats: 0,
            take_delay: 0,
            ..Plan::new(&mut Chance::new(0), 0)
        }
    }

    /// Whether renaming the members turns each execution into another one. The core breaks ties by
    /// ID in pre-votes and when it chooses a successor.
    pub(super) fn is_symmetric(&self) -> bool {
        use Request::*;
        let uses_ids = self.config.pre_vote
            || self.config.resigns_without_quorum
            || self.count(&[Change, Suspicion, Transfer, Resignation]) > 0;
        !uses_ids && !self.has_leader
    }

    fn count(&self, kinds: &[Request]) -> u64 {
        kinds.iter().map(|&kind| u64::from(self.budget.of(kind))).sum()
    }

    /// Whether a member is within the bounds. Duplicates could start further elections, heartbeat
    /// rounds and entries without end. The bounds allow one election or round for each request
    /// that can start one, and each forwarded proposal twice.
    pub(super) fn contains(&self, raft: &Raft) -> bool {
        use Request::*;
        let (status, round) = (raft.status(), raft.heartbeat_rounds().unwrap_or_default().0);
        let terms = u64::from(self.has_leader)
            + self.count(&[Timeout, Transfer, Resignation, Damage])
            + self.count(&[Suspicion]).min(1)
            + u64::from(self.config.resigns_without_quorum);
        let forwarded = self.count(&[Forward]);
        let entries = status.term.0 + self.count(&[Proposal]) + 2 * forwarded;
        status.term.0 <= terms
            && round <= self.count(&[Heartbeat, Read, Damage])
            && (forwarded == 0 || status.last.index.0 <= entries)
    }
}
