//! Lets entries that add data wait for the sweeps, while the database is well beyond its quota.
//!
//! A member slows down only the writes that it receives itself. If its sweeps are slower than the
//! writes at other members, nothing else would limit its database.

use super::machine::Machine;
use crate::command::{AlarmType, Command};

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Overrun {
    /// The bytes in use from which entries wait.
    bytes_max: Option<u64>,
    /// Whether the next entry does.
    pub(super) is_waiting: bool,
}

impl Machine {
    /// Sets the size from which entries wait. Returns whether one waits, and may continue now.
    pub(crate) fn limit_overrun(&mut self, bytes_max: Option<u64>) -> bool {
        self.overrun.bytes_max = bytes_max;
        self.awaits_sweeps() && !self.is_overrun()
    }

    /// Whether the next entry, which has this command, must wait.
    pub(super) fn must_await_sweeps(&mut self, command: &Command) -> bool {
        // With the alarm, the entry is rejected.
        self.overrun.is_waiting =
            self.is_overrun() && command.cost() > 0 && !self.has_alarm(AlarmType::NoSpace);
        self.overrun.is_waiting
    }

    pub(crate) fn awaits_sweeps(&self) -> bool {
        self.overrun.is_waiting && self.is_stalled()
    }

    fn is_overrun(&self) -> bool {
        self.overrun.bytes_max.is_some_and(|max| self.store.quota_bytes() > max)
            && self.is_compacting()
    }
}
