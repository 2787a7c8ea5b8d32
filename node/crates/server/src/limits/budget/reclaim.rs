//! Reclaims memory by *evicting* connections, that is, closing them.
//!
//! A connection is *stalled* if the server waits for the client to read a response or to finish a
//! request, and it has moved less than a sixteenth of that backlog in a second. Stalled connections
//! go first, from the largest. *Idle* ones, for which neither side waits, go only if they take most
//! of the budget themselves: first those of the client that has the most, from the largest.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::account::AccountState;
use super::{Account, Level, Pool};

/// A connection without progress for this long is stalled, or is idle like a leaked one.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// The same for one that holds under half of the average, and so is not what makes memory short.
const SMALL_GRACE: Duration = Duration::from_secs(5);

/// The part of its backlog that a connection must move in that time.
const PROGRESS_DIVISOR: usize = 16;

/// A call that takes longer waits for something else than the member, such as a lock.
const BUSY_MAX: Duration = Duration::from_secs(10);

/// What an evicted HTTP/2 client is told, if it still reads.
const EVICTION_TEXT: &str = "revd: client memory is short, and this connection holds \
    memory without making progress; read its responses, or close idle connections";

/// The state of a connection, as its transport sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Activity {
    /// The response bytes that wait for the client.
    pub(crate) backlog: usize,
    /// Whether the client waits for the server.
    pub(crate) is_busy: bool,
}

/// The other end of a connection.
#[derive(Debug)]
pub(super) struct Client {
    pub(super) address: Option<SocketAddr>,
    progress: Mutex<Progress>,
    /// Why the connection must close.
    evicted_for: OnceLock<&'static str>,
    eviction: Notify,
}

#[derive(Clone, Debug)]
struct Progress {
    activity: Activity,
    /// The size of the large requests that have not arrived completely.
    expected: usize,
    /// The time of the last progress, and the bytes that it has moved since.
    at: Instant,
    moved: usize,
}

impl Progress {
    const fn backlog(&self) -> usize {
        self.activity.backlog + self.expected
    }

    fn restart(&mut self) {
        (self.at, self.moved) = (Instant::now(), 0);
    }
}

impl Client {
    pub(super) fn new(address: Option<SocketAddr>) -> Self {
        let (activity, at) = (Activity::default(), Instant::now());
        let progress = Mutex::new(Progress { activity, expected: 0, at, moved: 0 });
        Self { address, progress, evicted_for: OnceLock::new(), eviction: Notify::new() }
    }

    /// Closes the connection. Returns false if that was decided already.
    pub(super) fn evict(&self, why: &'static str) -> bool {
        let is_new = self.evicted_for.set(why).is_ok();
        self.eviction.notify_one();
        is_new
    }
}

/// A large request that the server waits for until this is dropped.
#[derive(Debug)]
pub(crate) struct Expected(Account, usize);

impl Drop for Expected {
    fn drop(&mut self) {
        self.0.0.client.progress.lock().expected -= self.1;
    }
}

impl Account {
    /// Notes that the connection has read and written `moved` more bytes, and its state afterwards.
    pub(crate) fn record(&self, moved: usize, activity: Activity) {
        let mut progress = self.0.client.progress.lock();
        let (before, had_backlog) = (progress.activity, progress.backlog() > 0);
        (progress.activity, progress.moved) = (activity, progress.moved + moved);
        let shared = usize::try_from(self.0.shared.load(Relaxed)).unwrap_or(0);
        if match progress.backlog() {
            backlog @ 1.. if had_backlog => progress.moved > backlog.max(shared) / PROGRESS_DIVISOR,
            _ => moved > 0 || activity != before,
        } {
            progress.restart();
        }
    }

    /// Notes that the client has begun to send a request of this size.
    pub(crate) fn expect(&self, bytes: usize) -> Expected {
        let mut progress = self.0.client.progress.lock();
        if progress.backlog() == 0 {
            progress.restart();
        }
        progress.expected += bytes;
        Expected(self.clone(), bytes)
    }

    /// Whether there is an [`Expected`] request.
    pub(crate) fn is_expecting(&self) -> bool {
        self.0.client.progress.lock().expected > 0
    }

    /// Why the connection must close now, if it must.
    pub(crate) fn eviction(&self) -> Option<&'static str> {
        self.0.client.evicted_for.get().copied()
    }

    /// Resolves once it must.
    pub(crate) async fn evicted(&self) {
        self.0.client.eviction.notified().await;
    }
}

/// A connection during one pass.
struct Candidate {
    account: Arc<AccountState>,
    user: Option<Arc<str>>,
    progress: Progress,
    held: i64,
    shared: i64,
}

impl Candidate {
    fn of(account: Arc<AccountState>) -> Self {
        let progress = account.client.progress.lock().clone();
        let (held, shared) = (account.held.load(Relaxed), account.shared.load(Relaxed));
        Self { user: account.user(), account, progress, held, shared }
    }

    const fn weight(&self) -> i64 {
        self.held + self.shared
    }

    /// A client is a user, or else a host.
    fn client(&self) -> (Option<Arc<str>>, Option<IpAddr>) {
        let (user, address) = (self.user.clone(), self.account.client.address);
        let host = address.filter(|_| user.is_none()).map(|address| address.ip());
        (user, host)
    }
}

impl Pool {
    /// Evicts as many connections as is necessary and possible now.
    pub(super) fn reclaim(&self, now: Instant) {
        let all = Vec::from_iter(self.connections().into_iter().map(Candidate::of));
        let (waiting, wanted) = self.waiters.lock().demand(self);
        let (mut used, target) = (self.held(), self.level(Level::Reclaim));
        let is_full = used > self.level(Level::Accept);
        // Shared bytes are freed with their last reference, so each reference frees a fraction.
        let shared = used - all.iter().map(|it| it.held).sum::<i64>();
        let references = all.iter().map(|it| it.shared).sum::<i64>();
        let fraction = (shared as f64 / references.max(1) as f64).clamp(0.0, 1.0);
        let freed = |it: &Candidate| it.held + (it.shared as f64 * fraction) as i64;

        let average = all.iter().map(Candidate::weight).sum::<i64>() / all.len().max(1) as i64;
        let (mut stalled, mut idle) = (Vec::new(), Vec::new());
        for it in &all {
            let age = now.saturating_duration_since(it.progress.at);
            let is_busy = waiting.contains(&it.account.id())
                || (it.progress.activity.is_busy && age < BUSY_MAX);
            let grace = if it.weight() < average / 2 { SMALL_GRACE } else { GRACE };
            // New connections must get in, whatever the others are waiting for.
            let is_blocking = is_full && it.weight() >= average;
            if it.account.client.evicted_for.get().is_some() {
                used -= freed(it);
            } else if age >= grace && (it.progress.backlog() > 0 || is_blocking) {
                stalled.push(it);
            } else if it.progress.backlog() == 0 && !is_busy {
                idle.push(it);
            }
        }

        stalled.sort_by_key(|it| Reverse(it.weight()));
        let stalled = stalled.into_iter().filter(|it| {
            let is_short = match it.progress.backlog() {
                0 => used > self.level(Level::Limit),
                _ => used + it.weight() + wanted > target,
            };
            used -= if is_short { freed(it) } else { 0 };
            is_short
        });
        self.evict(&Vec::from_iter(stalled), "it makes no progress", now);

        self.evict_idle(idle, now);

        // Idle connections release nothing, so there is no point in waiting for them.
        let is_active = |it: &&Candidate| {
            it.progress.backlog() > 0
                || (it.progress.activity.is_busy && !waiting.contains(&it.account.id()))
        };
        if all.iter().filter(is_active).map(Candidate::weight).sum::<i64>() < wanted / 8 {
            self.waiters.lock().admit_first();
        }
    }

    fn evict_idle(&self, mut idle: Vec<&Candidate>, now: Instant) {
        let is_old = |it: &Candidate| it.progress.at + GRACE <= now;
        let mut by_client = HashMap::<_, i64>::new();
        for it in idle.iter().filter(|it| is_old(it)) {
            *by_client.entry(it.client()).or_default() += it.held;
        }
        let mut excess = idle.iter().map(|it| it.held).sum::<i64>() - self.level(Level::Reclaim);
        if excess > 0 {
            let rank = |it| if is_old(it) { by_client[&Candidate::client(it)] } else { 0 };
            idle.sort_by_cached_key(|it| {
                (Reverse((rank(*it), it.held * i64::from(is_old(it)))), it.progress.at)
            });
            let idle = idle.into_iter().take_while(|it| {
                excess -= it.held;
                excess + it.held > 0
            });
            self.evict(&Vec::from_iter(idle), "it is idle", now);
        }
    }

    fn evict(&self, victims: &[&Candidate], cause: &str, now: Instant) {
        let Some(first) = victims.first() else { return };
        tracing::warn!(
            connections = victims.len(),
            cause,
            "first-remote" = first.account.client.address.map(tracing::field::display),
            "first-user" = first.user.as_deref(),
            "first-held-bytes" = first.weight(),
            "closed connections to reclaim client memory (--experimental-max-client-bytes)"
        );
        for Candidate { account, .. } in victims {
            account.client.evict(EVICTION_TEXT);
        }
        self.evictions.fetch_add(victims.len() as u64, Relaxed);
        self.waiters.lock().relieve(now);
    }
}
