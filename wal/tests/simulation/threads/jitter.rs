//! A disk wrapper that delays operations at random, to vary how threads interleave.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use revd_disk::{Disk, Operation};
use revd_sim::disk::HookedDisk;

/// Spreads a number over all bits.
pub(crate) fn mix(number: u64) -> u64 {
    let mixed = (number ^ (number >> 32)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mixed = (mixed ^ (mixed >> 29)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed ^ (mixed >> 32)
}

/// Wraps `disk` with random delays, drawn from `seed`.
pub(crate) fn with_jitter(disk: impl Disk + 'static, seed: u64) -> HookedDisk {
    let draws = AtomicU64::new(0);
    HookedDisk::before(disk, move |call| {
        if matches!(call.operation, Operation::Length | Operation::Allocated | Operation::Mark) {
            return Ok(());
        }
        let drawn = mix(seed ^ draws.fetch_add(1, Ordering::Relaxed));
        match drawn % 8 {
            0 => thread::sleep(Duration::from_micros(drawn / 8 % 500)),
            1 | 2 => thread::yield_now(),
            _ => {}
        }
        Ok(())
    })
}
