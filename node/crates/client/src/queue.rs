//! The wait queue that implements distributed locks and elections: keys under a common prefix,
//! ordered by create revision.
//!
//! ```text
//!  name/LEASE   created at 7   ◄── holds the lock, or is the leader
//!  name/LEASE   created at 9   ◄── waits for the deletion of 7
//!  name/LEASE   created at 12  ◄── waits for the deletion of 9
//! ```
//!
//! Each key is attached to its owner's lease, and is represented by a [`Place`]. The oldest key is
//! the head of the queue. Its owner holds the lock. Each holder's key has a higher create revision
//! than the previous holder's, so that revision is a fencing token: a transaction guarded by
//! [`Place::is_held`] has no effect once another client may have acquired the lock.
//!
//! A client that stops waiting deletes its key, even if it never received the response to the
//! request that created the key. A key that cannot be deleted expires with its lease. A waiter also
//! watches its own key, so it notices immediately if that is deleted.
//!
//! The key format is that of etcd's clients and servers, so all of them can wait in one queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use revd_api::etcdserverpb::watch_create_request::FilterType;
use revd_api::mvccpb::KeyValue;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, OwnedMutexGuard, oneshot};
use tokio::time::Instant;
use tonic::Status;

use crate::channel::Channel;
use crate::error::Error;
use crate::keys::Keys;
use crate::kv::{Client, first_kv};
use crate::planted::{Bug, planted};
use crate::retry::{Backoff, retry_transient};
use crate::txn::{Txn, is_changed_at, is_created_at};
use crate::watch::Subscription;

/// How long a read of the queue is retried after transient errors.
pub(crate) const READ_RETRY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long entering a queue is retried after transient errors. A server without a quorum takes
/// longer than this to time out, so that failure is not retried.
const ENTER_RETRY_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the deletion of a key is retried. After that, the key expires with its lease.
const LEAVE_RETRY_TIMEOUT: Duration = Duration::from_secs(60);

/// A handle for entering a named queue with one lease.
#[derive(Clone, Debug)]
pub struct Queue<C> {
    client: Client<C>,
    cleanup_client: Client<C>,
    /// All keys of the queue.
    keys: Keys,
    /// This lease's key in the queue.
    key: Bytes,
    lease: i64,
    /// See [`Queue::held_by_lease`].
    is_held_by_lease: bool,
    /// Held while entering or leaving the queue.
    entry_lock: Arc<Mutex<()>>,
    /// Makes a session's other tasks wait for this name. Each place and each cleanup task has a
    /// clone, so the next task enters only after the key is deleted, and gets a new fencing token.
    _name_guard: Option<Arc<OwnedMutexGuard<()>>>,
    /// The runtime that deletes the key of a dropped place: the session's, or else the one in which
    /// the queue was entered.
    runtime: Option<Handle>,
}

type Entered<C> = Result<Place<C>, Error>;

/// A position in a queue, held by one key. Dropping it, on any thread, leaves the queue in the
/// background.
#[derive(Debug)]
pub struct Place<C: Channel> {
    queue: Queue<C>,
    /// The revision at which the key was created.
    created: i64,
    /// A comparison that is true while this place owns the key. `None` if dropping the place must
    /// not delete the key.
    ownership: Option<pb::Compare>,
    entered: pb::ResponseHeader,
    is_first: bool,
}

impl<C: Channel> Queue<C> {
    /// Creates a handle for the named queue. The queue's keys have the prefix `name/`.
    pub fn new(client: Client<C>, name: impl AsRef<[u8]>, lease: i64) -> Self {
        let mut prefix = name.as_ref().to_vec();
        prefix.push(b'/');
        let sign = if lease < 0 { "-" } else { "" };
        let end = format!("{sign}{:x}", lease.unsigned_abs());
        let key = [&prefix, end.as_bytes()].concat().into();
        let (cleanup_client, keys) = (client.clone(), Keys::prefix(prefix));
        Self {
            client,
            cleanup_client,
            keys,
            key,
            lease,
            is_held_by_lease: false,
            entry_lock: Arc::default(),
            _name_guard: None,
            runtime: None,
        }
    }

    /// Makes the head of the queue belong to the lease instead of the [`Place`]. The key then
    /// survives when the place is dropped, and entering again with the same lease succeeds without
    /// modifying it. This suits callers that may lose the response and retry, possibly on another
    /// server.
    #[must_use]
    pub fn held_by_lease(self) -> Self {
        Self { is_held_by_lease: true, ..self }
    }

    /// Sets a separate client for deleting the keys of cancelled waiters, in case the waiter's own
    /// credentials are no longer accepted.
    #[must_use]
    pub fn swept_by(self, cleanup_client: Client<C>) -> Self {
        Self { cleanup_client, ..self }
    }

    /// Keeps a session's other tasks out of the queue, and runs the cleanup of dropped places in
    /// the session's runtime.
    pub(crate) fn of_session(self, name_guard: OwnedMutexGuard<()>, runtime: &Handle) -> Self {
        Self { _name_guard: Some(Arc::new(name_guard)), runtime: Some(runtime.clone()), ..self }
    }

    /// Whether the queue has any key.
    pub(crate) async fn is_taken(&self) -> Result<bool, Error> {
        let head = self.client.txn(Txn::new().then(self.head())).await?;
        Ok(first_kv(&head, 0)?.is_some())
    }

    /// Enters the queue without waiting to reach its head. If the lease already has a key in the
    /// queue, that key keeps its position and now belongs only to the returned place. A given value
    /// replaces the old one.
    ///
    /// The request completes in the background if this future is dropped, so that the key can be
    /// cleaned up.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn enter(mut self, value: Option<Bytes>) -> Result<Place<C>, Error> {
        self.runtime.get_or_insert_with(Handle::current);
        let (caller, entered) = oneshot::channel();
        tokio::spawn(self.enter_task(caller, value));
        entered.await.unwrap_or_else(|_| {
            let status = Status::cancelled("the tokio runtime has shut down");
            Err(Error::of_call("enter a lock or election queue".to_owned())(status))
        })
    }

    async fn enter_task(self, caller: oneshot::Sender<Entered<C>>, value: Option<Bytes>) {
        let entry_lock = Arc::clone(&self.entry_lock);
        let _guard = entry_lock.lock().await;
        let seen = self.client.seen();
        let Some(entered) = self.enter_with_retries(&caller, value).await else { return };
        let is_uncertain = entered.as_ref().is_err_and(Error::is_uncertain);
        // If the caller has cancelled, this drops the place, which leaves the queue.
        drop(caller.send(entered));
        if is_uncertain && !planted(Bug::ForgetLostEntry) {
            // If this fails, the key expires with its lease.
            drop(retry_transient(LEAVE_RETRY_TIMEOUT, || self.delete_orphan(seen)).await);
        }
    }

    /// Enters the queue, and retries after transient errors. A retry finds the key of an earlier
    /// attempt. Returns `None` if the caller has cancelled and another task has entered with the
    /// same lease.
    async fn enter_with_retries(
        &self,
        caller: &oneshot::Sender<Entered<C>>,
        value: Option<Bytes>,
    ) -> Option<Entered<C>> {
        let limit =
            if planted(Bug::ForgetLostEntry) { Duration::ZERO } else { ENTER_RETRY_TIMEOUT };
        let (started, mut backoff) = (Instant::now(), Backoff::default());
        // The error of an attempt that may have created the key.
        let mut uncertain = None;
        loop {
            backoff.next().await;
            let is_uncertain = uncertain.is_some();
            let is_abandoned = || caller.is_closed() && !is_uncertain;
            let error = match self.try_enter(value.clone(), is_abandoned).await {
                Ok(Some(place)) => return Some(Ok(place)),
                Ok(None) if is_abandoned() => return None,
                Ok(None) => continue,
                Err(error) if error.is_transient() => error,
                Err(error) => return Some(Err(error)),
            };
            if error.is_uncertain() {
                uncertain = Some(error.clone());
            }
            if started.elapsed() >= limit {
                return Some(Err(uncertain.unwrap_or(error)));
            }
        }
    }

    /// Makes one attempt. Returns `None` if the key was modified between two steps, or if it
    /// already exists and this attempt is abandoned.
    async fn try_enter(
        &self,
        value: Option<Bytes>,
        is_abandoned: impl Fn() -> bool,
    ) -> Result<Option<Place<C>>, Error> {
        let Self { key, lease, .. } = self.clone();
        let put = value.clone().unwrap_or_default();
        let put = pb::PutRequest { key: key.clone(), value: put, lease, ..Default::default() };
        let own = pb::RangeRequest { key: key.clone(), ..Default::default() };
        let enter = Txn::new()
            .when(is_created_at(key, 0))
            .then(put)
            .then(self.head())
            .otherwise(own)
            .otherwise(self.head());
        let response = self.client.txn(enter).await?;
        let entered = response.header.unwrap_or_default();
        let head = first_kv(&response, 1)?.map_or(0, |head| head.create_revision);
        let place = |created| Place {
            queue: self.clone(),
            created,
            ownership: None,
            entered,
            is_first: head == created || planted(Bug::JumpQueue),
        };
        if response.succeeded {
            let mut place = place(entered.revision);
            place.record_update(entered.revision);
            return Ok(Some(place));
        }
        let own = first_kv(&response, 0)?.filter(|_| !is_abandoned());
        let Some(own) = own else { return Ok(None) };
        self.reenter(place(own.create_revision), own, value).await
    }

    /// Takes ownership of a key that was created earlier with the same lease.
    async fn reenter(
        &self,
        mut place: Place<C>,
        own: KeyValue,
        value: Option<Bytes>,
    ) -> Result<Option<Place<C>>, Error> {
        let created = own.create_revision;
        let value = value.filter(|value| *value != own.value);
        if self.is_held_by_lease && value.is_none() && self.was_first(&self.client, created).await?
        {
            return Ok(Some(place));
        }
        // Modifying the key makes the ownership check of the earlier place fail, so that dropping
        // that place does not delete the key.
        let is_same = is_changed_at(self.key.clone(), own.mod_revision);
        let changed = update_key(&self.client, &self.key, is_same, value, None).await?;
        let Some(changed) = changed else { return Ok(None) };
        place.record_update(changed.revision);
        Ok(Some(place))
    }

    /// Whether the key was at the head when it was created. If so, it never belonged to a waiter,
    /// so with [`Queue::held_by_lease`] no cancelled waiter will delete it.
    async fn was_first(&self, client: &Client<C>, created: i64) -> Result<bool, Error> {
        let head = pb::RangeRequest { revision: created, ..self.head() };
        match client.range(head).await {
            Ok(response) => {
                let head = response.kvs.iter().next().and_then(Result::ok);
                Ok(head.is_some_and(|head| head.create_revision == created))
            }
            Err(error) if error.is_transient() => Err(error),
            // Typically, the revision was compacted.
            Err(_) => Ok(false),
        }
    }

    /// The request for the key at the head.
    fn head(&self) -> pb::RangeRequest {
        head(&self.keys)
    }

    /// Deletes the key of a dropped place.
    async fn leave(self, own: pb::Compare) {
        let entry_lock = Arc::clone(&self.entry_lock);
        let _guard = entry_lock.lock().await;
        // If this fails, the key expires with its lease.
        drop(
            retry_transient(LEAVE_RETRY_TIMEOUT, || self.delete(&self.cleanup_client, own.clone()))
                .await,
        );
    }

    /// Deletes the key if the ownership comparison `own` is true.
    async fn delete(&self, client: &Client<C>, own: pb::Compare) -> Result<(), Error> {
        let leave = match planted(Bug::LeaveForAll) {
            true => Txn::new(),
            false => Txn::new().when(own),
        };
        let delete = pb::DeleteRangeRequest { key: self.key.clone(), ..Default::default() };
        client.txn(leave.then(delete)).await.map(drop)
    }

    /// Deletes the key that an attempt with an uncertain outcome may have left: one that was
    /// created after revision `seen` and never modified.
    async fn delete_orphan(&self, seen: i64) -> Result<(), Error> {
        let found = self.cleanup_client.get(self.key.clone()).await?;
        let is_own = |found: &KeyValue| found.create_revision > seen && found.version == 1;
        let Some(found) = found.filter(is_own) else { return Ok(()) };
        if self.is_held_by_lease
            && self.was_first(&self.cleanup_client, found.create_revision).await?
        {
            return Ok(());
        }
        let own = is_changed_at(self.key.clone(), found.mod_revision);
        self.delete(&self.cleanup_client, own).await
    }
}

/// The request for the key at the head of a queue.
pub(crate) fn head(keys: &Keys) -> pb::RangeRequest {
    let Keys { key, range_end } = keys.clone();
    pb::RangeRequest {
        key,
        range_end,
        limit: 1,
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Ascend.into(),
        ..Default::default()
    }
}

/// Puts a queue key if `condition` is true, keeping its value and lease unless new ones are given.
/// Returns `None` if the condition is false.
pub(crate) async fn update_key<C: Channel>(
    client: &Client<C>,
    key: &Bytes,
    condition: pb::Compare,
    value: Option<Bytes>,
    lease: Option<i64>,
) -> Result<Option<pb::ResponseHeader>, Error> {
    let put = pb::PutRequest {
        key: key.clone(),
        ignore_value: value.is_none(),
        ignore_lease: lease.is_none(),
        value: value.unwrap_or_default(),
        lease: lease.unwrap_or_default(),
        ..Default::default()
    };
    let response = client.txn(Txn::new().when(condition).then(put)).await?;
    Ok(response.succeeded.then(|| response.header.unwrap_or_default()))
}

impl<C: Channel> Place<C> {
    /// The key. It exists for as long as the place is held.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        &self.queue.key
    }

    /// The key's create revision. Every later head of the queue has a higher one.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.created
    }

    /// The lease to which the key is attached.
    #[must_use]
    pub const fn lease(&self) -> i64 {
        self.queue.lease
    }

    /// The header of the response to entering the queue.
    #[must_use]
    pub const fn entered(&self) -> pb::ResponseHeader {
        self.entered
    }

    /// A transaction comparison that is true while the place is held.
    #[must_use]
    pub fn is_held(&self) -> pb::Compare {
        is_created_at(self.key().clone(), self.created)
    }

    /// Waits until this place is at the head of the queue. Returns the header of the response that
    /// confirmed it.
    ///
    /// # Errors
    /// [`Error::PlaceLost`] as soon as the key is deleted; [`Error::Call`].
    pub async fn first(&mut self) -> Result<pb::ResponseHeader, Error> {
        if self.is_first {
            return Ok(self.entered);
        }
        loop {
            let (header, predecessor) =
                retry_transient(READ_RETRY_TIMEOUT, || self.read_predecessor()).await?;
            let Some(predecessor) = predecessor else {
                self.is_first = true;
                self.ownership = self.ownership.take().filter(|_| !self.belongs_to_lease());
                return Ok(header);
            };
            match self.wait_for_deletion(predecessor.key, header.revision).await {
                // Reading the queue again makes up for the missed events.
                Ok(()) | Err(Error::Compacted { .. } | Error::RevisionWentBack { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the key directly in front of this one, if any, and checks that this one still exists.
    async fn read_predecessor(&self) -> Result<(pb::ResponseHeader, Option<KeyValue>), Error> {
        let predecessor = pb::RangeRequest {
            max_create_revision: self.created - 1,
            sort_order: SortOrder::Descend.into(),
            keys_only: true,
            ..self.queue.head()
        };
        let txn = match planted(Bug::ForgetOwnKey) {
            true => Txn::new(),
            false => Txn::new().when(self.is_held()),
        };
        let response = self.queue.client.txn(txn.then(predecessor)).await?;
        if !response.succeeded {
            return Err(Error::PlaceLost { key: self.key().clone() });
        }
        Ok((response.header.unwrap_or_default(), first_kv(&response, 0)?))
    }

    /// Waits until the predecessor or this key is deleted. Also returns after a reconnect, because
    /// a cluster that was restored meanwhile may have lost keys without an event.
    async fn wait_for_deletion(&self, predecessor: Bytes, revision: i64) -> Result<(), Error> {
        let deletion = |key: &Bytes| pb::WatchCreateRequest {
            key: key.clone(),
            start_revision: if planted(Bug::WatchFromNow) { 0 } else { revision + 1 },
            filters: vec![FilterType::Noput.into()],
            ..Default::default()
        };
        let deletions = vec![deletion(&predecessor), deletion(self.key())];
        Subscription::new(self.queue.client.clone(), deletions).change_or_reconnect().await
    }

    /// Whether the place is known to be at the head.
    pub(crate) const fn is_first(&self) -> bool {
        self.is_first
    }

    pub(crate) const fn client(&self) -> &Client<C> {
        &self.queue.client
    }

    /// Records that this place modified the key at `revision`. It owns the key until a task that
    /// re-enters with the same lease modifies it again.
    pub(crate) fn record_update(&mut self, revision: i64) {
        let own = is_changed_at(self.key().clone(), revision);
        self.ownership = Some(own).filter(|_| !self.belongs_to_lease());
    }

    /// Records that the key may have been modified for this place at an unknown revision. From now
    /// on, only the create revision is checked before deleting it.
    pub(crate) fn record_unknown_update(&mut self) {
        self.ownership = self.ownership.take().map(|_| self.is_held());
    }

    /// Whether the key outlives this place; see [`Queue::held_by_lease`].
    const fn belongs_to_lease(&self) -> bool {
        self.is_first && self.queue.is_held_by_lease
    }

    /// Keeps the key in the queue until it is deleted explicitly or its lease ends.
    pub fn keep(mut self) {
        self.ownership = None;
    }

    /// Leaves the queue, unless another task has re-entered with the same lease.
    ///
    /// # Errors
    /// [`Error::Call`]. The key is still deleted, at the latest when its lease ends.
    pub async fn leave(mut self) -> Result<(), Error> {
        let own = self.ownership.clone().unwrap_or_else(|| self.is_held());
        self.queue.delete(&self.queue.client, own).await?;
        self.ownership = None;
        Ok(())
    }
}

impl<C: Channel> Drop for Place<C> {
    fn drop(&mut self) {
        let Some(own) = self.ownership.take().filter(|_| !planted(Bug::KeepPlace)) else { return };
        // A runtime that has shut down cancels a new task at once. If there is no other runtime,
        // the key expires with its lease.
        for runtime in self.queue.runtime.clone().into_iter().chain(Handle::try_current().ok()) {
            if !runtime.spawn(self.queue.clone().leave(own.clone())).is_finished() {
                return;
            }
        }
    }
}
