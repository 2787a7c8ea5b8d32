//! The operator's procedures. Each starts with two complete deployments.
//!
//! The limits in `docs/internals/identity.md` are left out: no election falls between the copies of
//! a deployment's volumes, its own earlier volumes return only all together, and the operator
//! deletes the retained volumes of a cluster when replacing it.

use revd_replica::{Identity, Member};
use revd_sim::{Chance, Checked};

use super::volume::{Backup, Volume};
use super::world::{ORDINALS, World, note};
use crate::event::{MS, SECOND};

/// One procedure on one deployment.
struct Procedure<'a> {
    world: &'a mut World,
    rng: Chance,
    target: usize,
    /// Whether each deployment may need a repair afterwards.
    may_need_repair: [bool; 2],
}

impl World {
    /// Runs one procedure. Returns for each deployment whether it may need a repair.
    pub(super) fn operate(&mut self, mut rng: Chance) -> Checked<[bool; 2]> {
        let (kind, target) = (rng.below(12), rng.place(2));
        self.has_faults = rng.permille(700);
        let mut it = Procedure { world: self, rng, target, may_need_repair: [false; 2] };
        it.save();
        match kind {
            0..=2 => it.copy(),
            3 | 4 => it.swap(),
            5 => it.wipe(),
            6 => it.restore_by_hand(),
            7 => it.roll_back(),
            8 => it.rename(),
            9 => it.restart_both(),
            10 => it.resize(),
            _ => it.rotate(),
        }?;
        let (time, may_need_repair) = (it.rng.below(4 * SECOND), it.may_need_repair);
        self.pass(time)?;
        Ok(may_need_repair)
    }

    /// Creates the missing pods of a deployment, and replaces those with other flags.
    pub(super) fn apply_settings(&mut self, deployment: usize) {
        let settings = self.deployments[deployment].settings;
        for idx in self.wanted(deployment) {
            let pod = &mut self.pods[idx];
            (pod.settings.size, pod.settings.secret) = (settings.size, settings.secret);
            if pod.address.is_none() || pod.settings != settings {
                self.recreate(idx);
            }
        }
    }

    pub(super) fn replace_volume(&mut self, idx: usize, volume: Volume) -> Volume {
        self.delete(idx);
        let former = std::mem::replace(&mut self.pods[idx].volume, volume);
        self.recreate(idx);
        former
    }
}

impl Procedure<'_> {
    fn pods(&self) -> Vec<usize> {
        self.world.wanted(self.target).rev().collect()
    }

    fn pause(&mut self) -> Checked {
        let limit = self.rng.pick(&[10 * MS, SECOND, 3 * SECOND]);
        self.world.pass(self.rng.below(limit))
    }

    /// The first of these steps, if the operator is interrupted, or else all.
    fn until_interrupted<T>(&mut self, mut steps: Vec<T>) -> Vec<T> {
        if steps.len() > 1 && self.rng.permille(400) {
            steps.truncate(1 + self.rng.place(steps.len() - 1));
            self.world.totals.interruptions += 1;
            note!(self.world, "the operator will stop after {} steps", steps.len());
        }
        steps
    }

    /// Records that the operator replaces this many volumes of a deployment. Without a majority of
    /// the current ones, its retained volumes are deleted too.
    fn give_up(&mut self, deployment: usize, volumes: usize) {
        self.may_need_repair[deployment] = true;
        let wanted = self.world.wanted(deployment);
        if 2 * volumes >= wanted.len() {
            self.world.deployments[deployment].oracle.may_change = true;
            for idx in wanted.end..wanted.start + ORDINALS {
                self.world.pods[idx].volume = Volume::empty(&mut self.rng);
            }
        }
    }

    fn copies_of(&mut self, deployment: usize) -> Vec<Volume> {
        let pods = &self.world.pods[self.world.wanted(deployment)];
        pods.iter().map(|pod| pod.volume.copy(&mut self.rng)).collect()
    }

    /// Takes backups, which reach only some pods, and copies of the volumes.
    fn save(&mut self) {
        let (pods, is_shared) = (self.pods(), self.rng.permille(500));
        let backup = Backup::of(&self.world.pods[pods[0]].member().unwrap().process.machine);
        for idx in pods {
            if is_shared || self.rng.permille(400) {
                self.world.pods[idx].backup.0 = Some(backup.clone());
            }
        }
        let (volumes, deployment) =
            (self.copies_of(self.target), &mut self.world.deployments[self.target]);
        deployment.saved.get_or_insert((deployment.settings, volumes));
    }

    /// Stops the deployment, and starts it on these volumes.
    fn replace_all(&mut self, volumes: Vec<Volume>) -> Checked {
        let first = self.target * ORDINALS;
        self.give_up(self.target, ORDINALS);
        for idx in first..first + ORDINALS {
            self.world.delete(idx);
            self.world.pods[idx].volume = Volume::empty(&mut self.rng);
        }
        self.world.deployments[self.target].settings.size = volumes.len() as u32;
        for (idx, volume) in (first..).zip(volumes) {
            self.world.pods[idx].volume = volume;
        }
        for idx in self.pods() {
            self.world.recreate(idx);
            self.pause()?;
        }
        Ok(())
    }

    /// Replaces volumes one at a time, while the other pods run.
    fn replace_some(&mut self, volumes: Vec<Volume>) -> Checked {
        let steps = self.until_interrupted(self.world.wanted(self.target).zip(volumes).collect());
        self.give_up(self.target, steps.len());
        for (idx, volume) in steps {
            self.world.replace_volume(idx, volume);
            self.pause()?;
        }
        Ok(())
    }

    /// Gives the deployment copies of the other one's volumes, and often its secret.
    fn copy(&mut self) -> Checked {
        note!(self.world, "deployment {} becomes a copy", self.target);
        self.world.totals.copies += 1;
        let (mut volumes, is_atomic) = (Vec::new(), self.world.has_faults);
        for idx in self.world.wanted(1 - self.target) {
            volumes.push(self.world.pods[idx].volume.copy(&mut self.rng));
            if !is_atomic {
                self.pause()?;
            }
        }
        self.pause()?;
        if self.rng.permille(300) {
            return self.replace_some(volumes);
        }
        if self.rng.permille(700) {
            let secret = self.world.deployments[1 - self.target].settings.secret;
            self.world.deployments[self.target].settings.secret = secret;
        }
        let size = volumes.len();
        volumes = self.until_interrupted(volumes);
        volumes.resize_with(size, || Volume::empty(&mut self.rng));
        self.replace_all(volumes)
    }

    /// Exchanges one volume between the deployments, and may exchange it back.
    fn swap(&mut self) -> Checked {
        let common = (0..2).map(|it| self.world.wanted(it).len()).min().unwrap();
        let first = self.rng.place(common);
        for _ in 0..self.rng.pick(&[1, 1, 2]) {
            note!(self.world, "the volumes of ordinal {first} are swapped");
            self.world.totals.swaps += 1;
            (0..2).for_each(|deployment| self.give_up(deployment, 1));
            let volume = self.world.replace_volume(first, Volume::empty(&mut self.rng));
            let volume = self.world.replace_volume(first + ORDINALS, volume);
            self.world.replace_volume(first, volume);
            self.pause()?;
            if common == 1 {
                break;
            }
        }
        Ok(())
    }

    /// Deletes volumes. Some backups are unreadable for a while.
    fn wipe(&mut self) -> Checked {
        note!(self.world, "deployment {} loses volumes", self.target);
        for idx in self.pods() {
            let outage = self.rng.pick(&[0, 0, 5 * SECOND]);
            self.world.pods[idx].backup.1 = self.world.time + outage;
        }
        let volumes: Vec<Volume> =
            self.pods().iter().map(|_| Volume::empty(&mut self.rng)).collect();
        self.world.totals.wipes += 1;
        if self.rng.permille(500) { self.replace_all(volumes) } else { self.replace_some(volumes) }
    }

    /// Restores a backup with the whole member list, with etcdutl's defaults, or with only the
    /// member's own URL.
    fn restore_by_hand(&mut self) -> Checked {
        let settings = self.world.deployments[self.target].settings;
        // With one DNS name, the restore rejects the server flags.
        let way = self.rng.between(settings.has_one_name.into(), 2);
        note!(self.world, "deployment {} is restored by hand in way {way}", self.target);
        let backup = Backup::of(&self.world.pods[self.pods()[0]].member().unwrap().process.machine);
        // Ids follow from the flags, so every restore of this kind has the same.
        let member = |ordinal: u64| Member {
            id: 1 + ordinal,
            peer_urls: vec![settings.url(ordinal as usize)],
            ..Member::default()
        };
        let restore = |ordinal| {
            let (cluster, own, members) = match way {
                0 => (
                    100 + settings.domain,
                    ordinal,
                    (0..settings.size.into()).map(member).collect(),
                ),
                1 => (1, 0, vec![member(0)]),
                _ => (2 + ordinal, ordinal, vec![member(ordinal)]),
            };
            backup.restore(Identity { cluster, member: 1 + own }, members, &mut self.rng)
        };
        let volumes: Vec<Volume> = (0..settings.size.into()).map(restore).collect();
        self.world.totals.hand_restores += volumes.len() as u64;
        self.pause()?;
        if self.rng.permille(500) { self.replace_all(volumes) } else { self.replace_some(volumes) }
    }

    /// Returns to earlier copies of all volumes.
    fn roll_back(&mut self) -> Checked {
        note!(self.world, "deployment {} returns to its earlier volumes", self.target);
        self.world.totals.rollbacks += 1;
        let (_, volumes) = self.world.deployments[self.target].saved.take().unwrap();
        self.replace_all(volumes)?;
        self.may_need_repair[self.target] = false;
        Ok(())
    }

    /// Changes all names, at once or in a rollout. An interrupted one is resumed or undone.
    fn rename(&mut self) -> Checked {
        note!(self.world, "deployment {} gets new names", self.target);
        self.world.totals.moves += 1;
        let (former, is_rolling) =
            (self.world.deployments[self.target].settings, self.rng.permille(500));
        self.world.deployments[self.target].settings.domain =
            2 * self.world.time + self.target as u64;
        let steps = if is_rolling { self.until_interrupted(self.pods()) } else { Vec::new() };
        for idx in &steps {
            self.world.recreate(*idx);
            self.pause()?;
        }
        if is_rolling && self.rng.permille(500) {
            note!(self.world, "the operator returns to the former names");
            self.world.deployments[self.target].settings = former;
            // The members that have stayed do not know those that have run elsewhere.
            self.may_need_repair[self.target] = 2 * steps.len() > former.size as usize;
            // During the election at the new names, only half of them may have got its term.
            self.world.deployments[self.target].may_be_halved =
                self.may_need_repair[self.target] && former.size % 2 == 0;
        }
        self.world.apply_settings(self.target);
        Ok(())
    }

    /// Replaces pods of both deployments, which take over each other's addresses.
    fn restart_both(&mut self) -> Checked {
        note!(self.world, "pods of both deployments are replaced");
        let pods = (0..2).flat_map(|deployment| self.world.wanted(deployment));
        let pods: Vec<usize> = pods.filter(|_| self.rng.permille(700)).collect();
        pods.iter().for_each(|idx| self.world.delete(*idx));
        pods.iter().rev().for_each(|idx| self.world.recreate(*idx));
        Ok(())
    }

    /// Changes the size. Pods beyond it are deleted once the deployment has settled.
    fn resize(&mut self) -> Checked {
        let size = self.rng.between(1, ORDINALS as u64) as u32;
        note!(self.world, "deployment {} gets the size {size}", self.target);
        self.world.totals.resizes += 1;
        self.world.deployments[self.target].settings.size = size;
        for idx in
            self.pods().into_iter().chain(self.target * ORDINALS..(self.target + 1) * ORDINALS)
        {
            self.world.pods[idx].settings.size = size;
        }
        self.world.apply_settings(self.target);
        Ok(())
    }

    /// Changes the secret in each pod's file, or in a rollout.
    fn rotate(&mut self) -> Checked {
        note!(self.world, "deployment {} gets a new secret", self.target);
        self.world.totals.rotations += 1;
        let (secret, is_rolling) = (self.rng.next(), self.rng.permille(500));
        self.world.deployments[self.target].settings.secret = secret;
        for idx in self.until_interrupted(self.pods()) {
            self.world.pods[idx].settings.secret = secret;
            if is_rolling {
                self.world.recreate(idx);
            }
            self.pause()?;
        }
        self.world.expect_writes(self.target)?;
        self.world.apply_settings(self.target);
        Ok(())
    }
}
