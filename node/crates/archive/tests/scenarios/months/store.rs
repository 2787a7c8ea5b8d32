//! An object store in memory that counts its requests, and fails, delays, truncates and repeats
//! them.

use std::collections::BTreeMap;
use std::io;
use std::ops::Bound::{Excluded, Unbounded};

use bytes::Bytes;
use parking_lot::Mutex;
use revd_archive::Store;
use revd_sim::Chance;

const PAGE_NAMES: usize = 1_000;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Requests {
    pub(super) writes: u64,
    /// Each page counts.
    pub(super) listings: u64,
    pub(super) reads: u64,
}

pub(super) struct Bucket(pub(super) Mutex<State>);

pub(super) struct State {
    pub(super) files: BTreeMap<String, Bytes>,
    pub(super) requests: Requests,
    /// The rate of each fault, per thousand requests.
    pub(super) rate: u64,
    pub(super) is_down: bool,
    rng: Chance,
    /// The writes and deletions that will arrive late or again.
    delayed: Vec<(String, Option<Bytes>)>,
}

impl Bucket {
    pub(super) fn new(seed: u64) -> Self {
        let (files, requests, delayed) = Default::default();
        let rng = Chance::new(seed);
        Self(Mutex::new(State { files, requests, rate: 0, is_down: false, rng, delayed }))
    }
}

impl State {
    /// Called once per step.
    pub(super) fn deliver(&mut self) {
        if !self.delayed.is_empty() && self.rng.permille(100) {
            let (name, bytes) = self.delayed.swap_remove(self.rng.place(self.delayed.len()));
            self.store(name, bytes);
        }
    }

    fn store(&mut self, name: String, bytes: Option<Bytes>) {
        match bytes {
            Some(bytes) => self.files.insert(name, bytes),
            None => self.files.remove(&name),
        };
    }

    fn has_fault(&mut self) -> bool {
        self.rate > 0 && self.rng.permille(self.rate)
    }

    fn transmit(&mut self) -> io::Result<()> {
        if self.is_down || self.has_fault() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(()) }
    }

    fn change(&mut self, name: &str, bytes: Option<Bytes>) -> io::Result<()> {
        if self.has_fault() {
            self.delayed.push((name.to_owned(), bytes.clone()));
        }
        self.transmit()?;
        self.store(name.to_owned(), bytes);
        self.transmit()
    }
}

impl Store for Bucket {
    fn url(&self) -> String {
        "bucket".to_owned()
    }

    fn put(&self, name: &str, bytes: Bytes) -> io::Result<()> {
        let state = &mut *self.0.lock();
        state.requests.writes += 1;
        state.change(name, Some(bytes))
    }

    fn get(&self, name: &str) -> io::Result<Option<Bytes>> {
        let state = &mut *self.0.lock();
        state.requests.reads += 1;
        state.transmit()?;
        let Some(file) = state.files.get(name).cloned() else { return Ok(None) };
        Ok(Some(if state.has_fault() { file.slice(..state.rng.place(file.len())) } else { file }))
    }

    fn delete(&self, name: &str) -> io::Result<()> {
        self.0.lock().change(name, None)
    }

    fn directories(&self) -> io::Result<Vec<String>> {
        let state = &mut *self.0.lock();
        state.requests.listings += 1;
        state.transmit()?;
        let mut names: Vec<_> = state.files.keys().filter_map(|it| it.split_once('/')).collect();
        names.dedup_by_key(|(first, _)| *first);
        Ok(names.into_iter().map(|(first, _)| first.to_owned()).collect())
    }

    fn list(&self, dir: &str, after: &str, visit: &mut dyn FnMut(&str)) -> io::Result<()> {
        let (state, prefix) = (&mut *self.0.lock(), format!("{dir}/"));
        let mut last = after.max(&prefix).to_owned();
        loop {
            state.requests.listings += 1;
            state.transmit()?;
            let names = state.files.range::<str, _>((Excluded(&*last), Unbounded)).map(|it| it.0);
            let page: Vec<_> =
                names.take_while(|it| it.starts_with(&prefix)).take(PAGE_NAMES).collect();
            page.iter().for_each(|name| visit(name));
            let Some(name) = page.get(PAGE_NAMES - 1) else { return state.transmit() };
            last = (*name).clone();
        }
    }
}
