//! Joining an existing cluster, and the checks that a member makes against its peers before it
//! starts.
//!
//! A joining member fetches the member list from a peer. An initial member verifies that its
//! cluster has not been bootstrapped already.

use std::time::{Duration, Instant};

use revd_member::Bootstrap;
use revd_member::peer::Origin;
use revd_member::peer_rpc::members::{self, MemberList, PeerServer};
use revd_net::dns::{ResolveError, Retry};
use revd_net::task::spawn_blocking;
use revd_net::tls::Dialler;
use revd_replica::{Identity, Member};

use crate::config::{ClusterError, Config, InitialCluster, Url, Urls};

/// Timeout of a member list request to one peer, as in etcd.
const MEMBER_LIST_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a member list that differs from `--initial-cluster` is fetched again, and how often.
/// The peer may not have applied this member's addition yet.
const STALE_LIST_WAIT: Duration = Duration::from_secs(3);
const STALE_LIST_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout of a member list request while bootstrapping a new cluster, as in etcd. It is short
/// because most peers are not running yet.
const BOOTSTRAP_CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// Why this member cannot take part in the cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum JoinError {
    /// The initial cluster configuration is invalid.
    #[error(transparent)]
    Cluster(#[from] ClusterError),
    /// No peer responds.
    #[error("cannot fetch cluster info from peer urls: {0}")]
    Unreachable(String),
    /// `--initial-cluster` and the cluster have different numbers of members.
    #[error(
        "error validating peerURLs: member count is unequal: --initial-cluster has {listed}, the \
         cluster has {found} (add a member before it is started)"
    )]
    Count {
        /// The number of members in `--initial-cluster`.
        listed: usize,
        /// The number of members in the cluster.
        found: usize,
    },
    /// The cluster has no member with these URLs.
    #[error(
        "error validating peerURLs: unmatched member: --initial-cluster has {name} at {urls}, but \
         no member of the cluster has these peer URLs"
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
    /// The member has run before, and its votes and log entries were lost with its data directory.
    #[error(
        "member {id:x} has already been started once, and this data directory is empty: remove \
         the member from the cluster and add it again, which gives it a new id"
    )]
    Started {
        /// The member's id.
        id: u64,
    },
    /// The peers belong to another cluster, or have removed this member.
    #[error("the members in --initial-cluster belong to another cluster, or have removed this one")]
    Stranger,
    /// The other voters do not form a quorum without this member.
    #[error("the other voters do not form a quorum without this member")]
    Needed,
    /// This initial member has been bootstrapped before, and its data directory is lost.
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
    /// The members in the settings could form further clusters beside the restored one.
    #[error(
        "the data directory was restored for a cluster of {restored}, but {flag} names further \
         members, which would form a separate cluster. Empty the data directories, and on each \
         member run `revd restore` with the same --initial-cluster. To run only the restored \
         cluster, remove {flag}"
    )]
    RestoredApart {
        /// The number of members in the data directory.
        restored: usize,
        /// The setting that names the others.
        flag: &'static str,
    },
    /// These flags have founded the running cluster, which no longer has this member.
    #[error(
        "member {id:x} has been permanently removed from the cluster: add it again if you have \
         not done so, and start it with --initial-cluster-state=existing"
    )]
    Removed {
        /// The id that follows from the flags.
        id: u64,
    },
}

/// Fetches the cluster id and the member list from the peers in `--initial-cluster`, and finds this
/// member in the list by its peer URLs. If `--initial-cluster` has DNS names, failures that a
/// missing or stale record can cause are retried for [`Config::dns_wait`].
///
/// # Errors
/// [`JoinError`] if the configuration does not match the cluster, or no peer responds.
pub(crate) async fn join(config: &Config, dialler: &Dialler) -> Result<Bootstrap, JoinError> {
    let listed = InitialCluster::parse(&config.initial_cluster)?;
    let has_names = listed.iter().flat_map(|(_, urls)| urls).any(Url::has_dns_name);
    let mut retry = Retry::new(config.dns_wait);
    let (started, mut urls) = (Instant::now(), other_urls(&listed, &config.name));
    loop {
        let result = try_join(config, &listed, &urls, dialler).await;
        let error = match &result {
            Err(JoinError::Count { .. } | JoinError::Unmatched { .. })
                if started.elapsed() < STALE_LIST_WAIT =>
            {
                // A peer that cannot apply entries keeps its list, so ask the next one first.
                urls.rotate_left(1);
                tokio::time::sleep(STALE_LIST_RETRY_INTERVAL).await;
                continue;
            }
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
    peer_urls: &[String],
    dialler: &Dialler,
) -> Result<Bootstrap, JoinError> {
    let own_urls = listed.own_urls(config)?;
    let MemberList { cluster, generation, members } = fetch_member_list(peer_urls, dialler).await?;
    let found = members.len();
    if found != listed.iter().count() {
        return Err(JoinError::Count { listed: listed.iter().count(), found });
    }
    let mut own = None;
    for (name, urls) in listed.iter() {
        let (all, wanted, name) = (members.clone(), urls.clone(), name.to_owned());
        let found = spawn_blocking(move || position(&all, &wanted)).await;
        let member = match found.expect("the comparison of URLs does not panic") {
            Ok(Some(position)) => &members[position],
            Ok(None) => return Err(JoinError::Unmatched { name, urls: urls.to_string() }),
            Err(error) => return Err(JoinError::Unresolved { name, error }),
        };
        if urls == own_urls {
            own = Some(member);
        }
    }
    let own = own.expect("this member's URLs are in the initial cluster");
    if !own.name.is_empty() {
        return Err(JoinError::Started { id: own.id });
    }
    let identity = Identity { cluster, member: own.id };
    let own = own.id;
    let met = members.into_iter().filter(|member| member.id != own).collect();
    Ok(Bootstrap { identity, founders: Vec::new(), met, generation })
}

/// Checks that a new cluster may be bootstrapped: this member has not run in it before, and no peer
/// runs etcd or started with data. Returns whether any peer runs.
///
/// # Errors
/// [`JoinError::Bootstrapped`], [`JoinError::Etcd`] or [`JoinError::OtherData`]. Peers that do not
/// respond are ignored.
pub(crate) async fn check_unknown(
    bootstrap: &Bootstrap,
    dialler: &Dialler,
) -> Result<bool, JoinError> {
    check_first_start(bootstrap, Origin::Empty, dialler).await
}

/// As [`check_unknown`], for an initial member of any origin.
pub(crate) async fn check_first_start(
    bootstrap: &Bootstrap,
    origin: Origin,
    dialler: &Dialler,
) -> Result<bool, JoinError> {
    let id = bootstrap.identity.member;
    let others = bootstrap.founders.iter().filter(|member| member.id != id);
    let mut requests = tokio::task::JoinSet::new();
    for url in others.flat_map(|member| member.peer_urls.clone()) {
        let dialler = dialler.clone();
        requests
            .spawn(async move { (identify(&dialler, &url, BOOTSTRAP_CHECK_TIMEOUT).await, url) });
    }
    let (is_empty, mut has_running_peer) = (origin == Origin::Empty, false);
    while let Some(response) = requests.join_next().await {
        let (list, peer_origin, url) = match response {
            Ok((Ok(PeerServer::Revd(list, peer_origin)), url)) => (list, peer_origin, url),
            // A member with data waits for its peers to be converted.
            Ok((Ok(PeerServer::Etcd), url)) if is_empty => return Err(JoinError::Etcd { url }),
            _ => continue,
        };
        has_running_peer = true;
        let own = list.members.iter().find(|member| member.id == id);
        if own.is_some_and(|own| !own.client_urls.is_empty()) {
            return Err(match is_empty {
                true => JoinError::Bootstrapped { id },
                false => JoinError::RestoredAlone { id },
            });
        }
        let is_same_cluster =
            list.cluster == bootstrap.identity.cluster && !list.members.is_empty();
        // Two empty members would form a quorum without the one that has the data, also if that was
        // restored alone.
        if is_empty && (own.is_some() || list.members.len() == 1) {
            check_origin(&url, Some(origin), peer_origin)?;
        }
        if is_empty && own.is_none() && is_same_cluster {
            return Err(JoinError::Removed { id });
        }
    }
    Ok(has_running_peer)
}

/// Checks a restored or imported member list against the settings, until a member has started.
pub(crate) fn check_restored_members(config: &Config, members: &[Member]) -> Result<(), JoinError> {
    let restored = members.len();
    let is_unused = restored > 0 && members.iter().all(|member| member.client_urls.is_empty());
    let listed = InitialCluster::parse(&config.initial_cluster).map_or(0, |it| it.iter().count());
    let flag = match config.discovery {
        _ if !is_unused || config.member.force_new_cluster => return Ok(()),
        Some(_) if restored == 1 => "discovery",
        _ if listed >= 2 * restored => "--initial-cluster",
        _ => return Ok(()),
    };
    Err(JoinError::RestoredApart { restored, flag })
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

/// The URLs of the other members.
pub(super) fn other_urls(listed: &InitialCluster, own_name: &str) -> Vec<String> {
    let others = listed.iter().filter(|(name, _)| *name != own_name);
    others.flat_map(|(_, urls)| urls.iter()).map(|url| url.as_str().to_owned()).collect()
}

/// Returns the member list of the first peer that responds.
pub(super) async fn fetch_member_list(
    urls: &[String],
    dialler: &Dialler,
) -> Result<MemberList, JoinError> {
    let mut failures = Vec::new();
    let mut etcd = None;
    for url in urls {
        match identify(dialler, url.as_str(), MEMBER_LIST_TIMEOUT).await {
            Ok(PeerServer::Revd(list, _)) => return Ok(list),
            Ok(_) => etcd = Some(JoinError::Etcd { url: url.clone() }),
            Err(error) => failures.push(format!("{url}: {error}")),
        }
    }
    if failures.is_empty() {
        failures.push("--initial-cluster has no other member".to_owned());
    }
    Err(etcd.unwrap_or_else(|| JoinError::Unreachable(failures.join("; "))))
}

/// Queries a peer URL to find out whether revd or etcd serves it.
pub(crate) async fn identify(
    dialler: &Dialler,
    url: &str,
    timeout: Duration,
) -> Result<PeerServer, String> {
    let response = tokio::time::timeout(timeout, members::identify(dialler, url)).await;
    let response = response.map_err(|_| format!("no response within {timeout:?}"))?;
    response.map_err(|error| error.to_string())
}

/// Finds the member with these peer URLs. Blocks for DNS lookups unless the URLs match textually,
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
