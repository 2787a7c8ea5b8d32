//! The recipe behind locks and elections: a queue of keys below one name.
//!
//! ```text
//!  name/LEASE   created at 7   ◄── holds the lock, or leads
//!  name/LEASE   created at 9   ◄── waits for the deletion of 7
//!  name/LEASE   created at 12  ◄── waits for the deletion of 9
//! ```
//!
//! Each key hangs on the lease of its owner and is a [`Place`]. The one that was created first is
//! at the head. So its creation revision rises from owner to owner, and fences: who compares on it
//! in a transaction ([`Place::is_held`]) changes nothing after somebody else could have had the
//! lock.
//!
//! A place never outlives the interest in it. Who gives up takes its key away, also if the answer
//! that told of the key was lost; what cannot be taken away goes with its lease. And who waits
//! watches its own key, too, so it learns at once that it has lost its place.
//!
//! The keys are those of etcd's clients and servers, so all of them can wait in one queue.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::range_request::{SortOrder, SortTarget};
use revd_api::etcdserverpb::watch_create_request::FilterType;
use revd_api::mvccpb::KeyValue;
use tokio::runtime::Handle;
use tokio::sync::{Mutex, oneshot};
use tokio::time::Instant;
use tonic::Status;

use crate::channel::Channel;
use crate::error::Error;
use crate::keys::Keys;
use crate::kv::{Client, found};
use crate::planted::{Bug, planted};
use crate::retry::{Backoff, until_answered};
use crate::txn::{Txn, is_changed_at, is_created_at};
use crate::watch::Subscription;

/// How long somebody who waits asks for the state of the queue again if the answers are lost.
pub(crate) const LOOKING: Duration = Duration::from_secs(10);

/// How long somebody asks to enter a queue if the answers are lost. A server that has no quorum
/// says so later, and only once.
const ENTERING: Duration = Duration::from_secs(5);

/// How long a client tries to take a key away. After that, the key goes with its lease.
const LEAVING: Duration = Duration::from_secs(60);

/// The way into a queue.
#[derive(Clone, Debug)]
pub struct Queue<C> {
    client: Client<C>,
    sweeper: Client<C>,
    /// All keys of the queue.
    keys: Keys,
    /// The key with the lease of whoever enters.
    key: Bytes,
    lease: i64,
    /// See [`Queue::held_by_lease`].
    is_held_by_lease: bool,
    /// Held by whoever enters or leaves.
    turn: Arc<Mutex<()>>,
    /// Where a dropped place is left: the runtime of the session, or else that of the entry.
    runtime: Option<Handle>,
}

type Entered<C> = Result<Place<C>, Error>;

/// A place in a queue. Dropping it, on any thread, leaves the queue in the background.
#[derive(Debug)]
pub struct Place<C: Channel> {
    queue: Queue<C>,
    /// The revision at which the key was created.
    created: i64,
    /// Holds for as long as the key is this entry's to delete. `None` if it is not.
    own: Option<pb::Compare>,
    entered: pb::ResponseHeader,
    is_first: bool,
}

impl<C: Channel> Queue<C> {
    /// The queue for a name. Its keys begin with the name and a slash.
    pub fn new(client: Client<C>, name: impl AsRef<[u8]>, lease: i64) -> Self {
        let mut prefix = name.as_ref().to_vec();
        prefix.push(b'/');
        let sign = if lease < 0 { "-" } else { "" };
        let end = format!("{sign}{:x}", lease.unsigned_abs());
        let key = [&prefix, end.as_bytes()].concat().into();
        let (sweeper, keys) = (client.clone(), Keys::prefix(prefix));
        let turn = Arc::default();
        Self { client, sweeper, keys, key, lease, is_held_by_lease: false, turn, runtime: None }
    }

    /// Lets the head of the queue belong to the lease, and not to the [`Place`]: it stays when that
    /// is dropped, and whoever enters again with the lease is at the head without a change of the
    /// key. For owners that may lose the answer and ask again, maybe another server.
    #[must_use]
    pub fn held_by_lease(self) -> Self {
        Self { is_held_by_lease: true, ..self }
    }

    /// Has another client take away the keys of those who give up, when the first one may not be
    /// let in any more.
    #[must_use]
    pub fn swept_by(self, sweeper: Client<C>) -> Self {
        Self { sweeper, ..self }
    }

    /// Serializes entries and exits with those of a session's other queues, and runs the cleanup of
    /// dropped places in the session's runtime.
    pub(crate) fn of_session(self, turn: &Arc<Mutex<()>>, runtime: &Handle) -> Self {
        Self { turn: Arc::clone(turn), runtime: Some(runtime.clone()), ..self }
    }

    /// Whether any lease is at the head.
    pub(crate) async fn is_taken(&self) -> Result<bool, Error> {
        let head = self.client.txn(Txn::new().then(self.head())).await?;
        Ok(found(&head, 0)?.is_some())
    }

    /// Enters the queue, and returns at once. Who is in it already with the same lease keeps its
    /// place, which then belongs to this entry alone. A new value replaces the old one.
    ///
    /// This runs to its end even if nobody waits for it, so that it is known which key to delete.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn enter(mut self, value: Option<Bytes>) -> Result<Place<C>, Error> {
        self.runtime.get_or_insert_with(Handle::current);
        let (caller, entered) = oneshot::channel();
        tokio::spawn(self.enter_for(caller, value));
        entered.await.unwrap_or_else(|_| {
            let status = Status::cancelled("the runtime has ended");
            Err(Error::of_call("enter a queue".to_owned())(status))
        })
    }

    async fn enter_for(self, caller: oneshot::Sender<Entered<C>>, value: Option<Bytes>) {
        let turn = Arc::clone(&self.turn);
        let _turn = turn.lock().await;
        let seen = self.client.seen();
        let Some(entered) = self.enter_at_last(&caller, value).await else { return };
        let is_unknown = entered.as_ref().is_err_and(Error::is_uncertain);
        // If nobody waits any more, the place is dropped, and thereby left.
        drop(caller.send(entered));
        if is_unknown && !planted(Bug::ForgetLostEntry) {
            // After an error the key goes with its lease.
            drop(until_answered(LEAVING, || self.take_back(seen)).await);
        }
    }

    /// Enters, and once more if the answer is lost: whoever has got in finds its place. `None` if
    /// the caller has gone, and somebody else has come with its lease.
    async fn enter_at_last(
        &self,
        caller: &oneshot::Sender<Entered<C>>,
        value: Option<Bytes>,
    ) -> Option<Entered<C>> {
        let limit = if planted(Bug::ForgetLostEntry) { Duration::ZERO } else { ENTERING };
        let (begun, mut backoff) = (Instant::now(), Backoff::default());
        // The error of an attempt that may have created the key.
        let mut uncertain = None;
        loop {
            backoff.next().await;
            let is_unknown = uncertain.is_some();
            let is_over = || caller.is_closed() && !is_unknown;
            let error = match self.try_enter(value.clone(), is_over).await {
                Ok(Some(place)) => return Some(Ok(place)),
                Ok(None) if is_over() => return None,
                Ok(None) => continue,
                Err(error) if error.is_transient() => error,
                Err(error) => return Some(Err(error)),
            };
            if error.is_uncertain() {
                uncertain = Some(error.clone());
            }
            if begun.elapsed() >= limit {
                return Some(Err(uncertain.unwrap_or(error)));
            }
        }
    }

    /// `None` if somebody else has changed the key between two steps, or has come with the same
    /// lease when this entry is over.
    async fn try_enter(
        &self,
        value: Option<Bytes>,
        is_over: impl Fn() -> bool,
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
        let answer = self.client.txn(enter).await?;
        let entered = answer.header.unwrap_or_default();
        let head = found(&answer, 1)?.map_or(0, |head| head.create_revision);
        let place = |created| Place {
            queue: self.clone(),
            created,
            own: None,
            entered,
            is_first: head == created || planted(Bug::JumpQueue),
        };
        if answer.succeeded {
            let mut place = place(entered.revision);
            place.has_changed(entered.revision);
            return Ok(Some(place));
        }
        let own = found(&answer, 0)?.filter(|_| !is_over());
        let Some(own) = own else { return Ok(None) };
        self.enter_again(place(own.create_revision), own, value).await
    }

    /// Takes over a place that somebody has got with the same lease.
    async fn enter_again(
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
        // Whoever gives up the earlier entry sees by this change that the key is not his to delete.
        let is_same = is_changed_at(self.key.clone(), own.mod_revision);
        let changed = change(&self.client, &self.key, is_same, value, None).await?;
        let Some(changed) = changed else { return Ok(None) };
        place.has_changed(changed.revision);
        Ok(Some(place))
    }

    /// Whether the key was at the head when it was created. Then no entry has ever waited with it,
    /// and none will delete it if the head belongs to the lease.
    async fn was_first(&self, client: &Client<C>, created: i64) -> Result<bool, Error> {
        let head = pb::RangeRequest { revision: created, ..self.head() };
        match client.range(head).await {
            Ok(answer) => {
                let head = answer.kvs.iter().next().and_then(Result::ok);
                Ok(head.is_some_and(|head| head.create_revision == created))
            }
            Err(error) if error.is_transient() => Err(error),
            // It is too long ago.
            Err(_) => Ok(false),
        }
    }

    /// Asks for the key at the head.
    fn head(&self) -> pb::RangeRequest {
        head(&self.keys)
    }

    /// Leaves an entry that was given up.
    async fn leave(self, own: pb::Compare) {
        let turn = Arc::clone(&self.turn);
        let _turn = turn.lock().await;
        // After an error the key goes with its lease.
        drop(until_answered(LEAVING, || self.delete(&self.sweeper, own.clone())).await);
    }

    /// Deletes the key if it still is that of an entry.
    async fn delete(&self, client: &Client<C>, own: pb::Compare) -> Result<(), Error> {
        let leave = match planted(Bug::LeaveForAll) {
            true => Txn::new(),
            false => Txn::new().when(own),
        };
        let delete = pb::DeleteRangeRequest { key: self.key.clone(), ..Default::default() };
        client.txn(leave.then(delete)).await.map(drop)
    }

    /// Deletes the key of an entry without an answer: one that was created after this revision, if
    /// there is any, and never changed.
    async fn take_back(&self, seen: i64) -> Result<(), Error> {
        let found = self.sweeper.get(self.key.clone()).await?;
        let is_own = |found: &KeyValue| found.create_revision > seen && found.version == 1;
        let Some(found) = found.filter(is_own) else { return Ok(()) };
        if self.is_held_by_lease && self.was_first(&self.sweeper, found.create_revision).await? {
            return Ok(());
        }
        let own = is_changed_at(self.key.clone(), found.mod_revision);
        self.delete(&self.sweeper, own).await
    }
}

/// Asks for the key at the head of a queue.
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

/// Changes the key of a place if a comparison holds: its value and its lease, as far as they are
/// given. Returns `None` if the comparison does not hold.
pub(crate) async fn change<C: Channel>(
    client: &Client<C>,
    key: &Bytes,
    holds: pb::Compare,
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
    let answer = client.txn(Txn::new().when(holds).then(put)).await?;
    Ok(answer.succeeded.then(|| answer.header.unwrap_or_default()))
}

impl<C: Channel> Place<C> {
    /// The key. It exists for as long as the place is held.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        &self.queue.key
    }

    /// The revision at which the key was created. Whoever is at the head later has a higher one.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.created
    }

    /// The lease on which the key hangs.
    #[must_use]
    pub const fn lease(&self) -> i64 {
        self.queue.lease
    }

    /// The header of the answer with which the queue was entered.
    #[must_use]
    pub const fn entered(&self) -> pb::ResponseHeader {
        self.entered
    }

    /// Holds in a transaction for as long as the place is held.
    #[must_use]
    pub fn is_held(&self) -> pb::Compare {
        is_created_at(self.key().clone(), self.created)
    }

    /// Waits until this place is at the head of the queue. Returns the header of the answer that
    /// has shown so.
    ///
    /// # Errors
    /// [`Error::PlaceLost`] as soon as the key is gone; [`Error::Call`].
    pub async fn first(&mut self) -> Result<pb::ResponseHeader, Error> {
        if self.is_first {
            return Ok(self.entered);
        }
        loop {
            let (header, before) = until_answered(LOOKING, || self.look()).await?;
            let Some(before) = before else {
                self.is_first = true;
                self.own = self.own.take().filter(|_| !self.stays());
                return Ok(header);
            };
            match self.changed_since(before.key, header.revision).await {
                // A new look tells as much as the lost changes.
                Ok(()) | Err(Error::Compacted { .. } | Error::RevisionWentBack { .. }) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// The last key before this one, if there is any.
    async fn look(&self) -> Result<(pb::ResponseHeader, Option<KeyValue>), Error> {
        let before = pb::RangeRequest {
            max_create_revision: self.created - 1,
            sort_order: SortOrder::Descend.into(),
            keys_only: true,
            ..self.queue.head()
        };
        let look = match planted(Bug::ForgetOwnKey) {
            true => Txn::new(),
            false => Txn::new().when(self.is_held()),
        };
        let answer = self.queue.client.txn(look.then(before)).await?;
        if !answer.succeeded {
            return Err(Error::PlaceLost { key: self.key().clone() });
        }
        Ok((answer.header.unwrap_or_default(), found(&answer, 0)?))
    }

    /// Waits until the key before this one is deleted, or this one. Also returns after a
    /// reconnect: a cluster that was restored meanwhile has lost keys without an event.
    async fn changed_since(&self, before: Bytes, revision: i64) -> Result<(), Error> {
        let deletion = |key: &Bytes| pb::WatchCreateRequest {
            key: key.clone(),
            start_revision: if planted(Bug::WatchFromNow) { 0 } else { revision + 1 },
            filters: vec![FilterType::Noput.into()],
            ..Default::default()
        };
        let deletions = vec![deletion(&before), deletion(self.key())];
        Subscription::new(self.queue.client.clone(), deletions).change_or_reconnect().await
    }

    /// Whether the place is known to be at the head.
    pub(crate) const fn is_first(&self) -> bool {
        self.is_first
    }

    pub(crate) const fn client(&self) -> &Client<C> {
        &self.queue.client
    }

    /// The owner has changed the key. Whoever enters again with the same lease changes it, too, and
    /// it is his from then on.
    pub(crate) fn has_changed(&mut self, revision: i64) {
        let own = is_changed_at(self.key().clone(), revision);
        self.own = Some(own).filter(|_| !self.stays());
    }

    /// The key may have been changed for the owner, and nobody knows at which revision.
    pub(crate) fn may_have_changed(&mut self) {
        self.own = self.own.take().map(|_| self.is_held());
    }

    /// Whether the key is no more this entry's to delete.
    const fn stays(&self) -> bool {
        self.is_first && self.queue.is_held_by_lease
    }

    /// Leaves the key where it is, until somebody deletes it or its lease ends.
    pub fn keep(mut self) {
        self.own = None;
    }

    /// Leaves the queue, unless somebody else has entered again with the same lease.
    ///
    /// # Errors
    /// [`Error::Call`]. Then the key goes with its lease, if not before.
    pub async fn leave(mut self) -> Result<(), Error> {
        let own = self.own.clone().unwrap_or_else(|| self.is_held());
        self.queue.delete(&self.queue.client, own).await?;
        self.own = None;
        Ok(())
    }
}

impl<C: Channel> Drop for Place<C> {
    fn drop(&mut self) {
        let Some(own) = self.own.take().filter(|_| !planted(Bug::KeepPlace)) else { return };
        // A runtime that has shut down cancels a new task at once. If there is no other runtime,
        // the key expires with its lease.
        for runtime in self.queue.runtime.clone().into_iter().chain(Handle::try_current().ok()) {
            if !runtime.spawn(self.queue.clone().leave(own.clone())).is_finished() {
                return;
            }
        }
    }
}
