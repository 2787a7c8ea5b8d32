//! The settings of self-managed membership, and their validation.

use std::path::PathBuf;

use revd_replica::self_managed::{SIZE_MAX, ordinal};

use super::{Config, Invalid, RestorePoint, Url};

/// What a peer URL pattern has in place of the ordinal.
const PLACEHOLDER: &str = "{ordinal}";

/// Self-managed membership: the members found their cluster, join it, replace lost members and
/// follow changes of the size by themselves. These settings are the same on all members.
///
/// Each member's [name](Config::name) must end in its *ordinal*, a number from 0 to the size less
/// one. Until a member is part of a cluster, [`Server::start`](crate::Server::start) waits.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct SelfManaged {
    /// Where the members are: one peer URL with `{ordinal}` for the ordinal, one peer URL whose
    /// DNS name resolves to all members, or a peer URL for each ordinal.
    pub peers: Vec<String>,
    /// The number of members.
    pub size: ClusterSize,
    /// The members with this and higher ordinals are read replicas. By default, all members vote.
    pub voters_max: Option<u32>,
    /// A file with a secret that all members share. Required unless peers use mutual TLS.
    pub secret_file: Option<PathBuf>,
    /// A snapshot that the founders restore, or a directory whose newest snapshot they restore.
    pub restore_from: Option<PathBuf>,
    /// As [`Snapshot::bump_revision`](crate::restore::Snapshot::bump_revision).
    pub restore_bump_revision: Option<u64>,
    /// A timeline in the cluster's own archive, whose newer state that restore may abandon.
    pub abandoned_timeline: Option<String>,
    /// An archived state that the founders restore, in place of a snapshot.
    pub restore_point: Option<RestorePoint>,
}

/// The number of members of a self-managed cluster, from 1 to 9.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ClusterSize {
    /// This number.
    Fixed(u32),
    /// The number in this file, which may change while the member runs.
    File(PathBuf),
}

impl SelfManaged {
    /// Settings without a secret and without a snapshot.
    pub fn new(peers: impl IntoIterator<Item = impl Into<String>>, size: ClusterSize) -> Self {
        let peers = peers.into_iter().map(Into::into).collect();
        Self {
            peers,
            size,
            voters_max: None,
            secret_file: None,
            restore_from: None,
            restore_bump_revision: None,
            abandoned_timeline: None,
            restore_point: None,
        }
    }

    /// Whether the founders restore a snapshot or an archived state.
    pub(crate) const fn restores(&self) -> bool {
        self.restore_from.is_some() || self.restore_point.is_some()
    }

    /// The peer URL of the member with this name, if [`SelfManaged::peers`] determines it.
    #[must_use]
    pub fn url_of(&self, name: &str) -> Option<Url> {
        Url::parse(&self.url_at(ordinal(name)?)?).ok()
    }

    pub(crate) fn url_at(&self, ordinal: u32) -> Option<String> {
        match &self.peers[..] {
            [pattern] if pattern.contains(PLACEHOLDER) => {
                Some(pattern.replace(PLACEHOLDER, &ordinal.to_string()))
            }
            _ if self.shared_url().is_some() => None,
            list => list.get(ordinal as usize).cloned(),
        }
    }

    /// The URL whose DNS name resolves to all members.
    pub(crate) fn shared_url(&self) -> Option<Url> {
        let [url] = &self.peers[..] else { return None };
        Url::parse(url).ok().filter(|_| !url.contains(PLACEHOLDER)).filter(Url::has_dns_name)
    }

    /// All URLs that may lead to a member.
    pub(crate) fn all_urls(&self) -> impl Iterator<Item = String> {
        let urls = (0..SIZE_MAX).filter_map(|ordinal| self.url_at(ordinal));
        urls.chain(self.shared_url().map(|url| url.to_string()))
    }

    /// The same in the format of `--initial-cluster`.
    pub(crate) fn as_initial_cluster(&self) -> String {
        let urls = self.all_urls().enumerate();
        urls.map(|(position, url)| format!("peer {position}={url}")).collect::<Vec<_>>().join(",")
    }

    /// Checks a size against the limits and the peer URLs.
    pub(crate) fn check_size(&self, size: u32) -> Result<u32, String> {
        if !(1..=SIZE_MAX).contains(&size) {
            Err(format!("the cluster size must be from 1 to {SIZE_MAX}, but it is {size}"))
        } else if self.shared_url().is_none() && self.url_at(size - 1).is_none() {
            Err(format!(
                "the cluster size is {size}, but --cluster-peers lists only {}; list a URL for \
                 each member, or write {PLACEHOLDER} in place of the ordinal",
                self.peers.len()
            ))
        } else {
            Ok(size)
        }
    }

    fn parsed_peers(&self) -> Result<Vec<Url>, String> {
        if self.peers.len() > 1 && self.peers.iter().any(|url| url.contains(PLACEHOLDER)) {
            return Err(format!("--cluster-peers can have {PLACEHOLDER} only in a single URL"));
        }
        let parse = |text: &String| {
            let url = Url::parse(&text.replace(PLACEHOLDER, &(SIZE_MAX - 1).to_string())).ok();
            let is_valid = |url: &Url| {
                !url.as_str().contains(['{', '}', '$', '%', '*'])
                    && (url.socket().is_some() || !url.host().is_empty())
            };
            url.filter(is_valid).ok_or_else(|| {
                format!(
                    "--cluster-peers {text:?} is not a peer URL; write it as http://HOST:PORT, \
                     with {PLACEHOLDER} in place of the ordinal"
                )
            })
        };
        self.peers.iter().map(parse).collect()
    }

    fn check(&self, config: &Config) -> Result<(), String> {
        let peers = self.parsed_peers()?;
        if ordinal(&config.name).is_none() {
            return Err(format!(
                "with --cluster-peers, --name must end in the member's ordinal, as in revd-0, \
                 but it is {:?}",
                config.name
            ));
        }
        self.check_size(if let ClusterSize::Fixed(size) = self.size { size } else { 1 })?;
        let tls = &config.peer_tls;
        let has_mutual_tls = !tls.cert_file.is_empty()
            && !tls.trusted_ca_file.is_empty()
            && peers.iter().chain(&config.listen_peer_urls).all(Url::is_secure);
        if self.secret_file.is_none() && !has_mutual_tls {
            return Err("--cluster-peers lets a new process replace a member, so peers must \
                        authenticate: set --cluster-secret-file, or use only https peer URLs \
                        with --peer-cert-file and --peer-trusted-ca-file"
                .to_owned());
        }
        if config.member.force_new_cluster {
            return Err("--force-new-cluster cannot be combined with --cluster-peers, because it \
                        would apply at each start; start the member without it, and run \
                        `revd force-new-cluster` once"
                .to_owned());
        }
        if config.member.read_replica {
            return Err("with --cluster-peers, --cluster-voters decides which members are read \
                        replicas; remove --read-replica"
                .to_owned());
        }
        if self.voters_max.is_some_and(|max| !(1..=SIZE_MAX).contains(&max)) {
            return Err(format!("--cluster-voters must be from 1 to {SIZE_MAX}"));
        }
        if config.discovery.is_some() {
            return Err("--cluster-peers replaces discovery; remove one of them".to_owned());
        }
        if self.restore_from.is_some() && self.restore_point.is_some() {
            return Err("set only one of `restore_from` and `restore_point`".to_owned());
        }
        if self.restores() && config.follow.is_some() {
            return Err("--follow needs an empty cluster; remove --cluster-restore-from".to_owned());
        }
        if self.restore_bump_revision > Some(crate::limits::REVISION_BUMP_MAX) {
            return Err("--cluster-restore-bump-revision must be at most 2^55".to_owned());
        }
        Ok(())
    }
}

impl Config {
    /// Checks the settings of self-managed membership and the root password, without reading any
    /// file.
    ///
    /// # Errors
    /// [`Invalid`].
    pub fn check_self_managed(&self) -> Result<(), Invalid> {
        if self.root_password_file.is_some() && self.follow.is_some() {
            return Err(Invalid::RootPasswordWithFollow);
        }
        let checked = self.self_managed.iter().try_for_each(|settings| settings.check(self));
        checked.map_err(Invalid::SelfManaged)
    }
}
