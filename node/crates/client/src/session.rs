//! Sessions: leases that are kept alive in the background, and that report when they may have
//! expired.

use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::channel::Channel;
use crate::error::Error;
use crate::kv::Client;
use crate::planted::{Bug, planted};
use crate::queue::{Place, Queue};
use crate::status_kind::StatusKind;

/// A lease is renewed after a third of its TTL, so two renewals may time out.
const RENEWALS_PER_TTL: u32 = 3;

/// A failed renewal is retried after the TTL divided by this number.
const RETRIES_PER_TTL: u32 = 20;

/// A revision that rises by this much between two renewals shows a restore.
const RESTORE_JUMP_MIN: i64 = 1_000_000_000;

/// A lease that is kept alive, and that reports when it may be lost. Keys with this lease show that
/// its owner is running.
///
/// The renewals run in the runtime that created the session. Dropping the session stops them, and
/// its keys expire with the lease. [`Session::end`] deletes the keys immediately.
#[derive(Debug)]
pub struct Session<C> {
    /// Tracks only the revisions seen in this session.
    client: Client<C>,
    lease: i64,
    /// The earliest time at which the lease can expire. The channel closes when renewals stop.
    expiry: watch::Receiver<Instant>,
    /// The key of the last lock or leadership that the session has acquired.
    last_key: LastKey,
    renewals: JoinHandle<()>,
    runtime: Handle,
    /// A lease has only one key in a queue, so its tasks take turns, by the queue's name.
    names: parking_lot::Mutex<HashMap<Vec<u8>, Weak<Mutex<()>>>>,
}

type LastKey = Arc<parking_lot::Mutex<Option<Bytes>>>;

impl<C: Channel> Client<C> {
    /// Starts a session. Its lease expires `ttl`, rounded down to whole seconds, after the last
    /// renewal. Servers enforce a minimum TTL, which is 2 s by default.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn session(&self, ttl: Duration) -> Result<Session<C>, Error> {
        let mut sent = Instant::now();
        let granted = self.lease_grant(whole_seconds(ttl), 0).await?;
        let (lease, ttl) = (granted.id, duration(granted.ttl));
        // The TTL counts from the request, which may have waited for a failover or an election.
        if sent.elapsed() > ttl / RENEWALS_PER_TTL {
            let now = Instant::now();
            if self.lease_keep_alive(lease).await?.ttl > 0 {
                sent = now;
            }
        }
        let revision = granted.header.unwrap_or_default().revision;
        let client = self.with_seen_revision(revision);
        let ((sender, expiry), last_key) = (watch::channel(sent + ttl), LastKey::default());
        let renewer = Renewer {
            client: client.clone(),
            lease,
            expiry: sender,
            last_key: last_key.clone(),
            revision,
        };
        let (renewals, runtime) = (tokio::spawn(renewer.run(ttl)), Handle::current());
        Ok(Session {
            client,
            lease,
            expiry,
            last_key,
            renewals,
            runtime,
            names: parking_lot::Mutex::default(),
        })
    }

    /// Grants a lease that is not renewed.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease(&self, ttl: Duration) -> Result<i64, Error> {
        Ok(self.lease_grant(whole_seconds(ttl), 0).await?.id)
    }

    /// Revokes a lease, which deletes its keys.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn revoke(&self, lease: i64) -> Result<(), Error> {
        self.lease_revoke(lease).await.map(drop)
    }
}

fn whole_seconds(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_secs().max(1)).unwrap_or(i64::MAX)
}

/// Converts a server's TTL, clamped so that adding it to an `Instant` cannot overflow.
fn duration(seconds: i64) -> Duration {
    Duration::from_secs(seconds.clamp(0, i64::from(u32::MAX)).unsigned_abs())
}

struct Renewer<C> {
    client: Client<C>,
    lease: i64,
    expiry: watch::Sender<Instant>,
    last_key: LastKey,
    /// The cluster's revision at the last renewal.
    revision: i64,
}

impl<C: Channel> Renewer<C> {
    /// Renews the lease until it is revoked or may have expired.
    async fn run(mut self, mut ttl: Duration) {
        let mut next = *self.expiry.borrow() - (ttl - ttl / RENEWALS_PER_TTL);
        loop {
            let expiry = *self.expiry.borrow();
            sleep_until(next.min(expiry)).await;
            let sent = Instant::now();
            if sent >= expiry {
                return;
            }
            match timeout_at(expiry, self.renew(ttl / RENEWALS_PER_TTL)).await {
                Ok(Ok(Some(granted))) => {
                    (ttl, next) = (granted, sent + granted / RENEWALS_PER_TTL);
                    // The server's TTL starts after `sent`, so this is a lower bound. The check is
                    // under the channel's lock, so a session that was seen as expired stays so.
                    self.expiry.send_if_modified(|expiry| {
                        let is_in_time = Instant::now() < *expiry;
                        if is_in_time {
                            *expiry = sent + ttl;
                        }
                        is_in_time
                    });
                }
                Ok(Err(error)) if error.is_transient() || error.is_auth_revision_old() => {
                    next = Instant::now() + ttl / RETRIES_PER_TTL;
                }
                _ => return,
            }
        }
    }

    /// Returns the new TTL, or `None` if the session must end.
    async fn renew(&mut self, limit: Duration) -> Result<Option<Duration>, Error> {
        let client = self.client.clone().with_call_timeout(limit);
        let (seen, last_key) = (client.seen(), self.last_key.lock().clone());
        let renewed = client.lease_keep_alive(self.lease).await?;
        // A restored backup may have the lease, but not the session's locks. A member that lags
        // also shows a lower revision, so a linearizable read decides.
        let revision = renewed.header.map_or(seen, |header| header.revision);
        let has_jumped = self.revision > 0 && revision - self.revision >= RESTORE_JUMP_MIN;
        if let Some(key) = last_key
            && (has_jumped || revision < seen && client.current_revision(key).await? < seen)
        {
            return Ok(None);
        }
        self.revision = revision;
        Ok((renewed.ttl > 0).then(|| duration(renewed.ttl)))
    }
}

impl<C> Session<C> {
    /// The lease.
    #[must_use]
    pub const fn lease(&self) -> i64 {
        self.lease
    }

    /// Whether the lease is known not to have expired. This reads the monotonic clock, so it is
    /// correct even after the process or its runtime was stalled. Once false, it stays false.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.time_left().is_zero()
    }

    /// The minimum time until the lease expires without another renewal, unless it is revoked. Zero
    /// once the session has ended.
    #[must_use]
    pub fn time_left(&self) -> Duration {
        match self.expiry.has_changed() {
            Ok(_) if planted(Bug::IgnoreClock) => Duration::MAX,
            Ok(_) => self.expiry.borrow().saturating_duration_since(Instant::now()),
            Err(_) => Duration::ZERO,
        }
    }

    /// Resolves when the lease has ended, or may have expired for lack of a renewal.
    pub async fn ended(&self) {
        let mut expiry = self.expiry.clone();
        while self.is_alive() {
            let until = *expiry.borrow_and_update();
            // The loop condition handles a timeout, a renewal and a closed channel alike.
            let _ = timeout_at(until, expiry.changed()).await;
        }
    }

    /// Runs `work` while the session is alive, which is checked each time before `work` is polled.
    ///
    /// # Errors
    /// [`Error::LeaseEnded`], or the error of `work`.
    pub async fn during<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let (mut ended, mut work) = (pin!(self.ended()), pin!(work));
        // After a stall, timers that are due may not have fired yet.
        poll_fn(|cx| match !self.is_alive() || ended.as_mut().poll(cx).is_ready() {
            true => Poll::Ready(Err(Error::LeaseEnded { lease: self.lease })),
            false => work.as_mut().poll(cx),
        })
        .await
    }
}

impl<C: Channel> Session<C> {
    /// The mutex that a task holds for as long as it has the session's key in the named queue.
    pub(crate) fn name_mutex(&self, name: &[u8]) -> Arc<Mutex<()>> {
        let mut names = self.names.lock();
        if let Some(mutex) = names.get(name).and_then(Weak::upgrade) {
            return mutex;
        }
        if names.len() == names.capacity() {
            names.retain(|_, mutex| mutex.strong_count() > 0);
            // So that the next search for unused names comes only after as many new ones.
            let used = names.len();
            names.reserve(used);
        }
        let mutex = Arc::default();
        names.insert(name.to_vec(), Arc::downgrade(&mutex));
        mutex
    }

    /// The queue with this name, for the task that holds its [mutex](Self::name_mutex).
    pub(crate) fn queue(&self, name: &[u8], guard: OwnedMutexGuard<()>) -> Queue<C> {
        Queue::new(self.client.clone(), name, self.lease).of_session(guard, &self.runtime)
    }

    /// Enters a queue, and waits until the session is at its head.
    pub(crate) async fn wait_in_queue(
        &self,
        name: &[u8],
        value: Option<Bytes>,
    ) -> Result<Place<C>, Error> {
        let wait = async {
            let guard = self.name_mutex(name).lock_owned().await;
            let mut place = self.queue(name, guard).enter(value).await?;
            place.first().await?;
            Ok(place)
        };
        // Boxed, so that this large future does not inflate every future that awaits a lock.
        self.acquired(
            self.during(Box::pin(wait)).await.map_err(|error| self.map_lease_error(error))?,
        )
    }

    /// Turns "lease not found" into [`Error::LeaseEnded`]. A call can get that error first, because
    /// a revoked lease looks alive until its next renewal.
    pub(crate) fn map_lease_error(&self, error: Error) -> Error {
        if error.is(StatusKind::LeaseNotFound) {
            Error::LeaseEnded { lease: self.lease }
        } else {
            error
        }
    }

    /// Accepts the head of a queue, unless the lease may have expired since the server responded.
    pub(crate) fn acquired(&self, place: Place<C>) -> Result<Place<C>, Error> {
        *self.last_key.lock() = Some(place.key().clone());
        if self.is_alive() { Ok(place) } else { Err(Error::LeaseEnded { lease: self.lease }) }
    }

    /// Revokes the lease, which deletes its keys.
    ///
    /// # Errors
    /// [`Error::Call`]. The keys are still deleted when the lease expires.
    pub async fn end(self) -> Result<(), Error> {
        self.renewals.abort();
        self.client.revoke(self.lease).await
    }
}

impl<C> Drop for Session<C> {
    fn drop(&mut self) {
        self.renewals.abort();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;
    use tonic::Status;

    use super::*;
    use crate::Connection;
    use crate::scripted::{self, Reply};

    /// An encoded grant or keep-alive response for lease 7, with a TTL of 10 s.
    const LEASE: [u8; 4] = [0x10, 7, 0x18, 10];

    /// A session with a TTL of 10 s. The first server replies to renewals with `renewal`, and the
    /// second one renews normally.
    async fn session(renewal: fn() -> Reply) -> Session<Connection> {
        let reply = move |url: &str, method: &str| match (url, method) {
            ("http://a", "LeaseKeepAlive") => renewal(),
            _ => Reply::message(&LEASE),
        };
        let client = scripted::client(&["http://a", "http://b"], reply).await;
        client.session(Duration::from_secs(10)).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_forgets_only_the_names_that_no_task_uses() {
        let session = session(|| Reply::Silence).await;
        let _held = session.name_mutex(b"held").lock_owned().await;
        (0..1_000_u32).for_each(|name| drop(session.name_mutex(&name.to_le_bytes())));
        assert!(session.names.lock().len() < 10);
        assert!(session.name_mutex(b"held").try_lock().is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_outlives_its_server() {
        let cut_off = || Reply::Stream(Vec::new(), Some(Status::unavailable("no leader")));
        for renewal in [cut_off, || Reply::Silence] {
            let session = session(renewal).await;
            sleep(Duration::from_secs(60)).await;
            assert!(session.is_alive());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_whose_renewals_fail_ends_when_its_lease_expires() {
        let reject = |_: &str, method: &str| match method {
            "LeaseKeepAlive" => Reply::Error(Status::unavailable("no leader")),
            _ => Reply::message(&LEASE),
        };
        let started = Instant::now();
        let client = scripted::client(&["http://a"], reject).await;
        client.session(Duration::from_secs(10)).await.unwrap().ended().await;
        assert_eq!(started.elapsed().as_secs(), 10);
        assert!(started.elapsed() < Duration::from_millis(10_010), "{:?}", started.elapsed());
    }
}
