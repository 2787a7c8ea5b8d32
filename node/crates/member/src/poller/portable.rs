//! The poller on other platforms, with the same interface as on Linux.
//!
//! mio lets one thread wait for events. The other thread waits for the lock meanwhile, and takes
//! over when the first has received an event, so each event wakes both.

use std::collections::BTreeMap;
use std::io;
use std::os::fd::AsRawFd;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use parking_lot::Mutex;

use super::Source;

/// The keys of sockets follow.
const NOTIFICATION: Token = Token(0);
/// The maximum number of events per call. The next call returns the others.
const EVENTS_MAX: usize = 32;

pub(crate) struct Poller {
    poll: Mutex<(Poll, Events)>,
    registry: Registry,
    waker: Waker,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    sources: BTreeMap<Token, Arc<Mutex<dyn Source>>>,
    last_key: usize,
    /// The sources that may hold bytes for which no event comes.
    scheduled: Vec<Token>,
    timer: Option<Instant>,
}

/// Removes and closes a source when it is dropped.
pub(crate) struct Registration<'a> {
    poller: &'a Poller,
    key: Token,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        let poll = Poll::new()?;
        let registry = poll.registry().try_clone()?;
        let waker = Waker::new(&registry, NOTIFICATION)?;
        let poll = Mutex::new((poll, Events::with_capacity(EVENTS_MAX)));
        Ok(Self { poll, registry, waker, state: Mutex::default() })
    }

    pub(crate) fn register(&self, source: impl Source + 'static) -> io::Result<Registration<'_>> {
        let mut state = self.state.lock();
        state.last_key += 1;
        let (key, descriptor) = (Token(state.last_key), source.as_fd().as_raw_fd());
        self.registry.register(&mut SourceFd(&descriptor), key, Interest::READABLE)?;
        state.sources.insert(key, Arc::new(Mutex::new(source)));
        self.schedule(&mut state, key);
        Ok(Registration { poller: self, key })
    }

    fn schedule(&self, state: &mut State, key: Token) {
        if !state.scheduled.contains(&key) {
            state.scheduled.push(key);
        }
        self.notify();
    }

    pub(crate) fn notify(&self) {
        self.waker.wake().expect("the waker is registered");
    }

    pub(crate) fn set_timer(&self, at: Option<Instant>) {
        let before = std::mem::replace(&mut self.state.lock().timer, at);
        // A waiting thread has computed its timeout from the earlier setting.
        if at.is_some_and(|at| before.is_none_or(|before| at < before)) {
            self.notify();
        }
    }

    pub(crate) fn poll(&self, timeout: Option<Duration>) -> bool {
        let deadline = timeout.map(|timeout| Instant::now() + timeout);
        let turn =
            deadline.map_or_else(|| Some(self.poll.lock()), |at| self.poll.try_lock_until(at));
        let Some(mut turn) = turn else { return false };
        let wake_at = [deadline, self.state.lock().timer].into_iter().flatten().min();
        let (poll, events) = &mut *turn;
        match poll.poll(events, wake_at.map(|at| at.saturating_duration_since(Instant::now()))) {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => return false,
            result => result.expect("the poll instance and the buffer are valid"),
        }
        let mut state = self.state.lock();
        let has_fired = state.timer.take_if(|at| *at <= Instant::now()).is_some();
        let mut keys = std::mem::take(&mut state.scheduled);
        keys.extend(events.iter().map(mio::event::Event::token));
        drop((state, turn));
        keys.into_iter().for_each(|key| self.read(key));
        has_fired
    }

    fn read(&self, key: Token) {
        let Some(source) = self.state.lock().sources.get(&key).cloned() else { return };
        // mio requires reading until `WouldBlock`, which a source does if it may be closed.
        if source.lock().read(true) {
            self.schedule(&mut self.state.lock(), key);
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let source = self.poller.state.lock().sources.remove(&self.key);
        // Closing the socket also removes it from the poll instance.
        drop(source);
    }
}
