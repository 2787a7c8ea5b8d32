//! Sessions: leases that are kept alive, and that know when they may have expired.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::channel::Channel;
use crate::error::Error;
use crate::kv::Client;
use crate::planted::{Bug, planted};
use crate::queue::{Place, Queue};

/// A lease is renewed after a third of its TTL, so two renewals may time out.
const RENEWALS: u32 = 3;

/// After a failed renewal, this fraction of the TTL passes before the next one.
const RETRIES: u32 = 20;

/// A lease that is kept alive, and that reports when it may be lost. Keys with this lease show that
/// its owner is running.
///
/// The renewals run in the runtime that created the session. When a session is dropped, they stop,
/// and its keys expire with the lease. [`Session::end`] deletes them at once.
#[derive(Debug)]
pub struct Session<C> {
    /// Has seen only the revisions of this session.
    client: Client<C>,
    lease: i64,
    /// The earliest time at which the lease can expire. Closed when the renewals have ended.
    expiry: watch::Receiver<Instant>,
    /// The key of the last lock or leadership that the session has acquired.
    last_key: LastKey,
    renewals: JoinHandle<()>,
    runtime: Handle,
    /// Held while entering or leaving a queue with this lease.
    turn: Arc<Mutex<()>>,
}

type LastKey = Arc<parking_lot::Mutex<Option<Bytes>>>;

impl<C: Channel> Client<C> {
    /// Begins a session. Its lease expires `ttl`, in whole seconds, after the last renewal. Servers
    /// have a minimum TTL, which is 2 s by default.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn session(&self, ttl: Duration) -> Result<Session<C>, Error> {
        let mut sent = Instant::now();
        let granted = self.lease_grant(whole_seconds(ttl), 0).await?;
        let (lease, ttl) = (granted.id, duration(granted.ttl));
        // The TTL counts from the request, which may have waited for a failover or an election.
        if sent.elapsed() > ttl / RENEWALS {
            let now = Instant::now();
            if self.lease_keep_alive(lease).await?.ttl > 0 {
                sent = now;
            }
        }
        let client = self.seen_only(granted.header.unwrap_or_default().revision);
        let ((sender, expiry), last_key) = (watch::channel(sent + ttl), LastKey::default());
        let renewer =
            Renewer { client: client.clone(), lease, expiry: sender, last_key: last_key.clone() };
        let (renewals, runtime) = (tokio::spawn(renewer.run(ttl)), Handle::current());
        Ok(Session { client, lease, expiry, last_key, renewals, runtime, turn: Arc::default() })
    }

    /// Grants a lease that is not renewed.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease(&self, ttl: Duration) -> Result<i64, Error> {
        Ok(self.lease_grant(whole_seconds(ttl), 0).await?.id)
    }

    /// Ends a lease, and deletes its keys.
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

/// A TTL from a server, limited to what the clock can add.
fn duration(seconds: i64) -> Duration {
    Duration::from_secs(seconds.clamp(0, i64::from(u32::MAX)).unsigned_abs())
}

struct Renewer<C> {
    client: Client<C>,
    lease: i64,
    expiry: watch::Sender<Instant>,
    last_key: LastKey,
}

impl<C: Channel> Renewer<C> {
    /// Renews the lease until it has ended or may have expired.
    async fn run(self, mut ttl: Duration) {
        let mut next = *self.expiry.borrow() - (ttl - ttl / RENEWALS);
        loop {
            let expiry = *self.expiry.borrow();
            sleep_until(next.min(expiry)).await;
            let sent = Instant::now();
            if sent >= expiry {
                return;
            }
            match timeout_at(expiry, self.renew(ttl / RENEWALS)).await {
                Ok(Ok(Some(granted))) => {
                    (ttl, next) = (granted, sent + granted / RENEWALS);
                    // The server counts from later than `sent`. The check is under the channel's
                    // lock, so a session that was seen as expired never comes back to life.
                    self.expiry.send_if_modified(|expiry| {
                        let is_in_time = Instant::now() < *expiry;
                        if is_in_time {
                            *expiry = sent + ttl;
                        }
                        is_in_time
                    });
                }
                Ok(Err(error)) if error.is_transient() || error.is_overtaken() => {
                    next = Instant::now() + ttl / RETRIES;
                }
                _ => return,
            }
        }
    }

    /// Returns the new TTL, or `None` if the session must end.
    async fn renew(&self, limit: Duration) -> Result<Option<Duration>, Error> {
        let client = self.client.clone().with_call_timeout(limit);
        let (seen, last_key) = (client.seen(), self.last_key.lock().clone());
        let renewed = client.lease_keep_alive(self.lease).await?;
        // A restored backup may have the lease, but not the session's locks. A member that lags
        // also shows a lower revision, so a linearizable read decides.
        let is_behind = renewed.header.is_some_and(|header| header.revision < seen);
        if let Some(key) = last_key.filter(|_| is_behind)
            && client.current_revision(key).await? < seen
        {
            return Ok(None);
        }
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
    /// also right after the process or its runtime was stalled. Once false, it stays false.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        !self.time_left().is_zero()
    }

    /// How long the lease lasts at least without another renewal, unless it is revoked. Zero once
    /// the session has ended.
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
            // The loop's condition covers each way in which this can end.
            let _ = timeout_at(until, expiry.changed()).await;
        }
    }

    /// Runs `work` while the session is alive. That is checked each time before `work` is polled.
    ///
    /// # Errors
    /// [`Error::LeaseEnded`], or that of the work.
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
    /// The queue with this name, for the lease of this session.
    pub(crate) fn queue(&self, name: impl AsRef<[u8]>) -> Queue<C> {
        Queue::new(self.client.clone(), name, self.lease).of_session(&self.turn, &self.runtime)
    }

    /// Enters a queue, and waits until the session is at its head.
    pub(crate) async fn wait_in_queue(
        &self,
        name: &[u8],
        value: Option<Bytes>,
    ) -> Result<Place<C>, Error> {
        let wait = async {
            let mut place = self.queue(name).enter(value).await?;
            place.first().await?;
            Ok(place)
        };
        // Boxed, because every future that awaits a lock would have its size.
        self.acquired(self.during(Box::pin(wait)).await.map_err(|error| self.explain(error))?)
    }

    /// A lease that was revoked looks alive until its next renewal.
    pub(crate) fn explain(&self, error: Error) -> Error {
        match error.status().map(tonic::Status::message) {
            Some("etcdserver: requested lease not found") => {
                Error::LeaseEnded { lease: self.lease }
            }
            _ => error,
        }
    }

    /// Accepts the head of a queue, unless the lease may have expired since the server responded.
    pub(crate) fn acquired(&self, place: Place<C>) -> Result<Place<C>, Error> {
        *self.last_key.lock() = Some(place.key().clone());
        if self.is_alive() { Ok(place) } else { Err(Error::LeaseEnded { lease: self.lease }) }
    }

    /// Ends the lease, and deletes its keys.
    ///
    /// # Errors
    /// [`Error::Call`]. The keys are deleted anyway when the lease expires.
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

    /// Lease 7, with ten seconds to live: an answer to its grant, and to its renewal.
    const LEASE: [u8; 4] = [0x10, 7, 0x18, 10];

    /// A session with a lease of ten seconds, from a server that answers renewals in its own way.
    /// The next server renews.
    async fn session(renewal: fn() -> Reply) -> Session<Connection> {
        let reply = move |url: &str, method: &str| match (url, method) {
            ("http://a", "LeaseKeepAlive") => renewal(),
            _ => Reply::message(&LEASE),
        };
        let client = scripted::client(&["http://a", "http://b"], reply).await;
        client.session(Duration::from_secs(10)).await.unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_outlives_its_server() {
        let cut_off = || Reply::Answer(Vec::new(), Some(Status::unavailable("no leader")));
        for renewal in [cut_off, || Reply::Silence] {
            let session = session(renewal).await;
            sleep(Duration::from_secs(60)).await;
            assert!(session.is_alive());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_session_that_nobody_renews_ends_with_its_lease() {
        let refuse = |_: &str, method: &str| match method {
            "LeaseKeepAlive" => Reply::Refusal(Status::unavailable("no leader")),
            _ => Reply::message(&LEASE),
        };
        let begun = Instant::now();
        let client = scripted::client(&["http://a"], refuse).await;
        client.session(Duration::from_secs(10)).await.unwrap().ended().await;
        assert_eq!(begun.elapsed().as_secs(), 10);
        assert!(begun.elapsed() < Duration::from_millis(10_010), "{:?}", begun.elapsed());
    }
}
