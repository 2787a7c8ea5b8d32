//! When a member's event loop runs: soon after a request, and at the deadline that it has asked
//! for.

use revd_replica::Fatal;
use revd_sim::{Checked, Time, ensure};

use crate::event::{Event, MS};
use crate::support::Request;
use crate::world::World;

/// The shortest time between two iterations.
const TIMER_DELAY: Time = MS / 20;

/// An event loop that asks this often in a row for the next iteration at once would occupy a CPU.
const HURRIED_MAX: u32 = 100;

impl World {
    /// Schedules an iteration of the member's loop, because it has a new input.
    pub(crate) fn drive_later(&mut self, idx: usize) {
        let member = &mut self.members[idx];
        if !member.process().is_blocked() && !std::mem::replace(&mut member.tasks.drive_due, true) {
            let time = self.time + 1 + self.rng.below(self.plan.batch_delay);
            self.queue.push(time, Event::Drive(member.life));
        }
    }

    pub(crate) fn iterate(&mut self, idx: usize) -> Result<(), Fatal> {
        let member = &mut self.members[idx];
        if member.process().is_blocked() || member.process().inbox.is_empty() {
            return Ok(());
        }
        // Some applies take until the next tick, so that peers get ahead of this member.
        let is_slow = self.plan.weights.long_applies > 0 && !self.healing && self.rng.permille(50);
        let blocks = is_slow || member.blocked_until > self.time;
        let process = member.process_mut();
        process.iterate(blocks)?;
        let is_hurried = process.event_loop.deadline() == Some(process.host.now);
        member.tasks.hurried = if is_hurried { member.tasks.hurried + 1 } else { 0 };
        Ok(())
    }

    /// Ends a long apply, or runs its stand-in.
    pub(crate) fn continue_apply(&mut self, idx: usize) -> Result<(), Fatal> {
        let member = &mut self.members[idx];
        if !member.process().is_blocked() {
            return Ok(());
        }
        if member.blocked_until <= self.time {
            return member.process_mut().iterate(false);
        }
        self.totals.stand_in_steps += 1;
        member.process_mut().stand_in();
        Ok(())
    }

    pub(crate) fn on_timer(&mut self, idx: usize, set_to: Time) -> Result<(), Fatal> {
        let is_set = self.members[idx].tasks.timer.take_if(|at| *at == set_to).is_some();
        let process = self.members[idx].process_mut();
        if !is_set || process.event_loop.deadline().is_none_or(|at| at > process.host.now) {
            return Ok(());
        }
        process.inbox.push(Request::Timer);
        self.iterate(idx)
    }

    pub(crate) fn schedule_iteration(&mut self, idx: usize) -> Checked {
        if !self.members[idx].process().inbox.is_empty() {
            self.drive_later(idx);
        }
        let member = &mut self.members[idx];
        // A planted bug must be found by its harm to clients.
        let spins = member.tasks.hurried >= HURRIED_MAX && self.bug.is_none();
        ensure!(!spins, "the event loop of member {} spins", idx + 1);
        let deadline =
            member.process().event_loop.deadline().filter(|_| !member.process().is_blocked());
        let due = deadline.map(|at| member.time_of(at).max(self.time + TIMER_DELAY));
        if let Some(due) = due.filter(|due| member.tasks.timer.is_none_or(|set| *due < set)) {
            member.tasks.timer = Some(due);
            self.queue.push(due, Event::Timer(member.life, due));
        }
        Ok(())
    }
}
