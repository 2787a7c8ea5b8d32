//! A member's simulated disk and its pending writes.

use std::collections::VecDeque;
use std::hash::Hash;

use revd_raft::*;
use revd_sim::Chance;

use crate::machine::State;

/// A member's disk, which runs its jobs sequentially. A crash interrupts the first job: a prefix of
/// it survives, in the order that the durability contract prescribes.
#[derive(Clone, Debug)]
pub(crate) struct Disk {
    pub(crate) hard_state: HardState,
    /// The position before the first entry of the log.
    before: Position,
    entries: VecDeque<Entry>,
    /// The indexes of the configuration changes in the log.
    changes: VecDeque<Index>,
    /// The state from which the state machine restarts.
    pub(crate) checkpoint: State,
    /// The pending jobs. The first is being written.
    pub(crate) jobs: VecDeque<Job>,
    /// Set if corruption has truncated the log and the member has not recovered yet.
    pub(crate) damage: Option<Damage>,
    /// All entries lost to corruption. An earlier leader may still count them as acknowledged.
    lost: Vec<Position>,
}

/// Describes the corruption of a log.
#[derive(Clone, Copy, Debug, Hash)]
pub(crate) struct Damage {
    /// The cluster's last committed position when the corruption occurred.
    pub(crate) committed: Position,
}

#[derive(Clone, Debug, Hash)]
pub(crate) enum Job {
    /// A persist, and the applied index when it was requested.
    Persist(Persist, Index),
    /// A snapshot that atomically replaces the state machine and the log.
    Install(State),
}

impl Disk {
    /// The disk of a new member with this state.
    pub(crate) fn new(initial: State) -> Disk {
        Disk {
            hard_state: HardState { term: initial.position.term, vote: None },
            before: initial.position,
            entries: VecDeque::new(),
            changes: VecDeque::new(),
            checkpoint: initial,
            jobs: VecDeque::new(),
            damage: None,
            lost: Vec::new(),
        }
    }

    /// All that is durable.
    pub(crate) fn contents(&self) -> impl Hash {
        let Disk { hard_state, before, entries, changes: _, checkpoint, jobs: _, damage, lost } =
            self;
        (hard_state, before, entries, checkpoint, damage, lost)
    }

    /// The last position of the durable log.
    pub(crate) fn last(&self) -> Position {
        self.entries.back().map_or(self.before, Entry::position)
    }

    /// The first index of the durable log; the next index if the log is empty.
    pub(crate) fn first(&self) -> Index {
        self.before.index.next()
    }

    pub(crate) fn entry(&self, index: Index) -> Option<&Entry> {
        self.entries.get(usize::try_from(index.0.checked_sub(self.first().0)?).ok()?)
    }

    /// The term of the durable entry at `index`, or of the position before the first entry.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.before.index {
            return Some(self.before.term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    /// Whether the entry at `position` is durable, or was applied and compacted.
    pub(crate) fn holds(&self, position: Position) -> bool {
        position.index < self.before.index || self.term_at(position.index) == Some(position.term)
    }

    /// Whether the entry at `position` is durable, or was until it was lost to corruption.
    pub(crate) fn held(&self, position: Position) -> bool {
        self.holds(position) || self.lost.contains(&position)
    }

    /// Whether the log reaches `index`, or did before it was corrupted.
    pub(crate) fn reached(&self, index: Index) -> bool {
        self.last().index >= index || self.lost.iter().any(|lost| lost.index >= index)
    }

    /// Simulates corruption by dropping the entries from `index` on. None may be in the checkpoint.
    pub(crate) fn corrupt_from(&mut self, index: Index, damage: Damage) {
        let gone = self.entries.iter().filter(|entry| entry.index >= index);
        self.lost.extend(gone.map(Entry::position));
        self.truncate(index);
        self.damage = Some(damage);
    }

    /// Removes the entries from `index` on, and returns how many there were.
    pub(crate) fn truncate(&mut self, index: Index) -> u64 {
        let keep = index.0.saturating_sub(self.first().0);
        let cut = (self.entries.len() as u64).saturating_sub(keep);
        self.entries.truncate(keep as usize);
        while self.changes.back().is_some_and(|&change| change >= index) {
            self.changes.pop_back();
        }
        cut
    }

    /// The index of the last configuration change in the log.
    pub(crate) fn last_change(&self) -> Option<Index> {
        self.changes.back().copied()
    }

    pub(crate) fn push(&mut self, entry: Entry) {
        if entry.kind == EntryKind::Configuration {
            self.changes.push_back(entry.index);
        }
        self.entries.push_back(entry);
    }

    pub(crate) fn install(&mut self, state: State) {
        self.before = state.position;
        self.entries.clear();
        self.changes.clear();
        self.checkpoint = state;
    }

    /// Removes the entries up to `index` from the log. The checkpoint contains them.
    pub(crate) fn release(&mut self, index: Index) {
        while self.entries.front().is_some_and(|entry| entry.index <= index) {
            if let Some(entry) = self.entries.pop_front() {
                self.before = entry.position();
            }
        }
        while self.changes.front().is_some_and(|&change| change <= index) {
            self.changes.pop_front();
        }
    }

    /// Serves `fetch`. Returns some of its entries, or none if the first has been compacted.
    pub(crate) fn read(&self, fetch: &Fetch, chance: &mut Chance) -> Vec<Entry> {
        let count = fetch.last.0 - fetch.first.0 + 1;
        let most = if chance.permille(800) { count } else { chance.between(1, count) };
        let mut entries = Vec::new();
        let mut bytes = 0;
        for index in (fetch.first.0..).take(most as usize) {
            let Some(entry) = self.entry(Index(index)) else { break };
            bytes += entry.bytes();
            if bytes > fetch.max_bytes && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        entries
    }

    /// The state from which a member restarts. It may include entries that are already applied.
    pub(crate) fn restart(
        &self,
        config: &Config,
        chance: &mut Chance,
    ) -> Result<InitialState, StartError> {
        let State { position, configuration, .. } = &self.checkpoint;
        let mut restart =
            InitialState::new(config, self.hard_state, *position, configuration.clone());
        let back = if chance.permille(500) { 0 } else { chance.below(20) };
        let from = Index(position.index.next().0.saturating_sub(back)).max(self.first());
        for entry in self.entries.iter().filter(|entry| entry.index >= from) {
            restart.push(entry.clone())?;
        }
        restart.set_first_index(self.first());
        if self.damage.is_some() {
            restart.recovering();
        }
        Ok(restart)
    }
}
