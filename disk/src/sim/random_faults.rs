//! Random fault injection: picks the faults for each operation from a seed and per-fault rates.

use super::fault::Effect;
use super::state::Request;
use super::survival::Random;
use crate::{BLOCK, Operation};

/// The rate of each fault, per million operations that it can apply to; see
/// [`Sim::fail_by_chance`](super::Sim::fail_by_chance). All rates are zero by default.
///
/// At most one fault determines the result of an operation, so the rates for one kind of operation
/// should add up to at most a million. Bit rot and slowness apply in addition.
///
/// ```
/// use revd_disk::Chances;
///
/// // One sync in 1,000 fails, and one operation in 100 is slow.
/// let chances = Chances { sync_error: 1_000, slow: 10_000, ..Chances::default() };
/// # let _ = chances;
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Chances {
    /// A read fails: [`Effect::Io`].
    pub read_error: u32,
    /// A change that is not a sync, such as a write, fails and does nothing: [`Effect::Io`].
    pub write_error: u32,
    /// A sync of a file or directory fails; a file is then poisoned: [`Effect::Io`].
    pub sync_error: u32,
    /// A write fails after some of its sectors: [`Effect::Torn`].
    pub torn_write: u32,
    /// A write ends early because the disk is full: [`Effect::Short`].
    pub short_write: u32,
    /// A write, allocation or creation finds the disk full: [`Effect::Full`].
    pub full: u32,
    /// A write reports success and does nothing: [`Effect::Lost`].
    pub lost_write: u32,
    /// A write goes to another block of the file: [`Effect::Misdirected`].
    pub misdirected_write: u32,
    /// A write of several blocks swaps the first and the last: [`Effect::Swapped`].
    pub swapped_write: u32,
    /// A bit of the file that is read, written or synced flips: [`Effect::Rot`].
    pub rot: u32,
    /// An operation takes 1 to 512 milliseconds longer: [`Effect::Slow`].
    pub slow: u32,
}

/// The denominator of the rates.
const ONE_MILLION: u64 = 1_000_000;

/// The fault rates, and the RNG that picks the faults.
#[derive(Clone, Debug)]
pub(super) struct FaultPicker {
    chances: Chances,
    random: Random,
}

impl FaultPicker {
    pub(super) fn new(seed: u64, chances: Chances) -> FaultPicker {
        FaultPicker { chances, random: Random::new(seed) }
    }

    /// Picks the effects on an operation, for a file of `len` bytes: first the additional ones,
    /// then the one that determines its result. Every call that picks no fault consumes the same
    /// number of random values.
    pub(super) fn draw(
        &mut self,
        request: &Request<'_>,
        len: u64,
    ) -> (Vec<Effect>, Option<Effect>) {
        let mut beside = Vec::new();
        let (slow, rot) = (self.random.below(ONE_MILLION), self.random.below(ONE_MILLION));
        if slow < u64::from(self.chances.slow) {
            beside.push(Effect::Slow(1_000_000 << self.random.below(10)));
        }
        let moves =
            [Operation::Read, Operation::Write, Operation::Sync].contains(&request.operation);
        if moves && rot < u64::from(self.chances.rot) {
            beside.push(Effect::Rot);
        }
        (beside, self.draw_end(request, len))
    }

    fn draw_end(&mut self, request: &Request<'_>, len: u64) -> Option<Effect> {
        let mut drawn = self.random.below(ONE_MILLION);
        let mut struck = None;
        for (chance, effect) in self.ends(request) {
            if drawn < u64::from(chance) {
                struck = Some(effect);
                break;
            }
            drawn -= u64::from(chance);
        }
        match struck? {
            Effect::Short(_) => Some(Effect::Short(self.random.below(request.bytes.max(1)))),
            Effect::Misdirected(_) => self.misdirect(request.offset, len),
            effect => Some(effect),
        }
    }

    /// The effects that can determine the result of an operation, with their rates. Lengths and
    /// offsets are chosen later.
    fn ends(&self, request: &Request<'_>) -> Vec<(u32, Effect)> {
        let chances = &self.chances;
        let creation = vec![(chances.write_error, Effect::Io), (chances.full, Effect::Full)];
        match request.operation {
            Operation::Read => vec![(chances.read_error, Effect::Io)],
            Operation::Sync | Operation::SyncDir => vec![(chances.sync_error, Effect::Io)],
            Operation::Write => vec![
                (chances.write_error, Effect::Io),
                (chances.torn_write, Effect::Torn),
                (chances.short_write, Effect::Short(0)),
                (chances.full, Effect::Full),
                (chances.lost_write, Effect::Lost),
                (chances.misdirected_write, Effect::Misdirected(0)),
                (chances.swapped_write, Effect::Swapped),
            ],
            Operation::CreateDir
            | Operation::Rename
            | Operation::Remove
            | Operation::PunchHole
            | Operation::Truncate => vec![(chances.write_error, Effect::Io)],
            Operation::Allocate => creation,
            Operation::Open if request.creates => creation,
            _ => Vec::new(),
        }
    }

    /// Chooses the same offset within another block of the file. `None` if it picks the same block.
    fn misdirect(&mut self, offset: u64, len: u64) -> Option<Effect> {
        let block = BLOCK as u64;
        let target = self.random.below(len / block + 1) * block + offset % block;
        (target != offset).then_some(Effect::Misdirected(target))
    }
}
