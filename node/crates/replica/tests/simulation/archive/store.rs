//! A directory on a simulated disk, with the faults of a remote store.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use revd_archive::{Directory, Store};
use revd_disk::Sim;
use revd_sim::{Chance, Time};

use super::Totals;
use crate::event::{MS, SECOND};

/// For how long listings may omit a new file.
const STALE_TIME: Time = 300 * MS;

/// A segment of changes, as its name describes it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Changes {
    pub(super) index: u64,
    pub(super) starts_chain: bool,
}

impl Changes {
    fn parse(name: &str) -> Option<Self> {
        let file = name.split_once("/changes/")?.1.strip_suffix(".seg")?.rsplit('/').next()?;
        let fields: Vec<_> = file.split('-').collect();
        Some(Self { index: fields[0].parse().unwrap(), starts_chain: fields[5] == "0".repeat(32) })
    }
}

pub(super) struct FaultyStore {
    pub(super) directory: Arc<Directory>,
    disk: Sim,
    state: Mutex<State>,
}

struct State {
    rng: Chance,
    time: Time,
    /// The rate of each fault, per thousand requests.
    rate: u64,
    /// The member that sends the requests.
    caller: usize,
    /// The end of the outage, and its only member if the others are not affected.
    outage: (Time, Option<usize>),
    full_until: Time,
    /// Failed writes, and when they take effect.
    late: Vec<(Time, String, Bytes)>,
    /// The files that listings omit, and until when.
    hidden: Vec<(Time, String)>,
    attempts: Vec<Changes>,
    archived: u64,
    totals: Totals,
}

impl State {
    fn has_fault(&mut self) -> bool {
        self.rng.permille(self.rate)
    }

    fn reach(&mut self) -> io::Result<()> {
        let (until, only) = self.outage;
        let is_down = self.time < until && only.is_none_or(|member| member == self.caller);
        if is_down || self.has_fault() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }
}

impl FaultyStore {
    pub(super) fn new(rng: &mut Chance) -> Self {
        let disk = Sim::new(rng.next());
        let state = Mutex::new(State {
            rng: Chance::new(rng.next()),
            time: 0,
            rate: rng.pick(&[0, 10, 40]),
            caller: 0,
            outage: (0, None),
            full_until: 0,
            late: Vec::new(),
            hidden: Vec::new(),
            attempts: Vec::new(),
            archived: 0,
            totals: Totals::default(),
        });
        Self {
            directory: Arc::new(Directory::new(Arc::new(disk.clone()), "/archive")),
            disk,
            state,
        }
    }

    /// Starts and ends the lasting faults.
    pub(super) fn advance(&self, time: Time, leader: Option<usize>, is_healed: bool) {
        let state = &mut *self.state.lock();
        state.time = time;
        let until = time + state.rng.below(6 * SECOND);
        match state.rng.below(500) {
            _ if is_healed => (state.rate, state.outage.0, state.full_until) = (0, 0, 0),
            kind @ 0..3 if state.outage.0 < time => {
                state.outage = (until, leader.filter(|_| kind == 0));
                state.totals.outages += 1;
            }
            3 => {
                self.disk.set_capacity(self.disk.allocated());
                state.full_until = until;
                state.totals.full += 1;
            }
            _ => {}
        }
        if state.full_until <= time {
            self.disk.heal();
        }
        state.hidden.retain(|(until, _)| time < *until);
        let due: Vec<_> = state.late.extract_if(.., |(at, ..)| *at <= time).collect();
        for (_, name, bytes) in due {
            state.totals.late += u64::from(self.write(state, &name, bytes).is_ok());
        }
    }

    /// Runs a member's requests, and also returns the changes that it has tried to write.
    pub(super) fn serve<T>(&self, member: usize, act: impl FnOnce() -> T) -> (T, Vec<Changes>) {
        self.state.lock().caller = member;
        (act(), std::mem::take(&mut self.state.lock().attempts))
    }

    /// The highest log index in the store, or 0.
    pub(super) fn archived(&self) -> u64 {
        self.state.lock().archived
    }

    pub(super) fn totals(&self) -> Totals {
        self.state.lock().totals.clone()
    }

    fn write(&self, state: &mut State, name: &str, bytes: Bytes) -> io::Result<()> {
        let loses_power = state.has_fault();
        if loses_power {
            self.disk.crash_at(self.disk.operations() + state.rng.below(8));
        }
        let result = self.directory.put(name, bytes);
        if loses_power {
            self.disk.crash(state.rng.next());
            self.disk.crash_at(u64::MAX);
            state.totals.store_crashes += 1;
        }
        if let Some(changes) = Changes::parse(name)
            && self.directory.get(name)?.is_some()
        {
            state.archived = state.archived.max(changes.index);
            // No protocol could agree on one timeline if listings omitted its first file.
            if !changes.starts_chain && state.has_fault() {
                state.hidden.push((state.time + STALE_TIME, name.to_owned()));
            }
        }
        result
    }
}

impl Store for FaultyStore {
    fn url(&self) -> String {
        self.directory.url()
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let state = &mut *self.state.lock();
        state.reach()?;
        state.attempts.extend(Changes::parse(name));
        if state.has_fault() {
            state.late.push((state.time + state.rng.below(SECOND), name.to_owned(), bytes));
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.write(state, name, bytes)?;
        // The response can be lost, too.
        state.reach()
    }

    fn get(&self, name: &str) -> io::Result<Option<Bytes>> {
        self.state.lock().reach()?;
        self.directory.get(name)
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.state.lock().reach()?;
        self.directory.delete(name)
    }

    fn directories(&self) -> io::Result<Vec<String>> {
        self.state.lock().reach()?;
        self.directory.directories()
    }

    fn list(&self, dir: &str, after: &str, visit: &mut dyn FnMut(&str)) -> io::Result<()> {
        let state = &mut *self.state.lock();
        state.reach()?;
        self.directory.list(dir, after, &mut |name| match state
            .hidden
            .iter()
            .any(|(_, hidden)| hidden == name)
        {
            true => state.totals.stale += 1,
            false => visit(name),
        })
    }
}
