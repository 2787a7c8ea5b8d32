//! Simulates live migration, with a source cluster that produces random changes.

use bytes::Bytes;
use revd_mvcc::store::Change;
use revd_mvcc::{KeyValue, LeaseId};
use revd_replica::Command;
use revd_replica::migration::step::{Batch, Follow};
use revd_sim::Chance;

use crate::oracle::Model;
use crate::world::World;

const SOURCE: &str = "a source";

/// The maximum number of changes in one part of a revision.
const PART_CHANGES_MAX: usize = 2;

impl World {
    /// The next migration step, if the next call is to be one. A healed cluster cuts over.
    pub(crate) fn migration_step(&mut self) -> Option<Command> {
        let is_following = self.oracle.model.source.is_some();
        let permille = match (self.healing, is_following) {
            (true, _) => 1_000 * u64::from(is_following),
            (false, true) => 600,
            (false, false) => 10,
        };
        if !self.plan.has_migration || !self.rng.permille(permille) {
            return None;
        }
        let step = match self.rng.below(60) {
            _ if !is_following => Follow::Begin { source: SOURCE.to_owned() },
            _ if self.healing => Follow::End,
            0 => Follow::End,
            1 | 2 => Follow::EndIn { term: self.newest_term().saturating_sub(self.rng.below(2)) },
            3..8 if self.plan.has_users => {
                let Command::Auth(change) = self.change_of_users() else { return None };
                Follow::Account { after: self.oracle.model.users.revision, change }
            }
            _ => Follow::Batch(self.batch()),
        };
        Some(Command::Migration(Box::new(step)))
    }

    fn newest_term(&self) -> u64 {
        self.leader().map_or(0, |idx| self.members[idx].process().role.term.0)
    }

    /// The source's changes since the model's state. Other clients may meanwhile have proposed the
    /// same batch, or a shorter or longer one.
    fn batch(&mut self) -> Batch {
        let model = &self.oracle.model;
        let after = model.revision;
        let SourceHistory { lease, changes } = SourceHistory::after(model, self.plan.keys);
        let main = |change: &Change| change.kv.mod_revision;
        let next = changes.partition_point(|change| main(change) == main(&changes[0]));
        // Restarting a revision produces the same parts.
        let parts = if self.rng.permille(800) { model.part_count } else { 0 };
        let from = (parts as usize * PART_CHANGES_MAX).min(next);
        if self.rng.permille(150) {
            let changes = changes[from..(from + PART_CHANGES_MAX).min(next)].to_vec();
            return Batch { after, parts, is_part: true, changes, ..Batch::default() };
        }
        // The batch ends at a revision boundary, or has only leases.
        let last = main(&changes[self.rng.place(changes.len())]);
        let is_about_leases = parts == 0 && self.rng.permille(300);
        let end = changes.partition_point(|change| main(change) <= last && !is_about_leases);
        let changes = changes[from..end].to_vec();
        let newest = changes.last().map_or(after, main) + self.rng.below(2) as i64;
        let gone = model.leases.keys().map(|id| LeaseId(*id)).take(2).collect();
        let compacted = self.rng.permille(50).then(|| newest - self.rng.below(30) as i64);
        let compacted = compacted.filter(|floor| *floor > 0);
        Batch { after, parts, is_part: false, granted: vec![lease], changes, gone, compacted }
    }
}

/// The source's changes after a revision. They are derived from the revision, so every client sees
/// the same history.
struct SourceHistory {
    /// A lease with its TTL. These keys use no other lease, because that one might never expire.
    lease: (LeaseId, i64),
    /// At least one change, each to a different key.
    changes: Vec<Change>,
}

impl SourceHistory {
    fn after(model: &Model, keys: u64) -> SourceHistory {
        let rng = &mut Chance::new(model.revision as u64);
        let lease = (LeaseId(-(rng.below(20) as i64) - 1), rng.pick(&[5, 9]));
        let mut changes: Vec<Change> = Vec::new();
        let (mut main, mut sub) = (model.revision + rng.pick(&[1, 1, 4]), 0);
        for _ in 0..rng.between(1, 8) {
            let key = Bytes::from(format!("key {:02}", rng.below(keys)));
            if changes.iter().all(|change| change.kv.key != key) {
                changes.push(change(model, rng, key, main, sub, lease.0));
                (main, sub) = if rng.permille(600) { (main, sub + 1) } else { (main + 1, 0) };
            }
        }
        SourceHistory { lease, changes }
    }
}

/// A change to a key, following the model's state.
fn change(
    model: &Model,
    rng: &mut Chance,
    key: Bytes,
    main: i64,
    sub: u64,
    lease: LeaseId,
) -> Change {
    let held = model.range(&key, b"", model.revision).pop();
    if held.is_some() && rng.permille(300) {
        let kv = KeyValue { key, mod_revision: main, ..KeyValue::default() };
        return Change { is_put: false, sub, kv };
    }
    let (create_revision, version) =
        held.map_or((main, 1), |kv| (kv.create_revision, kv.version + 1));
    let mut value = format!("{main} {sub} of {SOURCE}").into_bytes();
    value.resize(value.len() + rng.pick(&[0, 0, 0, 0, 0, 0, 1_000, 20_000]), b'.');
    let (value, lease) = (value.into(), rng.pick(&[0, lease.0]));
    let kv = KeyValue { key, create_revision, mod_revision: main, version, value, lease };
    Change { is_put: true, sub, kv }
}
