//! The blocking half of a checkpoint, which any thread may run. It writes the blocks that the
//! writer has assigned, syncs once, and then punches holes.

use std::sync::Arc;

use revd_disk::Buffer;

use super::{Checkpoint, CheckpointResult, DirtyItem, DroppedCheckpoint, WritePlan};
use crate::Error;
use crate::correction;
use crate::format::{BLOCK_BYTES, Run, SLOT_BLOCKS, Slot, blocks_of, checksum};
use crate::link::Link;
use crate::open::vacate_other_slot;
use crate::pages::Pages;

/// The size of the buffer for writes: one huge page.
const WRITE_BUFFER_BYTES: usize = 2 << 20;
/// The largest buffer that is kept for the next checkpoint.
const KEPT_BUFFER_BYTES_MAX: usize = 1 << 20;
/// Writes of at least this many bytes bypass the page cache. Copying them into the cache would take
/// longer than the device, and so much data is rarely read again soon.
const DIRECT_WRITE_BYTES_MIN: usize = 256 << 10;

impl Checkpoint {
    /// Writes this checkpoint through the page cache even if it is large, so that the next read of
    /// its records does not wait for the disk. That costs a copy, and suits a writer that
    /// checkpoints rarely under moderate load. Values of 256 KiB or more still bypass the cache.
    pub fn keep_cached(&mut self) {
        if let Some(plan) = &mut self.plan {
            plan.keeps_cached = true;
        }
    }

    /// Writes the frozen state and makes it durable, with one sync. Pass the result to
    /// [`Tree::finish_checkpoint`](crate::Tree::finish_checkpoint).
    ///
    /// # Errors
    ///
    /// - [`Error::Full`]: the disk is full although the space was reserved. Nothing is lost: the
    ///   next [`Tree::checkpoint`](crate::Tree::checkpoint) writes this one first. This happens
    ///   only on some file systems; see [`revd_disk::File::allocate`].
    /// - [`Error::Disk`]. The tree is then poisoned: it can still be read, but the file must be
    ///   opened again before it can be changed.
    pub fn write(mut self) -> Result<CheckpointResult, Error> {
        let mut plan = self.plan.take().expect("a checkpoint is written only once");
        let mut guard = PoisonGuard(Some(plan.pages.clone()));
        let written = plan.write();
        // A write that fails on a full disk can be retried. A sync cannot, because it is unknown
        // which pages the kernel has discarded.
        let is_full = |error: &revd_disk::Error| {
            error.is_full() && error.operation() == revd_disk::Operation::Write
        };
        if matches!(&written, Err(Error::Disk(error)) if is_full(error)) {
            guard.0 = None;
            let needed_bytes = plan.items.iter().map(|item| u64::from(item.blocks())).sum::<u64>()
                * BLOCK_BYTES as u64;
            // `drop` passes the plan to the writer, whose next checkpoint retries it.
            self.plan = Some(plan);
            return Err(Error::Full { free_bytes: 0, needed_bytes });
        }
        let (sequence, bytes) = written?;
        guard.0 = None;
        let swept = plan
            .items
            .iter()
            .filter(|it| matches!(it, DirtyItem::Leaf(leaf) if leaf.is_from_sweep));
        let swept_bytes = swept.map(|leaf| u64::from(leaf.blocks()) * BLOCK_BYTES as u64).sum();
        Ok(CheckpointResult { sequence, bytes, swept_bytes, dropped: Arc::clone(&self.dropped) })
    }
}

impl Drop for Checkpoint {
    fn drop(&mut self) {
        if let Some(plan) = self.plan.take() {
            *self.dropped.lock() = Some(DroppedCheckpoint::Unwritten(plan));
        }
    }
}

/// Poisons the tree unless the checkpoint was written completely. After an error or a panic, blocks
/// may be half written, and no later checkpoint may rely on them.
struct PoisonGuard(Option<Arc<Pages>>);

impl Drop for PoisonGuard {
    fn drop(&mut self) {
        if let Some(pages) = &self.0 {
            pages.poison();
        }
    }
}

impl WritePlan {
    /// Writes everything. Returns the number of the checkpoint and the bytes written. May be called
    /// again after a full disk.
    fn write(&mut self) -> Result<(u64, u64), Error> {
        let pages = self.pages.clone();
        let mut buffer = pages.write_buffer.lock();
        buffer.clear();
        let bytes: u64 = self.items.iter().map(|item| u64::from(item.blocks())).sum();
        buffer.reserve(match bytes as usize * BLOCK_BYTES + DIRECT_WRITE_BYTES_MIN / 2 {
            _ if self.keeps_cached => DIRECT_WRITE_BYTES_MIN,
            // Unlike heap memory, a huge page returns to the system when it is freed.
            needed if needed > KEPT_BUFFER_BYTES_MAX => WRITE_BUFFER_BYTES,
            needed => needed.next_power_of_two(),
        });
        let mut output = BlockWriter::new(&pages, &mut buffer);
        if let Some(run) = self.to_zero_fill {
            output.zero_fill(run)?;
        }
        for item in &self.items {
            let run =
                item.location().run().expect("every node and large value was assigned disk blocks");
            let stays_cached = self.keeps_cached || item.stays_cached();
            let crc = match item {
                DirtyItem::Extent(extent) if extent.bytes.len() >= WRITE_BUFFER_BYTES => {
                    output.write_large(run, &extent.bytes)?
                }
                DirtyItem::Extent(_) => output.write(run, stays_cached, |out| item.encode(out))?,
                _ => output.write(run, stays_cached, |out| {
                    let start = out.len();
                    item.encode(out);
                    let len = out.len() - start;
                    out.pad_to_block();
                    correction::add_hash(&mut out[start..], len);
                })?,
            };
            item.location().set_checksum(crc);
        }
        for image in &self.map {
            let run =
                image.location.run().expect("every allocation-map page was assigned disk blocks");
            let crc = output.write(run, false, |out| image.encode(out))?;
            image.location.set_checksum(crc);
        }
        self.complete_commit();
        let commit = self.commit.encode();
        let crc = output.write(self.commit_run, false, |out| out.extend_from_slice(&commit))?;
        let sequence = self.commit.sequence;
        let slot = Slot { sequence, commit: self.commit_run, crc };
        let block = SLOT_BLOCKS[(sequence % 2) as usize];
        output
            .write(Run { block, blocks: 1 }, false, |out| out.extend_from_slice(&slot.encode()))?;
        let bytes = output.finish()?;
        buffer.clear_and_shrink(KEPT_BUFFER_BYTES_MAX);
        drop(buffer);
        pages.file.sync_data()?;
        if !self.allows_fallback && sequence > 1 {
            // From now on no crash explains damage to this checkpoint. A failure loses no data.
            let _ = vacate_other_slot(&pages, sequence);
        }
        let holes = self.punched.iter().take_while(|run| pages.punch(**run)).count();
        if let Some(step) = &self.erased {
            erase(&pages, step.zeros.iter().chain(&self.punched[holes..]))?;
        }
        Ok((sequence, bytes))
    }

    /// Fills in the commit record's pointers, now that their targets have checksums.
    fn complete_commit(&mut self) {
        let pointer = |link: &Link| {
            link.pointer().expect("nodes are written before the commit record that points to them")
        };
        let commit = &mut self.commit;
        commit.base = self.base.pointer();
        commit.open = self.open.as_ref().and_then(|location| location.pointer());
        commit.recent = self.recent.iter().map(|(key, link)| (*key, pointer(link))).collect();
        commit.tables = self.tables.iter().map(|(table, link)| (*table, pointer(link))).collect();
        let locations = self.map_locations.iter().filter_map(|location| location.pointer());
        commit.map = locations.map(|pointer| (pointer.block, pointer.crc)).collect();
        commit.manifest = self.items.iter().filter_map(|item| item.location().pointer()).collect();
        assert_eq!(
            commit.map.len(),
            self.map_locations.len(),
            "some allocation-map pages of the checkpoint were not written"
        );
        assert_eq!(
            commit.manifest.len(),
            self.items.len(),
            "some nodes or large values of the checkpoint were not written"
        );
    }
}

/// Fills runs with zeros, and makes that and the holes durable.
fn erase<'a>(pages: &Pages, runs: impl Iterator<Item = &'a Run>) -> Result<(), Error> {
    let zeros = vec![0; DIRECT_WRITE_BYTES_MIN];
    for run in runs {
        let end = run.offset() + run.bytes();
        for offset in (run.offset()..end).step_by(zeros.len()) {
            match pages.file.write_at(&zeros[..zeros.len().min((end - offset) as usize)], offset) {
                // These blocks have no disk space, or the file system overwrites none in place.
                Err(error) if error.is_full() => {}
                written => written?,
            }
        }
    }
    Ok(pages.file.sync_data()?)
}

/// A buffered writer that combines adjacent runs of blocks into one system call.
struct BlockWriter<'p> {
    pages: &'p Pages,
    buffer: &'p mut Buffer,
    /// The offset in the file at which the buffer will be written.
    offset: u64,
    bytes: u64,
    /// Whether the buffer holds a node that must stay in the page cache. It is then flushed before
    /// it reaches [`DIRECT_WRITE_BYTES_MIN`].
    stays_cached: bool,
}

impl<'p> BlockWriter<'p> {
    fn new(pages: &'p Pages, buffer: &'p mut Buffer) -> BlockWriter<'p> {
        BlockWriter { pages, buffer, offset: 0, bytes: 0, stays_cached: false }
    }

    /// Writes a run and returns the checksum of its blocks.
    fn write(
        &mut self,
        run: Run,
        stays_cached: bool,
        encode: impl FnOnce(&mut Buffer),
    ) -> Result<u32, Error> {
        let start = self.begin(run, stays_cached)?;
        encode(self.buffer);
        let len = self.buffer.len() - start;
        assert!(
            len as u64 <= run.bytes(),
            "{len} encoded bytes do not fit in their blocks, {run:?}"
        );
        self.buffer.resize(start + run.bytes() as usize);
        Ok(checksum(&self.buffer[start..]))
    }

    /// Writes a value that may exceed the buffer, in parts. Returns the checksum of its blocks.
    fn write_large(&mut self, run: Run, bytes: &[u8]) -> Result<u32, Error> {
        let mut hasher = crc32fast::Hasher::new();
        let mut block = run.block;
        for part in bytes.chunks(WRITE_BUFFER_BYTES) {
            let start = self.begin(Run { block, blocks: blocks_of(part.len()) }, false)?;
            self.buffer.extend_from_slice(part);
            self.buffer.pad_to_block();
            hasher.update(&self.buffer[start..]);
            block += blocks_of(part.len());
        }
        Ok(hasher.finalize())
    }

    /// Flushes the buffer unless `run` can extend it. Returns the run's offset in the buffer.
    fn begin(&mut self, run: Run, stays_cached: bool) -> Result<usize, Error> {
        let is_adjacent = self.offset + self.buffer.len() as u64 == run.offset();
        let len = self.buffer.len() + run.bytes() as usize;
        let len_max = if stays_cached || self.stays_cached {
            DIRECT_WRITE_BYTES_MIN - 1
        } else {
            WRITE_BUFFER_BYTES
        };
        if !is_adjacent || len > len_max {
            self.flush()?;
            self.offset = run.offset();
        }
        self.stays_cached |= stays_cached;
        Ok(self.buffer.len())
    }

    fn zero_fill(&mut self, run: Run) -> Result<(), Error> {
        self.flush()?;
        self.offset = run.offset();
        self.buffer.resize(run.bytes() as usize);
        self.flush()
    }

    fn flush(&mut self) -> Result<(), Error> {
        if !self.buffer.is_empty() {
            match &self.pages.direct {
                Some(direct) if self.buffer.len() >= DIRECT_WRITE_BYTES_MIN => {
                    direct.write_unsynced_at(&*self.buffer, self.offset)?;
                }
                _ => self.pages.file.write_at(&*self.buffer, self.offset)?,
            }
            self.bytes += self.buffer.len() as u64;
            self.offset += self.buffer.len() as u64;
            self.buffer.clear();
        }
        self.stays_cached = false;
        Ok(())
    }

    fn finish(mut self) -> Result<u64, Error> {
        self.flush()?;
        Ok(self.bytes)
    }
}
