use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::lease_client::LeaseClient;
use tokio::sync::{Mutex, watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout_at};
use tonic::{Request, Status};

use crate::channel::Channel;
use crate::error::{Error, is_lost};
use crate::kv::Client;
use crate::queue::Queue;

/// A lease is renewed when a third of its time has passed, so two renewals may fail.
const RENEWALS: u32 = 3;

/// After a failed renewal, this part of the lease's time passes before the next one.
const RETRIES: u32 = 20;

/// A lease that is kept alive, and that says when it is lost. Keys with this lease show that its
/// owner is there.
///
/// When a session is dropped, nobody renews its lease any more, and its keys go when its time is
/// over. [`Session::end`] deletes them at once.
#[derive(Debug)]
pub struct Session<C> {
    client: Client<C>,
    lease: i64,
    /// Closed when the lease may have ended.
    alive: watch::Receiver<()>,
    keeper: JoinHandle<()>,
    /// Held by whoever enters or leaves a queue with this lease.
    turn: Arc<Mutex<()>>,
}

impl<C: Channel> Client<C> {
    /// Begins a session. Its lease lives on for `ttl`, in whole seconds, after the last sign of
    /// life. Servers have a shortest time, which is two seconds by default.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn session(&self, ttl: Duration) -> Result<Session<C>, Error> {
        let begun = Instant::now();
        let granted = self.grant(ttl).await?;
        let (keeps, alive) = watch::channel(());
        let (client, lease, ttl) = (self.clone(), granted.id, time(granted.ttl));
        let keeper = tokio::spawn(async move {
            keep(&client, lease, begun, ttl).await;
            drop(keeps);
        });
        Ok(Session { client: self.clone(), lease, alive, keeper, turn: Arc::default() })
    }

    /// Gets a lease that nobody renews.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn lease(&self, ttl: Duration) -> Result<i64, Error> {
        Ok(self.grant(ttl).await?.id)
    }

    /// Ends a lease, and deletes its keys.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn revoke(&self, lease: i64) -> Result<(), Error> {
        let request = self.timed(pb::LeaseRevokeRequest { id: lease });
        let ended = LeaseClient::new(self.channel.clone()).lease_revoke(request).await;
        let ended = ended.map_err(Error::of_call(format!("end lease {lease:x}")))?;
        self.header(ended.into_inner().header);
        Ok(())
    }

    async fn grant(&self, ttl: Duration) -> Result<pb::LeaseGrantResponse, Error> {
        let ttl = i64::try_from(ttl.as_secs().max(1)).unwrap_or(i64::MAX);
        let request = self.timed(pb::LeaseGrantRequest { id: 0, ttl });
        let granted = LeaseClient::new(self.channel.clone()).lease_grant(request).await;
        let granted = granted.map_err(Error::of_call("get a lease".to_owned()))?.into_inner();
        self.header(granted.header);
        Ok(granted)
    }
}

fn time(seconds: i64) -> Duration {
    Duration::from_secs(u64::try_from(seconds).unwrap_or(0))
}

/// Renews a lease until it has ended, or may have ended without a word.
async fn keep<C: Channel>(client: &Client<C>, lease: i64, begun: Instant, mut ttl: Duration) {
    // The time runs from before the last request that was answered: the server's runs from later.
    let mut renewed = begun;
    let mut next = renewed + ttl / RENEWALS;
    loop {
        let end = renewed + ttl;
        sleep_until(next.min(end)).await;
        let asked = Instant::now();
        if asked >= end {
            return;
        }
        // The connection leaves a server that does not begin to answer in time. One that goes
        // silent later leaves time for another attempt, too.
        let limit = end.min(asked + ttl / 2);
        match timeout_at(limit, renew(client, lease, ttl / RENEWALS)).await {
            Ok(Ok(Some(left))) => {
                (renewed, ttl) = (asked, left);
                next = renewed + ttl / RENEWALS;
            }
            Ok(Ok(None)) => return,
            Ok(Err(status)) if !is_lost(&status) => return,
            Ok(Err(_)) | Err(_) => next = Instant::now() + ttl / RETRIES,
        }
    }
}

/// Renews a lease. Returns the time that it has now; `None` if there is no such lease.
///
/// The server has until the limit to answer.
async fn renew<C: Channel>(
    client: &Client<C>,
    lease: i64,
    limit: Duration,
) -> Result<Option<Duration>, Status> {
    let mut leases = LeaseClient::new(client.channel.clone());
    let mut ask = Request::new(tokio_stream::once(pb::LeaseKeepAliveRequest { id: lease }));
    ask.set_timeout(limit);
    let answer = async { leases.lease_keep_alive(ask).await?.into_inner().message().await };
    match answer.await {
        Ok(Some(answer)) => Ok((answer.ttl > 0).then(|| time(answer.ttl))),
        Ok(None) => Err(Status::unavailable("the stream has ended without an answer")),
        Err(status) if is_lost(&status) => Err(status),
        // A stream has begun when the server looks at the user's token. With this call the
        // connection notices that it needs a new one.
        Err(_) => {
            let mut ask = Request::new(pb::LeaseTimeToLiveRequest { id: lease, keys: false });
            ask.set_timeout(limit);
            let mut leases = LeaseClient::new(client.channel.clone());
            let left = leases.lease_time_to_live(ask).await?.into_inner().ttl;
            let again = || Status::unavailable("the renewal was refused");
            if left > 0 { Err(again()) } else { Ok(None) }
        }
    }
}

impl<C> Session<C> {
    /// The lease.
    #[must_use]
    pub const fn lease(&self) -> i64 {
        self.lease
    }

    /// Whether the lease lives, as far as is known.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.alive.has_changed().is_ok()
    }

    /// Resolves when the lease has ended, or when so much time has passed without a renewal that it
    /// may have.
    pub async fn ended(&self) {
        // Nothing is ever sent, so this resolves when the sender is dropped.
        let _ = self.alive.clone().changed().await;
    }

    /// Does something for as long as the lease lives.
    ///
    /// # Errors
    /// [`Error::LeaseEnded`], or that of the work.
    pub async fn during<T>(
        &self,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            () = self.ended() => Err(Error::LeaseEnded { lease: self.lease }),
            done = work => done,
        }
    }
}

impl<C: Channel> Session<C> {
    /// The queue with this name, for the lease of this session.
    pub(crate) fn queue(&self, name: impl AsRef<[u8]>) -> Queue<C> {
        Queue::new(self.client.clone(), name, self.lease).in_turn(&self.turn)
    }

    /// Ends the lease, and deletes its keys.
    ///
    /// # Errors
    /// [`Error::Call`]. The keys go all the same, when the time of the lease is over.
    pub async fn end(self) -> Result<(), Error> {
        self.keeper.abort();
        self.client.revoke(self.lease).await
    }
}

impl<C> Drop for Session<C> {
    fn drop(&mut self) {
        self.keeper.abort();
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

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
