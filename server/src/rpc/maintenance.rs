//! `etcdserverpb.Maintenance`: what operators ask of a single member.

use std::time::Instant;

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::downgrade_request::DowngradeAction;
use revd_mvcc::View;
use revd_replica::{AlarmAction, AlarmType, Answer, Command};
use tokio_stream::wrappers::ReceiverStream;

use super::checks::Door;
use super::errors::{self, Refusal};
use super::kv::apart;
use super::{audit, backup};
use crate::ETCD_VERSION;
use crate::call::Call;
use crate::status::Status;

/// The name of a method, for the audit trail.
const ALARM: &str = "Alarm";

/// The service.
pub(crate) struct MaintenanceService {
    door: Door,
}

impl MaintenanceService {
    pub(super) const fn new(door: Door) -> Self {
        Self { door }
    }

    /// The errors that Status shows: no leader, then each alarm that stands.
    fn troubles(&self, leader: u64) -> Vec<String> {
        let mut troubles = Vec::new();
        if leader == 0 {
            troubles.push(Refusal::NoLeader.text().to_owned());
        }
        for standing in self.door.member.alarms().iter() {
            // The space at the end is etcd's.
            troubles.push(format!("memberID:{} alarm:{} ", standing.member, name(standing.alarm)));
        }
        troubles
    }

    /// Checks that a downgrade to `version` would be allowed.
    fn check_downgrade(&self, version: &str) -> Result<(), Status> {
        let Some(cluster) = self.door.member.cluster_version() else {
            return Err(Refusal::ClusterVersionUnavailable.into());
        };
        let target = major_minor(version).ok_or(Refusal::WrongDowngradeVersionFormat)?;
        let current = major_minor(&cluster);
        match current {
            Some((major, minor)) if Some(target) == minor.checked_sub(1).map(|m| (major, m)) => {
                Ok(())
            }
            _ => Err(Refusal::InvalidDowngradeTarget.into()),
        }
    }
}

const fn name(alarm: AlarmType) -> &'static str {
    match alarm {
        AlarmType::None => "NONE",
        AlarmType::NoSpace => "NOSPACE",
        AlarmType::Corrupt => "CORRUPT",
    }
}

/// The numbers of `MAJOR.MINOR` or `MAJOR.MINOR.PATCH`.
fn major_minor(version: &str) -> Option<(u64, u64)> {
    let numbers: Vec<u64> = version.split('.').map(str::parse).collect::<Result<_, _>>().ok()?;
    match numbers[..] {
        [major, minor] | [major, minor, _] => Some((major, minor)),
        _ => None,
    }
}

impl MaintenanceService {
    pub(crate) async fn alarm(
        &self,
        call: Call<pb::AlarmRequest>,
    ) -> Result<pb::AlarmResponse, Status> {
        let caller = self.door.admit(&call)?;
        let pb::AlarmRequest { action, member_id, alarm } = call.message;
        // An unknown number makes etcd itself stop. It must not get into the log.
        let action = match action {
            0 => AlarmAction::Get,
            1 => AlarmAction::Activate,
            2 => AlarmAction::Deactivate,
            _ => return Err(Refusal::UnknownMethod.into()),
        };
        let alarm = AlarmType::from_number(alarm).ok_or(Refusal::UnknownMethod)?;
        let command = Command::Alarm { action, member: member_id, alarm };
        if action != AlarmAction::Get {
            self.door.check_admin(&caller, ALARM)?;
        }
        let proposal = self.door.member.propose_for(&caller, command);
        let proposal = async { proposal.await.map_err(errors::call_failed) };
        let applied = if action == AlarmAction::Get {
            proposal.await?
        } else {
            let subject = format!("{action:?} {} of {member_id:x}", name(alarm));
            audit::recorded(&caller, ALARM, &subject, proposal).await?
        };
        let Answer::Alarms(found) = applied.answer else { return Err(errors::misanswered()) };
        let alarms = found.into_iter().map(|standing| pb::AlarmMember {
            member_id: standing.member,
            alarm: i32::from(standing.alarm.number()),
        });
        let header = self.door.header.at(applied.revision, applied.term);
        Ok(pb::AlarmResponse { header, alarms: alarms.collect() })
    }

    pub(crate) async fn status(
        &self,
        call: Call<pb::StatusRequest>,
    ) -> Result<pb::StatusResponse, Status> {
        self.door.admit_to_learner(&call)?;
        let handle = &self.door.member;
        let (status, sizes) = (handle.status(), handle.sizes());
        Ok(pb::StatusResponse {
            header: self.door.header.now(handle),
            version: ETCD_VERSION.to_owned(),
            db_size: sizes.db_size,
            leader: status.leader,
            raft_index: status.commit,
            raft_term: status.term,
            raft_applied_index: status.applied,
            errors: self.troubles(status.leader),
            db_size_in_use: sizes.db_in_use,
            is_learner: status.is_learner,
            storage_version: ETCD_VERSION.to_owned(),
            db_size_quota: sizes.quota,
            downgrade_info: Some(pb::DowngradeInfo::default()),
        })
    }

    /// Answers when all data that compactions have given up is removed from the disk. Nothing has
    /// to stop for that, because a member gives room back while it works.
    pub(crate) async fn defragment(
        &self,
        call: Call<pb::DefragmentRequest>,
    ) -> Result<pb::DefragmentResponse, Status> {
        self.door.admit(&call)?;
        let (meters, begun) = (self.door.member.meters(), Instant::now());
        let under_way = meters.defragmentations.hold();
        self.door.member.physically_compacted().await.map_err(errors::call_failed)?;
        drop(under_way);
        meters.defragmentation.record(begun.elapsed());
        Ok(pb::DefragmentResponse::default())
    }

    /// The hash of everything that is replicated, by which members also compare themselves. It is
    /// equal on members that have applied the same entries. As in etcd, it can only be compared
    /// between members of one kind and version.
    pub(crate) async fn hash(
        &self,
        call: Call<pb::HashRequest>,
    ) -> Result<pb::HashResponse, Status> {
        self.door.admit(&call)?;
        let (member, begun) = (&self.door.member, Instant::now());
        let hashes = member.hashes().await.map_err(errors::call_failed)?;
        member.meters().hash.record(begun.elapsed());
        // In etcd's message, the hash has 32 bits.
        let hash = hashes.last().map_or(0, |newest| (newest.hash ^ newest.hash >> 32) as u32);
        Ok(pb::HashResponse { header: self.door.header.now(member), hash })
    }

    pub(crate) async fn hash_kv(
        &self,
        call: Call<pb::HashKvRequest>,
    ) -> Result<pb::HashKvResponse, Status> {
        self.door.admit(&call)?;
        let pb::HashKvRequest { revision } = call.message;
        let failed = errors::of_read(&self.door.member);
        let read = move |view: View| view.hash_kv(revision).map_err(failed);
        let begun = Instant::now();
        let found = apart(&call.account, self.door.member.view(), read).await?;
        self.door.member.meters().hash_kv.record(begun.elapsed());
        Ok(pb::HashKvResponse {
            header: self.door.header.now(&self.door.member),
            hash: found.hash,
            compact_revision: found.compact_revision,
            hash_revision: found.hash_revision,
        })
    }

    pub(crate) async fn snapshot(
        &self,
        call: Call<pb::SnapshotRequest>,
    ) -> Result<ReceiverStream<Result<pb::SnapshotResponse, Status>>, Status> {
        self.door.admit_to_learner(&call)?;
        let in_own_form = call.metadata.contains_key(backup::OWN_FORM);
        backup::start(self.door.member.clone(), call.account, in_own_form).await
    }

    pub(crate) async fn move_leader(
        &self,
        call: Call<pb::MoveLeaderRequest>,
    ) -> Result<pb::MoveLeaderResponse, Status> {
        self.door.admit(&call)?;
        let pb::MoveLeaderRequest { target_id } = call.message;
        let status = self.door.member.status();
        if status.leader != status.member_id {
            return Err(Refusal::NotLeader.into());
        }
        let members = self.door.member.members();
        if !members.iter().any(|member| member.id == target_id && !member.is_learner) {
            return Err(Refusal::BadLeaderTransferee.into());
        }
        self.door.member.transfer(target_id).await.map_err(errors::call_failed)?;
        Ok(pb::MoveLeaderResponse::default())
    }

    pub(crate) async fn downgrade(
        &self,
        call: Call<pb::DowngradeRequest>,
    ) -> Result<pb::DowngradeResponse, Status> {
        self.door.admit(&call)?;
        let pb::DowngradeRequest { action, version } = call.message;
        let handle = &self.door.member;
        match DowngradeAction::try_from(action) {
            Ok(DowngradeAction::Validate | DowngradeAction::Enable) => {
                major_minor(&version).ok_or(Refusal::WrongDowngradeVersionFormat)?;
                handle.barrier().await.map_err(errors::call_failed)?;
                self.check_downgrade(&version)?;
                if action == DowngradeAction::Enable as i32 {
                    return Err(errors::not_built("Downgrade"));
                }
            }
            // Nothing can be enabled, so there is nothing to cancel. That is no error (9.51).
            Ok(DowngradeAction::Cancel) => {}
            Err(_) => return Err(Refusal::UnknownMethod.into()),
        }
        let minor = |text: &str| text.rsplit_once('.').map_or(text, |(minor, _)| minor).to_owned();
        let version = handle.cluster_version().map_or_else(String::new, |text| minor(&text));
        Ok(pb::DowngradeResponse { header: self.door.header.now(handle), version })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_have_two_or_three_numbers() {
        assert_eq!(major_minor("3.6"), Some((3, 6)));
        assert_eq!(major_minor("3.6.0"), Some((3, 6)));
        for bad in ["", "3", "3.6.0.1", "3.x", "v3.6", "3.6.0-rc.0", "3.-6"] {
            assert_eq!(major_minor(bad), None, "{bad}");
        }
    }
}
