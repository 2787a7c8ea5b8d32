//! Elections: candidates wait in a [`queue`](crate::queue), and the one at its head leads. The
//! value of its key is what it proclaims.

use std::collections::VecDeque;

use bytes::Bytes;
use revd_api::etcdserverpb as pb;
use revd_api::mvccpb::event::EventType;
use revd_api::mvccpb::{Event, KeyValue};
use revd_api::v3electionpb::{LeaderKey, LeaderResponse};

use crate::channel::Channel;
use crate::error::Error;
use crate::keys::Keys;
use crate::kv::Client;
use crate::queue::{LOOKING, Place, change, head};
use crate::retry::{Underway, until_answered};
use crate::session::Session;
use crate::txn::{Txn, is_created_at};
use crate::watch::{Changes, Watch};

/// An election that was won. Dropping it gives leadership up in the background;
/// [`Leadership::resign`] waits for that.
///
/// It is lost when the session ends. The words on [`Lock`](crate::Lock) hold here, too.
#[derive(Debug)]
pub struct Leadership<C: Channel>(Place<C>);

impl<C: Channel> Session<C> {
    /// Waits until nobody else leads in the election with this name, and leads. Others see `value`.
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

    /// A number that rises from leader to leader.
    #[must_use]
    pub const fn revision(&self) -> i64 {
        self.0.revision()
    }

    /// Holds in a transaction for as long as leadership lasts.
    #[must_use]
    pub fn is_held(&self) -> pb::Compare {
        self.0.is_held()
    }

    /// Shows others another value.
    ///
    /// # Errors
    /// [`Error::PlaceLost`] if somebody else may lead by now; [`Error::Call`].
    pub async fn proclaim(&mut self, value: impl Into<Bytes>) -> Result<(), Error> {
        // If the answer is lost, leadership can be given up all the same.
        self.0.may_have_changed();
        let (client, key, holds) = (self.0.client(), self.0.key(), self.0.is_held());
        let changed = change(client, key, holds, Some(value.into()), None).await?;
        let lost = || Error::PlaceLost { key: self.0.key().clone() };
        let changed = changed.ok_or_else(lost)?;
        self.0.has_changed(changed.revision);
        Ok(())
    }

    /// Gives leadership up.
    ///
    /// # Errors
    /// As [`Lock::release`](crate::Lock::release).
    pub async fn resign(mut self) -> Result<(), Error> {
        // Others may have proclaimed a value for this leader.
        self.0.may_have_changed();
        self.0.leave().await
    }
}

/// Changes the value of a leader that is known by its key. A lease of 0 keeps the one that the key
/// has.
///
/// # Errors
/// [`Error::PlaceLost`] if this leader leads no more; [`Error::Call`].
pub async fn proclaim<C: Channel>(
    client: &Client<C>,
    leader: &LeaderKey,
    value: Bytes,
) -> Result<pb::ResponseHeader, Error> {
    let lease = Some(leader.lease).filter(|lease| *lease != 0);
    let holds = is_created_at(leader.key.clone(), leader.rev);
    let changed = change(client, &leader.key, holds, Some(value), lease).await?;
    changed.ok_or_else(|| Error::PlaceLost { key: leader.key.clone() })
}

/// Ends the leadership of a leader that is known by its key, if it still leads.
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
    let answer = client.range(head(candidates)).await?;
    let leader = answer.kvs.iter().next().transpose().map_err(|why| Error::Answer {
        attempt: format!("read the leader among {candidates}"),
        why: why.to_string(),
    })?;
    Ok((answer.header.unwrap_or_default(), leader))
}

impl<C: Channel> Client<C> {
    /// Who leads in an election now, with the value that it proclaims.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn leader(&self, name: impl AsRef<[u8]>) -> Result<Option<LeaderResponse>, Error> {
        let (header, leader) = leader_of(self, &candidates(name)).await?;
        Ok(leader.map(|kv| LeaderResponse { header: Some(header), kv: Some(kv) }))
    }

    /// Follows an election: each leader in turn, with each value that it proclaims.
    pub fn observe(&self, name: impl AsRef<[u8]>) -> Observation<C> {
        Observation {
            client: self.clone(),
            candidates: candidates(name),
            watch: None,
            looking: Underway::default(),
            is_led: false,
            heard: VecDeque::new(),
            told: None,
        }
    }
}

/// An election as others see it. What was over soon may be left out, and nothing comes twice.
#[derive(Debug)]
pub struct Observation<C> {
    client: Client<C>,
    candidates: Keys,
    /// Of the leader's key; of all keys while nobody leads. `None` if the leader is to be read.
    watch: Option<Watch<C>>,
    looking: Underway<Result<(pb::ResponseHeader, Option<KeyValue>), Error>>,
    is_led: bool,
    /// Changes that came together with those that were told.
    heard: VecDeque<(pb::ResponseHeader, Event)>,
    /// The key that was told last, and the revision of its change.
    told: Option<(Bytes, i64)>,
}

impl<C: Channel> Observation<C> {
    /// The next leader, or the next value of the same one. Cancel safe.
    ///
    /// # Errors
    /// [`Error::Call`]. This waits for as long as nobody leads.
    pub async fn next(&mut self) -> Result<LeaderResponse, Error> {
        loop {
            while let Some((header, event)) = self.heard.pop_front() {
                if let Some(told) = self.take(header, event) {
                    return Ok(told);
                }
            }
            let Some(watch) = &mut self.watch else {
                if let Some(told) = self.look().await? {
                    return Ok(told);
                }
                continue;
            };
            match watch.next().await {
                Ok(Changes { header, events }) => {
                    self.heard.extend(events.into_iter().map(|event| (header, event)));
                }
                // A new look tells who leads by now.
                Err(Error::Compacted { .. } | Error::RevisionWentBack { .. }) => self.watch = None,
                Err(error) => {
                    self.watch = None;
                    return Err(error);
                }
            }
        }
    }

    /// Reads who leads.
    async fn look(&mut self) -> Result<Option<LeaderResponse>, Error> {
        let begin = || {
            let (client, candidates) = (self.client.clone(), self.candidates.clone());
            async move { until_answered(LOOKING, || leader_of(&client, &candidates)).await }
        };
        let (header, leader) = self.looking.end(begin).await?;
        self.is_led = leader.is_some();
        let Some(kv) = leader else {
            self.watch =
                Some(self.client.watch_lazily(self.candidates.clone(), header.revision + 1));
            return Ok(None);
        };
        self.watch = Some(self.client.watch_lazily(kv.key.clone(), header.revision + 1));
        let is_new = self.told != Some((kv.key.clone(), kv.mod_revision));
        Ok(is_new.then(|| self.tell(header, kv)))
    }

    /// What a change tells about the election.
    fn take(&mut self, header: pb::ResponseHeader, event: Event) -> Option<LeaderResponse> {
        let is_put = event.r#type() == EventType::Put;
        let kv = event.kv.filter(|_| is_put);
        match kv {
            Some(kv) => {
                if !self.is_led {
                    // Whoever comes first leads. The others wait behind it.
                    self.is_led = true;
                    self.watch =
                        Some(self.client.watch_lazily(kv.key.clone(), kv.mod_revision + 1));
                    self.heard.clear();
                }
                Some(self.tell(pb::ResponseHeader { revision: kv.mod_revision, ..header }, kv))
            }
            // The key of a leader is gone. While nobody leads, no key can go before one has come.
            None => {
                self.watch = None;
                self.heard.clear();
                None
            }
        }
    }

    fn tell(&mut self, header: pb::ResponseHeader, kv: KeyValue) -> LeaderResponse {
        self.told = Some((kv.key.clone(), kv.mod_revision));
        LeaderResponse { header: Some(header), kv: Some(kv) }
    }
}
