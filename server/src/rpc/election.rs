//! `v3electionpb.Election`: elections for clients that have no recipe of their own.

use prost::Message;
use revd_api::v3electionpb as pb;
use revd_client::election::{self, Observation};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::errors::{self, Refusal};
use super::queues::{Access, Queues, status};
use crate::call::Call;
use crate::grpc::Inner;
use crate::limits::Reservation;
use crate::status::Status;

/// How often an observer keeps the largest record: in its queue, waiting for that queue, and in the
/// buffer of its watch, which grows by doubling and never shrinks.
const OBSERVER_COPIES: usize = 4;

/// What an observer is told.
type Told = Result<pb::LeaderResponse, Status>;

/// The service.
pub(crate) struct ElectionService {
    queues: Queues,
}

impl ElectionService {
    pub(super) const fn new(queues: Queues) -> Self {
        Self { queues }
    }

    pub(crate) async fn campaign(
        &self,
        call: Call<pb::CampaignRequest>,
    ) -> Result<pb::CampaignResponse, Status> {
        self.queues.door.admit(&call)?;
        let pb::CampaignRequest { name, lease, value } = &call.message;
        let wanted = (&name[..], *lease, Some(value.clone()));
        let (place, _) = self.queues.wait(&call, wanted, Refusal::ElectionNotLeader).await?;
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
        self.queues.door.admit(&call)?;
        let pb::ProclaimRequest { leader, value } = &call.message;
        let leader = leader.as_ref().ok_or(Refusal::ElectionLeaderMissing)?;
        let client = self.queues.client(&call, Access::Key, &leader.key)?;
        let proclaimed = election::proclaim(&client, leader, value.clone()).await;
        let header = proclaimed.map_err(|error| status(&error, Refusal::ElectionNotLeader))?;
        Ok(pb::ProclaimResponse { header: Some(header) })
    }

    pub(crate) async fn leader(
        &self,
        call: Call<pb::LeaderRequest>,
    ) -> Result<pb::LeaderResponse, Status> {
        self.queues.door.admit(&call)?;
        let name = &call.message.name;
        let leader = self.queues.client(&call, Access::Queue, name)?.leader(name).await;
        let leader = leader.map_err(|error| status(&error, Refusal::ElectionNoLeader))?;
        Ok(leader.ok_or(Refusal::ElectionNoLeader)?)
    }

    pub(crate) async fn observe(
        &self,
        call: Call<pb::LeaderRequest>,
    ) -> Result<ReceiverStream<Told>, Status> {
        let loss = self.queues.door.admit_stream(&call)?;
        let name = &call.message.name;
        let observation = self.queues.client(&call, Access::Queue, name)?.observe(name);
        let (told, stream) = mpsc::channel(1);
        let reservation = Reservation::new(&call.account);
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = told.closed() => {}
                // An error means that the client has gone.
                () = loss => drop(told.send(Err(Refusal::NoLeader.into())).await),
                () = tell(observation, reservation, &told) => {}
            }
        });
        Ok(ReceiverStream::new(stream))
    }

    pub(crate) async fn resign(
        &self,
        call: Call<pb::ResignRequest>,
    ) -> Result<pb::ResignResponse, Status> {
        self.queues.door.admit(&call)?;
        let leader = call.message.leader.as_ref().ok_or(Refusal::ElectionLeaderMissing)?;
        let client = self.queues.client(&call, Access::Key, &leader.key)?;
        let resigned = election::resign(&client, leader).await;
        let header = resigned.map_err(|error| status(&error, Refusal::ElectionNotLeader))?;
        Ok(pb::ResignResponse { header: Some(header) })
    }
}

/// Tells all that happens in an election, until the client has gone or the reason why that ends.
async fn tell(
    mut observation: Observation<Inner>,
    mut reservation: Reservation,
    told: &mpsc::Sender<Told>,
) {
    let mut largest = 0;
    loop {
        let next = observation.next().await;
        let next = next.map_err(|error| status(&error, Refusal::ElectionNoLeader));
        let next = next.and_then(|leader| {
            largest = leader.encoded_len().max(largest);
            reservation.resize(OBSERVER_COPIES * largest).map_err(errors::exhausted)?;
            Ok(leader)
        });
        let is_over = next.is_err();
        if told.send(next).await.is_err() || is_over {
            return;
        }
    }
}
