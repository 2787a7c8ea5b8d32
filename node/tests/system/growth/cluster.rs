//! The cases of the Cluster, Maintenance, Health and migration services.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::downgrade_request::DowngradeAction::{Cancel, Enable};
use revd_api::health::HealthCheckResponse;
use revd_api::health::health_check_response::ServingStatus;
use revd_api::revdpb;

use super::Case;
use super::world::{VALUE, World};
use crate::support::free_port;

pub const CASES: &[Case] = &[
    case!("Cluster/MemberList", "", Constant, |w| {
        w.repeat(async |_| assert_eq!(members(w).await.len(), 1)).await
    }),
    case!("Cluster/MemberAdd", "of a learner", Constant, |w| {
        remove(w, w.measure(add_learner(w)).await).await
    }),
    case!("Cluster/MemberRemove", "of a learner", Constant, |w| {
        let id = add_learner(w).await;
        w.measure(remove(w, id)).await
    }),
    case!("Cluster/MemberUpdate", "of a learner", Constant, |w| {
        let (id, peer_urls) = (add_learner(w).await, unused_urls());
        let request = pb::MemberUpdateRequest { id, peer_urls: peer_urls.clone() };
        w.measure(w.root.call::<()>("Cluster/MemberUpdate", request)).await;
        assert!(members(w).await.iter().any(|member| member.peer_urls == peer_urls));
        remove(w, id).await
    }),
    case!("Cluster/MemberPromote", "of a learner that is behind", Constant, |w| {
        let id = add_learner(w).await;
        let promotion = w.root.try_call("Cluster/MemberPromote", pb::MemberPromoteRequest { id });
        let result: Result<(), _> = w.measure(promotion).await;
        assert!(result.unwrap_err().message().contains("in sync with leader"));
        remove(w, id).await
    }),
    case!("Maintenance/Status", "", Constant, |w| {
        w.repeat(async |_| assert!(w.status().await.db_size > 0)).await
    }),
    case!("Maintenance/Alarm", "", Constant, |w| {
        let list = async || w.client.call::<pb::AlarmResponse>("Maintenance/Alarm", ()).await;
        w.repeat(async |_| assert_eq!(list().await.alarms, [])).await
    }),
    case!("Maintenance/Defragment", "", AtMostLinear, |w| {
        w.measure(w.root.call::<()>("Maintenance/Defragment", ())).await
    }),
    case!("Maintenance/Hash", "", Linear, |w| {
        let hash: pb::HashResponse = w.measure(w.root.call("Maintenance/Hash", ())).await;
        assert_eq!(hash.header.unwrap().revision, w.revision().await);
    }),
    case!("Maintenance/HashKV", "at an old revision", Linear, |w| {
        let request = pb::HashKvRequest { revision: w.old_revision };
        let hash: pb::HashKvResponse = w.measure(w.root.call("Maintenance/HashKV", request)).await;
        assert_eq!(hash.hash_revision, w.old_revision);
    }),
    case!("Maintenance/Snapshot", "", Linear, snapshot),
    case!("Maintenance/MoveLeader", "to the leader", Constant, |w| {
        let request = pb::MoveLeaderRequest { target_id: w.status().await.leader };
        w.repeat(async |_| w.root.call("Maintenance/MoveLeader", request).await).await
    }),
    case!("Maintenance/Downgrade", "that is enabled and cancelled", AtMostLinear, downgrade),
    case!("Tenancy/ListClients", "", AtMostLinear, |w| {
        let list: revdpb::ListClientsResponse =
            w.measure(w.root.call("Tenancy/ListClients", ())).await;
        assert!(!list.clients.is_empty());
    }),
    case!("Tenancy/Disconnect", "of a user without connections", AtMostLinear, |w| {
        let request =
            revdpb::DisconnectRequest { user: "absent".to_owned(), address: String::new() };
        w.measure(w.root.call::<()>("Tenancy/Disconnect", request)).await
    }),
    case!("Tenancy/GetLimits", "", Constant, |w| {
        w.repeat(async |_| w.root.call("Tenancy/GetLimits", ()).await).await
    }),
    case!("Tenancy/SetLimits", "", Constant, |w| {
        w.repeat(async |_| w.root.call("Tenancy/SetLimits", ()).await).await
    }),
    case!("Tenancy/UserLeases", "of a user without any", Constant, |w| {
        w.repeat(async |_| w.root.call("Tenancy/UserLeases", ()).await).await
    }),
    case!("Health/Check", "", Constant, |w| {
        w.repeat(async |_| assert_serving(w.client.call("Health/Check", ()).await)).await
    }),
    case!("Health/Watch", "", Constant, |w| {
        let watch = async || w.client.server_stream("Health/Watch", ()).await;
        w.repeat(async |_| assert_serving(watch().await.next().await.unwrap())).await
    }),
    // A live migration needs etcd as its source, so these cases have none.
    case!("Migration/MigrationStatus", "without a migration", Constant, |w| {
        w.repeat(async |_| {
            let status: revdpb::MigrationStatusResponse =
                w.root.call("Migration/MigrationStatus", ()).await;
            assert_eq!(status.phase, "none");
        })
        .await
    }),
    case!("Migration/Cutover", "without a migration", Constant, cut_over),
];

fn unused_urls() -> Vec<String> {
    vec![format!("http://127.0.0.1:{}", free_port())]
}

async fn members(w: &World) -> Vec<pb::Member> {
    w.client.call::<pb::MemberListResponse>("Cluster/MemberList", ()).await.members
}

async fn add_learner(w: &World) -> u64 {
    let request = pb::MemberAddRequest { peer_urls: unused_urls(), is_learner: true };
    w.root.call::<pb::MemberAddResponse>("Cluster/MemberAdd", request).await.member.unwrap().id
}

async fn remove(w: &World, id: u64) {
    w.root.call::<()>("Cluster/MemberRemove", pb::MemberRemoveRequest { id }).await;
    assert_eq!(members(w).await.len(), 1);
}

async fn snapshot(w: &World) {
    let read = async {
        let (mut stream, mut bytes) = (w.root.server_stream("Maintenance/Snapshot", ()).await, 0);
        while let Some(chunk) = stream.next::<pb::SnapshotResponse>().await {
            bytes += chunk.blob.len();
        }
        bytes
    };
    assert!(w.measure(read).await > 2 * w.many() * VALUE.len());
}

async fn downgrade(w: &mut World) {
    w.measure(async {
        for action in [Enable, Cancel] {
            let request = pb::DowngradeRequest { action: action.into(), version: "3.6".to_owned() };
            w.root.call::<()>("Maintenance/Downgrade", request).await;
        }
    })
    .await;
}

fn assert_serving(response: HealthCheckResponse) {
    assert_eq!(response.status(), ServingStatus::Serving);
}

async fn cut_over(w: &mut World) {
    w.repeat(async |_| {
        let status = w.root.try_call::<()>("Migration/Cutover", ()).await.unwrap_err();
        assert_eq!(status.code(), tonic::Code::FailedPrecondition, "{status}");
    })
    .await;
}
