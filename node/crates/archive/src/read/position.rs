//! Resolves a time or a revision to a place in a chain.

use std::ops::ControlFlow::{Break, Continue};

use revd_replica::journal::{MARK_INTERVAL_MS, Record};

use super::timeline::Chain;
use crate::{Change, Error, Moment, Target, Time, Timeline};

/// An archiver with the default options merges no segment that is longer.
const USUAL_MS_MAX: u64 = 150_000;

/// A state that can be restored. It is valid only for the [`Timeline`] value that returned it.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub(super) chain: usize,
    /// The state is that of this node, after this many records of the next one.
    pub(super) node: usize,
    pub(super) records: u64,
    pub(super) moment: Moment,
}

impl Position {
    /// The revision of the state, and its time.
    #[must_use]
    pub const fn moment(&self) -> Moment {
        self.moment
    }
}

impl Timeline {
    /// Finds a state. A revision includes the changes to leases and users up to the next revision.
    /// A time includes no later change, and all that were applied more than 100 ms earlier.
    ///
    /// # Errors
    /// [`Error::Unavailable`], or a file cannot be read.
    pub fn resolve(&self, target: Target) -> Result<Position, Error> {
        let chains = self.chains.iter().enumerate().rev();
        let found = chains.filter_map(|(number, chain)| Some((number, find(chain, target)?)));
        let found = found.min_by_key(|(_, (_, duration))| *duration);
        let is_outdated = target == Target::Latest && self.unrestorable_end().is_some();
        let Some((chain, (node, _))) = found.filter(|_| !is_outdated) else {
            return Err(self.unavailable(target));
        };
        let (nodes, mut position) = (&self.chains[chain].nodes, self.position(chain, node));
        // A member that was cut off gives its last segment too late a time, so the next one can
        // still have earlier changes.
        while self.advance(&mut position, target)?
            && let Target::Time(time) = target
            && let [_, _, next, ..] = &nodes[position.node..]
            && next.stem.time > time.unix_ms()
        {
            position = self.position(chain, position.node + 1);
        }
        if let Target::Time(time) = target {
            position.moment.time = time;
        }
        Ok(position)
    }

    /// Moves through the next segment up to the target. Returns whether it has reached its end.
    fn advance(&self, position: &mut Position, target: Target) -> Result<bool, Error> {
        let (nodes, mut seen) = (&self.chains[position.chain].nodes, 0);
        let next = nodes.get(position.node + 1..position.node + 2).unwrap_or_default();
        if next.iter().all(|next| next.stem.end == nodes[position.node].stem.end) {
            return Ok(true);
        }
        let mut time = position.moment.time;
        self.archive.read(&self.name, next, &mut |record, _| {
            seen += 1;
            match record {
                Record::Time(mark) => {
                    time = Time::from_unix_ms(mark.saturating_add(MARK_INTERVAL_MS));
                    if matches!(target, Target::Time(target) if time > target) {
                        return Ok(Break(()));
                    }
                }
                Record::Key(change) => {
                    let revision = Change::from(*change).kv.mod_revision;
                    if matches!(target, Target::Revision(target) if revision > target) {
                        return Ok(Break(()));
                    }
                    position.moment = Moment { revision, time };
                }
                _ => position.moment.time = time,
            }
            position.records += 1;
            Ok(Continue(()))
        })?;
        Ok(seen == position.records)
    }

    pub(super) fn position(&self, chain: usize, node: usize) -> Position {
        Position { chain, node, records: 0, moment: (&self.chains[chain].nodes[node]).into() }
    }

    pub(super) fn unavailable(&self, target: Target) -> Error {
        let is_before = |moment: Moment| match target {
            Target::Revision(revision) => moment.revision < revision,
            Target::Time(time) => moment.time < time,
            Target::Latest => true,
        };
        let before = self.chains.iter().map(Chain::last).rfind(|last| is_before(*last));
        let after = self.chains.iter().map(Chain::first).find(|first| !is_before(*first));
        Error::Unavailable { target, before, after, damage: None }
    }
}

/// Returns the last node that is not after the target, and for a time, the duration of the next
/// segment if that is unusually long. Such a segment may span a jump of the clock, so any other one
/// that contains the time is the better choice.
fn find(chain: &Chain, target: Target) -> Option<(usize, u64)> {
    let last = chain.nodes.len() - 1;
    match target {
        Target::Latest => Some((last, 0)),
        Target::Revision(revision) if revision > chain.last().revision => None,
        Target::Revision(revision) => {
            Some((chain.nodes.iter().rposition(|node| node.stem.end.revision <= revision)?, 0))
        }
        Target::Time(time) if time == chain.last().time => Some((last, 0)),
        Target::Time(time) => {
            let periods = chain.nodes.windows(2).map(|pair| pair[0].stem.time..pair[1].stem.time);
            let periods = periods.enumerate().filter(|(_, it)| it.contains(&time.unix_ms()));
            let lengths = periods.map(|(node, it)| {
                let length = (it.end - it.start) / chain.nodes[node + 1].stem.count();
                (node, if length > USUAL_MS_MAX { length } else { 0 })
            });
            lengths.min_by_key(|(_, length)| *length)
        }
    }
}
