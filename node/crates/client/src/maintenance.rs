//! The Maintenance service. Most of its calls concern only the member that receives them; use
//! `Connection::to_endpoint` to choose that member.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::alarm_request::AlarmAction;
use revd_api::etcdserverpb::downgrade_request::DowngradeAction;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use sha2::{Digest, Sha256};

use crate::call::{Mode, Parts, rpc};
use crate::channel::Channel;
use crate::error::Error;
use crate::kv::Client;

impl<C: Channel> Client<C> {
    /// The status of one member. This works without a leader.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn status(&self) -> Result<pb::StatusResponse, Error> {
        let attempt = "read the status".to_owned();
        let request = pb::StatusRequest {};
        let response =
            self.call(Mode::LocalRead, request, "/etcdserverpb.Maintenance/Status").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Defragments the database of one member. A large one needs a longer
    /// [call timeout](Self::with_call_timeout).
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn defragment(&self) -> Result<pb::DefragmentResponse, Error> {
        let attempt = "defragment".to_owned();
        let request = pb::DefragmentRequest {};
        let response =
            self.call(Mode::LocalWrite, request, "/etcdserverpb.Maintenance/Defragment").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The hash of the whole database of one member.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn hash(&self) -> Result<pb::HashResponse, Error> {
        let attempt = "hash the database".to_owned();
        let request = pb::HashRequest {};
        let response = self.call(Mode::LocalRead, request, "/etcdserverpb.Maintenance/Hash").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The hash of the keys of one member up to a revision; 0 means the current one.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn hash_kv(&self, revision: i64) -> Result<pb::HashKvResponse, Error> {
        let attempt = "hash the keys".to_owned();
        let request = pb::HashKvRequest { revision };
        let response =
            self.call(Mode::LocalRead, request, "/etcdserverpb.Maintenance/HashKV").await;
        response.map_err(Error::of_call(attempt))
    }

    /// The active alarms.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn alarm_list(&self) -> Result<pb::AlarmResponse, Error> {
        let attempt = "list the alarms".to_owned();
        let request = pb::AlarmRequest::default();
        let response = self.call(Mode::Read, request, "/etcdserverpb.Maintenance/Alarm").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Activates or deactivates an alarm of a member.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn alarm(
        &self,
        action: AlarmAction,
        member_id: u64,
        alarm: pb::AlarmType,
    ) -> Result<pb::AlarmResponse, Error> {
        let attempt = format!("change an alarm of member {member_id:x}");
        let request = pb::AlarmRequest { action: action.into(), member_id, alarm: alarm.into() };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Maintenance/Alarm").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Transfers leadership. Only the leader accepts this call.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn move_leader(&self, target_id: u64) -> Result<pb::MoveLeaderResponse, Error> {
        let attempt = format!("transfer leadership to member {target_id:x}");
        let request = pb::MoveLeaderRequest { target_id };
        let response =
            self.call(Mode::Write, request, "/etcdserverpb.Maintenance/MoveLeader").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Validates, enables or cancels a downgrade of the cluster.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn downgrade(
        &self,
        action: DowngradeAction,
        version: &str,
    ) -> Result<pb::DowngradeResponse, Error> {
        let attempt = "change the downgrade state".to_owned();
        let request = pb::DowngradeRequest { action: action.into(), version: version.into() };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Maintenance/Downgrade").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Starts to download a snapshot of one member, in etcd's format.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn snapshot(&self) -> Result<Snapshot, Error> {
        let request = pb::SnapshotRequest {};
        let opened = self.open_stream(Mode::LocalRead, request, rpc!(MaintenanceClient::snapshot));
        let parts =
            Parts::new(opened.await, "download a snapshot".to_owned(), self.call_timeout())?;
        Ok(Snapshot { parts, hasher: Sha256::new(), tail: Vec::new() })
    }
}

/// The length of the SHA-256 checksum at the end of a snapshot.
const CHECKSUM_BYTES: usize = 32;

/// A snapshot download. The blobs of its parts, in order, are the snapshot file.
#[derive(Debug)]
pub struct Snapshot {
    parts: Parts<pb::SnapshotResponse>,
    hasher: Sha256,
    /// The last bytes so far, which are the checksum if no more follow.
    tail: Vec<u8>,
}

impl Snapshot {
    /// The next part, which must arrive within the call timeout. `None` means that the snapshot is
    /// complete and matches its checksum. Cancel safe.
    ///
    /// # Errors
    /// [`Error::SnapshotChecksum`]; [`Error::Call`]. The parts so far must be discarded.
    pub async fn next(&mut self) -> Result<Option<pb::SnapshotResponse>, Error> {
        let Some(part) = self.parts.next().await? else {
            let is_intact = self.hasher.clone().finalize()[..] == self.tail;
            return if is_intact { Ok(None) } else { Err(Error::SnapshotChecksum) };
        };
        self.tail.extend_from_slice(&part.blob);
        self.hasher.update(self.tail.drain(..self.tail.len().saturating_sub(CHECKSUM_BYTES)));
        Ok(Some(part))
    }
}
