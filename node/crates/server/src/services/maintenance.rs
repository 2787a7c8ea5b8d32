//! The `etcdserverpb.Maintenance` service: alarms, status, defragmentation, hashes, snapshots,
//! leadership transfer and downgrade.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_member::peer_rpc::transfer;
use revd_mvcc::View;
use revd_replica::{AlarmAction, AlarmType, Caller, Command, Response};
use tokio_stream::wrappers::ReceiverStream;

use super::blocking;
use super::checks::{self, ServiceContext};
use super::header;
use super::{backup, downgrade};
use crate::ETCD_VERSION;
use crate::auth::audit;
use crate::errors::{self, EtcdError};
use crate::grpc::call::{Call, is_set};
use crate::limits::ReadClass;
use crate::status::Status;

/// The method name for the audit log.
const ALARM: &str = "Alarm";

/// The handlers of the Maintenance service.
pub(crate) struct MaintenanceService {
    context: ServiceContext,
}

impl MaintenanceService {
    pub(super) const fn new(context: ServiceContext) -> Self {
        Self { context }
    }

    /// The `errors` field of a Status response: a missing leader, a fault, damage, then each alarm.
    fn status_errors(&self, leader: u64, is_admin: bool) -> Vec<String> {
        let mut status_errors = Vec::new();
        if leader == 0 {
            status_errors.push(EtcdError::NoLeader.text().to_owned());
        }
        status_errors.extend(checks::unavailability(&self.context.member));
        status_errors.extend(self.context.member.damage(is_admin));
        for active in self.context.member.alarms().iter() {
            // The trailing space matches etcd.
            status_errors.push(format!("memberID:{} alarm:{} ", active.member, name(active.alarm)));
        }
        status_errors
    }
}

const fn name(alarm: AlarmType) -> &'static str {
    match alarm {
        AlarmType::None => "NONE",
        AlarmType::NoSpace => "NOSPACE",
        AlarmType::Corrupt => "CORRUPT",
    }
}

impl MaintenanceService {
    pub(crate) async fn alarm(
        &self,
        call: Call<pb::AlarmRequest>,
    ) -> Result<pb::AlarmResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::AlarmRequest { action, member_id, alarm } = call.message;
        // An unknown value crashes etcd. Here it must not reach the Raft log.
        let action = match action {
            0 => AlarmAction::Get,
            1 => AlarmAction::Activate,
            2 => AlarmAction::Deactivate,
            _ => return Err(EtcdError::UnknownMethod.into()),
        };
        let alarm = AlarmType::from_number(alarm).ok_or(EtcdError::UnknownMethod)?;
        let command = Command::Alarm { action, member: member_id, alarm };
        if action != AlarmAction::Get {
            self.context.check_admin(&caller, ALARM)?;
        }
        let proposal = self.context.member.write(&caller, command);
        let proposal = async { proposal.await.map_err(errors::write_failed) };
        let applied = if action == AlarmAction::Get {
            proposal.await?
        } else {
            let subject = format!("{action:?} {} of {member_id:x}", name(alarm));
            audit::recorded(&caller, ALARM, &subject, proposal).await?
        };
        let Response::Alarms(found) = applied.response else {
            return Err(errors::misanswered());
        };
        let alarms = found.into_iter().map(|active| pb::AlarmMember {
            member_id: active.member,
            alarm: i32::from(active.alarm.number()),
        });
        let header = header::of_entry(&self.context.member, applied.revision, applied.term);
        Ok(pb::AlarmResponse { header, alarms: alarms.collect() })
    }

    pub(crate) async fn status(
        &self,
        call: Call<pb::StatusRequest>,
    ) -> Result<pb::StatusResponse, Status> {
        let caller = self.context.admit_to_learner(&call)?;
        let handle = &self.context.member;
        let is_admin =
            caller.known().is_ok_and(|it| handle.permissions().auth().check_admin(it).is_ok());
        let (status, sizes, target) = (handle.status(), handle.sizes(), handle.downgrade_target());
        Ok(pb::StatusResponse {
            header: header::now(handle),
            version: ETCD_VERSION.to_owned(),
            db_size: sizes.db_size,
            leader: status.leader,
            raft_index: status.commit,
            raft_term: status.term,
            raft_applied_index: status.applied,
            errors: self.status_errors(status.leader, is_admin),
            db_size_in_use: sizes.db_in_use,
            is_learner: status.is_learner,
            storage_version: ETCD_VERSION.to_owned(),
            db_size_quota: sizes.quota,
            downgrade_info: Some(pb::DowngradeInfo {
                enabled: target.is_some(),
                target_version: target.as_deref().unwrap_or_default().to_owned(),
            }),
        })
    }

    /// Waits until all compacted data has been removed from disk. Other requests are not blocked,
    /// because a member reclaims space continuously.
    pub(crate) async fn defragment(
        &self,
        call: Call<pb::DefragmentRequest>,
    ) -> Result<pb::DefragmentResponse, Status> {
        self.context.admit(&call)?;
        let (meters, started) = (self.context.member.counters(), Instant::now());
        let in_progress = meters.defragmentations.hold();
        self.context.member.defragment().await.map_err(errors::call_failed)?;
        drop(in_progress);
        meters.defragmentation.record(started.elapsed());
        Ok(pb::DefragmentResponse { header: header::now(&self.context.member) })
    }

    /// Returns a hash of the keys, leases, members, alarms and the revision of users and roles. It
    /// covers no log position, so elections and restarts leave it unchanged. As in etcd, it is
    /// comparable only between members of the same implementation and version.
    pub(crate) async fn hash(
        &self,
        call: Call<pb::HashRequest>,
    ) -> Result<pb::HashResponse, Status> {
        self.context.admit(&call)?;
        let (member, started) = (&self.context.member, Instant::now());
        let (mut hasher, rights) = (DefaultHasher::new(), member.permissions());
        (rights.is_enabled(), rights.auth().revision()).hash(&mut hasher);
        for it in member.members().iter() {
            (it.id, &it.name, &it.peer_urls, &it.client_urls, it.is_learner).hash(&mut hasher);
        }
        for it in member.alarms().iter() {
            (it.member, it.alarm.number()).hash(&mut hasher);
        }
        let failed = errors::of_read(member);
        let read = move |view: View| {
            let keys = view.hash_kv(0).map_err(failed)?;
            (keys.hash, keys.compact_revision, keys.hash_revision).hash(&mut hasher);
            for id in view.lease_ids() {
                (id.0, view.lease(id).map(|lease| lease.ttl)).hash(&mut hasher);
            }
            Ok(hasher.finish() as u32)
        };
        let hash =
            blocking::with_view(&call.account, ReadClass::LongCold, member.view(), read).await?;
        member.counters().hash.record(started.elapsed());
        Ok(pb::HashResponse { header: header::now(member), hash })
    }

    pub(crate) async fn hash_kv(
        &self,
        call: Call<pb::HashKvRequest>,
    ) -> Result<pb::HashKvResponse, Status> {
        self.context.admit(&call)?;
        let pb::HashKvRequest { revision } = call.message;
        let failed = errors::of_read(&self.context.member);
        let read = move |view: View| view.hash_kv(revision).map_err(failed);
        let started = Instant::now();
        let found = blocking::with_view(
            &call.account,
            ReadClass::LongCold,
            self.context.member.view(),
            read,
        )
        .await?;
        self.context.member.counters().hash_kv.record(started.elapsed());
        Ok(pb::HashKvResponse {
            header: header::now(&self.context.member),
            hash: found.hash,
            compact_revision: found.compact_revision,
            hash_revision: found.hash_revision,
        })
    }

    pub(crate) async fn snapshot(
        &self,
        call: Call<pb::SnapshotRequest>,
    ) -> Result<ReceiverStream<Result<pb::SnapshotResponse, Status>>, Status> {
        self.context.admit_to_learner(&call)?;
        let is_native_format = call.metadata.contains_key(backup::NATIVE_FORMAT_HEADER);
        backup::start(self.context.member.clone(), call.account, is_native_format).await
    }

    pub(crate) async fn move_leader(
        &self,
        call: Call<pb::MoveLeaderRequest>,
    ) -> Result<pb::MoveLeaderResponse, Status> {
        let caller = self.context.admit(&call)?;
        let pb::MoveLeaderRequest { target_id } = call.message;
        let status = self.context.member.status();
        if status.leader != status.member_id {
            if !is_set(&call.metadata, revd_client::TO_LEADER) {
                return Err(EtcdError::NotLeader.into());
            }
            let (subject, transfer) =
                (format!("{target_id:x}"), self.forward_transfer(target_id, &caller));
            audit::recorded(&caller, call.method.name, &subject, transfer).await?;
            return Ok(pb::MoveLeaderResponse { header: header::now(&self.context.member) });
        }
        let members = self.context.member.members();
        if !members.iter().any(|member| member.id == target_id && !member.is_learner) {
            return Err(EtcdError::BadLeaderTransferee.into());
        }
        self.context.member.transfer(target_id).await.map_err(errors::call_failed)?;
        Ok(pb::MoveLeaderResponse { header: header::now(&self.context.member) })
    }

    async fn forward_transfer(&self, to: u64, caller: &Caller) -> Result<(), Status> {
        transfer::request(&self.context.member, to, caller).await.map_err(errors::call_failed)
    }

    pub(crate) async fn downgrade(
        &self,
        call: Call<pb::DowngradeRequest>,
    ) -> Result<pb::DowngradeResponse, Status> {
        let (caller, handle) = (self.context.admit(&call)?, &self.context.member);
        downgrade::run(handle, &caller, call.message).await?;
        let minor = |text: &str| text.rsplit_once('.').map_or(text, |(minor, _)| minor).to_owned();
        let version = handle.cluster_version().map_or_else(String::new, |text| minor(&text));
        Ok(pb::DowngradeResponse { header: header::now(handle), version })
    }
}
