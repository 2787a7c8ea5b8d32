//! The installation, the faults, and the operator's changes of the size.
//!
//! Some combinations of faults defeat any protocol, and are left out:
//!
//! - If all volumes with data are lost or hidden behind duplicates, the remaining pods see exactly
//!   what they see at a first start. So one *anchor* always remains: a voter that has all committed
//!   entries, has no duplicate, and is below every pod's size. A quorum may well be lost.
//! - A member cannot tell an old copy from a restart. So a volume is replaced by an old copy only
//!   while the other voters have all that it has acknowledged, and while the copy forms no quorum
//!   with other outdated volumes.

use revd_raft::Position;
use revd_sim::{Cut, Time};

use super::pod::{Pod, Stage, Volume};
use super::world::{Event, ORDINALS, PODS, World, note};
use crate::event::{MS, SECOND};

/// Orders logs as Raft does in an election.
pub(super) const fn recency(position: Position) -> (u64, u64) {
    (position.term.0, position.index.0)
}

impl World {
    pub(super) fn install(&mut self) {
        let spread = self.rng.pick(&[10 * MS, SECOND]);
        (0..self.size as usize).for_each(|idx| self.create_pod(idx, spread));
        if self.plan.has_duplicates && self.rng.permille(700) {
            self.duplicate(spread);
        } else if !self.plan.has_duplicates && self.rng.permille(150) {
            let idx = self.rng.place(self.size as usize);
            self.pods[idx].size = self.size + 1 + self.rng.below(2) as u32;
            self.within(self.plan.outage, Event::Configure(idx));
        }
        self.within(SECOND, Event::Write);
        self.within(SECOND, Event::Fault);
    }

    pub(super) fn create_pod(&mut self, idx: usize, delay: Time) {
        (self.pods[idx].is_wanted, self.pods[idx].size) = (true, self.size);
        self.within(delay, Event::Start(idx));
        self.update_dns(idx % ORDINALS, delay);
    }

    /// The volume stays.
    pub(super) fn delete_pod(&mut self, idx: usize) {
        note!(self, "{idx}: is deleted");
        self.pods[idx].is_wanted = false;
        self.pods[idx].enter(Stage::Down);
        self.update_dns(idx % ORDINALS, SECOND);
    }

    pub(super) fn fault(&mut self) {
        if self.healing {
            return;
        }
        // Founding is short, and needs its share of faults.
        let is_founding = self.oracle.cluster.is_none() && self.time < 6 * SECOND;
        let interval = self.plan.fault_interval / if is_founding { 3 } else { 1 };
        self.within(2 * interval, Event::Fault);
        let Some(rng) = self.choices.next(0) else { return };
        self.rng = rng;
        let wanted: Vec<usize> = (0..PODS).filter(|idx| self.pods[*idx].is_wanted).collect();
        let idx = self.rng.pick(&wanted);
        let mut drawn = self.rng.below(self.plan.weights.iter().sum());
        let kind = self.plan.weights.iter().position(|weight| {
            let is_hit = drawn < *weight;
            drawn = drawn.saturating_sub(*weight);
            is_hit
        });
        match kind {
            Some(0) if self.rng.permille(150) => wanted.iter().for_each(|idx| self.crash(*idx)),
            Some(0) => self.crash(idx),
            Some(1) => self.wipe(idx),
            Some(2) => self.cut(idx),
            Some(3) => self.delay_dns(idx),
            Some(4) => self.resize(),
            Some(5) if !self.plan.has_duplicates => self.misconfigure(idx),
            Some(6) if self.plan.has_duplicates => self.duplicate(100 * MS),
            _ => self.copy_or_restore(idx),
        }
    }

    pub(super) fn crash(&mut self, idx: usize) {
        note!(self, "{idx}: crashes");
        self.totals.crashes += 1;
        self.totals.founding_crashes += u64::from(self.oracle.cluster.is_none());
        let pod = &mut self.pods[idx];
        pod.volume.disk.cut_power();
        pod.enter(Stage::Down);
        pod.volume.disk.recover(self.rng.next());
        self.within(self.plan.outage, Event::Start(idx));
    }

    fn has_duplicate(&self, ordinal: usize) -> bool {
        self.pods[ordinal + ORDINALS].is_wanted
    }

    /// Whether an anchor remains that has another ordinal than `without`, and is below `size`.
    fn has_anchor(&self, without: Option<usize>, size: u32) -> bool {
        let sizes = self.pods.iter().filter(|pod| pod.is_wanted).map(|pod| pod.size);
        let size = sizes.chain([size, self.size]).min().unwrap_or(size) as usize;
        let is_anchor = |pod: &Pod| {
            pod.volume.id().is_some_and(|id| self.oracle.voters().contains(&id))
                && recency(pod.volume.last) >= recency(self.oracle.last_committed())
                && !pod.volume.is_stale
                && !self.has_duplicate(pod.ordinal())
                && Some(pod.ordinal()) != without
        };
        self.pods[..size].iter().any(is_anchor)
    }

    fn may_lose(&self, idx: usize) -> bool {
        match self.oracle.cluster {
            Some(_) => self.has_anchor(Some(idx % ORDINALS), self.size),
            None => (0..ORDINALS).all(|ordinal| !self.has_duplicate(ordinal)),
        }
    }

    fn wipe(&mut self, idx: usize) {
        if self.may_lose(idx) {
            note!(self, "{idx}: loses its volume");
            self.totals.wipes += 1;
            self.replace_volume(idx, None);
        }
    }

    fn replace_volume(&mut self, idx: usize, volume: Option<Volume>) {
        self.pods[idx].enter(Stage::Down);
        self.pods[idx].volume = volume.unwrap_or_else(|| Volume::new(&mut self.rng));
        let delay = self.rng.pick(&[100 * MS, self.plan.outage]);
        self.within(delay, Event::Start(idx));
    }

    fn cut(&mut self, idx: usize) {
        if !self.network.is_cut() {
            let all = [Cut::Full, Cut::Full, Cut::OneWay, Cut::Partial, Cut::Alone(idx)];
            let cut = self.rng.pick(&all);
            note!(self, "links are cut: {cut:?}");
            self.totals.cuts += 1;
            self.network.cut(cut, PODS, &mut self.rng);
            self.within(self.plan.outage, Event::Reconnect);
        }
    }

    fn delay_dns(&mut self, idx: usize) {
        note!(self, "{idx}: has no DNS record");
        self.totals.late_names += 1;
        self.dns.iter_mut().for_each(|records| records[idx % ORDINALS] = None);
        self.update_dns(idx % ORDINALS, self.plan.outage);
    }

    fn resize(&mut self) {
        let size = self.rng.between(if self.plan.has_duplicates { 3 } else { 1 }, 7) as u32;
        if size == self.size || !self.has_anchor(None, size) {
            return;
        }
        note!(self, "the size changes from {} to {size}", self.size);
        self.totals.resizes += 1;
        // Kubernetes deletes pods before it updates the size file of the others.
        let deletes = 2 * size as usize > self.oracle.members.len() && self.rng.permille(600);
        (self.size, self.oracle.smallest_size) = (size, size.min(self.oracle.smallest_size));
        for idx in 0..PODS {
            match (self.pods[idx].is_wanted, idx % ORDINALS < size as usize) {
                (false, true) if idx < ORDINALS => self.create_pod(idx, SECOND),
                (true, false) if deletes => self.delete_pod(idx),
                _ => self.within(2 * SECOND, Event::Configure(idx)),
            }
        }
    }

    /// Gives one pod a wrong size for a while.
    fn misconfigure(&mut self, idx: usize) {
        let size = self.rng.between(1, 7) as u32;
        let is_only_one = self.pods.iter().all(|pod| !pod.is_wanted || pod.size == self.size);
        if is_only_one && self.has_anchor(None, size) {
            note!(self, "{idx}: has the wrong size {size}");
            self.totals.wrong_sizes += 1;
            self.pods[idx].size = size;
            self.within(2 * self.plan.outage, Event::Configure(idx));
        }
    }

    /// Starts a second, empty pod for an ordinal, or changes which one DNS leads to.
    fn duplicate(&mut self, delay: Time) {
        let ordinal = self.rng.place(self.size as usize);
        let count = (0..ORDINALS).filter(|ordinal| self.has_duplicate(*ordinal)).count();
        let is_allowed = match self.oracle.cluster {
            Some(_) => self.has_anchor(Some(ordinal), self.size),
            None => 2 * (count + 1) < self.size as usize && self.totals.wipes == 0,
        };
        if self.has_duplicate(ordinal) {
            self.update_dns(ordinal, SECOND);
        } else if is_allowed {
            note!(self, "{ordinal}: gets a duplicate");
            self.totals.duplicates += 1;
            self.oracle.duplicated[ordinal] = true;
            self.create_pod(ordinal + ORDINALS, delay);
        }
    }

    fn copy_or_restore(&mut self, idx: usize) {
        let Some(copy) = self.pods[idx].old_copy.take() else {
            let volume = &self.pods[idx].volume;
            let (disk, voters) = (volume.disk.fork(), volume.voters.clone());
            disk.crash(self.rng.next());
            let copy = Volume { number: self.rng.next(), disk, voters, is_stale: true, ..*volume };
            self.pods[idx].old_copy = Some(copy).filter(|copy| copy.last.term.0 > 1);
            return;
        };
        if self.may_restore(idx, &copy) {
            note!(self, "{idx}: is restored from a copy at {}", copy.last);
            self.totals.copies += 1;
            // The leader may still act on a response of the empty process that ran before.
            self.oracle.duplicated[idx % ORDINALS] |= copy.id() != self.pods[idx].volume.id();
            self.replace_volume(idx, Some(copy));
        } else {
            self.pods[idx].old_copy = Some(copy);
        }
    }

    fn may_restore(&self, idx: usize, copy: &Volume) -> bool {
        let (own, voters) = (&self.pods[idx], self.oracle.voters());
        let term = |pod: &Pod| pod.member().map(|it| it.process.consensus.status().term);
        let last = own.member().map(|it| recency(it.process.consensus.status().last));
        let has_all = |id: &u64| {
            let pod = self.pod_of(*id).map(|idx| &self.pods[idx]);
            pod.is_some_and(|pod| {
                let has_leader = pod.member().is_some_and(|it| it.view.leader != 0);
                let has_entries = Some(recency(pod.volume.last)) >= last;
                has_leader && has_entries && term(pod) == term(own) && !pod.volume.is_stale
            })
        };
        let is_outdated = |pod: &&Pod| {
            pod.volume.id().is_some_and(|id| copy.voters.contains(&id) && !voters.contains(&id))
        };
        let outdated = 1 + self.pods.iter().filter(is_outdated).count();
        let is_removed = copy.id().is_some_and(|id| !self.oracle.is_member(id));
        (copy.identity == own.volume.identity || is_removed)
            && copy.identity.map(|identity| identity.cluster) == self.oracle.cluster
            && voters.len().min(copy.voters.len()) >= 3
            && 2 * outdated <= copy.voters.len()
            && voters.iter().all(has_all)
            && self.may_lose(idx)
    }
}
