//! The end of a run: the faults stop, and the cluster must reach its size with every write.
//!
//! The operator only removes duplicates and corrects sizes, unless the faults have left no quorum
//! of volumes.

use std::path::Path;
use std::sync::Arc;

use revd_replica::recovery::force_new_cluster::survive;
use revd_sim::{Checked, Time, Violation, ensure};

use super::faults::recency;
use super::pod::{Pod, Stage, Volume};
use super::world::{Event, ORDINALS, PODS, World, note};
use crate::event::{MS, SECOND};
use crate::member::DIR;

/// Several times what the replacement of six members takes.
const DEADLINE: Time = 30 * SECOND;

impl World {
    pub(super) fn heal(&mut self) -> Checked {
        note!(self, "everything is healed");
        self.healing = true;
        self.network.heal();
        for ordinal in 0..ORDINALS {
            self.remove_duplicate(ordinal);
            self.update_dns(ordinal, MS);
        }
        for idx in 0..PODS {
            self.within(MS, Event::Configure(idx));
            self.within(MS, Event::Start(idx));
        }
        let mut is_done = self.converges()?;
        if !is_done && self.lacks_quorum(|pod| pod.is_wanted) {
            note!(self, "the operator starts the deleted pods again");
            let has_data = |idx: &usize| self.pods[*idx].volume.identity.is_some();
            let pods: Vec<usize> = (0..ORDINALS).filter(has_data).collect();
            pods.into_iter().for_each(|idx| self.create_pod(idx, MS));
            is_done = self.converges()?;
        }
        if !is_done && self.lacks_quorum(|_| true) {
            self.force()?;
            is_done = self.converges()?;
        }
        ensure!(is_done, "no convergence to {}:\n{}", self.size, self.diagnostics());
        self.oracle.is_closed = true;
        self.pass(2 * SECOND)?;
        let members = self.pods[..self.size as usize].iter().filter_map(Pod::member);
        members
            .into_iter()
            .try_for_each(|running| self.oracle.check_writes(&running.process.machine))
    }

    /// Keeps the pod with the better data, under the original index.
    fn remove_duplicate(&mut self, ordinal: usize) {
        let second = ordinal + ORDINALS;
        let rank = |pod: &Pod| {
            (pod.volume.id().is_some_and(|id| self.oracle.is_member(id)), recency(pod.volume.last))
        };
        let keeps_second = rank(&self.pods[second]) > rank(&self.pods[ordinal]);
        self.delete_pod(second);
        let volume = std::mem::replace(&mut self.pods[second].volume, Volume::new(&mut self.rng));
        if keeps_second {
            self.pods[ordinal].enter(Stage::Down);
            self.pods[ordinal].volume = volume;
        }
    }

    /// Waits until exactly the wanted members have their roles, and have applied a new write.
    fn converges(&mut self) -> Checked<bool> {
        let (end, writes) = (self.time + DEADLINE, self.totals.acknowledged);
        while self.time < end {
            let before = self.oracle.committed();
            self.pass(SECOND)?;
            let (voters, size) = (self.oracle.voters(), self.size as usize);
            let is_current = |pod: &Pod| {
                let votes = pod.ordinal() < pod.process().voters() as usize;
                pod.member().is_some_and(|it| {
                    self.oracle.is_member(it.id())
                        && voters.contains(&it.id()) == votes
                        && it.process.machine.applied().index.0 > before
                })
            };
            if self.oracle.members.len() == size
                && self.pods[..size].iter().all(is_current)
                && self.totals.acknowledged > writes
            {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The pods that have the usable volume of a member.
    fn survivors(&self) -> impl Iterator<Item = &Pod> + Clone {
        let is_member = |id| self.oracle.cluster.is_none() || self.oracle.is_member(id);
        let is_usable = move |it: &Volume| it.id().is_some_and(is_member) && !it.is_stale;
        self.pods.iter().filter(move |pod| is_usable(&pod.volume))
    }

    /// Whether the selected survivors are too few for the latest voters, or for those that one of
    /// them still counts. An unused member does not count, because it must start over by itself.
    fn lacks_quorum(&self, is_selected: fn(&Pod) -> bool) -> bool {
        let survivors = self.survivors().filter(|pod| is_selected(pod));
        let lacks = |voters: &[u64]| {
            let ids = survivors.clone().filter_map(|pod| pod.volume.id());
            !voters.is_empty() && 2 * ids.filter(|id| voters.contains(id)).count() <= voters.len()
        };
        let mut used = survivors.clone().filter(|pod| pod.volume.last.term.0 > 1);
        lacks(&self.oracle.voters()) || used.any(|pod| lacks(&pod.volume.voters))
    }

    /// Forces a new cluster on the survivor with the most recent log.
    fn force(&mut self) -> Checked {
        let mut ranked: Vec<&Pod> = self.survivors().collect();
        ranked.sort_by_key(|pod| std::cmp::Reverse(recency(pod.volume.last)));
        for idx in ranked.into_iter().map(|pod| pod.life.member).collect::<Vec<_>>() {
            let pod = &mut self.pods[idx];
            pod.enter(Stage::Down);
            pod.volume.disk.kill();
            let (disk, settings) =
                (Arc::new(pod.volume.disk.clone()), pod.settings(1, &mut self.rng));
            let urls = [format!("http://pod-{}", pod.ordinal())];
            // This fails if the member's log has its own removal.
            let is_forced = survive(disk, Path::new(DIR), &settings, &urls).is_ok();
            self.create_pod(idx, MS);
            if is_forced {
                note!(self, "{idx}: is forced to be a new cluster");
                self.totals.forced += 1;
                return Ok(());
            }
        }
        Err(Violation(format!("no member can be forced:\n{}", self.diagnostics())))
    }

    fn diagnostics(&self) -> String {
        let describe = |pod: &Pod| {
            let Volume { identity, last, is_stale, .. } = &pod.volume;
            let (idx, report) = (pod.life.member, pod.report(None));
            format!("{idx}: {identity:x?} at {last}, stale: {is_stale}; {report:x?}\n")
        };
        self.pods[..ORDINALS].iter().map(describe).collect()
    }
}
