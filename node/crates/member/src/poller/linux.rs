//! The poller on Linux.
//!
//! All events are edge-triggered in one epoll instance, so an event wakes exactly one waiting
//! thread, and neither the timer nor the notification has to be read. mio and polling let only one
//! thread wait, and mio rounds a timeout up to milliseconds.

use std::collections::BTreeMap;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use rustix::event::epoll::{self, EventData, EventFlags};
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::Errno;
use rustix::time::{self, Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec};

use super::Source;

/// The keys of the events. Those of sockets follow.
const NOTIFICATION: u64 = 0;
const TIMER: u64 = 1;

/// The maximum number of events per call. The next call returns the others.
const EVENTS_MAX: usize = 32;

const INTEREST: EventFlags = EventFlags::IN.union(EventFlags::RDHUP).union(EventFlags::ET);
const ZERO: Timespec = Timespec { tv_sec: 0, tv_nsec: 0 };

/// The event sources of one member.
pub(crate) struct Poller {
    epoll: OwnedFd,
    notification: OwnedFd,
    timer: OwnedFd,
    sources: Mutex<BTreeMap<u64, Arc<Mutex<dyn Source>>>>,
    next_key: AtomicU64,
}

/// Removes and closes a source when it is dropped.
pub(crate) struct Registration<'a> {
    poller: &'a Poller,
    key: u64,
}

impl Poller {
    pub(crate) fn new() -> io::Result<Self> {
        let epoll = epoll::create(epoll::CreateFlags::CLOEXEC)?;
        let notification = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        let timer = time::timerfd_create(TimerfdClockId::Monotonic, TimerfdFlags::CLOEXEC)?;
        epoll::add(&epoll, &notification, EventData::new_u64(NOTIFICATION), INTEREST)?;
        epoll::add(&epoll, &timer, EventData::new_u64(TIMER), INTEREST)?;
        let (sources, next_key) = (Mutex::default(), AtomicU64::new(TIMER + 1));
        Ok(Self { epoll, notification, timer, sources, next_key })
    }

    /// Has [`Poller::poll`] read `source` whenever bytes arrive.
    pub(crate) fn register(&self, source: impl Source + 'static) -> io::Result<Registration<'_>> {
        let key = self.next_key.fetch_add(1, Relaxed);
        let mut sources = self.sources.lock();
        epoll::add(&self.epoll, &source, EventData::new_u64(key), INTEREST)?;
        self.schedule(key, &source)?;
        sources.insert(key, Arc::new(Mutex::new(source)));
        Ok(Registration { poller: self, key })
    }

    /// Causes an event for a source, which may hold buffered bytes although its socket has none.
    /// The socket is writable, because nothing is sent on it.
    fn schedule(&self, key: u64, source: &dyn Source) -> io::Result<()> {
        let (data, flags) = (EventData::new_u64(key), INTEREST | EventFlags::OUT);
        Ok(epoll::modify(&self.epoll, source.as_fd(), data, flags)?)
    }

    /// Makes one current or future call of [`Poller::poll`] return.
    pub(crate) fn notify(&self) {
        rustix::io::write(&self.notification, &1_u64.to_ne_bytes())
            .expect("a 64-bit counter does not overflow");
    }

    /// Sets or clears the timer.
    pub(crate) fn set_timer(&self, at: Option<Instant>) {
        let it_value = at.map_or(ZERO, |at| {
            // Zero would clear the timer.
            let left = at.saturating_duration_since(Instant::now()).max(Duration::from_nanos(1));
            Timespec::try_from(left).expect("the difference of two instants is in range")
        });
        let setting = Itimerspec { it_interval: ZERO, it_value };
        time::timerfd_settime(&self.timer, TimerfdTimerFlags::empty(), &setting)
            .expect("the timer and its setting are valid");
    }

    /// Reads the sources that have bytes, after waiting for any event for at most `timeout`.
    /// Returns whether the timer has fired.
    pub(crate) fn poll(&self, timeout: Option<Duration>) -> bool {
        let timeout = timeout.map(|it| Timespec::try_from(it).expect("the timeout is short"));
        let mut events = [MaybeUninit::uninit(); EVENTS_MAX];
        let events = match epoll::wait(&self.epoll, &mut events, timeout.as_ref()) {
            Err(Errno::INTR) => return false,
            result => result.expect("the epoll instance and the buffer are valid").0,
        };
        let mut has_fired = false;
        for &mut epoll::Event { flags, data, .. } in events {
            match data.u64() {
                NOTIFICATION => {}
                TIMER => has_fired = true,
                key => self.read(key, flags),
            }
        }
        has_fired
    }

    fn read(&self, key: u64, flags: EventFlags) {
        let Some(source) = self.sources.lock().get(&key).cloned() else { return };
        let mut source = source.lock();
        let is_closed = flags.intersects(EventFlags::RDHUP | EventFlags::HUP | EventFlags::ERR);
        if source.read(is_closed) {
            self.schedule(key, &*source).expect("a socket is registered until it is closed");
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let source = self.poller.sources.lock().remove(&self.key);
        // Closing the socket also removes it from the epoll instance.
        drop(source);
    }
}
