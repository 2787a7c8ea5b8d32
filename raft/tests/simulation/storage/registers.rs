//! The simulation's registers as a `storage::State` whose calls take virtual time.

use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;

use revd_raft::storage::{SnapshotStream, State};
use revd_raft::{Configuration, Entry, EntryKind, Index, Position, Term};
use revd_sim::{Chance, Time};

use super::{decode, encode};
use crate::machine::{self, Effect, Register};

#[derive(Clone, Debug)]
pub(super) struct Data {
    /// Its position is that of the last command, without a term.
    pub(super) state: machine::State,
    pub(super) commands: u64,
    applied: Index,
}

impl Default for Data {
    fn default() -> Self {
        let state = machine::State::new(Position::default(), Configuration::default());
        Self { state, commands: 0, applied: Index(0) }
    }
}

/// The milliseconds that calls take.
#[derive(Clone, Copy, Debug)]
pub(super) struct Costs {
    pub(super) command: Time,
    pub(super) batch: Time,
    /// The most for a `save`, a `snapshot` or a `restore`.
    pub(super) whole: Time,
}

/// A command that was applied, for the checkers.
#[derive(Debug)]
pub(super) struct Applied {
    /// Its place among all commands, from 1.
    pub(super) number: u64,
    pub(super) digest: u64,
    pub(super) key: usize,
    pub(super) register: Register,
}

#[derive(Debug)]
pub(super) struct Registers {
    pub(super) data: Data,
    /// What a crash leaves of a durable state.
    pub(super) saved: Option<Data>,
    pub(super) applied: Vec<Applied>,
    pub(super) restores: u64,
    costs: Costs,
    rng: Chance,
    /// The member's own time, which is ahead of the simulation's while it is busy.
    clock: Rc<Cell<Time>>,
}

impl Registers {
    pub(super) fn new(saved: Option<Data>, costs: Costs, seed: u64, clock: Rc<Cell<Time>>) -> Self {
        let (data, rng) = (saved.clone().unwrap_or_default(), Chance::new(seed));
        Self { data, saved, applied: Vec::new(), restores: 0, costs, rng, clock }
    }

    fn spend(&self, time: Time) {
        self.clock.set(self.clock.get() + time);
    }

    fn spend_on_whole(&mut self) {
        let time = self.rng.between(0, self.costs.whole);
        self.spend(time);
    }
}

impl State for Registers {
    /// The number of the request in the command.
    type Response = u64;

    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<u64> {
        self.spend(self.costs.command);
        let (data, state) = (command.to_vec().into(), &mut self.data.state);
        let entry = Entry { index, term: Term(0), kind: EntryKind::Normal, data };
        let Effect::Written { key, request } = state.apply(&entry) else { unreachable!() };
        let (digest, register) = (state.digest, state.registers[key]);
        (self.data.commands, self.data.applied) = (self.data.commands + 1, index);
        self.applied.push(Applied { number: self.data.commands, digest, key, register });
        Ok(request)
    }

    fn apply_batch(&mut self, batch: &[(Index, &[u8])], out: &mut Vec<u64>) -> io::Result<()> {
        for (index, command) in batch {
            out.push(self.apply(*index, command)?);
        }
        self.spend(self.costs.batch);
        if self.saved.is_some() && self.costs.batch > 0 {
            self.saved = Some(self.data.clone());
        }
        Ok(())
    }

    fn applied(&self) -> Option<Index> {
        self.saved.as_ref().map(|_| self.data.applied)
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        self.spend_on_whole();
        self.data.applied = index;
        self.saved = Some(self.data.clone());
        Ok(())
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        self.spend_on_whole();
        let Data { state, commands, .. } = &self.data;
        let mut numbers = vec![*commands, state.position.index.0, state.digest];
        numbers.extend(state.registers.iter().flat_map(|it| [it.written.0, it.value]));
        Ok(Box::new(io::Cursor::new(encode(&numbers))))
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        self.spend_on_whole();
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        let (numbers, Data { state, commands, applied }) = (decode(&bytes), &mut self.data);
        (*commands, *applied) = (numbers[0], index);
        (state.position.index, state.digest) = (Index(numbers[1]), numbers[2]);
        for (register, pair) in state.registers.iter_mut().zip(numbers[3..].chunks(2)) {
            *register = Register { written: Index(pair[0]), value: pair[1] };
        }
        self.restores += 1;
        Ok(())
    }
}
