//! Restores random revisions and times, and compares the result with the model.

use std::collections::BTreeMap;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use revd_archive::{Position, Span, Target, Timeline};
use revd_replica::journal::MARK_INTERVAL_MS;
use revd_replica::{Machine, NewMember};
use revd_sim::{Checked, Time, Violation, ensure};

use super::Archiving;
use crate::compare::{compare_keys, compare_users};
use crate::event::MS;
use crate::member::{DIR, Member};
use crate::world::{World, member_record};

/// What the oracle does not keep about the state after an entry.
#[derive(Clone, Default)]
pub(super) struct State {
    revision: i64,
    /// The granted TTLs.
    leases: BTreeMap<i64, i64>,
    quotas: Vec<revd_replica::tenancy::PrefixQuota>,
    /// When the entry was first applied, and when last by a member that has archived it.
    committed_at: Time,
    marked_at: Time,
}

impl State {
    pub(super) fn initial() -> Self {
        Self { revision: 1, ..Self::default() }
    }
}

fn violation(error: impl ToString) -> Violation {
    Violation(error.to_string())
}

impl Archiving {
    /// The oracle has seen a committed entry, which may be new.
    pub(crate) fn committed(&mut self, world: &mut World) -> Checked {
        let (model, time) = (&world.oracle.model, world.time);
        self.states.resize_with(world.oracle.committed() as usize + 1, || State {
            revision: model.revision,
            leases: model.leases.iter().map(|(id, lease)| (*id, lease.ttl)).collect(),
            quotas: model.quotas.values().cloned().collect(),
            committed_at: time,
            marked_at: time,
        });
        Ok(())
    }

    /// A member archives its times for these entries. The next entry's can be the segment's time.
    pub(super) fn mark(&mut self, idx: usize, after: u64, last: u64) {
        let times = self.states.iter_mut().zip(&self.members[idx].applied_at);
        for (state, time) in times.take(last as usize + 2).skip(after as usize + 1) {
            state.marked_at = state.marked_at.max(*time);
        }
    }

    /// Restores `count` revisions, and a time for every fourth.
    pub(super) fn check(&mut self, world: &mut World, count: usize) -> Checked {
        let timelines = self.timelines()?;
        self.check_retention(&timelines, world.time)?;
        let spans =
            timelines.iter().flat_map(|it| it.spans().into_iter().map(move |span| (it, span)));
        let spans: Vec<_> = spans.collect();
        for number in (0..count).filter(|_| !spans.is_empty()) {
            let (timeline, Span { first, last, .. }) = world.rng.pick(&spans);
            let revision = world.rng.between(first.revision as u64, last.revision as u64) as i64;
            let end = self.states.partition_point(|state| state.revision <= revision);
            // A span can end before the last change to leases and users within a revision.
            let is_last = spans.iter().any(|(_, span)| span.last.revision == revision);
            let start = self.states.partition_point(|state| state.revision < revision);
            let indexes = if is_last { start..end } else { end - 1..end };
            self.check_target(world, timeline, Target::Revision(revision), indexes)?;
            self.totals.revisions += 1;
            if number % 4 == 0 {
                let ms = world.rng.between(first.time.unix_ms(), last.time.unix_ms());
                let target = Target::Time(revd_archive::Time::from_unix_ms(ms));
                self.check_target(world, timeline, target, self.indexes_at(ms))?;
                self.totals.times += 1;
            }
        }
        Ok(())
    }

    /// A time includes no later change, and all archived ones before the last time mark.
    fn indexes_at(&self, ms: u64) -> Range<usize> {
        let archived = self.states[1..=self.store.archived() as usize].iter();
        let start = archived.take_while(|it| it.marked_at / MS + MARK_INTERVAL_MS <= ms).count();
        start..self.states.partition_point(|state| state.committed_at / MS <= ms)
    }

    /// The restored member must have the state after one of these log indexes.
    fn check_target(
        &mut self,
        world: &mut World,
        timeline: &Timeline,
        target: Target,
        indexes: Range<usize>,
    ) -> Checked {
        let failed = |Violation(what)| Violation(format!("the restore of {target}: {what}"));
        let position = timeline.resolve(target).map_err(violation).map_err(failed)?;
        let machine = restore(world, timeline, &position).map_err(failed)?;
        compare_keys(&machine.view(), &world.oracle.model).map_err(failed)?;
        let (revision, auth) = (machine.view().revision().0, machine.permissions().auth());
        let leases = machine.store().leases().map(|(id, lease)| (id.0, lease.ttl));
        let leases: BTreeMap<_, _> = leases.collect();
        self.totals.with_leases += u64::from(!leases.is_empty());
        self.totals.with_users += u64::from(auth.users().next().is_some());
        self.totals.compacted += u64::from(revision < world.oracle.model.compacted);
        let compare = |index: usize| {
            let state = &self.states[index];
            ensure!(revision == state.revision, "has revision {revision}, not {}", state.revision);
            ensure!(leases == state.leases, "has the leases {leases:?}, not {:?}", state.leases);
            let quotas = crate::quotas::quotas_of(&machine);
            ensure!(quotas == state.quotas, "has the quotas {quotas:?}, not {:?}", state.quotas);
            compare_users(&auth, world.oracle.users.after(index as u64))
        };
        indexes.map(compare).reduce(Result::or).unwrap().map_err(failed)
    }
}

fn restore(world: &mut World, timeline: &Timeline, position: &Position) -> Checked<Machine> {
    let mut member = Member::new(0, Vec::new(), &world.plan, &mut world.rng);
    let new = NewMember::begin(Arc::new(member.disk.clone()), Path::new(DIR), member.identity());
    let (revision, founders) = (position.moment().revision, vec![member_record(0)]);
    timeline.restore(position, (revision, false), new.unwrap(), founders).map_err(violation)?;
    member.disk.crash(world.rng.next());
    Ok(member.open(&world.plan, &mut world.rng).map_err(violation)?.machine)
}
