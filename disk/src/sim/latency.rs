//! The latency model of the simulated disk. It adds up how long the operations would take on a real
//! disk, but never makes the caller wait.

use super::state::Request;
use crate::Operation;

/// The base durations of operations, typical of a good SSD.
const LOOKUP_NS: u64 = 1_000;
const CACHED_CHANGE_NS: u64 = 5_000;
const READ_NS: u64 = 50_000;
const SYNC_NS: u64 = 100_000;

/// The read and write bandwidth.
const BYTES_PER_NS: u64 = 2;

/// The duration of an operation in nanoseconds, if no fault slows it down.
pub(super) fn duration(request: &Request<'_>) -> u64 {
    let access = match request.operation {
        Operation::Read => READ_NS,
        Operation::Write if request.synced => SYNC_NS,
        Operation::Sync | Operation::SyncDir => SYNC_NS,
        Operation::Write
        | Operation::CreateDir
        | Operation::Rename
        | Operation::Remove
        | Operation::Allocate
        | Operation::PunchHole
        | Operation::Truncate => CACHED_CHANGE_NS,
        _ => LOOKUP_NS,
    };
    match request.operation {
        Operation::Read | Operation::Write => access + request.bytes / BYTES_PER_NS,
        _ => access,
    }
}
