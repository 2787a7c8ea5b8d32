//! A simple model of the key space. It applies every committed command to maps that keep all
//! versions forever.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use revd_mvcc::store::{Change, Op, Operand, Rejected as Refused};
use revd_mvcc::{Compare, DeleteRange, KeyValue, Put, Txn};
use revd_raft::Configuration;
use revd_replica::{Alarm, AlarmAction, AlarmType, Caller, Command, Member, Membership, Rejected};

use super::done::Done;
use super::users::Users;
use super::v2::V2;

/// An event for a watch: a put, or a deletion if the version is 0.
pub(crate) type Event = KeyValue;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Lease {
    pub(crate) ttl: i64,
    /// The seconds left at the last lease checkpoint; 0 if there was none.
    pub(crate) remaining: i64,
    pub(crate) keys: BTreeSet<Bytes>,
}

/// The replicated state.
pub(crate) struct Model {
    pub(crate) revision: i64,
    /// The compacted revision; -1 if there was no compaction.
    pub(crate) compacted: i64,
    /// All versions of each key, oldest first; deletions have version 0.
    keys: BTreeMap<Bytes, Vec<KeyValue>>,
    /// The changes of each revision, beginning with revision 2.
    pub(super) events: Vec<Vec<Event>>,
    pub(crate) leases: BTreeMap<i64, Lease>,
    pub(crate) members: BTreeMap<u64, Member>,
    pub(crate) removed: BTreeSet<u64>,
    pub(crate) alarms: BTreeSet<Alarm>,
    pub(crate) alarms_raised: u64,
    pub(crate) configuration: Configuration,
    pub(crate) users: Users,
    pub(crate) quotas: BTreeMap<Bytes, revd_replica::tenancy::PrefixQuota>,
    pub(crate) v2: V2,
    /// The source cluster of a running live migration.
    pub(crate) source: Option<String>,
    /// The changes of an incomplete revision, and the number of parts that delivered them.
    pub(crate) parts: Vec<Change>,
    pub(crate) part_count: u64,
}

impl Model {
    /// The state after the bootstrap entry.
    pub(crate) fn new(founders: &[Member], configuration: Configuration) -> Model {
        Model {
            revision: 1,
            compacted: -1,
            keys: BTreeMap::new(),
            events: Vec::new(),
            leases: BTreeMap::new(),
            members: founders.iter().map(|member| (member.id, member.clone())).collect(),
            removed: BTreeSet::new(),
            alarms: BTreeSet::new(),
            alarms_raised: 0,
            configuration,
            users: Users::default(),
            quotas: BTreeMap::new(),
            v2: V2::default(),
            source: None,
            parts: Vec::new(),
            part_count: 0,
        }
    }

    /// The version of a key at a revision, if the key exists there.
    pub(super) fn get(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        visible(self.keys.get(key)?, revision)
    }

    /// The keys of a range at a revision, in order.
    pub(crate) fn range(&self, key: &[u8], end: &[u8], revision: i64) -> Vec<KeyValue> {
        let from = self.keys.range::<[u8], _>((
            std::ops::Bound::Included(key),
            std::ops::Bound::<&[u8]>::Unbounded,
        ));
        from.take_while(|(found, _)| is_within(key, end, found))
            .filter_map(|(_, versions)| visible(versions, revision).cloned())
            .collect()
    }

    /// The changes within a range of keys, from one revision to another, both included, in order.
    pub(crate) fn events<'a>(
        &'a self,
        (key, end): (&'a [u8], &'a [u8]),
        from: i64,
        to: i64,
    ) -> impl Iterator<Item = &'a Event> {
        let (from, to) = ((from - 2).max(0) as usize, (to - 1).max(0) as usize);
        let revisions = self.events.get(from..to.max(from)).unwrap_or_default();
        revisions.iter().flatten().filter(move |event| is_within(key, end, &event.key))
    }

    /// The record that an event has replaced.
    pub(crate) fn before(&self, event: &Event) -> Option<&KeyValue> {
        self.get(&event.key, event.mod_revision - 1)
    }

    /// Applies a command from an entry of `term`, if its caller is authorized.
    pub(crate) fn apply(
        &mut self,
        command: &Command,
        caller: &Caller,
        term: u64,
    ) -> Result<Done, Rejected> {
        if self.is_owned_by_source(command) {
            return Err(Rejected::Following);
        }
        if command.cost() > 0 && self.has_no_space() {
            return Err(Rejected::NoSpace);
        }
        self.users.authorize(caller, command, &self.leases)?;
        self.check_quotas(command)?;
        match command {
            Command::Put(put) => self.change(|model| model.put(put)),
            Command::DeleteRange(delete) => self.change(|model| Ok(model.delete(delete))),
            Command::Txn(txn) => self.change(|model| model.txn(txn)),
            Command::Compact { revision, .. } => self.compact(*revision),
            Command::LeaseGrant { id, ttl } => self.grant(*id, *ttl),
            Command::LeaseRevoke { id } => self.change(|model| model.revoke(*id)),
            Command::LeaseExpire { id, term: at } => {
                if *at == term && self.leases.contains_key(id) {
                    return self.change(|model| model.revoke(*id));
                }
                Ok(Done::Nothing)
            }
            Command::LeaseCheckpoint { remaining, term: at } => {
                for (id, seconds) in remaining.iter().filter(|_| *at == term) {
                    if let Some(lease) = self.leases.get_mut(id) {
                        lease.remaining = *seconds;
                    }
                }
                Ok(Done::Nothing)
            }
            Command::Alarm { action, member, alarm } => Ok(self.alarm(*action, *member, *alarm)),
            Command::Membership(change) => self.membership(change),
            Command::Auth(change) => {
                self.users.change(change)?;
                Ok(Done::Nothing)
            }
            Command::V2(change) => Ok(Done::V2(self.v2.apply(change))),
            Command::Migration(step) => self.follow(step, term),
            Command::Limits(change) => {
                self.change_quotas(change);
                Ok(Done::Nothing)
            }
            other => panic!("no client proposes {other:?}"),
        }
    }

    /// Leaves a joint configuration, if there is one. Empty configuration entries do this.
    pub(crate) fn leave(&mut self) {
        if let Ok(left) = self.configuration.apply(&revd_raft::ConfChange::Leave) {
            self.configuration = left;
        }
    }

    fn has_no_space(&self) -> bool {
        self.alarms.iter().any(|standing| standing.alarm == AlarmType::NoSpace)
    }

    /// Runs a change, which gets a new revision if it changes anything.
    fn change(
        &mut self,
        change: impl FnOnce(&mut Self) -> Result<Done, Refused>,
    ) -> Result<Done, Rejected> {
        self.revision += 1;
        self.events.push(Vec::new());
        let done = change(self);
        if self.events.last().is_some_and(Vec::is_empty) {
            self.events.pop();
            self.revision -= 1;
        }
        done.map_err(Rejected::KeySpace)
    }

    fn put(&mut self, put: &Put) -> Result<Done, Refused> {
        if put.lease != 0 && !self.leases.contains_key(&put.lease) {
            return Err(Refused::LeaseNotFound);
        }
        let previous = self.get(&put.key, self.revision).cloned();
        let (create, version) = match &previous {
            Some(before) => (before.create_revision, before.version + 1),
            None => (self.revision, 1),
        };
        self.detach(previous.as_ref());
        if let Some(lease) = self.leases.get_mut(&put.lease) {
            lease.keys.insert(put.key.clone());
        }
        self.write(KeyValue {
            key: put.key.clone(),
            create_revision: create,
            mod_revision: self.revision,
            version,
            value: put.value.clone(),
            lease: put.lease,
        });
        Ok(Done::Put(previous.filter(|_| put.prev_kv)))
    }

    pub(super) fn write(&mut self, version: KeyValue) {
        self.events.last_mut().expect("within a change").push(version.clone());
        self.keys.entry(version.key.clone()).or_default().push(version);
    }

    pub(super) fn detach(&mut self, before: Option<&KeyValue>) {
        let lease = before.and_then(|before| self.leases.get_mut(&before.lease));
        if let (Some(before), Some(lease)) = (before, lease) {
            lease.keys.remove(&before.key);
        }
    }

    fn delete(&mut self, delete: &DeleteRange) -> Done {
        let found = self.range(&delete.key, &delete.range_end, self.revision);
        for before in &found {
            self.detach(Some(before));
            self.write(KeyValue {
                key: before.key.clone(),
                mod_revision: self.revision,
                ..KeyValue::default()
            });
        }
        let deleted = found.len() as i64;
        Done::Deleted(deleted, if delete.prev_kv { found } else { Vec::new() })
    }

    fn txn(&mut self, txn: &Txn) -> Result<Done, Refused> {
        let holds = txn.compare.iter().all(|compare| self.holds(compare, self.revision - 1));
        let branch = if holds { &txn.success } else { &txn.failure };
        let mut done = Vec::new();
        for op in branch {
            done.push(match op {
                Op::Put(put) => self.put(put)?,
                Op::DeleteRange(delete) => self.delete(delete),
                Op::Range(range) => {
                    Done::Range(self.range(&range.key, &range.range_end, self.revision))
                }
                Op::Txn(txn) => self.txn(txn)?,
                Op::Empty => panic!("no client sends an empty operation"),
            });
        }
        Ok(Done::Txn(holds, done))
    }

    /// Checks a compare. Clients only compare for equality.
    pub(super) fn holds(&self, compare: &Compare, revision: i64) -> bool {
        let found = self.get(&compare.key, revision);
        match &compare.operand {
            Operand::Version(wanted) => found.map_or(0, |kv| kv.version) == *wanted,
            Operand::Mod(wanted) => found.map_or(0, |kv| kv.mod_revision) == *wanted,
            Operand::Value(wanted) => found.is_some_and(|kv| kv.value == *wanted),
            other => panic!("no client compares with {other:?}"),
        }
    }

    fn compact(&mut self, revision: i64) -> Result<Done, Rejected> {
        if revision <= self.compacted {
            return Err(Refused::Compacted.into());
        }
        if revision > self.revision {
            return Err(Refused::FutureRevision.into());
        }
        self.compacted = revision;
        Ok(Done::Nothing)
    }

    fn grant(&mut self, id: i64, ttl: i64) -> Result<Done, Rejected> {
        if self.leases.contains_key(&id) {
            return Err(Refused::LeaseExists.into());
        }
        self.leases.insert(id, Lease { ttl, ..Lease::default() });
        Ok(Done::Granted(id, ttl))
    }

    fn revoke(&mut self, id: i64) -> Result<Done, Refused> {
        let lease = self.leases.remove(&id).ok_or(Refused::LeaseNotFound)?;
        for key in lease.keys {
            let deleted = KeyValue { key, mod_revision: self.revision, ..KeyValue::default() };
            self.write(deleted);
        }
        Ok(Done::Nothing)
    }

    fn alarm(&mut self, action: AlarmAction, member: u64, alarm: AlarmType) -> Done {
        let alarm = Alarm { member, alarm };
        let found = match action {
            AlarmAction::Get => self.alarms.iter().copied().collect(),
            AlarmAction::Activate => {
                self.alarms_raised += u64::from(self.alarms.insert(alarm));
                vec![alarm]
            }
            AlarmAction::Deactivate => self.alarms.take(&alarm).into_iter().collect(),
        };
        Done::Alarms(found)
    }

    fn membership(&mut self, change: &Membership) -> Result<Done, Rejected> {
        match change {
            Membership::Found(_) | Membership::Survive(_) => {
                panic!("no client proposes {change:?}")
            }
            Membership::Add(member) if self.removed.contains(&member.id) => {
                return Err(Rejected::MemberNotFound);
            }
            Membership::Add(member) if self.members.contains_key(&member.id) => {
                return Err(Rejected::MemberExists);
            }
            Membership::Add(_) => {}
            Membership::Remove(id) | Membership::Promote(id) => {
                let member = self.members.get(id).ok_or(Rejected::MemberNotFound)?;
                if matches!(change, Membership::Promote(_)) && !member.is_learner {
                    return Err(Rejected::NotLearner);
                }
            }
        }
        let changed = self.configuration.apply(&change.conf_change());
        self.configuration = changed.map_err(|_| Rejected::LastVoter)?;
        match change {
            Membership::Add(member) => drop(self.members.insert(member.id, member.clone())),
            Membership::Remove(id) => {
                self.members.remove(id);
                self.removed.insert(*id);
            }
            Membership::Promote(id) => {
                self.members.get_mut(id).expect("checked above").is_learner = false;
            }
            Membership::Found(_) | Membership::Survive(_) => unreachable!("rejected above"),
        }
        Ok(Done::Nothing)
    }
}

/// The last version up to a revision; `None` if it is a deletion.
fn visible(versions: &[KeyValue], revision: i64) -> Option<&KeyValue> {
    let behind = versions.partition_point(|version| version.mod_revision <= revision);
    versions[..behind].last().filter(|version| version.version > 0)
}

/// Whether a key is in a range: a single key, all keys from one on (`\0`), or the keys up to `end`.
pub(super) fn is_within(key: &[u8], end: &[u8], found: &[u8]) -> bool {
    match end {
        [] => found == key,
        [0] => found >= key,
        end => found >= key && found < end,
    }
}
