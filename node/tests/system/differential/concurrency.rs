//! Test cases that compare revd's responses with etcd's for the Lock and Election services.

use prost::Message;
use revd_api::v3electionpb::{
    CampaignRequest, LeaderKey, LeaderRequest, ProclaimRequest, ResignRequest,
};
use revd_api::v3lockpb::{LockRequest, UnlockRequest};

use crate::differential::comparison::{Both, Comparison};
use crate::differential::requests::{grant, range, revoke};

const LOCK: &str = "v3lockpb.Lock/Lock";
const UNLOCK: &str = "v3lockpb.Lock/Unlock";
const CAMPAIGN: &str = "v3electionpb.Election/Campaign";
const PROCLAIM: &str = "v3electionpb.Election/Proclaim";
const LEADER: &str = "v3electionpb.Election/Leader";
const OBSERVE: &str = "v3electionpb.Election/Observe";
const RESIGN: &str = "v3electionpb.Election/Resign";

async fn call(t: &mut Comparison, case: &str, method: &str, request: impl Message) -> Both {
    t.raw(case, method, request.encode_to_vec(), &[]).await
}

pub async fn run(t: &mut Comparison) {
    locks(t).await;
    elections(t).await;
}

async fn locks(t: &mut Comparison) {
    let lock = |name: &'static str, lease| LockRequest { name: name.into(), lease };
    let unlock = |key: &'static str| UnlockRequest { key: key.into() };
    t.call("11.1 a lease for a lock", grant(0xbeef, 600)).await;
    call(t, "11.1 an unknown lease", LOCK, lock("queue", 77)).await;
    call(t, "23.9 a negative lease", LOCK, lock("queue", -1)).await;
    call(t, "11.2 a lock", LOCK, lock("queue", 0xbeef)).await;
    call(t, "11.5 the same lock again", LOCK, lock("queue", 0xbeef)).await;
    call(t, "23.9 a lock without a name", LOCK, lock("", 0xbeef)).await;
    t.call("11.2 the key of a lock", range("queue/", "queue0")).await;
    call(t, "11.10 a lock is released", UNLOCK, unlock("queue/beef")).await;
    call(t, "11.10 and once more", UNLOCK, unlock("queue/beef")).await;
    call(t, "11.10 without a key", UNLOCK, unlock("")).await;
    t.call("11.18 the lease ends", revoke(0xbeef)).await;
    t.call("11.18 and all its locks", range("/", "0")).await;
}

async fn elections(t: &mut Comparison) {
    let name = || LeaderRequest { name: "vote".into() };
    let campaign = |lease, value: &'static str| CampaignRequest {
        name: "vote".into(),
        lease,
        value: value.into(),
    };
    t.call("11.12 a lease for a candidate", grant(0xcafe, 600)).await;
    call(t, "11.16 nobody leads", LEADER, name()).await;
    let mut observer = t.open(OBSERVE, &[]);
    observer.send(name()).await;
    observer.half_close();
    call(t, "11.12 an unknown lease", CAMPAIGN, campaign(77, "one")).await;
    let won = call(t, "11.12 an election", CAMPAIGN, campaign(0xcafe, "one")).await;
    let rev = won.revision();
    t.next("23.7 an observer sees the first leader", &mut observer).await;
    call(t, "11.13 the same value again", CAMPAIGN, campaign(0xcafe, "one")).await;
    call(t, "11.13 another value", CAMPAIGN, campaign(0xcafe, "two")).await;
    t.next("11.17 and what it proclaims", &mut observer).await;
    call(t, "11.16 the leader", LEADER, name()).await;

    let key = LeaderKey { name: "vote".into(), key: "vote/cafe".into(), rev, lease: 0xcafe };
    let proclaim = |leader: &LeaderKey| ProclaimRequest {
        leader: Some(leader.clone()),
        value: "three".into(),
    };
    let resign = |leader: &LeaderKey| ResignRequest { leader: Some(leader.clone()) };
    let stale = LeaderKey { rev: rev - 1, ..key.clone() };
    call(t, "11.14 a leader proclaims", PROCLAIM, proclaim(&key)).await;
    t.next("11.17 and an observer sees it", &mut observer).await;
    call(t, "11.14 one of before", PROCLAIM, proclaim(&stale)).await;
    call(t, "11.15 one of before resigns", RESIGN, resign(&stale)).await;
    call(t, "11.16 in vain", LEADER, name()).await;
    call(t, "11.15 the leader resigns", RESIGN, resign(&key)).await;
    call(t, "11.14 and proclaims all the same", PROCLAIM, proclaim(&key)).await;
    call(t, "23.8 nobody proclaims", PROCLAIM, proclaim(&LeaderKey::default())).await;
    call(t, "11.12 it wins again", CAMPAIGN, campaign(0xcafe, "four")).await;
    t.next("11.17 which an observer sees", &mut observer).await;
    t.call("11.18 its lease ends", revoke(0xcafe)).await;
    call(t, "11.18 and its leadership", LEADER, name()).await;
}
