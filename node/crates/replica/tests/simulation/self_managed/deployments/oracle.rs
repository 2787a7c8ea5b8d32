//! Follows the writes that one deployment has acknowledged.
//!
//! A member that acknowledges a write must have every write that was acknowledged before that one
//! was sent, and no write of the other deployment beyond those that its data began with. A second
//! cluster that accepts writes violates this, because it lacks those of the first.

use std::collections::BTreeSet;

use revd_replica::Machine;
use revd_sim::{Checked, Time, ensure};

use super::volume::Backup;

/// A write's key is its number, which is odd in the second deployment.
pub(super) type Write = usize;

#[derive(Default)]
pub(super) struct Oracle {
    /// The writes that must survive, and when they were acknowledged.
    promised: Vec<(Write, Time)>,
    /// The writes of the other deployment that the data may have.
    inherited: BTreeSet<Write>,
    /// The operator has given up the current data, so the deployment may change to other data once.
    pub(super) may_change: bool,
    pub(super) acknowledged_at: Time,
}

impl Oracle {
    pub(super) fn acknowledge(
        &mut self,
        write: Write,
        (sent_at, now): (Time, Time),
        machine: &Machine,
    ) -> Checked {
        let number = |key: &[u8]| std::str::from_utf8(key).unwrap().parse::<Write>().unwrap();
        let has: BTreeSet<Write> =
            Backup::of(machine).keys.iter().map(|it| number(&it.key)).collect();
        let foreign: BTreeSet<Write> =
            has.iter().copied().filter(|it| it % 2 != write % 2).collect();
        let lost = self.promised.iter().find(|(it, at)| *at < sent_at && !has.contains(it));
        let (lost, mixed) = (lost.map(|it| it.0), foreign.difference(&self.inherited).next());
        if (lost.is_some() || mixed.is_some()) && std::mem::take(&mut self.may_change) {
            self.promised.retain(|(it, _)| has.contains(it));
            self.inherited = foreign;
        } else {
            ensure!(
                lost.is_none(),
                "the cluster of write {write} lacks the acknowledged write {lost:?}"
            );
            ensure!(
                mixed.is_none(),
                "the cluster of write {write} has the foreign write {mixed:?}"
            );
        }
        self.promised.push((write, now));
        self.acknowledged_at = now;
        Ok(())
    }
}
