//! Decides whether a member whose database cannot be opened may give it up.

use std::time::Duration;

use futures_util::future::join_all;
use revd_member::peer_rpc::members::MemberList;
use revd_net::tls::Dialler;
use revd_replica::FORCE_AS_LAST_RESORT;
use revd_replica::{Identity, Member};

use super::InitialCluster;
use super::join::{JoinError, fetch_member_list, other_urls};
use crate::config::Config;

/// How often, and at what interval, peers that may still be starting are queried.
const ATTEMPTS_MAX: u32 = 30;
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until this member can recover from its peers, which are those in `--initial-cluster` and
/// the `stored` members: it belongs to their cluster, and a quorum of the other voters responds.
/// Until then, the member may have the only copy of acknowledged writes.
pub(crate) async fn wait_until_spare(
    config: &Config,
    identity: Identity,
    stored: &[Member],
    dialler: &Dialler,
) -> Result<(), JoinError> {
    for attempt in 0.. {
        let (others, quorum) = other_voters(config, identity, stored, dialler).await?;
        let lists =
            join_all(others.iter().map(|it| fetch_member_list(&it.peer_urls, dialler))).await;
        if lists.iter().flatten().filter(|list| has_member(list, identity)).count() >= quorum {
            break;
        }
        if attempt % ATTEMPTS_MAX == 0 {
            tracing::error!(
                "waiting to recover until a quorum of the other members runs; nothing was changed. \
                 Start them. {FORCE_AS_LAST_RESORT}"
            );
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
    Ok(())
}

/// Also returns the size of a quorum.
async fn other_voters(
    config: &Config,
    identity: Identity,
    stored: &[Member],
    dialler: &Dialler,
) -> Result<(Vec<Member>, usize), JoinError> {
    let listed = match &config.self_managed {
        Some(settings) => InitialCluster::parse(&settings.as_initial_cluster())?,
        None => InitialCluster::parse(&config.initial_cluster)?,
    };
    let (mut urls, own_urls) = (other_urls(&listed, &config.name), config.placement().own_urls);
    let is_own = |member: &Member| member.id == identity.member;
    // The list of a copy leads to the original cluster.
    if stored.iter().any(|it| is_own(it) && it.peer_urls.iter().any(|url| own_urls.contains(url))) {
        urls.extend(stored.iter().filter(|it| !is_own(it)).flat_map(|it| it.peer_urls.clone()));
    }
    let mut attempts_left = if urls.is_empty() { 1 } else { ATTEMPTS_MAX };
    let list = loop {
        attempts_left -= 1;
        match fetch_member_list(&urls, dialler).await {
            Err(JoinError::Unreachable(_)) if attempts_left > 0 => {
                tokio::time::sleep(RETRY_INTERVAL).await
            }
            response => break response?,
        }
    };
    if !has_member(&list, identity) {
        return Err(JoinError::Stranger);
    }
    let mut voters = Vec::from_iter(list.members.into_iter().filter(|it| !it.is_learner));
    let quorum = voters.len() / 2 + 1;
    voters.retain(|it| !is_own(it));
    if voters.len() < quorum { Err(JoinError::Needed) } else { Ok((voters, quorum)) }
}

fn has_member(list: &MemberList, identity: Identity) -> bool {
    list.cluster == identity.cluster && list.members.iter().any(|it| it.id == identity.member)
}
