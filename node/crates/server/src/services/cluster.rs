//! The `etcdserverpb.Cluster` service: lists, adds, updates, promotes and removes members.
//!
//! Raft configuration changes are implemented in [`revd_member::membership`].

use std::time::SystemTime;

use revd_api::etcdserverpb as pb;
use revd_client::READ_REPLICA;
use revd_member::membership::{self, are_peer_urls};
use revd_replica::auth::Refused;
use revd_replica::{Caller, Command, Member, Membership};

use super::checks::ServiceContext;
use super::header;
use crate::auth::audit;
use crate::bootstrap::added_member_id;
use crate::errors::{self, EtcdError};
use crate::grpc::call::{Call, is_set};
use crate::status::{Code, Status};

/// The handlers of the Cluster service.
pub(crate) struct ClusterService {
    context: ServiceContext,
}

impl ClusterService {
    pub(super) const fn new(context: ServiceContext) -> Self {
        Self { context }
    }

    fn member(&self, id: u64) -> Option<Member> {
        self.context.member.members().iter().find(|member| member.id == id).cloned()
    }

    fn members(&self) -> Vec<pb::Member> {
        self.context.member.members().iter().map(to_message).collect()
    }

    /// Whether a member other than `id` has one of these peer URLs.
    fn urls_used_by_others(&self, id: u64, urls: &[String]) -> bool {
        let members = self.context.member.members();
        let mut others = members.iter().filter(|member| member.id != id);
        others.any(|member| member.peer_urls.iter().any(|url| urls.contains(url)))
    }

    /// Checks that a member exists. This member may not have applied a recent `MemberAdd` yet, so a
    /// miss is retried after a read barrier.
    async fn check_exists(&self, id: u64) -> Result<(), Status> {
        if self.member(id).is_none() {
            self.context.member.barrier().await.map_err(errors::call_failed)?;
        }
        self.member(id).map(drop).ok_or_else(|| EtcdError::MemberNotFound.into())
    }

    fn check_replica_promotion(&self, id: u64, is_confirmed: bool) -> Result<(), Status> {
        let advice = match self.context.config.self_managed {
            // The leader would remove the new voter at once.
            Some(_) => "raise --cluster-voters on all members".to_owned(),
            None if is_confirmed => return Ok(()),
            None => format!("run `revctl member promote --read-replica {id:x}`"),
        };
        let text = format!(
            "revd: member {id:x} is a read replica; as a voter, it would count towards the quorum. \
             If that is intended, {advice}"
        );
        Err(Status::new(Code::FailedPrecondition, text))
    }

    /// Makes and audits a configuration change, and returns the resulting member list.
    async fn change(
        &self,
        method: &'static str,
        change: Membership,
        caller: &Caller,
    ) -> Result<Vec<pb::Member>, Status> {
        let proposal = async {
            let members = membership::apply(&self.context.member, &change, caller).await;
            members.map_err(errors::write_failed)
        };
        let id = match &change {
            Membership::Add(member) => member.id,
            Membership::Remove(id) | Membership::Promote(id) => *id,
            Membership::Found(_) | Membership::Survive(_) => 0,
        };
        let members = audit::recorded(caller, method, &format!("{id:x}"), proposal).await;
        Ok(members?.iter().map(to_message).collect())
    }
}

pub(crate) fn to_message(member: &Member) -> pb::Member {
    member.clone().into()
}

impl ClusterService {
    pub(crate) async fn member_add(
        &self,
        call: Call<pb::MemberAddRequest>,
    ) -> Result<pb::MemberAddResponse, Status> {
        let caller = self.context.admit(&call)?;
        let is_read_replica = call.message.is_learner && is_set(&call.metadata, READ_REPLICA);
        let pb::MemberAddRequest { peer_urls, is_learner } = call.message;
        if !are_peer_urls(&peer_urls) {
            return Err(EtcdError::MemberBadUrls.into());
        }
        let id = added_member_id(&peer_urls, SystemTime::now());
        let member = Member { id, peer_urls, is_learner, is_read_replica, ..Member::default() };
        let members = self.change("MemberAdd", Membership::Add(member.clone()), &caller).await?;
        let header = header::at(&self.context.member, 0);
        // A leader of release 0.1.5 drops the role.
        let has_role = members.iter().any(|it| it.id == id && it.is_read_replica);
        let member = Some(Member { is_read_replica: has_role, ..member }.into());
        Ok(pb::MemberAddResponse { header, member, members })
    }

    pub(crate) async fn member_remove(
        &self,
        call: Call<pb::MemberRemoveRequest>,
    ) -> Result<pb::MemberRemoveResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::MemberRemoveRequest { id } = call.message;
        let members = self.change("MemberRemove", Membership::Remove(id), &caller).await?;
        let header = header::at(&self.context.member, 0);
        Ok(pb::MemberRemoveResponse { header, members })
    }

    pub(crate) async fn member_update(
        &self,
        call: Call<pb::MemberUpdateRequest>,
    ) -> Result<pb::MemberUpdateResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::MemberUpdateRequest { id, peer_urls } = call.message;
        self.check_exists(id).await?;
        if self.urls_used_by_others(id, &peer_urls) {
            return Err(EtcdError::PeerUrlExists.into());
        }
        if !are_peer_urls(&peer_urls) {
            return Err(EtcdError::MemberBadUrls.into());
        }
        // This is not a Raft configuration change, so any member can propose it.
        let update = Command::MemberUpdate { member: id, peer_urls };
        let proposal = self.context.member.write(&caller, update);
        let proposal = async { proposal.await.map_err(errors::write_failed) };
        audit::recorded(&caller, "MemberUpdate", &format!("{id:x}"), proposal).await?;
        let header = header::at(&self.context.member, 0);
        Ok(pb::MemberUpdateResponse { header, members: self.members() })
    }

    pub(crate) async fn member_list(
        &self,
        call: Call<pb::MemberListRequest>,
    ) -> Result<pb::MemberListResponse, Status> {
        self.context.admit(&call)?;
        if call.message.linearizable {
            self.context.member.barrier().await.map_err(errors::call_failed)?;
        }
        let header = header::at(&self.context.member, 0);
        Ok(pb::MemberListResponse { header, members: self.members() })
    }

    pub(crate) async fn member_promote(
        &self,
        call: Call<pb::MemberPromoteRequest>,
    ) -> Result<pb::MemberPromoteResponse, Status> {
        let caller = self.context.admit(&call).inspect_err(|status| {
            let denials = [Refused::Denied, Refused::Anonymous, Refused::UserNotFound];
            let matches_status = |why: &Refused| errors::refused(*why).text() == status.message();
            if let Some(why) = denials.into_iter().find(matches_status) {
                membership::count_denied_promotion(&self.context.member, why);
            }
        })?;
        let pb::MemberPromoteRequest { id } = call.message;
        if self.member(id).is_some_and(|it| it.is_read_replica) {
            self.check_replica_promotion(id, is_set(&call.metadata, READ_REPLICA))?;
        }
        let members = self.change("MemberPromote", Membership::Promote(id), &caller).await?;
        let header = header::at(&self.context.member, 0);
        Ok(pb::MemberPromoteResponse { header, members })
    }
}
