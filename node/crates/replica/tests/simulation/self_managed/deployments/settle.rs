//! After each procedure the faults stop, and both deployments must become complete.

use revd_replica::self_managed::Standing;
use revd_sim::{Checked, Time, ensure};

use super::pod::{Pod, Stage};
use super::volume::Volume;
use super::world::{ORDINALS, World, note};
use crate::event::{MS, SECOND};

/// More than stale DNS records, an unreadable backup and the replacement of four members take.
const DEADLINE: Time = 20 * SECOND;

/// Long enough to see that a deployment does not recover by itself.
const WAIT_BEFORE_REPAIR: Time = 8 * SECOND;

impl World {
    /// `may_need_repair` says for each deployment whether the operator may have to intervene.
    pub(super) fn settle(&mut self, may_need_repair: [bool; 2]) -> Checked {
        self.has_faults = false;
        for (deployment, may_need_repair) in may_need_repair.into_iter().enumerate() {
            let may_be_halved = std::mem::take(&mut self.deployments[deployment].may_be_halved);
            if !(may_be_halved || self.deployments[deployment].oracle.may_change) {
                self.expect_writes(deployment)?;
            }
            if may_need_repair && !self.completes(deployment, WAIT_BEFORE_REPAIR)? {
                self.repair(deployment)?;
            }
            let is_complete = self.completes(deployment, DEADLINE)?;
            ensure!(is_complete, "{}", self.diagnose(deployment, "does not come back whole"));
            self.deployments[deployment].oracle.may_change = false;
            for idx in self.wanted(deployment).end..(deployment + 1) * ORDINALS {
                self.delete(idx);
            }
        }
        Ok(())
    }

    /// A deployment that has a majority of its volumes accepts writes, whatever the others hold.
    pub(super) fn expect_writes(&mut self, deployment: usize) -> Checked {
        self.has_faults = false;
        let since = self.time + 100 * MS;
        let serves =
            self.waits(DEADLINE, |it| it.deployments[deployment].oracle.acknowledged_at > since)?;
        ensure!(serves, "{}", self.diagnose(deployment, "does not come back"));
        Ok(())
    }

    fn waits(&mut self, limit: Time, is_done: impl Fn(&Self) -> bool) -> Checked<bool> {
        let end = self.time + limit;
        while self.time < end && !is_done(self) {
            self.pass(200 * MS)?;
        }
        Ok(is_done(self))
    }

    /// Waits until the wanted pods are the only members, are voters, and have a new write.
    fn completes(&mut self, deployment: usize, limit: Time) -> Checked<bool> {
        let since = self.time + 100 * MS;
        self.waits(limit, |world| {
            let (pods, own) =
                (&world.pods[world.wanted(deployment)], &world.deployments[deployment]);
            let Some(first) = pods[0].member().map(|it| it.process.machine.applied()) else {
                return false;
            };
            let is_current = |pod: &Pod| {
                pod.reason.is_none()
                    && pod.member().is_some_and(|it| {
                        let (machine, view) = (&it.process.machine, &it.view);
                        let is_registered = machine.members().get(it.id()).is_some_and(|it| {
                            it.peer_urls == [pod.own_url()] && !it.name.is_empty()
                        });
                        [machine.configuration().voters().len(), view.members.len()]
                            == [pods.len(); 2]
                            && view.standing == Standing::Serving
                            && machine.applied() == first
                            && is_registered
                    })
            };
            own.oracle.acknowledged_at > since && pods.iter().all(is_current)
        })
    }

    /// Follows the manual: empties the volumes that do not belong, and forces a cluster if that
    /// leaves no quorum.
    fn repair(&mut self, deployment: usize) -> Checked {
        note!(self, "{}", self.diagnose(deployment, "is repaired"));
        self.totals.repairs += 1;
        let serves = |world: &Self| {
            world.deployments[deployment].oracle.acknowledged_at + 2 * SECOND > world.time
        };
        let is_explained =
            |pod: &Pod| pod.reason.is_some() || pod.member().is_some_and(|it| it.view.leader != 0);
        let is_explained =
            self.waits(SECOND, |it| it.pods[it.wanted(deployment)].iter().all(is_explained))?;
        ensure!(is_explained, "{}", self.diagnose(deployment, "does not say why it waits"));
        for _ in 0..ORDINALS {
            // An open member before one that waits, and then the newest data.
            let rank = |idx: &usize| {
                let open = self.pods[*idx].member().filter(|it| !it.view.members.is_empty());
                let has_data = matches!(self.pods[*idx].stage, Stage::Held(_));
                (
                    open.map(|it| (it.view.leader != 0, it.view.last.term, it.view.last.index)),
                    has_data,
                )
            };
            let kept = self.wanted(deployment).max_by_key(rank).unwrap();
            let has_leader = serves(self);
            for idx in self.wanted(deployment).filter(|idx| *idx != kept) {
                let follows = self.pods[idx].member().is_some_and(|it| it.view.leader != 0);
                if !(has_leader && follows) && self.pods[idx].volume.vote().is_some() {
                    note!(self, "{idx}: is emptied");
                    let empty = Volume::empty(&mut self.rng);
                    self.replace_volume(idx, empty);
                }
            }
            if self.completes(deployment, WAIT_BEFORE_REPAIR)? || serves(self) {
                break;
            }
            self.deployments[deployment].oracle.may_change = true;
            if self.pods[kept].volume.vote().is_none() || self.force(kept)? {
                break;
            }
            let empty = Volume::empty(&mut self.rng);
            self.replace_volume(kept, empty);
        }
        Ok(())
    }

    fn diagnose(&self, deployment: usize, what: &str) -> String {
        let describe = |pod: &Pod| {
            let stage = match &pod.stage {
                Stage::Down => "is down".to_owned(),
                Stage::Empty(_) => "is empty".to_owned(),
                Stage::Held(view) => format!("is held as {:?}", view.standing),
                Stage::Member(it) => {
                    format!("is {:x}, follows {:x}, at {}", it.id(), it.view.leader, it.view.last)
                }
                Stage::Removed(_) => "was removed".to_owned(),
            };
            format!("\n{} {stage}: {:?}", pod.life.member, pod.reason.as_ref().map(|it| &it.text))
        };
        let pods: String = self.pods[self.wanted(deployment)].iter().map(describe).collect();
        format!("deployment {deployment} {what}{pods}")
    }
}
