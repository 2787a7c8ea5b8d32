//! The `v3electionpb.Election` service: leader election for clients that do not implement etcd's
//! client-side election algorithm themselves.
//!
//! The revision in the `LeaderKey` that `Campaign` returns increases with each new leader, so it
//! can serve as a fencing token.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use revd_api::v3electionpb as pb;
use revd_client::election::{self, LeaderCache, Observation};
use revd_net::task::boxed;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::wait_queues::{Access, WaitQueues, status};
use crate::errors::{self, EtcdError};
use crate::grpc::InternalChannel;
use crate::grpc::call::Call;
use crate::limits::{Reservation, turn};
use crate::status::Status;

/// How many copies of the largest record an observer may hold: one in its queue, one waiting to be
/// queued, and two in its watch buffer, which grows by doubling and never shrinks.
const OBSERVER_COPIES: usize = 4;

/// An item of the `Observe` response stream.
type ResponseItem = Result<pb::LeaderResponse, Status>;

/// The handlers of the Election service.
pub(crate) struct ElectionService {
    queues: WaitQueues,
    observed: ObservedElections,
}

/// The cache and the number of observers of each election that has some, by name.
type ObservedElections = Arc<Mutex<HashMap<Bytes, (Arc<LeaderCache>, usize)>>>;

/// Keeps an election in [`ObservedElections`].
struct Observer {
    observed: ObservedElections,
    name: Bytes,
}

impl Observer {
    fn register(observed: &ObservedElections, name: &Bytes) -> (Self, Arc<LeaderCache>) {
        let mut elections = observed.lock();
        let (cache, observers) = elections.entry(name.clone()).or_default();
        *observers += 1;
        (Self { observed: Arc::clone(observed), name: name.clone() }, Arc::clone(cache))
    }
}

impl Drop for Observer {
    fn drop(&mut self) {
        let mut elections = self.observed.lock();
        let (_, observers) = elections.get_mut(&self.name).expect("this observer is counted");
        *observers -= 1;
        if *observers == 0 {
            elections.remove(&self.name);
        }
    }
}

impl ElectionService {
    pub(super) fn new(queues: WaitQueues) -> Self {
        Self { queues, observed: ObservedElections::default() }
    }

    pub(crate) async fn campaign(
        &self,
        call: Call<pb::CampaignRequest>,
    ) -> Result<pb::CampaignResponse, Status> {
        self.queues.context.admit(&call)?;
        let pb::CampaignRequest { name, lease, value } = &call.message;
        let (value, lost) = (Some(value.clone()), EtcdError::ElectionNotLeader);
        let (place, _) = self.queues.wait(&call, name, *lease, value, lost).await?;
        let (key, rev, lease) = (place.key().clone(), place.revision(), place.lease());
        let header = Some(place.entered());
        place.keep();
        let leader = Some(pb::LeaderKey { name: name.clone(), key, rev, lease });
        Ok(pb::CampaignResponse { header, leader })
    }

    pub(crate) async fn proclaim(
        &self,
        call: Call<pb::ProclaimRequest>,
    ) -> Result<pb::ProclaimResponse, Status> {
        self.queues.context.admit(&call)?;
        let pb::ProclaimRequest { leader, value } = &call.message;
        let leader = leader.as_ref().ok_or(EtcdError::ElectionLeaderMissing)?;
        let client = self.queues.client(&call, Access::Key, &leader.key)?;
        let proclaimed = election::proclaim(&client, leader, value.clone()).await;
        let header = proclaimed.map_err(|error| status(&error, EtcdError::ElectionNotLeader))?;
        Ok(pb::ProclaimResponse { header: Some(header) })
    }

    pub(crate) async fn leader(
        &self,
        call: Call<pb::LeaderRequest>,
    ) -> Result<pb::LeaderResponse, Status> {
        self.queues.context.admit(&call)?;
        let name = &call.message.name;
        let leader = self.queues.client(&call, Access::Queue, name)?.leader(name).await;
        let leader = leader.map_err(|error| status(&error, EtcdError::ElectionNoLeader))?;
        Ok(leader.ok_or(EtcdError::ElectionNoLeader)?)
    }

    pub(crate) async fn observe(
        &self,
        call: Call<pb::LeaderRequest>,
    ) -> Result<ReceiverStream<ResponseItem>, Status> {
        let leader_loss = self.queues.context.admit_stream(&call)?;
        let name = &call.message.name;
        let observation = self.queues.client(&call, Access::Queue, name)?.observe(name);
        // A slice would keep the whole request in memory.
        let (observer, cache) = Observer::register(&self.observed, &Bytes::copy_from_slice(name));
        let observation = observation.with_cache(cache);
        let (responses, stream) = mpsc::channel(1);
        let reservation = Reservation::new(&call.account);
        tokio::spawn(boxed(turn::take_turns(async move {
            let _observer = observer;
            tokio::select! {
                biased;
                () = responses.closed() => {}
                // Sending fails only if the client has disconnected.
                () = leader_loss => drop(responses.send(Err(EtcdError::NoLeader.into())).await),
                () = send_observations(observation, reservation, &responses) => {}
            }
        })));
        Ok(ReceiverStream::new(stream))
    }

    pub(crate) async fn resign(
        &self,
        call: Call<pb::ResignRequest>,
    ) -> Result<pb::ResignResponse, Status> {
        self.queues.context.admit(&call)?;
        let leader = call.message.leader.as_ref().ok_or(EtcdError::ElectionLeaderMissing)?;
        let client = self.queues.client(&call, Access::Key, &leader.key)?;
        let resigned = election::resign(&client, leader).await;
        let header = resigned.map_err(|error| status(&error, EtcdError::ElectionNotLeader))?;
        Ok(pb::ResignResponse { header: Some(header) })
    }
}

/// Sends each change of the election's leader or value, until the client disconnects or an error
/// has been sent.
async fn send_observations(
    mut observation: Observation<InternalChannel>,
    mut reservation: Reservation,
    responses: &mpsc::Sender<ResponseItem>,
) {
    let mut largest = 0;
    loop {
        let next = observation.next().await;
        let next = next.map_err(|error| status(&error, EtcdError::ElectionNoLeader));
        let next = next.and_then(|leader| {
            largest = leader.encoded_len().max(largest);
            reservation.resize(OBSERVER_COPIES * largest).map_err(errors::exhausted)?;
            Ok(leader)
        });
        let is_finished = next.is_err();
        if responses.send(next).await.is_err() || is_finished {
            return;
        }
    }
}
