//! `etcdserverpb.Cluster`: the members of the cluster.
//!
//! [`revd_member::membership`] makes the changes of who votes.

use std::time::SystemTime;

use revd_api::etcdserverpb as pb;
use revd_member::membership::{self, are_peer_urls};
use revd_replica::auth::Refused;
use revd_replica::{Caller, Command, Member, Membership};

use super::audit;
use super::checks::Door;
use super::errors::{self, Refusal};
use crate::bootstrap::added_member_id;
use crate::call::Call;
use crate::status::Status;

/// The service.
pub(crate) struct ClusterService {
    door: Door,
}

impl ClusterService {
    pub(super) const fn new(door: Door) -> Self {
        Self { door }
    }

    fn member(&self, id: u64) -> Option<Member> {
        self.door.member.members().iter().find(|member| member.id == id).cloned()
    }

    fn members(&self) -> Vec<pb::Member> {
        self.door.member.members().iter().map(message).collect()
    }

    /// Whether the members other than `id` have one of these URLs.
    fn others_have(&self, id: u64, urls: &[String]) -> bool {
        let members = self.door.member.members();
        let mut others = members.iter().filter(|member| member.id != id);
        others.any(|member| member.peer_urls.iter().any(|url| urls.contains(url)))
    }

    /// Refuses a request about a member that does not exist. A member that was just added through
    /// another one may still be unknown here, so this looks again after a barrier.
    async fn check_known(&self, id: u64) -> Result<(), Status> {
        if self.member(id).is_none() {
            self.door.member.barrier().await.map_err(errors::call_failed)?;
        }
        self.member(id).map(drop).ok_or_else(|| Refusal::MemberNotFound.into())
    }

    /// Makes a change, and lists the members after it.
    async fn change(
        &self,
        method: &'static str,
        change: Membership,
        caller: &Caller,
    ) -> Result<Vec<pb::Member>, Status> {
        let proposal = async {
            let members = membership::change(&self.door.member, &change, caller).await;
            members.map_err(errors::call_failed)
        };
        let id = match &change {
            Membership::Add(member) => member.id,
            Membership::Remove(id) | Membership::Promote(id) => *id,
            Membership::Found(_) | Membership::Survive(_) => 0,
        };
        let members = audit::recorded(caller, method, &format!("{id:x}"), proposal).await;
        Ok(members?.iter().map(message).collect())
    }
}

fn message(member: &Member) -> pb::Member {
    pb::Member {
        id: member.id,
        name: member.name.clone(),
        peer_urls: member.peer_urls.clone(),
        client_urls: member.client_urls.clone(),
        is_learner: member.is_learner,
    }
}

impl ClusterService {
    pub(crate) async fn member_add(
        &self,
        call: Call<pb::MemberAddRequest>,
    ) -> Result<pb::MemberAddResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::MemberAddRequest { peer_urls, is_learner } = call.message;
        if !are_peer_urls(&peer_urls) {
            return Err(Refusal::MemberBadUrls.into());
        }
        let id = added_member_id(&peer_urls, SystemTime::now());
        let member = Member { id, peer_urls, is_learner, ..Member::default() };
        let members = self.change("MemberAdd", Membership::Add(member.clone()), &caller).await?;
        let header = self.door.header.without_revision(&self.door.member);
        let member = Some(message(&member));
        Ok(pb::MemberAddResponse { header, member, members })
    }

    pub(crate) async fn member_remove(
        &self,
        call: Call<pb::MemberRemoveRequest>,
    ) -> Result<pb::MemberRemoveResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::MemberRemoveRequest { id } = call.message;
        let members = self.change("MemberRemove", Membership::Remove(id), &caller).await?;
        let header = self.door.header.without_revision(&self.door.member);
        Ok(pb::MemberRemoveResponse { header, members })
    }

    pub(crate) async fn member_update(
        &self,
        call: Call<pb::MemberUpdateRequest>,
    ) -> Result<pb::MemberUpdateResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::MemberUpdateRequest { id, peer_urls } = call.message;
        self.check_known(id).await?;
        if self.others_have(id, &peer_urls) {
            return Err(Refusal::PeerUrlExists.into());
        }
        if !are_peer_urls(&peer_urls) {
            return Err(Refusal::MemberBadUrls.into());
        }
        // This does not change who votes, so any member can propose it.
        let update = Command::MemberUpdate { member: id, peer_urls };
        let proposal = self.door.member.propose_for(&caller, update);
        let proposal = async { proposal.await.map_err(errors::call_failed) };
        audit::recorded(&caller, "MemberUpdate", &format!("{id:x}"), proposal).await?;
        let header = self.door.header.without_revision(&self.door.member);
        Ok(pb::MemberUpdateResponse { header, members: self.members() })
    }

    pub(crate) async fn member_list(
        &self,
        call: Call<pb::MemberListRequest>,
    ) -> Result<pb::MemberListResponse, Status> {
        self.door.admit(&call)?;
        if call.message.linearizable {
            self.door.member.barrier().await.map_err(errors::call_failed)?;
        }
        let header = self.door.header.without_revision(&self.door.member);
        Ok(pb::MemberListResponse { header, members: self.members() })
    }

    pub(crate) async fn member_promote(
        &self,
        call: Call<pb::MemberPromoteRequest>,
    ) -> Result<pb::MemberPromoteResponse, Status> {
        let caller = self.door.admit(&call).inspect_err(|status| {
            let denials = [Refused::Denied, Refused::Anonymous, Refused::UserNotFound];
            let is_it = |why: &Refused| errors::refused(*why).text() == status.message();
            if let Some(why) = denials.into_iter().find(is_it) {
                membership::count_denied_promotion(&self.door.member, why);
            }
        })?;
        let pb::MemberPromoteRequest { id } = call.message;
        let members = self.change("MemberPromote", Membership::Promote(id), &caller).await?;
        let header = self.door.header.without_revision(&self.door.member);
        Ok(pb::MemberPromoteResponse { header, members })
    }
}
