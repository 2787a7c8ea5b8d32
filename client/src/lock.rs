use bytes::Bytes;
use revd_api::etcdserverpb as pb;

use crate::channel::Channel;
use crate::error::Error;
use crate::queue::Place;
use crate::session::Session;

/// A lock that is held. Dropping it, on any thread, releases it in the background;
/// [`Lock::release`] waits for that.
///
/// A lock is lost when its session ends, and its owner may be the last to know. What must not be
/// done by two owners is done in transactions that compare [`Lock::is_held`], or carries
/// [`Lock::revision`], so that whoever receives it refuses a lower one than it has seen.
#[derive(Debug)]
pub struct Lock<C: Channel>(Place<C>);

impl<C: Channel> Session<C> {
    /// Waits until no other session holds the lock with this name, and takes it. Whoever came first
    /// gets it first.
    ///
    /// Keep the session in a variable for as long as the lock. A session that is dropped renews
    /// nothing, so the lock is gone when its time is over.
    ///
    /// Tasks with the same session do not exclude each other: the lock then belongs to the one that
    /// has come last, and the others release nothing.
    ///
    /// # Errors
    /// [`Error::LeaseEnded`] and [`Error::PlaceLost`] as soon as the lock cannot be had any more;
    /// [`Error::Call`].
    pub async fn lock(&self, name: impl AsRef<[u8]>) -> Result<Lock<C>, Error> {
        self.wait_in_queue(name.as_ref(), None).await.map(Lock)
    }

    /// Takes the lock with this name, or returns `None` if any session holds it, even this one.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn try_lock(&self, name: impl AsRef<[u8]>) -> Result<Option<Lock<C>>, Error> {
        let queue = self.queue(name);
        let attempt = async {
            // Entering would take over the place of another task with the same session.
            if queue.is_taken().await? {
                return Ok(None);
            }
            let place = queue.enter(None).await?;
            if place.is_first() { Ok(Some(place)) } else { place.leave().await.map(|()| None) }
        };
        let place = self.during(attempt).await.map_err(|error| self.explain(error))?;
        place.map(|place| self.acquired(place).map(Lock)).transpose()
    }
}

impl<C: Channel> Lock<C> {
    /// The key that exists for as long as the lock is held.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        self.0.key()
    }

    /// A number that rises from owner to owner.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.0.revision()
    }

    /// Holds in a transaction for as long as the lock is held.
    #[must_use]
    pub fn is_held(&self) -> pb::Compare {
        self.0.is_held()
    }

    /// Releases the lock.
    ///
    /// # Errors
    /// [`Error::Call`]. The lock is released all the same: when its session ends, if not before.
    pub async fn release(self) -> Result<(), Error> {
        self.0.leave().await
    }
}
