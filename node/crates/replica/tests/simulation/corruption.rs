//! Injects disk corruption: bit flips, lost writes and misdirected writes. Only one member is
//! corrupted at a time, so the others can always repair the data. The last batch in a WAL is never
//! corrupted, because that would be indistinguishable from a torn write.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use revd_disk::{BLOCK, Disk, Effect, Fault, Open, Operation};
use revd_mvcc::Store;
use revd_mvcc::store::{ScrubJob, ScrubPosition};
use revd_raft::{RaftMessage, Rpc};
use revd_replica::checkpoint_meta::{CheckpointMeta, Origin};
use revd_replica::peer_recovery;
use revd_replica::{Fatal, Lost};
use revd_sim::{Checked, ensure};
use revd_wal::Part;

use crate::member::{DIR, Member, id, idx_of};
use crate::world::{World, note};

impl World {
    /// Corrupts a member's files. The member notices while it runs or when it restarts.
    pub(crate) fn corrupt(&mut self, idx: usize) {
        let member = &self.members[idx];
        if !member.is_up() || member.is_faulty || member.will_crash || member.is_corrupt {
            return;
        }
        if self.rng.permille(300) {
            return self.corrupt_newest_root(idx);
        }
        let is_spare = peer_recovery::is_dispensable(&self.oracle.model.configuration, id(idx));
        // The vote of a removed member may still be needed until its removal is sealed.
        if !is_spare || !self.oracle.is_sealed() || !self.members.iter().all(Member::has_all_data) {
            return;
        }
        if self.rng.permille(300) {
            return self.lose_writes_of_tree(idx);
        }
        note!(self, "{}: is killed, and its disk is corrupted", idx + 1);
        self.kill(idx);
        let is_corrupted = match self.rng.below(3) {
            0 => self.corrupt_log(idx),
            1 => self.flip_bits_of_tree(idx),
            _ => self.swap_blocks_of_tree(idx),
        };
        self.members[idx].is_corrupt = is_corrupted;
    }

    /// Corrupts only the newest root. The member falls back to the previous root, without its
    /// peers.
    fn corrupt_newest_root(&mut self, idx: usize) {
        // With both roots corrupt it would need its peers, which may have no quorum without it.
        if self.members[idx].was_spared {
            return;
        }
        let (disk, path, _) = self.tree_of(idx);
        // If the tree comes from a snapshot, the previous root's state may be incomplete.
        let options = self.members[idx].store_options(&self.plan);
        let (store, _) = Store::open(Arc::new(disk.fork()), &path, options).expect("it is intact");
        if CheckpointMeta::decode(store.checkpoint_metadata())
            .is_ok_and(|note| note.origin == Origin::Installed)
        {
            return;
        }
        let file = disk.open(&path, Open::read()).expect("it was opened before");
        let roots = [1, 2].map(|slot| {
            let mut root = [0; 24];
            file.read_exact_at(&mut root, slot * BLOCK as u64).expect("its disk works");
            let number = u64::from_le_bytes(root[8..16].try_into().expect("eight bytes"));
            (number, slot, root[20..24] == [0; 4])
        });
        // If a slot is vacant, there is no previous root.
        if roots.iter().any(|(.., is_vacant)| *is_vacant) {
            return;
        }
        let (_, slot, _) = roots.into_iter().max().expect("there are two");
        note!(self, "{}: is killed, and its newest root is corrupted", idx + 1);
        self.totals.corrupt_roots += 1;
        self.kill(idx);
        let (offset, bit) = (self.rng.below(28), self.rng.below(8));
        disk.damage(&path, slot * BLOCK as u64 + offset, 1 << bit).expect("it is there");
    }

    /// Drops some of the next writes to the tree while the member keeps running.
    fn lose_writes_of_tree(&mut self, idx: usize) {
        note!(self, "{}: writes of its tree get lost", idx + 1);
        self.totals.lost_writes += 1;
        let fault = Fault::new(Operation::Write, Effect::Lost).on("tree");
        let fault = fault.after(self.rng.below(8)).times(self.rng.between(1, 3));
        let member = &mut self.members[idx];
        member.disk.inject(fault);
        member.is_corrupt = true;
    }

    /// Flips a bit in a random batch of the log, except the last one.
    fn corrupt_log(&mut self, idx: usize) -> bool {
        let disk = self.members[idx].disk.clone();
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
        let (path, offset, bytes) = &batches[self.rng.place(batches.len())];
        let offset = offset + self.rng.below(*bytes);
        note!(self, "{}: {} is corrupted at {offset}", idx + 1, path.display());
        disk.damage(path, offset, 1 << self.rng.below(8)).is_ok()
    }

    fn flip_bits_of_tree(&mut self, idx: usize) -> bool {
        let (disk, path, len) = self.tree_of(idx);
        let flips = self.rng.pick(&[1, 5, 50, 200]);
        note!(self, "{}: {flips} bits of its tree flip", idx + 1);
        let mut flip = || {
            let (offset, bit) = (self.rng.below(len), self.rng.below(8));
            disk.damage(&path, offset, 1 << bit).is_ok()
        };
        (0..flips).all(|_| flip())
    }

    /// Swaps two blocks, as if each write had gone to the other's offset.
    fn swap_blocks_of_tree(&mut self, idx: usize) -> bool {
        let (disk, path, len) = self.tree_of(idx);
        let blocks = len / BLOCK as u64;
        let pairs = self.rng.pick(&[1, 5, 20]);
        note!(self, "{}: {pairs} pairs of blocks of its tree are swapped", idx + 1);
        let mut swap = || {
            let (one, other) = (self.rng.below(blocks), self.rng.below(blocks));
            disk.swap_blocks(&path, one, other).is_ok()
        };
        (0..pairs).all(|_| swap())
    }

    fn tree_of(&self, idx: usize) -> (revd_disk::Sim, PathBuf, u64) {
        let disk = self.members[idx].disk.clone();
        let path = Path::new(DIR).join("tree");
        let file = disk.open(&path, Open::read()).expect("a member that ran has a tree");
        let len = file.len().expect("its disk works");
        (disk, path, len)
    }

    /// If a member has just started with a corrupt disk, verifies all its files. Returns whether
    /// the member keeps running.
    pub(crate) fn verify_files(&mut self, idx: usize) -> Checked<bool> {
        if !self.members[idx].is_corrupt {
            return Ok(true);
        }
        let process = self.members[idx].process_mut();
        let log = process.consensus.log().wal().verify().map(drop).map_err(Fatal::from);
        match log.and_then(|()| scrub(process.machine.store())) {
            Ok(()) => {
                self.members[idx].is_corrupt = false;
                self.members[idx].was_spared = true;
                self.totals.harmless_corruption += 1;
                Ok(true)
            }
            Err(fatal) => {
                self.after(idx, Err(fatal))?;
                Ok(false)
            }
        }
    }

    /// Starts recovery from peers for a member that has found that it lost data.
    pub(crate) fn lost(&mut self, idx: usize, lost: Lost) {
        note!(self, "{}: has lost its {lost:?}", idx + 1);
        match lost {
            Lost::Log => self.totals.lost_logs += 1,
            Lost::Tree | Lost::State => self.totals.lost_trees += 1,
        }
        let member = &mut self.members[idx];
        // If the power fails here, the member finds the corruption again.
        if peer_recovery::begin(&member.disk, Path::new(DIR), lost).is_ok() {
            member.is_corrupt = false;
            member.is_recovering = true;
            member.needs = Some(self.oracle.committed());
        }
    }

    /// Checks a message: a member must neither vote nor acknowledge while it lacks entries that
    /// were committed when it lost data.
    pub(crate) fn check_vote_or_ack(&self, message: &RaftMessage) -> Checked {
        let member = &self.members[idx_of(message.from)];
        let Some(needs) = member.needs else { return Ok(()) };
        let decides = match message.body {
            Rpc::VoteResponse { granted, .. } => granted,
            Rpc::AppendResponse { counts_for_quorum, .. } => counts_for_quorum,
            _ => false,
        };
        ensure!(
            !decides,
            "member {} votes or acknowledges without the entries up to {needs}: {message:?}",
            message.from
        );
        Ok(())
    }

    /// Records a member's progress in recovering from its peers.
    pub(crate) fn track_recovery(&mut self, idx: usize) {
        let member = &mut self.members[idx];
        let Some(process) = &member.process else { return };
        let holds = process.consensus.status().persisted.0;
        member.needs = member.needs.filter(|needs| holds < *needs);
        if member.is_recovering && !process.consensus.status().recovering {
            member.is_recovering = false;
            self.totals.recovered += 1;
            note!(self, "{}: has recovered", idx + 1);
        }
    }
}

/// Reads the whole tree, both its bytes on disk and its records.
fn scrub(store: &Store) -> Result<(), Fatal> {
    let mut next = Some(ScrubPosition::default());
    while let Some(at) = next {
        next = ScrubJob::new(store.view(), at, u64::MAX).run()?.next;
    }
    Ok(store.verify()?)
}
