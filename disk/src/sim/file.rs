//! The implementation of [`File`] for the simulated disk.

use std::fmt;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::{Mutex, MutexGuard};
use rustix::io::Errno;

use super::fault::Effect;
use super::state::{InodeId, Progress, Request, State, survived};
use super::survival::Survival;
use crate::file::MARK_MAX;
use crate::real::assert_aligned;
use crate::{Access, BLOCK, Error, File, Kind, Mapping, Operation};

pub(super) struct SimFile {
    state: Arc<Mutex<State>>,
    epoch: u64,
    /// Identifies the mark of this handle.
    handle: u64,
    inode: InodeId,
    path: PathBuf,
    access: Access,
    direct: bool,
    poisoned: AtomicBool,
}

impl SimFile {
    pub(super) fn new(
        state: &Arc<Mutex<State>>,
        locked: &mut State,
        inode: InodeId,
        path: PathBuf,
        access: Access,
    ) -> SimFile {
        locked.inode(inode).handles += 1;
        SimFile {
            state: Arc::clone(state),
            epoch: locked.epoch,
            handle: locked.next_handle(),
            inode,
            path,
            access,
            direct: access == Access::Direct && !locked.refuses_direct,
            poisoned: AtomicBool::new(false),
        }
    }

    /// The state of the disk. Fails if the process was killed or the power failed after this handle
    /// was opened.
    fn live(&self, operation: Operation) -> Result<MutexGuard<'_, State>, Error> {
        let state = self.state.lock();
        if state.epoch != self.epoch {
            Err(self.request(operation).fails(Kind::Crashed))
        } else {
            Ok(state)
        }
    }

    fn request(&self, operation: Operation) -> Request<'_> {
        Request { file: Some(self.inode), ..Request::new(operation, &self.path) }
    }

    fn read<T>(
        &self,
        request: &Request<'_>,
        work: impl FnOnce(&mut State) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let mut state = self.live(request.operation)?;
        state.begin_read(request)?;
        work(&mut state)
    }

    /// Changes the length or the disk space of the file. A fault makes the whole call fail; nothing
    /// changes then.
    fn change(
        &self,
        request: &Request<'_>,
        grows: bool,
        work: impl FnOnce(&mut State, u64),
    ) -> Result<(), Error> {
        self.check_writable(request)?;
        let mut state = self.live(request.operation)?;
        let progress = state.begin_plain_change(request)?;
        if grows {
            self.check_space(&mut state, request)?;
        }
        let order = state.next_order();
        work(&mut state, order);
        survived(progress, request)
    }

    fn check_space(&self, state: &mut State, request: &Request<'_>) -> Result<(), Error> {
        let missing = match state.copies_on_write && request.operation == Operation::Write {
            true => request.bytes,
            false => state.inode(self.inode).missing(request.offset, request.bytes),
        };
        let taken = if state.capacity == u64::MAX { 0 } else { state.allocated() };
        if missing > state.capacity.saturating_sub(taken) {
            return Err(request.fails_with(Errno::NOSPC));
        }
        Ok(())
    }

    /// Writes `buf`. With `synced`, the bytes are durable on return.
    fn write(&self, buf: &[u8], offset: u64, synced: bool) -> Result<(), Error> {
        if self.access == Access::Direct {
            assert_aligned(buf, offset);
        }
        let bytes = buf.len() as u64;
        let request = Request { offset, bytes, synced, ..self.request(Operation::Write) };
        let written = self.check_writable(&request).and_then(|()| {
            let mut state = self.live(Operation::Write)?;
            let progress = state.begin_change(&request)?;
            self.check_space(&mut state, &request)?;
            match progress {
                Progress::Faulted(effect) => {
                    self.write_with_fault(&mut state, buf, &request, effect)
                }
                _ => {
                    let order = state.next_order();
                    let durable = synced && progress == Progress::Normal;
                    state.inode(self.inode).write(buf, offset, order, durable);
                    survived(progress, &request)
                }
            }
        });
        written.map_err(|error| error.at(offset))
    }

    /// Performs a write with an injected fault.
    fn write_with_fault(
        &self,
        state: &mut State,
        buf: &[u8],
        request: &Request<'_>,
        effect: Effect,
    ) -> Result<(), Error> {
        let (offset, order) = (request.offset, state.next_order());
        let (inode, random) = state.inode_and_random(self.inode);
        match effect {
            Effect::Lost => return Ok(()),
            Effect::Misdirected(target) => {
                if is_within(target, request.bytes) {
                    inode.write(buf, target, order, request.synced);
                }
                return Ok(());
            }
            Effect::Swapped => {
                inode.write(&swapped(buf), offset, order, request.synced);
                return Ok(());
            }
            Effect::Torn => inode.write_torn(buf, offset, order, random),
            Effect::Short(bytes) => {
                let unit = if self.access == Access::Direct { BLOCK } else { 1 };
                let bytes = usize::try_from(bytes).map_or(buf.len(), |bytes| bytes.min(buf.len()));
                inode.write(&buf[..bytes - bytes % unit], offset, order, request.synced);
            }
            _ => {}
        }
        let error = request.fault_error(effect);
        if self.is_direct() && !error.is_full() {
            self.poison();
        }
        Err(error)
    }

    /// Rejects what the operating system would reject: a change through a read-only or poisoned
    /// handle, and a range past the largest possible offset.
    fn check_writable(&self, request: &Request<'_>) -> Result<(), Error> {
        if self.access == Access::Read {
            return Err(request.fails_with(Errno::BADF));
        }
        if self.poisoned.load(Ordering::Acquire) {
            return Err(request.fails(Kind::Poisoned));
        }
        if !is_within(request.offset, request.bytes) {
            return Err(request.fails_with(Errno::INVAL));
        }
        Ok(())
    }

    fn poison(&self) {
        self.poisoned.store(true, Ordering::Release);
    }
}

impl File for SimFile {
    fn len(&self) -> Result<u64, Error> {
        self.read(&self.request(Operation::Length), |state| Ok(state.inode(self.inode).len()))
    }

    fn read_at(&self, buf: &mut [u8], offset: u64) -> Result<usize, Error> {
        let bytes = buf.len() as u64;
        let request = Request { offset, bytes, ..self.request(Operation::Read) };
        let read = self.read(&request, |state| {
            if !is_within(offset, bytes) {
                return Err(request.fails_with(Errno::INVAL));
            }
            Ok(state.inode(self.inode).read(buf, offset))
        });
        read.map_err(|error| error.at(offset))
    }

    fn unexpected_end(&self, offset: u64) -> Error {
        self.request(Operation::Read).fails(Kind::UnexpectedEnd).at(offset)
    }

    fn write_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.write(buf, offset, self.is_direct())
    }

    fn write_unsynced_at(&self, buf: &[u8], offset: u64) -> Result<(), Error> {
        self.write(buf, offset, false)
    }

    fn is_direct(&self) -> bool {
        self.direct
    }

    fn sync_data(&self) -> Result<(), Error> {
        let request = self.request(Operation::Sync);
        if self.poisoned.load(Ordering::Acquire) {
            return Err(request.fails(Kind::Poisoned));
        }
        let mut state = self.live(Operation::Sync)?;
        let progress = state.begin_change(&request)?;
        match progress {
            Progress::Normal => state.inode(self.inode).sync(),
            Progress::PowerFails | Progress::Faulted(Effect::Lost) => {}
            Progress::Faulted(effect) => {
                let (inode, random) = state.inode_and_random(self.inode);
                let survival = Survival::Each(random.below(256) as u8);
                inode.sync_failed(&survival, random);
                self.poison();
                return Err(request.fault_error(effect));
            }
        }
        survived(progress, &request)
    }

    fn allocate(&self, offset: u64, len: u64) -> Result<(), Error> {
        let request = Request { offset, bytes: len, ..self.request(Operation::Allocate) };
        let allocated = self.change(&request, true, |state, order| {
            state.inode(self.inode).allocate(offset, len, order);
        });
        allocated.map_err(|error| error.at(offset))
    }

    fn punch_hole(&self, offset: u64, len: u64) -> Result<(), Error> {
        let request = Request { offset, bytes: len, ..self.request(Operation::PunchHole) };
        let punched = self.change(&request, false, |state, order| {
            state.inode(self.inode).punch_hole(offset, len, order);
        });
        punched.map_err(|error| error.at(offset))
    }

    fn truncate(&self, len: u64) -> Result<(), Error> {
        let request = Request { offset: len, ..self.request(Operation::Truncate) };
        let truncated = self.change(&request, false, |state, order| {
            state.inode(self.inode).truncate(len, order);
        });
        truncated.map_err(|error| error.at(len))
    }

    fn allocated(&self) -> Result<u64, Error> {
        self.read(&self.request(Operation::Allocated), |state| {
            Ok(state.inode(self.inode).allocated())
        })
    }

    fn map(&self, len: u64) -> Result<Mapping, Error> {
        self.read(&self.request(Operation::Map), |state| {
            let mapped = state.inode(self.inode).map(len);
            mapped.map_err(|source| Error::from_io(Operation::Map, &self.path, source))
        })
    }

    fn mark(&self, at: u64) -> Result<(), Error> {
        let request = Request { offset: at, ..self.request(Operation::Mark) };
        let marked = self.read(&request, |state| {
            if at > MARK_MAX {
                return Err(request.fails_with(Errno::INVAL));
            }
            state.inode(self.inode).mark(self.handle, at);
            Ok(())
        });
        marked.map_err(|error| error.at(at))
    }

    fn is_marked(&self, range: Range<u64>) -> Result<bool, Error> {
        let request = Request { offset: range.start, ..self.request(Operation::Mark) };
        let is_marked =
            self.read(&request, |state| Ok(state.inode(self.inode).is_marked(&range, self.handle)));
        is_marked.map_err(|error| error.at(range.start))
    }
}

impl Drop for SimFile {
    fn drop(&mut self) {
        let mut state = self.state.lock();
        if state.epoch == self.epoch {
            state.inode(self.inode).close(self.handle);
            state.collect(self.inode);
        }
    }
}

impl fmt::Debug for SimFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SimFile")
            .field("path", &self.path)
            .field("access", &self.access)
            .field("inode", &self.inode)
            .field("epoch", &self.epoch)
            .finish_non_exhaustive()
    }
}

/// True if the range ends at an offset that the operating system can represent: its offsets are
/// signed.
fn is_within(offset: u64, len: u64) -> bool {
    offset.checked_add(len).is_some_and(|end| i64::try_from(end).is_ok())
}

/// A copy of `buf` with the first and the last block swapped.
fn swapped(buf: &[u8]) -> Vec<u8> {
    let mut swapped = buf.to_vec();
    if buf.len() >= 2 * BLOCK {
        let (first, last) = swapped.split_at_mut(buf.len() - BLOCK);
        first[..BLOCK].swap_with_slice(last);
    }
    swapped
}
