//! Questions to the other members before this one starts: who belongs to a cluster that this member
//! joins, and whether a cluster that it is to found runs already.

use std::time::Duration;

use revd_member::Birth;
use revd_member::peer::Origin;
use revd_member::questions::members::{self, PeerServer, Roll};
use revd_member::tls::Dialler;
use revd_net::dns::{ResolveError, Retry};
use revd_replica::{Identity, Member};

use crate::config::{ClusterError, Config, InitialCluster, Url, Urls};

/// How long one member may take to list the members (etcd's figure).
const ASK: Duration = Duration::from_secs(10);

/// As [`ASK`], for a member that is to found a cluster. Most of the other members do not run yet
/// (etcd's figure).
const ASK_FOUNDER: Duration = Duration::from_secs(1);

/// How often members that may just be starting are asked, and the pause in between.
const TRIES: u32 = 30;
const TRY_AGAIN: Duration = Duration::from_secs(1);

/// Why the cluster has no place for this member.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The settings describe no valid cluster.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// No other member answers.
    #[error("cannot fetch cluster info from peer urls: {0}")]
    Unreachable(String),
    /// The settings and the cluster have different numbers of members.
    #[error(
        "error validating peerURLs: member count is unequal: --initial-cluster has {listed}, the \
         cluster has {found} (add a member before it is started)"
    )]
    Count {
        /// Members in `--initial-cluster`.
        listed: usize,
        /// Members of the cluster.
        found: usize,
    },
    /// The cluster has no member with these URLs.
    #[error(
        "error validating peerURLs: unmatched member: --initial-cluster has {name} at {urls}, \
         where the cluster has none"
    )]
    Unmatched {
        /// The member's name in `--initial-cluster`.
        name: String,
        /// The member's URLs in `--initial-cluster`.
        urls: String,
    },
    /// The URLs of a member cannot be compared, because a host name cannot be resolved.
    #[error(
        "error validating peerURLs: cannot match {name} in --initial-cluster with a member: \
         {error}; create the DNS record, or write the URLs as `etcdctl member list` shows them"
    )]
    Unresolved {
        /// The member's name in `--initial-cluster`.
        name: String,
        /// The failed lookup.
        error: ResolveError,
    },
    /// The member has run before. What it has promised since (votes, entries) is lost with its old
    /// data directory.
    #[error(
        "member {id:x} has already been started once, and this data directory is empty: remove \
         the member from the cluster and add it again, which gives it a new id"
    )]
    Started {
        /// The member's id.
        id: u64,
    },
    /// The members that were asked belong to another cluster, or have removed this member.
    #[error("the members in --initial-cluster do not know this one")]
    Stranger,
    /// The other voters alone are no majority.
    #[error("there is no majority of voters without it")]
    Needed,
    /// This member has founded the cluster before, and its old data directory is lost.
    #[error(
        "member {id:x} has already been bootstrapped, and this data directory is empty: remove \
         the member from the cluster and add it again with --initial-cluster-state=existing"
    )]
    Bootstrapped {
        /// The member's id.
        id: u64,
    },
    /// A peer is an etcd member.
    #[error(
        "the peer at {url} runs etcd, and etcd and revd members cannot form one cluster. Either \
         stop all etcd members and start revd on their data directories, or start a separate revd \
         cluster with --follow. If this member was converted from etcd, `revd revert-to-etcd` \
         undoes that"
    )]
    Etcd {
        /// The peer's URL.
        url: String,
    },
    /// A peer started with different data, so Raft would replace one member's with the other's.
    #[error(
        "this member {own}, but the peer at {url} {peer}, so they cannot form one cluster; no data \
         was replaced. Stop all members, and give each its own etcd data directory or restore the \
         same snapshot with the same command on each. To repair one member of a working cluster, \
         remove it and add it again with an empty data directory"
    )]
    OtherData {
        /// The peer's URL.
        url: String,
        /// This member's origin.
        own: Origin,
        /// The peer's origin.
        peer: Origin,
    },
    /// A snapshot was restored for a member of a cluster that is still running.
    #[error(
        "member {id:x} was restored from a snapshot, but its previous cluster is still running and \
         would replace the restored data. Stop all members and restore the same snapshot on each. \
         To repair only this member, remove it and add it again with an empty data directory"
    )]
    RestoredAlone {
        /// The member's id.
        id: u64,
    },
}

/// Asks the other members of `--initial-cluster` for the id and the members of their cluster, and
/// finds this member among them by its peer URLs. If `--initial-cluster` has DNS names, failures
/// that a late or stale record can cause are retried for [`Config::dns_wait`].
///
/// # Errors
/// [`JoinError`] if the settings do not fit the cluster, or nobody answers.
pub async fn join(config: &Config, dialler: &Dialler) -> Result<Birth, JoinError> {
    let listed = InitialCluster::parse(&config.initial_cluster)?;
    let has_names = listed.iter().flat_map(|(_, urls)| urls).any(Url::has_dns_name);
    let mut retry = Retry::new(config.dns_wait);
    loop {
        let result = try_join(config, &listed, dialler).await;
        let error = match &result {
            Err(error @ JoinError::Unresolved { .. }) => error,
            Err(error @ (JoinError::Unreachable(_) | JoinError::Unmatched { .. })) if has_names => {
                error
            }
            _ => return result,
        };
        if !retry.wait_after(error).await {
            return result;
        }
    }
}

async fn try_join(
    config: &Config,
    listed: &InitialCluster,
    dialler: &Dialler,
) -> Result<Birth, JoinError> {
    let own_urls = listed.own_urls(config)?;
    let Roll { cluster, generation, members } = ask_others(listed, &config.name, dialler).await?;
    let found = members.len();
    if found != listed.iter().count() {
        return Err(JoinError::Count { listed: listed.iter().count(), found });
    }
    let mut own = None;
    for (name, urls) in listed.iter() {
        let (all, wanted, name) = (members.clone(), urls.clone(), name.to_owned());
        let found = tokio::task::spawn_blocking(move || position(&all, &wanted)).await;
        let member = match found.expect("the comparison of URLs does not panic") {
            Ok(Some(position)) => &members[position],
            Ok(None) => return Err(JoinError::Unmatched { name, urls: urls.to_string() }),
            Err(error) => return Err(JoinError::Unresolved { name, error }),
        };
        if urls == own_urls {
            own = Some(member);
        }
    }
    let own = own.expect("its own URLs are among those that are listed");
    if !own.name.is_empty() {
        return Err(JoinError::Started { id: own.id });
    }
    let identity = Identity { cluster, member: own.id };
    let own = own.id;
    let met = members.into_iter().filter(|member| member.id != own).collect();
    Ok(Birth { identity, founders: Vec::new(), met, generation })
}

/// Refuses to found a cluster that runs already with this member in it, or whose other members
/// run etcd or started with data.
///
/// # Errors
/// [`JoinError::Bootstrapped`], [`JoinError::Etcd`] or [`JoinError::OtherData`]. Members that do
/// not answer are no reason to refuse.
pub async fn check_unknown(birth: &Birth, dialler: &Dialler) -> Result<(), JoinError> {
    check_first_start(birth, Origin::Empty, dialler).await
}

/// As [`check_unknown`], for an initial member of any origin.
pub(crate) async fn check_first_start(
    birth: &Birth,
    origin: Origin,
    dialler: &Dialler,
) -> Result<(), JoinError> {
    let id = birth.identity.member;
    let others = birth.founders.iter().filter(|founder| founder.id != id);
    let mut asking = tokio::task::JoinSet::new();
    for url in others.flat_map(|founder| founder.peer_urls.clone()) {
        let dialler = dialler.clone();
        asking.spawn(async move { (identify(&dialler, &url, ASK_FOUNDER).await, url) });
    }
    let is_empty = origin == Origin::Empty;
    while let Some(response) = asking.join_next().await {
        let (roll, theirs, url) = match response {
            Ok((Ok(PeerServer::Revd(roll, theirs)), url)) => (roll, theirs, url),
            // A member with data waits for its peers to be converted.
            Ok((Ok(PeerServer::Etcd), url)) if is_empty => return Err(JoinError::Etcd { url }),
            _ => continue,
        };
        let own = roll.members.iter().find(|member| member.id == id);
        if own.is_some_and(|own| !own.client_urls.is_empty()) {
            return Err(match is_empty {
                true => JoinError::Bootstrapped { id },
                false => JoinError::RestoredAlone { id },
            });
        }
        // Two empty members would form a quorum without the one that has the data.
        if is_empty && own.is_some() {
            check_origin(&url, Some(origin), theirs)?;
        }
    }
    Ok(())
}

/// Fails if this member's origin conflicts with that of the peer at `url`.
pub(crate) fn check_origin(
    url: &str,
    own: Option<Origin>,
    peer: Option<Origin>,
) -> Result<(), JoinError> {
    match own.zip(peer) {
        Some((own, peer)) if own.conflicts_with(peer) => {
            Err(JoinError::OtherData { url: url.to_owned(), own, peer })
        }
        _ => Ok(()),
    }
}

/// Asks the other members of `--initial-cluster` whether this member belongs to their cluster, and
/// whether they are a majority of voters without it. They may be starting just now, so they are
/// asked for half a minute.
///
/// # Errors
/// [`JoinError`] if one of the two does not hold, or nobody answers.
pub async fn check_spare(
    config: &Config,
    identity: Identity,
    dialler: &Dialler,
) -> Result<(), JoinError> {
    let listed = InitialCluster::parse(&config.initial_cluster)?;
    let is_alone = listed.iter().all(|(name, _)| name == config.name);
    let mut tries = if is_alone { 1 } else { TRIES };
    let roll = loop {
        tries -= 1;
        match ask_others(&listed, &config.name, dialler).await {
            Err(JoinError::Unreachable(_)) if tries > 0 => tokio::time::sleep(TRY_AGAIN).await,
            answer => break answer?,
        }
    };
    let is_own = |member: &&Member| member.id == identity.member;
    let voters = roll.members.iter().filter(|member| !member.is_learner);
    let (all, others) = (voters.clone().count(), voters.filter(|voter| !is_own(voter)).count());
    if roll.cluster != identity.cluster || !roll.members.iter().any(|member| is_own(&member)) {
        Err(JoinError::Stranger)
    } else if 2 * others <= all {
        Err(JoinError::Needed)
    } else {
        Ok(())
    }
}

/// The cluster and its members, as listed by the first other member that answers.
async fn ask_others(
    listed: &InitialCluster,
    own_name: &str,
    dialler: &Dialler,
) -> Result<Roll, JoinError> {
    let others = listed.iter().filter(|(name, _)| *name != own_name);
    let mut failures = Vec::new();
    let mut etcd = None;
    for url in others.flat_map(|(_, urls)| urls.iter()) {
        match identify(dialler, url.as_str(), ASK).await {
            Ok(PeerServer::Revd(roll, _)) => return Ok(roll),
            Ok(_) => etcd = Some(JoinError::Etcd { url: url.to_string() }),
            Err(error) => failures.push(format!("{url}: {error}")),
        }
    }
    if failures.is_empty() {
        failures.push("--initial-cluster has no other member".to_owned());
    }
    Err(etcd.unwrap_or_else(|| JoinError::Unreachable(failures.join("; "))))
}

/// Finds out which server has a peer URL, within a timeout.
pub(crate) async fn identify(
    dialler: &Dialler,
    url: &str,
    limit: Duration,
) -> Result<PeerServer, String> {
    let answer = tokio::time::timeout(limit, members::identify(dialler, url)).await;
    let answer = answer.map_err(|_| format!("no answer within {limit:?}"))?;
    answer.map_err(|error| error.to_string())
}

/// Finds the member with these peer URLs. Blocks for DNS lookups unless a member has the same text,
/// so that the name of a member that is down need not resolve.
fn position(members: &[Member], urls: &Urls) -> Result<Option<usize>, ResolveError> {
    let parse = |member: &Member| Urls::parse(&member.peer_urls.join(",")).unwrap_or_default();
    let members: Vec<Urls> = members.iter().map(parse).collect();
    if let Some(position) = members.iter().position(|member| member == urls) {
        return Ok(Some(position));
    }
    let covers = |one: &Urls, other: &Urls| {
        other
            .iter()
            .map(|url| one.has_endpoint(url))
            .find(|has| *has != Ok(true))
            .unwrap_or(Ok(true))
    };
    let mut result = Ok(None);
    for (position, member) in members.iter().enumerate() {
        match covers(member, urls).and_then(|has_all| Ok(has_all && covers(urls, member)?)) {
            Ok(true) => return Ok(Some(position)),
            Ok(false) => {}
            Err(error) => result = Err(error),
        }
    }
    result
}
