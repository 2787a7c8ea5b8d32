//! Leader election for applications, compatible with etcd's Election service.
//!
//! Candidates wait in a [`queue`](crate::queue), and the first candidate in the queue is the
//! leader. The leader proclaims a value by storing it in its own queue key.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::mvccpb::event::EventType;
use revd_api::mvccpb::{Event, KeyValue};
use revd_api::v3electionpb::{LeaderKey, LeaderResponse};
use tokio::sync::Mutex;

use crate::channel::Channel;
use crate::error::Error;
use crate::keys::Keys;
use crate::kv::Client;
use crate::queue::{Place, READ_RETRY_TIMEOUT, head, update_key};
use crate::retry::{InFlight, retry_transient};
use crate::session::Session;
use crate::txn::{Txn, is_created_at};
use crate::watch::{Changes, Watch};

/// Leadership in an election. Dropping it resigns in the background; [`Leadership::resign`] waits
/// for the resignation.
///
/// Leadership is lost when the session ends, so the advice on fencing for [`Lock`](crate::Lock)
/// applies here, too.
#[derive(Debug)]
pub struct Leadership<C: Channel>(Place<C>);

impl<C: Channel> Session<C> {
    /// Waits until the caller is the leader of the named election. Observers see `value`; change it
    /// with [`Leadership::proclaim`]. Tasks that share a session take turns, as for a lock.
    ///
    /// # Errors
    /// As [`Session::lock`].
    pub async fn campaign(
        &self,
        name: impl AsRef<[u8]>,
        value: impl Into<Bytes>,
    ) -> Result<Leadership<C>, Error> {
        self.wait_in_queue(name.as_ref(), Some(value.into())).await.map(Leadership)
    }
}

impl<C: Channel> Leadership<C> {
    /// The key that exists for as long as leadership lasts.
    #[must_use]
    pub const fn key(&self) -> &Bytes {
        self.0.key()
    }

    /// A fencing token: a number that increases with each new leader.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.0.revision()
    }

    /// A transaction comparison that is true while this leadership lasts.
    #[must_use]
    pub fn is_held(&self) -> pb::Compare {
        self.0.is_held()
    }

    /// Publishes a new value without a new election.
    ///
    /// # Errors
    /// [`Error::PlaceLost`] if leadership was lost; [`Error::Call`].
    pub async fn proclaim(&mut self, value: impl Into<Bytes>) -> Result<(), Error> {
        // Resigning must still delete the key if the update succeeds but its response is lost.
        self.0.record_unknown_update();
        let (client, key, condition) = (self.0.client(), self.0.key(), self.0.is_held());
        let changed = update_key(client, key, condition, Some(value.into()), None).await?;
        let lost = || Error::PlaceLost { key: self.0.key().clone() };
        let changed = changed.ok_or_else(lost)?;
        self.0.record_update(changed.revision);
        Ok(())
    }

    /// Resigns, so that the next candidate becomes the leader.
    ///
    /// # Errors
    /// As [`Lock::release`](crate::Lock::release).
    pub async fn resign(mut self) -> Result<(), Error> {
        // Another client may have proclaimed a value with this leader's key.
        self.0.record_unknown_update();
        self.0.leave().await
    }
}

/// Publishes a new value for the leader with this key. A lease ID of 0 keeps the key's lease.
///
/// # Errors
/// [`Error::PlaceLost`] if it is no longer the leader; [`Error::Call`].
pub async fn proclaim<C: Channel>(
    client: &Client<C>,
    leader: &LeaderKey,
    value: Bytes,
) -> Result<pb::ResponseHeader, Error> {
    let lease = Some(leader.lease).filter(|lease| *lease != 0);
    let condition = is_created_at(leader.key.clone(), leader.rev);
    let changed = update_key(client, &leader.key, condition, Some(value), lease).await?;
    changed.ok_or_else(|| Error::PlaceLost { key: leader.key.clone() })
}

/// Resigns on behalf of the leader with this key. Does nothing if it is no longer the leader.
///
/// # Errors
/// [`Error::Call`].
pub async fn resign<C: Channel>(
    client: &Client<C>,
    leader: &LeaderKey,
) -> Result<pb::ResponseHeader, Error> {
    let delete = pb::DeleteRangeRequest { key: leader.key.clone(), ..Default::default() };
    let resign = Txn::new().when(is_created_at(leader.key.clone(), leader.rev)).then(delete);
    Ok(client.txn(resign).await?.header.unwrap_or_default())
}

fn candidates(name: impl AsRef<[u8]>) -> Keys {
    Keys::prefix([name.as_ref(), b"/"].concat())
}

async fn leader_of<C: Channel>(
    client: &Client<C>,
    candidates: &Keys,
) -> Result<(pb::ResponseHeader, Option<KeyValue>), Error> {
    first_of(client, candidates, head(candidates)).await
}

async fn first_of<C: Channel>(
    client: &Client<C>,
    candidates: &Keys,
    request: pb::RangeRequest,
) -> Result<(pb::ResponseHeader, Option<KeyValue>), Error> {
    let response = client.range(request).await?;
    let leader = response.kvs.iter().next().transpose().map_err(|why| Error::Answer {
        attempt: format!("read the election leader from the candidate keys {candidates}"),
        why: why.to_string(),
    })?;
    Ok((response.header.unwrap_or_default(), leader))
}

/// Lets the observations of one election share the search for each new leader, which visits all
/// candidates. See [`Observation::with_cache`].
///
/// A key that has been the leader stays the leader until it is deleted. So an observation only has
/// to read the key that another one has found, which it does with its own permissions.
#[derive(Debug, Default)]
pub struct LeaderCache(Mutex<Search>);

/// The result of a search for the leader.
#[derive(Debug, Default)]
struct Search {
    /// The revision of the read; 0 before the first one.
    revision: i64,
    /// The leader's key and its create revision.
    leader: Option<(Bytes, i64)>,
}

impl LeaderCache {
    /// As [`leader_of`]. A search from before the revision `deleted_at` has found a former leader.
    async fn read<C: Channel>(
        &self,
        client: &Client<C>,
        candidates: &Keys,
        deleted_at: i64,
    ) -> Result<(pb::ResponseHeader, Option<KeyValue>), Error> {
        let mut latest = self.0.lock().await;
        if latest.revision < deleted_at.max(1) {
            let (header, kv) = leader_of(client, candidates).await?;
            // A slice would keep the value in memory.
            let leader =
                kv.as_ref().map(|kv| (Bytes::copy_from_slice(&kv.key), kv.create_revision));
            *latest = Search { revision: header.revision, leader };
            return Ok((header, kv));
        }
        let leader = latest.leader.clone();
        drop(latest);
        if let Some((key, created)) = leader {
            let request = pb::RangeRequest { key, ..Default::default() };
            let (header, kv) = first_of(client, candidates, request).await?;
            if kv.as_ref().is_some_and(|kv| kv.create_revision == created) {
                return Ok((header, kv));
            }
        }
        leader_of(client, candidates).await
    }
}

impl<C: Channel> Client<C> {
    /// The current leader of an election, with the value that it proclaims.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn leader(&self, name: impl AsRef<[u8]>) -> Result<Option<LeaderResponse>, Error> {
        let (header, leader) = leader_of(self, &candidates(name)).await?;
        Ok(leader.map(|kv| LeaderResponse { header: Some(header), kv: Some(kv) }))
    }

    /// Observes an election: reports each new leader, and each value that it proclaims.
    pub fn observe(&self, name: impl AsRef<[u8]>) -> Observation<C> {
        Observation {
            client: self.clone(),
            candidates: candidates(name),
            watch: None,
            leader_read: InFlight::default(),
            has_leader: false,
            pending_events: VecDeque::new(),
            last_reported: None,
            cache: None,
            deleted_at: 0,
        }
    }
}

/// A stream of an election's leaders and their values. A short-lived leader may be skipped, and
/// nothing is reported twice.
#[derive(Debug)]
pub struct Observation<C> {
    client: Client<C>,
    candidates: Keys,
    /// Watches the leader's key, or all candidate keys while there is no leader. `None` if the
    /// leader must be read first.
    watch: Option<Watch<C>>,
    leader_read: InFlight<Result<(pb::ResponseHeader, Option<KeyValue>), Error>>,
    has_leader: bool,
    /// Events that were received but not handled yet.
    pending_events: VecDeque<(pb::ResponseHeader, Event)>,
    /// The key and the mod revision that were reported last.
    last_reported: Option<(Bytes, i64)>,
    cache: Option<Arc<LeaderCache>>,
    /// The revision at which the previous leader's key was deleted.
    deleted_at: i64,
}

impl<C: Channel> Observation<C> {
    /// Shares searches with other observations, which must be of the same election in the same
    /// cluster. They wait for a search in progress, so after cancelling [`Observation::next`], call
    /// it again or drop the observation.
    #[must_use]
    pub fn with_cache(self, cache: Arc<LeaderCache>) -> Self {
        Self { cache: Some(cache), ..self }
    }

    /// Returns the next leader, or the next value of the current one. Waits while there is no
    /// leader. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn next(&mut self) -> Result<LeaderResponse, Error> {
        loop {
            while let Some((header, event)) = self.pending_events.pop_front() {
                if let Some(leader) = self.handle_event(header, event) {
                    return Ok(leader);
                }
            }
            let Some(watch) = &mut self.watch else {
                if let Some(leader) = self.read_leader().await? {
                    return Ok(leader);
                }
                continue;
            };
            match watch.next().await {
                Ok(Changes { header, events }) => {
                    self.pending_events.extend(events.into_iter().map(|event| (header, event)));
                }
                // Reading the leader again makes up for the missed events.
                Err(Error::Compacted { .. } | Error::RevisionWentBack { .. }) => self.watch = None,
                Err(error) => {
                    self.watch = None;
                    return Err(error);
                }
            }
        }
    }

    /// Reads the leader and starts the next watch. Returns the leader unless it was already
    /// reported.
    async fn read_leader(&mut self) -> Result<Option<LeaderResponse>, Error> {
        let start = || {
            let (client, candidates) = (self.client.clone(), self.candidates.clone());
            let (cache, deleted_at) = (self.cache.clone(), self.deleted_at);
            async move {
                let read = || async {
                    match &cache {
                        Some(cache) => cache.read(&client, &candidates, deleted_at).await,
                        None => leader_of(&client, &candidates).await,
                    }
                };
                retry_transient(READ_RETRY_TIMEOUT, read).await
            }
        };
        let (header, leader) = self.leader_read.run(start).await?;
        self.has_leader = leader.is_some();
        let Some(kv) = leader else {
            self.watch =
                Some(self.client.watch_lazily(self.candidates.clone(), header.revision + 1));
            return Ok(None);
        };
        self.watch = Some(self.client.watch_lazily(kv.key.clone(), header.revision + 1));
        let is_new = self.last_reported != Some((kv.key.clone(), kv.mod_revision));
        Ok(is_new.then(|| self.report(header, kv)))
    }

    /// Handles a watch event. Returns the leader if the event is a put.
    fn handle_event(&mut self, header: pb::ResponseHeader, event: Event) -> Option<LeaderResponse> {
        let is_put = event.r#type() == EventType::Put;
        let revision = event.kv.as_ref().map_or(header.revision, |kv| kv.mod_revision);
        let kv = event.kv.filter(|_| is_put);
        match kv {
            Some(kv) => {
                if !self.has_leader {
                    // The first candidate becomes the leader, so only its key matters from now on.
                    self.has_leader = true;
                    self.watch =
                        Some(self.client.watch_lazily(kv.key.clone(), kv.mod_revision + 1));
                    self.pending_events.clear();
                }
                Some(self.report(pb::ResponseHeader { revision: kv.mod_revision, ..header }, kv))
            }
            // The leader's key was deleted. Without a leader there are no keys, so the first event
            // is always a put.
            None => {
                (self.watch, self.deleted_at) = (None, revision);
                self.pending_events.clear();
                None
            }
        }
    }

    fn report(&mut self, header: pb::ResponseHeader, kv: KeyValue) -> LeaderResponse {
        self.last_reported = Some((kv.key.clone(), kv.mod_revision));
        LeaderResponse { header: Some(header), kv: Some(kv) }
    }
}
