//! Diagnoses why a running peer does not connect to this member. It detects two causes: the peer
//! runs etcd instead of revd, or the two members were initialized from different data.

use std::collections::BTreeMap;
use std::time::Duration;

use revd_member::Handle;
use revd_member::peer::Origin;
use revd_member::peer_rpc::members::PeerServer;
use revd_replica::Member;

use crate::bootstrap::{self, JoinError};

/// The time between two checks, and the timeout of one request.
const INTERVAL: Duration = Duration::from_secs(1);

/// Checks the peers that are not connected, and logs each finding once. Resolves if at least half
/// of the voters started with different data, so that this member can never be part of a quorum.
pub(super) async fn watch(member: Handle, origin: Option<Origin>) -> JoinError {
    let mut logged: BTreeMap<u64, String> = BTreeMap::new();
    loop {
        tokio::time::sleep(INTERVAL).await;
        let members = member.members();
        logged.retain(|id, _| !member.is_connected(*id) && members.iter().any(|m| m.id == *id));
        let voters = members.iter().filter(|peer| !peer.is_learner).count();
        let mut conflicts = Vec::new();
        for peer in members.iter().filter(|peer| !member.is_connected(peer.id)) {
            let Some(error) = check(&member, origin, peer).await else { continue };
            if logged.insert(peer.id, error.to_string()) != Some(error.to_string()) {
                tracing::error!(
                    "remote-peer-id" = %format_args!("{:x}", peer.id),
                    error = %error,
                    "cannot form a cluster with a peer"
                );
            }
            if !peer.is_learner && matches!(error, JoinError::OtherData { .. }) {
                conflicts.push(error);
            }
        }
        if 2 * conflicts.len() >= voters
            && let Some(error) = conflicts.pop()
        {
            return error;
        }
    }
}

async fn check(member: &Handle, origin: Option<Origin>, peer: &Member) -> Option<JoinError> {
    for url in &peer.peer_urls {
        match bootstrap::identify(&member.config().dialler, url, INTERVAL).await {
            Ok(PeerServer::Etcd) => return Some(JoinError::Etcd { url: url.clone() }),
            Ok(PeerServer::Revd(list, peer_origin))
                if list.cluster == member.status().cluster_id =>
            {
                return bootstrap::check_origin(url, origin, peer_origin).err();
            }
            _ => {}
        }
    }
    None
}
