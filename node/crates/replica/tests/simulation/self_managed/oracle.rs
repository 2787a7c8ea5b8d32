//! The invariants, which are checked from outside of the cluster.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use revd_mvcc::Range;
use revd_raft::Position;
use revd_replica::self_managed::ordinal;
use revd_replica::{Identity, Machine, Member, Membership};
use revd_sim::{Checked, ensure};

use super::running::SILENCE;
use super::world::{ORDINALS, World};

#[derive(Default)]
pub(super) struct Oracle {
    /// The cluster that has committed an entry under a leader.
    pub(super) cluster: Option<u64>,
    log: BTreeMap<u64, (Position, Bytes)>,
    /// The member list as of the highest applied index.
    pub(super) members: Vec<Member>,
    applied: u64,
    /// The ids with which a member was created.
    ids: BTreeSet<u64>,
    writes: usize,
    acknowledged: Vec<usize>,
    /// No more writes are made.
    pub(super) is_closed: bool,
    /// The smallest size that the operator has wanted.
    pub(super) smallest_size: u32,
    /// The ordinals that have had two pods.
    pub(super) duplicated: [bool; ORDINALS],
}

impl Oracle {
    pub(super) fn new(size: u32) -> Self {
        Self { smallest_size: size, ..Self::default() }
    }

    pub(super) fn created(&mut self, Identity { member, .. }: Identity) -> Checked {
        ensure!(self.ids.insert(member), "member {member:x} starts on a second volume");
        Ok(())
    }

    /// Checks an entry that a member applies.
    pub(super) fn entry(&mut self, cluster: u64, position: Position, data: Bytes) -> Checked {
        if position.term.0 <= 1 {
            return Ok(());
        }
        let first = *self.cluster.get_or_insert(cluster);
        ensure!(first == cluster, "there are two clusters, {first:x} and {cluster:x}");
        let entry = (position, data);
        let known = self.log.entry(position.index.0).or_insert_with(|| entry.clone());
        ensure!(*known == entry, "two entries are committed at {position}");
        Ok(())
    }

    pub(super) fn applied(&mut self, machine: &Machine) {
        let position = machine.applied();
        if position.term.0 > 1 && position.index.0 > self.applied {
            self.applied = position.index.0;
            self.members = machine.members().iter().cloned().collect();
        }
    }

    pub(super) fn last_committed(&self) -> Position {
        self.log.last_key_value().map_or_else(Position::default, |(_, (position, _))| *position)
    }

    pub(super) fn committed(&self) -> u64 {
        self.last_committed().index.0
    }

    pub(super) fn is_member(&self, id: u64) -> bool {
        self.members.iter().any(|member| member.id == id)
    }

    pub(super) fn voters(&self) -> Vec<u64> {
        self.members.iter().filter(|member| !member.is_learner).map(|member| member.id).collect()
    }

    pub(super) const fn next_write(&mut self) -> usize {
        self.writes += 1;
        self.writes
    }

    pub(super) fn acknowledge(&mut self, write: usize) {
        self.acknowledged.push(write);
    }

    pub(super) fn check_writes(&self, machine: &Machine) -> Checked {
        for write in &self.acknowledged {
            let range = Range { key: write.to_string().into(), ..Range::default() };
            let count = machine.view().range(&range).unwrap().count;
            ensure!(count == 1, "the acknowledged write {write} is lost");
        }
        Ok(())
    }
}

impl World {
    /// Checks and counts a change that the leader in a pod is about to propose.
    pub(super) fn check_change(&mut self, idx: usize, size: u32, change: &Membership) -> Checked {
        let Membership::Remove(id) = change else {
            self.totals.promoted += u64::from(matches!(change, Membership::Promote(_)));
            return Ok(());
        };
        let leader = self.pods[idx].member().expect("a leader is a member");
        let member = leader.view.members.iter().find(|member| member.id == *id).unwrap();
        let place = ordinal(&member.name).unwrap();
        // A leader that is cut off cannot commit the change, and sees all of its peers as silent.
        let has_quorum = {
            let voters = leader.process.machine.configuration().voters();
            let is_active =
                |id| leader.heard_at.get(&id).is_some_and(|at| at + SILENCE > self.time);
            2 * (1 + voters.iter().filter(|voter| is_active(voter.0)).count()) > voters.len()
        };
        if place >= size {
            let is_wanted = place >= self.oracle.smallest_size || member.is_learner || !has_quorum;
            ensure!(is_wanted, "{idx} shrinks to {size}, which the operator never asked for");
            self.totals.shrunk += 1;
            return Ok(());
        }
        // Forcing a cluster at a read replica has made it a voter. It joins again as a replica,
        // once all the voters that are wanted have their votes.
        if let Some(wanted) = self.pods[idx].voters_max.filter(|it| place >= *it)
            && !member.is_learner
        {
            let voters = leader.view.members.iter().filter(|it| !it.is_learner);
            let staying = voters.filter(|it| ordinal(&it.name).is_some_and(|at| at < wanted));
            if staying.count() == wanted as usize {
                return Ok(());
            }
        }
        let is_active = leader.heard_at.get(id).is_some_and(|at| at + SILENCE > self.time);
        ensure!(!is_active, "{idx} removes {}, which is still active", member.name);
        let has_volume = self.pods.iter().any(|pod| pod.volume.id() == Some(*id));
        ensure!(
            !has_volume || member.is_learner || self.oracle.duplicated[place as usize],
            "{idx} removes {}, which still has its volume",
            member.name
        );
        self.totals.replaced += 1;
        Ok(())
    }
}
