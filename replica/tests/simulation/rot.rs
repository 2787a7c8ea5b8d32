//! Damages disks: bits flip, and writes are lost or go to the wrong place. The damage is always
//! such that a quorum can repair it. So it hits one member at a time, and never the last batch of a
//! log, because nobody can tell whether that batch was ever durable.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{BLOCK, Disk, Effect, Fault, Open, Operation};
use revd_mvcc::Store;
use revd_raft::{Body, Message};
use revd_replica::note::{Note, Origin};
use revd_replica::{Fatal, JobDone, Lost, Machine, refill};
use revd_sim::{Checked, ensure};
use revd_wal::Part;

use crate::member::{DIR, Member, id, place};
use crate::world::{World, note};

impl World {
    /// Damages the files of a member. The member notices while it runs or when it starts again.
    pub(crate) fn rot(&mut self, place: usize) {
        let member = &self.members[place];
        if !member.is_up() || member.is_faulty || member.will_crash || member.is_rotten {
            return;
        }
        if self.chance.permille(300) {
            return self.rot_newest_root(place);
        }
        let is_spare = refill::is_spare(&self.oracle.model.configuration, id(place));
        // The vote of a removed member may still be needed until its removal is sealed.
        if !is_spare || !self.oracle.is_sealed() || !self.members.iter().all(Member::is_whole) {
            return;
        }
        if self.chance.permille(300) {
            return self.lose_writes_of_tree(place);
        }
        note!(self, "{}: is killed, and its disk rots", place + 1);
        self.kill(place);
        let rots = match self.chance.below(3) {
            0 => self.rot_log(place),
            1 => self.flip_bits_of_tree(place),
            _ => self.swap_blocks_of_tree(place),
        };
        self.members[place].is_rotten = rots;
    }

    /// Damages only the newest root. The member recovers from the root before, without the others.
    fn rot_newest_root(&mut self, place: usize) {
        // With both roots damaged it needs the others, who may have none to spare.
        if self.members[place].was_spared {
            return;
        }
        let (disk, path, _) = self.tree_of(place);
        // If the tree comes from a snapshot, the state of the root before may be incomplete.
        let options = self.members[place].store_options(&self.plan);
        let (store, _) = Store::open(Arc::new(disk.fork()), &path, options).expect("it is whole");
        if Note::decode(store.note()).is_ok_and(|note| note.origin == Origin::Installed) {
            return;
        }
        let file = disk.open(&path, Open::read()).expect("it was opened before");
        let roots = [1, 2].map(|slot| {
            let mut root = [0; 24];
            file.read_exact_at(&mut root, slot * BLOCK as u64).expect("its disk works");
            let number = u64::from_le_bytes(root[8..16].try_into().expect("eight bytes"));
            (number, slot, root[20..24] == [0; 4])
        });
        // If a slot is vacant, there is no root before.
        if roots.iter().any(|(.., is_vacant)| *is_vacant) {
            return;
        }
        let (_, slot, _) = roots.into_iter().max().expect("there are two");
        note!(self, "{}: is killed, and its newest root rots", place + 1);
        self.totals.rotten_roots += 1;
        self.kill(place);
        let (offset, bit) = (self.chance.below(28), self.chance.below(8));
        disk.damage(&path, slot * BLOCK as u64 + offset, 1 << bit).expect("it is there");
    }

    /// Loses some of the next writes to the tree, while the member runs on. The old contents stay.
    fn lose_writes_of_tree(&mut self, place: usize) {
        note!(self, "{}: writes of its tree get lost", place + 1);
        self.totals.lost_writes += 1;
        let fault = Fault::new(Operation::Write, Effect::Lost).on("tree");
        let fault = fault.after(self.chance.below(8)).times(self.chance.between(1, 3));
        let member = &mut self.members[place];
        member.disk.inject(fault);
        member.is_rotten = true;
    }

    /// Flips a bit in a random batch of the log, except the last one.
    fn rot_log(&mut self, place: usize) -> bool {
        let disk = self.members[place].disk.clone();
        let (mut segment, mut batches) = (PathBuf::new(), Vec::new());
        let seen = revd_wal::inspect(&disk, &Path::new(DIR).join("wal"), &mut |part| match part {
            Part::Segment { path, .. } => segment = path,
            Part::Batch { offset, bytes, .. } => batches.push((segment.clone(), offset, bytes)),
            _ => {}
        });
        batches.pop();
        if seen.is_err() || batches.is_empty() {
            return false;
        }
        let (path, offset, bytes) = &batches[self.chance.place(batches.len())];
        let offset = offset + self.chance.below(*bytes);
        note!(self, "{}: {} rots at {offset}", place + 1, path.display());
        disk.damage(path, offset, 1 << self.chance.below(8)).is_ok()
    }

    fn flip_bits_of_tree(&mut self, place: usize) -> bool {
        let (disk, path, len) = self.tree_of(place);
        let flips = self.chance.pick(&[1, 5, 50, 200]);
        note!(self, "{}: {flips} bits of its tree flip", place + 1);
        let mut flip = || {
            let (offset, bit) = (self.chance.below(len), self.chance.below(8));
            disk.damage(&path, offset, 1 << bit).is_ok()
        };
        (0..flips).all(|_| flip())
    }

    /// Swaps two blocks, as if each write had gone to the other's place.
    fn swap_blocks_of_tree(&mut self, place: usize) -> bool {
        let (disk, path, len) = self.tree_of(place);
        let blocks = len / BLOCK as u64;
        let pairs = self.chance.pick(&[1, 5, 20]);
        note!(self, "{}: {pairs} pairs of blocks of its tree are swapped", place + 1);
        let mut swap = || {
            let (one, other) = (self.chance.below(blocks), self.chance.below(blocks));
            disk.swap_blocks(&path, one, other).is_ok()
        };
        (0..pairs).all(|_| swap())
    }

    fn tree_of(&self, place: usize) -> (revd_disk::Sim, PathBuf, u64) {
        let disk = self.members[place].disk.clone();
        let path = Path::new(DIR).join("tree");
        let file = disk.open(&path, Open::read()).expect("a member that ran has a tree");
        let len = file.len().expect("its disk works");
        (disk, path, len)
    }

    /// If a member has just started with a damaged disk, reads everything again. Returns whether
    /// the member continues.
    pub(crate) fn read_again(&mut self, place: usize) -> Checked<bool> {
        if !self.members[place].is_rotten {
            return Ok(true);
        }
        let driver = self.members[place].driver_mut();
        let log = driver.consensus.log().wal().verify().map(drop).map_err(Fatal::from);
        match log.and_then(|()| scrub(&mut driver.machine)) {
            Ok(()) => {
                self.members[place].is_rotten = false;
                self.members[place].was_spared = true;
                self.totals.harmless_rot += 1;
                Ok(true)
            }
            Err(fatal) => {
                self.after(place, Err(fatal))?;
                Ok(false)
            }
        }
    }

    /// A member has found that it lost data, and begins a refill.
    pub(crate) fn lost(&mut self, place: usize, lost: Lost) {
        note!(self, "{}: has lost its {lost:?}", place + 1);
        match lost {
            Lost::Log => self.totals.lost_logs += 1,
            Lost::Tree => self.totals.lost_trees += 1,
        }
        let member = &mut self.members[place];
        // If the power fails here, the member finds the damage again.
        if refill::begin(&member.disk, Path::new(DIR), lost).is_ok() {
            member.is_rotten = false;
            member.is_refilled = true;
            member.needs = Some(self.oracle.committed());
        }
    }

    /// Checks a message: a member must neither vote nor acknowledge while it lacks entries that
    /// were committed when it lost data.
    pub(crate) fn check_word(&self, message: &Message) -> Checked {
        let member = &self.members[place(message.from)];
        let Some(needs) = member.needs else { return Ok(()) };
        let decides = match message.body {
            Body::VoteAnswer { granted, .. } => granted,
            Body::Appended { counts, .. } => counts,
            _ => false,
        };
        ensure!(
            !decides,
            "member {} decides, but lacks committed entries up to {needs}: {message:?}",
            message.from
        );
        Ok(())
    }

    /// Records that a member's refill is complete.
    pub(crate) fn look_after_refill(&mut self, place: usize) {
        let member = &mut self.members[place];
        let Some(driver) = &member.driver else { return };
        let holds = driver.consensus.status().persisted.0;
        member.needs = member.needs.filter(|needs| holds < *needs);
        if member.is_refilled && !driver.consensus.status().recovering {
            member.is_refilled = false;
            self.totals.refilled += 1;
            note!(self, "{}: is refilled", place + 1);
        }
    }
}

/// Reads the whole tree, both its bytes on disk and its records.
fn scrub(machine: &mut Machine) -> Result<(), Fatal> {
    loop {
        let step = machine.scrub(u64::MAX).expect("none is under way");
        if let JobDone::Tree(done) = step.run()? {
            machine.done(done)?;
        }
        if machine.has_scrubbed_all() {
            return Ok(machine.store().verify()?);
        }
    }
}
