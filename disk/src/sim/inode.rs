//! The state of a simulated file: what reads return, what is durable, and which changes are
//! pending.

use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use super::content::{Content, Page, Sectors, beyond, pages_of, parts, sectors_of};
use super::survival::{Random, Survival, Survivors};
use crate::mapping::Memory;
use crate::{BLOCK, Mapping, SECTOR};

/// A simulated file. Each sector of each page has a durable version, the current version that reads
/// return, and all versions since the last sync. A power loss may leave any of them.
#[derive(Debug, Default)]
pub(super) struct Inode {
    now: Content,
    durable: Content,
    pending: BTreeMap<u64, Vec<Version>>,
    /// The length changes since the last sync, as (change number, length).
    lengths: Vec<(u64, u64)>,
    /// The memory that backs the mappings of this file.
    memories: Vec<Memory>,
    /// The number of open handles. The file outlives its last name while there is one.
    pub(super) handles: usize,
    /// The marked offset of each handle.
    marks: BTreeMap<u64, u64>,
}

/// The content of a page after a change. Only the sectors that the change touched are valid.
#[derive(Clone, Debug)]
struct Version {
    order: u64,
    sectors: Sectors,
    page: Option<Page>,
}

/// The maximum number of pending versions of a page. Beyond it, the two oldest are merged, and
/// survive a power loss together.
const VERSIONS_MAX: usize = 16;

impl Inode {
    /// A copy without mappings, handles and marks.
    pub(super) fn fork(&self) -> Inode {
        Inode {
            now: self.now.clone(),
            durable: self.durable.clone(),
            pending: self.pending.clone(),
            lengths: self.lengths.clone(),
            memories: Vec::new(),
            handles: 0,
            marks: BTreeMap::new(),
        }
    }

    /// Moves the mark of a handle to this offset.
    pub(super) fn mark(&mut self, handle: u64, at: u64) {
        self.marks.insert(handle, at);
    }

    pub(super) fn is_marked(&self, range: &Range<u64>, except: u64) -> bool {
        self.marks.iter().any(|(handle, at)| *handle != except && range.contains(at))
    }

    /// Closes a handle.
    pub(super) fn close(&mut self, handle: u64) {
        self.handles -= 1;
        self.marks.remove(&handle);
    }

    /// Drops all handles, because their process has exited.
    pub(super) fn close_all(&mut self) {
        self.handles = 0;
        self.marks.clear();
    }

    pub(super) fn len(&self) -> u64 {
        self.now.len
    }

    /// The disk space that the file takes, in bytes.
    pub(super) fn allocated(&self) -> u64 {
        (self.now.pages.len() * BLOCK) as u64
    }

    /// The additional disk space that a write or allocation of this range needs, in bytes.
    pub(super) fn missing(&self, offset: u64, len: u64) -> u64 {
        let present = self.now.pages.range(pages_of(offset, len)).count();
        (pages_of(offset, len).count() - present) as u64 * BLOCK as u64
    }

    pub(super) fn evict(&mut self) {
        self.memories.iter().for_each(|memory| memory.evict(self.now.len));
    }

    pub(super) fn read(&self, buf: &mut [u8], offset: u64) -> usize {
        let room = usize::try_from(self.now.len.saturating_sub(offset)).unwrap_or(usize::MAX);
        let len = room.min(buf.len());
        for (number, within, part) in parts(offset, len) {
            match self.now.pages.get(&number) {
                Some(page) => buf[part].copy_from_slice(&page[within]),
                None => buf[part].fill(0),
            }
        }
        len
    }

    /// Writes `buf`. With `durable`, the bytes are durable at once, and so is the length if the
    /// file grew.
    pub(super) fn write(&mut self, buf: &[u8], offset: u64, order: u64, durable: bool) {
        if buf.is_empty() {
            return;
        }
        for (number, within, part) in parts(offset, buf.len()) {
            let mut page = match self.now.pages.get(&number) {
                Some(page) if within.len() < BLOCK => **page,
                _ => [0; BLOCK],
            };
            page[within.clone()].copy_from_slice(&buf[part]);
            let sectors = sectors_of(within);
            self.set(number, Some(Arc::new(page)), Version { order, sectors, page: None }, durable);
        }
        self.mirror(buf, offset);
        let end = offset + buf.len() as u64;
        if end > self.now.len {
            self.set_len(end, order, durable);
        } else if durable && self.may_end_before(end) {
            // The written bytes are durable, so a length that includes them has to be durable too.
            self.durable.cut(self.now.len);
            self.lengths.clear();
        } else if end > self.durable.len && self.lengths.is_empty() {
            // A failed sync has lost the length. The next sync has to make it durable, or the bytes
            // written now would be past the end of the file.
            self.lengths.push((order, self.now.len));
        }
    }

    /// True if a power loss may leave the file shorter than `end`.
    fn may_end_before(&self, end: u64) -> bool {
        self.durable.len < end || self.lengths.iter().any(|(_, len)| *len < end)
    }

    /// Writes an arbitrary subset of the sectors, as a write that fails midway does.
    pub(super) fn write_torn(&mut self, buf: &[u8], offset: u64, order: u64, random: &mut Random) {
        let mut start = 0;
        while start < buf.len() {
            let left_of_sector = SECTOR - ((offset as usize + start) % SECTOR);
            let end = buf.len().min(start + left_of_sector);
            if random.below(2) == 0 {
                self.write(&buf[start..end], offset + start as u64, order, false);
            }
            start = end;
        }
    }

    /// Reserves disk space. The bytes that reads return stay the same, so only the length is
    /// pending.
    pub(super) fn allocate(&mut self, offset: u64, len: u64, order: u64) {
        if len == 0 {
            return;
        }
        let zeros: Page = Arc::new([0; BLOCK]);
        for number in pages_of(offset, len) {
            self.now.pages.entry(number).or_insert_with(|| Arc::clone(&zeros));
            self.durable.pages.entry(number).or_insert_with(|| Arc::clone(&zeros));
        }
        if offset + len > self.now.len {
            self.set_len(offset + len, order, false);
        }
    }

    pub(super) fn punch_hole(&mut self, offset: u64, len: u64, order: u64) {
        let end = offset.saturating_add(len).min(self.now.len);
        self.erase(offset, end, order);
    }

    pub(super) fn truncate(&mut self, len: u64, order: u64) {
        if len < self.now.len {
            self.erase(len, self.now.len.next_multiple_of(BLOCK as u64), order);
        }
        self.set_len(len, order, false);
    }

    /// Zeroes `[from, to)`, and frees the pages that it covers completely.
    fn erase(&mut self, from: u64, to: u64, order: u64) {
        let numbers: Vec<u64> = self
            .now
            .pages
            .range(pages_of(from, to.saturating_sub(from)))
            .map(|(n, _)| *n)
            .collect();
        for number in numbers {
            let start = number * BLOCK as u64;
            let within = from.saturating_sub(start) as usize..BLOCK.min((to - start) as usize);
            let mut page = *self.now.pages[&number];
            page[within.clone()].fill(0);
            let page = if within.len() == BLOCK { None } else { Some(Arc::new(page)) };
            self.mirror(&[0; BLOCK][within.clone()], start + within.start as u64);
            let sectors = sectors_of(within);
            self.set(number, page, Version { order, sectors, page: None }, false);
        }
    }

    /// Makes all pending changes durable, except those that a failed sync has lost.
    pub(super) fn sync(&mut self) {
        for (number, versions) in std::mem::take(&mut self.pending) {
            let sectors = versions.iter().fold(0, |sectors, version| sectors | version.sectors);
            self.durable.merge(number, self.now.pages.get(&number), sectors);
        }
        if !self.lengths.is_empty() {
            self.lengths.clear();
            self.durable.cut(self.now.len);
        }
    }

    /// Simulates a failed sync: some pending sectors become durable, the others never will.
    pub(super) fn sync_failed(&mut self, survival: &Survival, random: &mut Random) {
        self.settle(survival, random);
    }

    /// Simulates a power loss: the surviving changes become the content.
    pub(super) fn crash(&mut self, survival: &Survival, random: &mut Random) -> Survivors {
        let survivors = self.settle(survival, random);
        self.now = self.durable.clone();
        self.memories.clear();
        survivors
    }

    /// The number of the oldest pending change.
    pub(super) fn oldest_pending(&self) -> Option<u64> {
        let versions = self.pending.values().flatten().map(|version| version.order);
        versions.chain(self.lengths.iter().map(|(order, _)| *order)).min()
    }

    /// Flips stored bits, both in the durable content and in what reads return.
    pub(super) fn damage(&mut self, offset: u64, mask: u8) {
        let (number, within) = (offset / BLOCK as u64, (offset % BLOCK as u64) as usize);
        for content in [&mut self.now, &mut self.durable] {
            content.page_mut(number)[within] ^= mask;
        }
        let byte = self.now.page_mut(number)[within];
        self.mirror(&[byte], offset);
    }

    /// Replaces stored bytes, both in the durable content and in what reads return.
    pub(super) fn overwrite(&mut self, offset: u64, bytes: &[u8]) {
        for (number, within, part) in parts(offset, bytes.len()) {
            for content in [&mut self.now, &mut self.durable] {
                content.page_mut(number)[within.clone()].copy_from_slice(&bytes[part.clone()]);
            }
        }
        self.mirror(bytes, offset);
    }

    /// Flips a random stored bit.
    pub(super) fn rot(&mut self, random: &mut Random) {
        let len = self.now.len.min(self.durable.len);
        let pages = self.durable.pages.keys().filter(|number| self.now.pages.contains_key(number));
        let pages: Vec<u64> = pages.copied().collect();
        if pages.is_empty() {
            return;
        }
        let start = pages[random.below(pages.len() as u64) as usize] * BLOCK as u64;
        let within = len.saturating_sub(start).min(BLOCK as u64);
        if within > 0 {
            let offset = start + random.below(within);
            self.damage(offset, 1 << random.below(8));
        }
    }

    pub(super) fn map(&mut self, len: u64) -> io::Result<Mapping> {
        self.memories.retain(Memory::is_mapped);
        if let Some(memory) = self.memories.iter().find(|memory| memory.mapping().len() == len) {
            return Ok(memory.mapping());
        }
        let memory = Memory::reserve(len)?;
        // New memory is zero, so pages of zeros need no copy.
        for (number, page) in self.now.pages.iter().filter(|(_, page)| page[..] != [0; BLOCK]) {
            memory.write(number * BLOCK as u64, &page[..])?;
        }
        let mapping = memory.mapping();
        self.memories.push(memory);
        Ok(mapping)
    }

    /// Copies a change into all mappings.
    fn mirror(&mut self, bytes: &[u8], offset: u64) {
        self.memories.retain(Memory::is_mapped);
        for memory in &self.memories {
            memory
                .write(offset, bytes)
                .expect("the backing memory of a simulated file is writable");
        }
    }

    /// Sets the current content of a page, and records `version` of it as durable or pending.
    fn set(&mut self, number: u64, page: Option<Page>, mut version: Version, durable: bool) {
        match &page {
            Some(page) => drop(self.now.pages.insert(number, Arc::clone(page))),
            None => drop(self.now.pages.remove(&number)),
        }
        version.page = page;
        if !durable {
            let versions = self.pending.entry(number).or_default();
            if versions.len() == VERSIONS_MAX {
                // The next version contains the bytes of the oldest, except where it has
                // overwritten them.
                let oldest = versions.remove(0);
                versions[0].sectors |= oldest.sectors;
            }
            versions.push(version);
            return;
        }
        self.durable.merge(number, version.page.as_ref(), version.sectors);
        if let Some(versions) = self.pending.get_mut(&number) {
            versions.iter_mut().for_each(|older| older.sectors &= !version.sectors);
            versions.retain(|older| older.sectors != 0);
            if versions.is_empty() {
                self.pending.remove(&number);
            }
        }
    }

    fn set_len(&mut self, len: u64, order: u64, durable: bool) {
        self.now.len = len;
        if durable {
            self.durable.len = len;
            self.lengths.clear();
        } else {
            self.lengths.push((order, len));
        }
    }

    /// Decides which pending changes survive, and makes them durable.
    fn settle(&mut self, survival: &Survival, random: &mut Random) -> Survivors {
        let mut survivors = Survivors::default();
        let mut len = self.durable.len;
        let mut decisive = 0;
        for (order, length) in std::mem::take(&mut self.lengths) {
            let spared = survival.survives(order, random);
            survivors.count(1, u64::from(spared));
            if spared {
                (decisive, len) = (order, length);
            }
        }
        survivors.digest([0, 0, 0, decisive]);
        for (number, versions) in std::mem::take(&mut self.pending) {
            let mut hidden = beyond(number, len);
            // From the newest version to the oldest: the newest surviving version of a sector wins.
            for version in versions.iter().rev() {
                let spared = spare(version, survival, random);
                survivors.count(version.sectors.count_ones().into(), spared.count_ones().into());
                let seen = spared & !hidden;
                hidden |= spared;
                self.durable.merge(number, version.page.as_ref(), seen);
                if seen != 0 {
                    survivors.digest([1, number, u64::from(seen), version.order]);
                }
            }
        }
        self.durable.cut(len);
        survivors
    }
}

/// Chooses the sectors of a version that survive.
fn spare(version: &Version, survival: &Survival, random: &mut Random) -> Sectors {
    let touched = (0..8).filter(|bit| version.sectors & (1 << bit) != 0);
    touched
        .filter(|_| survival.survives(version.order, random))
        .fold(0, |sectors, bit| sectors | 1 << bit)
}
