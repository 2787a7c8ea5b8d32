//! Decides what an undo does with each key. It writes nothing to the cluster.

use std::collections::btree_map::Entry;

use bytes::Bytes;
use revd_client::{Channel, KeyValue};

use super::step::Step;
use super::{Action, Goal, Request, Summary, source_check};
use crate::failure::{Failure, Outcome};
use crate::history::{LiveSource, Scope, Source, Ttls};
use crate::kubernetes::{self, Metadata};
use crate::sort::Table;

const ENCRYPTION_KEYS_MAX: usize = 100;

/// The column of the version that a key returns to.
const WANTED: usize = 0;
/// That of the version that is taken back, if the request limits the revisions.
const UNDONE: usize = 1;
/// Those of the last put and the last deletion after that limit.
const LATER_PUT: usize = 2;
const LATER_DELETION: usize = 3;
const CURRENT: usize = 4;
/// Has only the first of the named revisions that changed the key.
const FIRST_UNDONE: usize = 5;
const COLUMNS: usize = 6;

type Versions = [Option<KeyValue>; COLUMNS];

/// The writes of an undo, each guarded against later changes to its key.
pub struct Plan {
    /// What it would do.
    pub summary: Summary,
    pub(super) steps: Table<Step, 1>,
    /// Has each lease that a step names.
    pub(super) ttls: Ttls,
}

impl Plan {
    /// Passes each key that is not as wanted to `visit`, in key order, with the number of keys
    /// that have had this action so far. The source must have resolved the goal's revisions.
    pub fn new(
        source: &mut dyn Source,
        live: &mut LiveSource<impl Channel>,
        request: &Request,
        mut visit: impl FnMut(Action, &[u8], u64) -> Outcome,
    ) -> Outcome<Self> {
        Self::with_versions(source, live, request, |action, key, count, _| {
            visit(action, key, count)
        })
    }

    /// Like [`Plan::new`], and also passes the current and the wanted version of each key.
    pub fn with_versions(
        source: &mut dyn Source,
        live: &mut LiveSource<impl Channel>,
        request: &Request,
        mut visit: impl FnMut(Action, &[u8], u64, [Option<&KeyValue>; 2]) -> Outcome,
    ) -> Outcome<Self> {
        let summary = Summary { revision: live.span.last, ..Summary::default() };
        let mut plan = Self { summary, steps: Table::default(), ttls: Ttls::new() };
        let (target, limit) = match &request.goal {
            Goal::State { unchanged_since: Some(limit), .. } if *limit > live.span.last => {
                let why = format!("the cluster has no revision {limit}; check --unchanged-since");
                return Err(Failure::error(why));
            }
            Goal::State { revision, unchanged_since } => {
                (*revision, unchanged_since.unwrap_or(live.span.last))
            }
            Goal::Without(revisions) => (revisions.last(), revisions.last()),
        };
        let mut rows = plan.read(source, live, request, limit)?.into_rows()?;
        plan.summary.is_unconfirmed =
            request.checks_source && !source_check::sample(source, live, target)?;
        plan.summary.has_unrelated_revisions = matches!(request.goal, Goal::Without(_));
        let mut granted = Ttls::new();
        while let Some((key, versions)) = rows.next_row()? {
            plan.summary.has_keys = true;
            plan.summary.has_unrelated_revisions &= versions[UNDONE].is_none();
            for stored in versions[..=UNDONE].iter().flatten().filter(|_| request.checks_source) {
                let is_equal = source_check::confirms(stored, versions[CURRENT].as_ref())?;
                plan.summary.is_unconfirmed &= !(is_equal && stored.mod_revision <= target);
            }
            let has_new_lease =
                request.includes_leased && plan.has_new_lease(live, &mut granted, &versions)?;
            let Some(mut action) = decide(request, limit, &key, &versions, has_new_lease) else {
                continue;
            };
            if action.writes() && !plan.add_step(live, action, &key, &versions)? {
                action = Action::SkipExpired;
            }
            *plan.summary.counts.entry(action).or_default() += 1;
            let change = [CURRENT, WANTED].map(|column| existing(&versions[column]));
            visit(action, &key, plan.summary.count(action), change)?;
        }
        let bytes = plan.summary.put_bytes;
        plan.summary.may_exceed_quota = bytes > 0 && live.free_bytes().is_some_and(|it| it < bytes);
        Ok(plan)
    }

    /// Reads the cluster first, because it may be compacted while an archive is being read.
    fn read(
        &mut self,
        source: &mut dyn Source,
        live: &mut LiveSource<impl Channel>,
        request: &Request,
        limit: i64,
    ) -> Outcome<Table<KeyValue, COLUMNS>> {
        let scope = if request.is_one_key { Scope::Key } else { Scope::Prefix };
        let (scope, span) = (&scope(request.prefix.clone()), live.span);
        let mut table = Table::<KeyValue, COLUMNS>::default();
        let mut set = |column: usize, kv: KeyValue| {
            if column == UNDONE {
                let revision = KeyValue { mod_revision: kv.mod_revision, ..KeyValue::default() };
                table.set_first(&kv.key, FIRST_UNDONE, &revision)?;
            }
            table.set(&kv.key, column, &kv)
        };
        let later = |kv: &KeyValue| if kv.version > 0 { LATER_PUT } else { LATER_DELETION };
        live.state(scope, span.last, &mut |kv| set(CURRENT, kv))?;
        live.changes(scope, limit.max(span.first), span.last, &mut |_, kv| set(later(&kv), kv))?;
        match &request.goal {
            Goal::State { revision, .. } => {
                if (span.first..span.last).contains(&limit) {
                    live.state(scope, limit, &mut |kv| set(UNDONE, kv))?;
                }
                self.ttls = source.state(scope, *revision, &mut |kv| set(WANTED, kv))?;
            }
            Goal::Without(revisions) => {
                self.ttls = source.state(scope, revisions.before(), &mut |kv| set(WANTED, kv))?;
                source.changes(scope, revisions.before(), limit, &mut |_, kv| {
                    set(if revisions.contains(kv.mod_revision) { UNDONE } else { WANTED }, kv)
                })?;
            }
        }
        if limit < span.first {
            if source.spans().iter().any(|it| it.contains(limit) && it.contains(span.first)) {
                source.changes(scope, limit, span.first, &mut |_, kv| set(later(&kv), kv))?;
            } else {
                self.summary.lacks_later_changes = true;
            }
        }
        Ok(table)
    }

    /// Whether the key has the wanted value, and a lease as an undo grants it in place of one that
    /// has ended. `granted` caches the TTLs of the cluster's leases.
    fn has_new_lease(
        &self,
        live: &LiveSource<impl Channel>,
        granted: &mut Ttls,
        versions: &Versions,
    ) -> Outcome<bool> {
        let [Some(old), Some(new)] = [WANTED, CURRENT].map(|it| existing(&versions[it])) else {
            return Ok(false);
        };
        if old.value != new.value || old.lease == new.lease || old.lease == 0 || new.lease == 0 {
            return Ok(false);
        }
        let mut ttl = |lease| match granted.entry(lease) {
            Entry::Occupied(known) => Ok(*known.get()),
            Entry::Vacant(unknown) => live.ttl(lease).map(|ttl| *unknown.insert(ttl)),
        };
        Ok(ttl(old.lease)? <= 0 && self.ttls.get(&old.lease) == Some(&ttl(new.lease)?))
    }

    /// Returns false if the key's lease can be neither used nor replaced.
    fn add_step(
        &mut self,
        live: &LiveSource<impl Channel>,
        action: Action,
        key: &Bytes,
        versions: &Versions,
    ) -> Outcome<bool> {
        let wanted = existing(&versions[WANTED]);
        let step = Step {
            key: key.clone(),
            value: wanted.map(|kv| kv.value.clone()),
            lease: wanted.map_or(0, |kv| kv.lease),
            guard: versions[CURRENT].as_ref().map_or(0, |kv| kv.mod_revision),
            is_replacement: action == Action::Replace,
        };
        if step.lease != 0 {
            let ttl = match self.ttls.entry(step.lease) {
                Entry::Occupied(known) => *known.get(),
                Entry::Vacant(unknown) => *unknown.insert(live.ttl(step.lease)?),
            };
            if ttl <= 0 {
                return Ok(false);
            }
        }
        if kubernetes::is_object(key) {
            self.summary.writes_objects = true;
            self.summary.has_unreadable_objects |=
                step.value.as_deref().is_some_and(|value| Metadata::of(value).is_none());
            if self.summary.encryption_keys.len() < ENCRYPTION_KEYS_MAX {
                let needed = step.value.as_deref().and_then(kubernetes::encryption_key);
                self.summary.encryption_keys.extend(needed);
            }
        }
        self.summary.put_bytes += wanted.map_or(0, |_| step.bytes() as i64);
        self.steps.set(&step.sort_key(wanted.map_or(0, |kv| kv.create_revision)), 0, &step)?;
        Ok(true)
    }
}

fn existing(version: &Option<KeyValue>) -> Option<&KeyValue> {
    version.as_ref().filter(|kv| kv.version > 0)
}

/// Returns `None` if the key is as wanted, or the request does not concern it.
fn decide(
    request: &Request,
    limit: i64,
    key: &[u8],
    versions: &Versions,
    has_new_lease: bool,
) -> Option<Action> {
    let revision = |column: usize| versions[column].as_ref().map(|kv| kv.mod_revision);
    // Whether a revision between those that are taken back has changed the key again.
    let is_superseded = match request.goal {
        Goal::State { .. } => false,
        Goal::Without(_) => revision(WANTED).unwrap_or(0) > revision(FIRST_UNDONE)?,
    };
    let (wanted, current) = (existing(&versions[WANTED]), existing(&versions[CURRENT]));
    let [old, new] = [wanted, current].map(|it| it.map(|kv| (&kv.value, kv.lease)));
    if ((old == new || has_new_lease) && !is_superseded) || key == kubernetes::COMPACTION_KEY {
        return None;
    }
    let is_leased = [wanted, current].into_iter().flatten().any(|kv| kv.lease != 0);
    let is_terminating = |kv: &KeyValue| {
        kubernetes::is_object(key) && Metadata::of(&kv.value).is_some_and(|it| it.is_terminating())
    };
    let is_ephemeral =
        kubernetes::is_ephemeral(key) || wanted.or(current).is_some_and(kubernetes::is_recreated);
    Some(match (wanted, current) {
        _ if is_ephemeral && !request.includes_ephemeral => Action::SkipEphemeral,
        _ if is_leased && !request.includes_leased => Action::SkipLeased,
        (None, Some(_)) if !request.deletes_created => Action::SkipCreated,
        _ if is_superseded || has_changed_after(limit, versions) => Action::Conflict,
        (None, _) => Action::Delete,
        (Some(old), _) if is_terminating(old) => Action::SkipTerminating,
        (Some(_), None) => Action::Create,
        (Some(old), Some(new)) if kubernetes::is_other_object(old, new) => Action::Replace,
        (Some(_), Some(_)) => Action::Overwrite,
    })
}

fn has_changed_after(limit: i64, versions: &Versions) -> bool {
    let [wanted, undone, current] = [WANTED, UNDONE, CURRENT].map(|it| existing(&versions[it]));
    if versions[LATER_PUT].is_some() || current.is_some_and(|kv| kv.mod_revision > limit) {
        return true;
    }
    // An earlier run may have stopped between the two writes of a replacement.
    let is_half_replaced = current.is_none()
        && wanted.zip(undone).is_some_and(|(old, new)| kubernetes::is_other_object(old, new));
    let differs = versions[UNDONE].is_some() && undone != current;
    !is_half_replaced && (differs || versions[LATER_DELETION].is_some())
}
