//! Applies changes to the v2 store, and estimates the space that they need.

use revd_btree::internal::row_space;
use revd_mvcc::store::SpaceEstimate;

use crate::command::{Rejected, Response};
use crate::error::Fatal;
use crate::state::machine::Machine;
use crate::v2::Change;

/// The bytes that a change needs in addition to its path and value, including its history event.
const OVERHEAD_BYTES: usize = 512;

/// The bytes that a directory's row needs in addition to its path.
const DIRECTORY_OVERHEAD_BYTES: usize = 64;

pub(super) fn change(
    machine: &mut Machine,
    change: &Change,
) -> Result<Result<Response, Rejected>, Fatal> {
    Ok(Ok(Response::V2(machine.v2.apply(&mut machine.store, change)?)))
}

/// The quota cost of a change. Path and value count twice: for the node, and for the event.
pub(super) fn cost(change: &Change) -> i64 {
    change.operation.added_bytes().map_or(0, |added| (OVERHEAD_BYTES + 2 * added) as i64)
}

/// The space for the directories that a change may have to create. Which of them exist is known
/// only when it is applied.
pub(super) fn directories(change: &Change) -> SpaceEstimate {
    let Some(path) = change.operation.created_path() else { return SpaceEstimate::default() };
    let ends = path.as_bytes().iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    let mut sum = SpaceEstimate::default();
    for (length, _) in ends {
        sum.add(row_space(DIRECTORY_OVERHEAD_BYTES + length));
    }
    sum
}

/// The event also holds the previous value, which is assumed to be as long as the new one.
pub(super) fn growth(change: &Change) -> SpaceEstimate {
    change.operation.added_bytes().map_or_else(SpaceEstimate::default, |added| SpaceEstimate {
        records: 3,
        bytes: (OVERHEAD_BYTES + 3 * added) as u64,
        long: 2 * row_space(added).long,
    })
}
