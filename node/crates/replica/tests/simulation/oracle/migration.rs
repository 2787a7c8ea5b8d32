//! The reference model of a live migration from etcd, against which the members are checked.

use revd_mvcc::store::Rejected as Refused;
use revd_replica::migration::step::{Batch, Follow};
use revd_replica::{Command, Rejected};

use super::done::Done;
use super::model::{Lease, Model};

impl Model {
    /// Whether a running migration reserves this command for the source cluster.
    pub(super) fn is_owned_by_source(&self, command: &Command) -> bool {
        let is_of_cluster = matches!(
            command,
            Command::Migration(_)
                | Command::Alarm { .. }
                | Command::Membership(_)
                | Command::Limits(_)
        );
        self.source.is_some() && !is_of_cluster
    }

    pub(super) fn follow(&mut self, step: &Follow, term: u64) -> Result<Done, Rejected> {
        match step {
            Follow::Begin { source } => {
                self.source = Some(source.clone());
                self.leases.values_mut().for_each(|lease| lease.remaining = 0);
            }
            _ if self.source.is_none() => return Err(Rejected::NotFollowing),
            Follow::Batch(batch) => return self.take(batch),
            Follow::Account { after, change } => {
                if *after != self.users.revision {
                    return Err(Rejected::Overtaken);
                }
                self.users.change(change)?;
            }
            Follow::EndIn { term: at } if *at != term => return Err(Rejected::Overtaken),
            Follow::End | Follow::EndIn { .. } => {
                self.source = None;
                (self.parts, self.part_count) = (Vec::new(), 0);
            }
        }
        Ok(Done::Nothing)
    }

    fn take(&mut self, batch: &Batch) -> Result<Done, Rejected> {
        if batch.after != self.revision || ![0, self.part_count].contains(&batch.parts) {
            return Err(Rejected::Overtaken);
        }
        if batch.is_part {
            if batch.parts == 0 {
                (self.parts, self.part_count) = (Vec::new(), 0);
            }
            self.parts.extend_from_slice(&batch.changes);
            self.part_count += 1;
            return Ok(Done::Nothing);
        }
        let parts = if batch.parts > 0 { self.parts.clone() } else { Vec::new() };
        let changes: Vec<_> = parts.iter().chain(&batch.changes).collect();
        let position = |change: &revd_mvcc::store::Change| (change.kv.mod_revision, change.sub);
        if !changes.is_sorted_by(|a, b| position(a) < position(b)) {
            return Err(Refused::OutOfPlace.into());
        }
        for (id, ttl) in &batch.granted {
            let lease = self.leases.entry(id.0).or_default();
            *lease = Lease { ttl: *ttl, remaining: 0, keys: std::mem::take(&mut lease.keys) };
        }
        for change in changes {
            self.advance_to(change.kv.mod_revision);
            let before = self.get(&change.kv.key, self.revision).cloned();
            self.detach(before.as_ref());
            if let Some(lease) = self.leases.get_mut(&change.kv.lease) {
                lease.keys.insert(change.kv.key.clone());
            }
            self.write(change.kv.clone());
        }
        for id in &batch.gone {
            if self.leases.get(&id.0).is_some_and(|lease| lease.keys.is_empty()) {
                self.leases.remove(&id.0);
            }
        }
        if let Some(floor) = batch.compacted.filter(|floor| *floor > self.compacted) {
            self.advance_to(floor.max(self.revision));
            self.compacted = floor;
        }
        if batch.after != self.revision {
            (self.parts, self.part_count) = (Vec::new(), 0);
        }
        Ok(Done::Nothing)
    }

    /// Advances to a revision. The revisions in between were compacted at the source.
    fn advance_to(&mut self, revision: i64) {
        self.revision = revision;
        self.events.resize(revision as usize - 1, Vec::new());
    }
}
