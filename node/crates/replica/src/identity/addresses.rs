//! The addresses by which deployments are told apart.

use std::collections::BTreeSet;
use std::fmt;

use xxhash_rust::xxh3::xxh3_64;

/// Bounds a claim and a record. No cluster comes near it.
const ADDRESSES_MAX: usize = 256;

/// A set of peer URLs without their schemes, because enabling TLS does not move a member. Names are
/// not resolved: a stale DNS record must not make two deployments one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Addresses(BTreeSet<u64>);

fn digest(url: &str) -> u64 {
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    xxh3_64(address.trim_end_matches('/').to_ascii_lowercase().as_bytes())
}

impl Addresses {
    /// The addresses of these URLs.
    pub fn of<'a>(urls: impl IntoIterator<Item = &'a String>) -> Self {
        Self(urls.into_iter().take(ADDRESSES_MAX).map(|url| digest(url)).collect())
    }

    /// Whether a URL has one of these addresses.
    #[must_use]
    pub fn contains(&self, url: &str) -> bool {
        self.0.contains(&digest(url))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn overlaps(&self, other: &Self) -> bool {
        !self.0.is_disjoint(&other.0)
    }

    pub(super) fn with(&self, other: &Self) -> Self {
        Self(self.0.union(&other.0).copied().take(ADDRESSES_MAX).collect())
    }

    pub(super) fn without(&self, other: &Self) -> Self {
        Self(&self.0 - &other.0)
    }

    pub(super) fn parse(text: &str) -> Option<Self> {
        let digests = text.split_terminator(',').take(ADDRESSES_MAX);
        digests.map(|it| u64::from_str_radix(it, 16).ok()).collect::<Option<_>>().map(Self)
    }
}

impl fmt::Display for Addresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|digest| write!(f, "{digest:x},"))
    }
}

/// Where the settings put a process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// Whether `cluster_urls` always apply. Otherwise the member list does, and they count only if
    /// it has none of them.
    pub is_self_managed: bool,
    /// The peer URLs of all members, from `--cluster-peers` or `--initial-cluster`. Empty if the
    /// settings say nothing about the other members.
    pub cluster_urls: Vec<String>,
    /// The peer URLs that this process advertises.
    pub own_urls: Vec<String>,
    /// Changes with the cluster secret, and is too short to reveal it.
    pub secret_check: u16,
    /// The peer URLs on which this process listens, if they are known.
    pub listen_urls: Vec<String>,
}

impl Placement {
    /// A placement without a secret.
    #[must_use]
    pub const fn new(
        is_self_managed: bool,
        cluster_urls: Vec<String>,
        own_urls: Vec<String>,
    ) -> Self {
        Self { is_self_managed, cluster_urls, own_urls, secret_check: 0, listen_urls: Vec::new() }
    }

    /// Marks the timelines that this deployment starts in an archive.
    #[must_use]
    pub fn tag(&self) -> u16 {
        // The first URL stays when the list is extended.
        self.cluster_urls.first().map_or(0, |url| digest(url) as u16)
    }

    pub(super) fn addresses(&self) -> Addresses {
        Addresses::of(&self.cluster_urls)
    }

    /// Changes whenever a copy could be told from its original, even if it is no new incarnation.
    pub(super) fn history_key(&self, generation: u64) -> u64 {
        // A self-managed member may advertise another IP address at each start.
        let urls = if self.is_self_managed { &self.cluster_urls } else { &self.own_urls };
        xxh3_64(format!("{generation} {} {}", self.secret_check, Addresses::of(urls)).as_bytes())
    }
}
