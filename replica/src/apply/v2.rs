//! Applies changes of the v2 store, and tells what room they need.

use revd_mvcc::Growth;

use crate::command::{Answer, Rejected};
use crate::error::Fatal;
use crate::machine::Machine;
use crate::v2::{Change, LONG_BYTES};

/// The bytes of a change besides its path and value, with what the history takes.
const OVERHEAD: usize = 512;

/// The bytes of a directory's row besides its path.
const DIRECTORY_OVERHEAD: u64 = 64;

pub(super) fn change(
    machine: &mut Machine,
    change: &Change,
) -> Result<Result<Answer, Rejected>, Fatal> {
    Ok(Ok(Answer::V2(machine.v2.apply(&mut machine.store, change)?)))
}

/// The bytes that a change takes: once for the node, and once for the event.
pub(super) fn cost(change: &Change) -> i64 {
    change.operation.added_bytes().map_or(0, |added| (OVERHEAD + 2 * added) as i64)
}

/// The space for the directories that a change may have to create. Which of them exist is known
/// only when it is applied.
pub(super) fn directories(change: &Change) -> Growth {
    let Some(path) = change.operation.created_path() else { return Growth::default() };
    let ends = path.as_bytes().iter().enumerate().skip(1).filter(|(_, byte)| **byte == b'/');
    let mut sum = Growth::default();
    for (length, _) in ends {
        let (bytes, long) = (DIRECTORY_OVERHEAD + length as u64, u64::from(length > LONG_BYTES));
        sum.add(Growth { records: 1, bytes, long });
    }
    sum
}

/// The event has the value before the change, too. It is taken to be as long as the new one.
pub(super) fn growth(change: &Change) -> Growth {
    change.operation.added_bytes().map_or_else(Growth::default, |added| Growth {
        records: 3,
        bytes: (OVERHEAD + 3 * added) as u64,
        long: if added > LONG_BYTES { 2 } else { 0 },
    })
}
