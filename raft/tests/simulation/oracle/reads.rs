//! Checks that reads are linearizable.
//!
//! A read must see every write that completed before the read started. A write cannot complete
//! before some member knows that it is committed. So each read index must be at least the highest
//! commit index of any member when the read started. This is stricter than what a client could
//! observe, but every correct read satisfies it.

use std::collections::BTreeMap;

use revd_raft::{Index, ReadId};
use revd_sim::{Checked, Life, ensure};

use crate::machine::{KEYS, Register, State};

#[derive(Clone, Default, Hash)]
pub(crate) struct Reads {
    pending: Vec<PendingRead>,
    /// Maps a member's read id to the read. Drivers reuse ids after a restart.
    numbers: BTreeMap<(usize, u32, ReadId), usize>,
    /// All writes to each register, in order.
    writes: [Vec<Register>; KEYS],
}

#[derive(Clone, Hash)]
struct PendingRead {
    /// The highest commit index when the read started.
    floor: Index,
    resolved: bool,
    served: bool,
}

impl Reads {
    /// Records a new read, and returns its index in the list. `floor` is the highest commit index
    /// of any member.
    pub(crate) fn begin(&mut self, by: Life, id: ReadId, floor: Index) -> usize {
        self.numbers.insert((by.member, by.incarnation, id), self.pending.len());
        self.pending.push(PendingRead { floor, resolved: false, served: false });
        self.pending.len() - 1
    }

    fn of(&mut self, by: Life, id: ReadId) -> Option<&mut PendingRead> {
        let slot = self.numbers.get(&(by.member, by.incarnation, id))?;
        Some(&mut self.pending[*slot])
    }

    /// Checks a read that has received its read index, or has failed.
    pub(crate) fn resolved(&mut self, by: Life, id: ReadId, index: Option<Index>) -> Checked {
        let Some(pending) = self.of(by, id).filter(|pending| !pending.resolved) else {
            ensure!(false, "resolves read {id}, which is not pending");
            return Ok(());
        };
        pending.resolved = true;
        ensure!(
            index.is_none_or(|index| index >= pending.floor),
            "read {id} may be served at {index:?}, {} was committed when it started",
            pending.floor
        );
        Ok(())
    }

    /// Records a write to a register. Other members apply the same write later.
    pub(crate) fn written(&mut self, key: usize, register: Register) {
        let writes = &mut self.writes[key];
        if writes.last().is_none_or(|last| last.written < register.written) {
            writes.push(register);
        }
    }

    /// Checks a read that is served from `state`. It must see the last write in that state, and the
    /// state must include everything that was committed when the read started.
    pub(crate) fn served(&mut self, by: Life, id: ReadId, key: usize, state: &State) -> Checked {
        let pending = self.of(by, id).expect("only started reads are served");
        pending.served = true;
        let floor = pending.floor;
        let applied = state.position.index;
        let register = state.registers[key];
        ensure!(applied >= floor, "read {id} sees the state at {applied}, older than {floor}");
        let writes = &self.writes[key];
        let behind = writes.partition_point(|write| write.written <= applied);
        let expected = behind.checked_sub(1).map(|slot| writes[slot]).unwrap_or_default();
        ensure!(
            register == expected,
            "read {id} of register {key} at {applied} sees {register:?}, written was {expected:?}"
        );
        Ok(())
    }

    /// Whether a read has been served.
    pub(crate) fn is_served(&self, slot: usize) -> bool {
        self.pending[slot].served
    }
}
