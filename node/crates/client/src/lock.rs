//! Distributed locks with fencing tokens, built on the wait [`queue`](crate::queue).

use bytes::Bytes;
use revd_api::etcdserverpb as pb;

use crate::channel::Channel;
use crate::error::Error;
use crate::queue::Place;
use crate::session::Session;

/// A distributed lock that is held. Dropping it, on any thread, releases it in the background;
/// [`Lock::release`] waits for the release.
///
/// A lock is lost when its session ends, and the holder may not notice in time. Guard writes with
/// [`Lock::is_held`] in a transaction. For an external resource, pass [`Lock::revision`] as a
/// fencing token, and have the resource reject a token lower than the highest it has seen.
#[derive(Debug)]
pub struct Lock<C: Channel>(Place<C>);

impl<C: Channel> Session<C> {
    /// Waits until the named lock is free, and acquires it. Sessions are served in the order of
    /// their arrival.
    ///
    /// Keep the session for as long as the lock. A dropped session stops renewing its lease, and
    /// the lock is lost when that expires.
    ///
    /// Tasks that share a session exclude each other, too: the next one joins the queue when the
    /// previous one has left it. So a task that asks again for a lock that it holds waits for ever.
    ///
    /// # Errors
    /// [`Error::LeaseEnded`] or [`Error::PlaceLost`] as soon as the lock can no longer be acquired;
    /// [`Error::Call`].
    pub async fn lock(&self, name: impl AsRef<[u8]>) -> Result<Lock<C>, Error> {
        self.wait_in_queue(name.as_ref(), None).await.map(Lock)
    }

    /// Acquires the named lock, or returns `None` if any session holds it, including this one.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn try_lock(&self, name: impl AsRef<[u8]>) -> Result<Option<Lock<C>>, Error> {
        let name = name.as_ref();
        let attempt = async {
            let Ok(guard) = self.name_mutex(name).try_lock_owned() else { return Ok(None) };
            let queue = self.queue(name, guard);
            // A read is cheaper than entering and leaving.
            if queue.is_taken().await? {
                return Ok(None);
            }
            let place = queue.enter(None).await?;
            if place.is_first() { Ok(Some(place)) } else { place.leave().await.map(|()| None) }
        };
        let place = self.during(attempt).await.map_err(|error| self.map_lease_error(error))?;
        place.map(|place| self.acquired(place).map(Lock)).transpose()
    }
}

impl<C: Channel> Lock<C> {
    /// The key that exists for as long as the lock is held.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        self.0.key()
    }

    /// A fencing token: a number that increases with each new holder.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.0.revision()
    }

    /// A transaction comparison that is true while the lock is held.
    #[must_use]
    pub fn is_held(&self) -> pb::Compare {
        self.0.is_held()
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// [`Error::Call`]. The lock is still released, at the latest when its session ends.
    pub async fn release(self) -> Result<(), Error> {
        self.0.leave().await
    }
}
