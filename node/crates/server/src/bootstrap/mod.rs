//! Cluster bootstrap: prepares the data directory and determines a new member's identity.
//!
//! This module does not interpret the member's files. It locks the directory, arranges the files in
//! it, and provides the identity for a *new* member. An initial member computes its identity from
//! the configuration; a joining member gets it from its peers. A member that has run before uses
//! the identity stored in its vote file (the file with Raft's term and vote), whatever the
//! configuration says.

mod directory;
mod discovery;
mod identity;
mod join;
mod layout;
mod names;
mod spare;

pub(crate) use directory::WITHOUT_VOTE;
pub(crate) use directory::{DataDir, DirectoryError};
pub(crate) use directory::{FORCE_REQUEST, FORCE_RESPONSE, lock_layout};
pub use discovery::{DiscoveryError, discover};
pub(crate) use identity::added_member_id;
pub use identity::{cluster_id, member_id};
pub(crate) use join::{JoinError, check_unknown, join};
pub(crate) use join::{check_first_start, check_origin, check_restored_members, identify};
pub(crate) use layout::{Contents, Layout, Review, SetAside};
pub(crate) use names::{with_listed_urls, with_listed_urls_blocking};
pub(crate) use spare::wait_until_spare;

use std::path::Path;
use std::sync::Arc;

use revd_disk::Real;
use revd_member::Bootstrap;
use revd_mvcc::store::btree::{Options, ReadOnly};
use revd_replica::raft_log::vote::VoteFile;
use revd_replica::recover::TREE_FILE;
use revd_replica::{Identity, Member};

use crate::config::{ClusterError, Config, Discovery, InitialCluster, Urls};

/// The file in the member's directory to which a live migration downloads the source's snapshot.
pub(crate) const SOURCE_SNAPSHOT: &str = "source.snapshot";

/// Parses the initial cluster and computes the cluster id and the member ids. Only for the first
/// start of an initial member: afterwards these settings are ignored.
///
/// # Errors
/// [`ClusterError`] if the initial cluster is invalid.
pub fn found(config: &Config) -> Result<Bootstrap, ClusterError> {
    let cluster = InitialCluster::parse(&config.initial_cluster)?;
    let own_urls = cluster.own_urls(config)?;
    let id = |urls: &Urls| member_id(urls, &config.initial_cluster_token);
    let member = |(_, urls): (_, &Urls)| Member {
        id: id(urls),
        peer_urls: urls.to_strings(),
        ..Member::default()
    };
    let mut founders: Vec<Member> = cluster.iter().map(member).collect();
    // The order is part of the state hash. It is that of the names, which SRV records lack.
    if matches!(config.discovery, Some(Discovery::Srv(_))) {
        founders.sort_by_key(|member| member.id);
    }
    let ids: Vec<u64> = founders.iter().map(|member| member.id).collect();
    let identity = Identity { cluster: cluster_id(&ids), member: id(own_urls) };
    Ok(Bootstrap { founders, identity, ..Bootstrap::default() })
}

/// The bytes in use at the last checkpoint in a data directory, even of a running member. `None` if
/// that cannot be read.
#[must_use]
pub fn stored_bytes(data_dir: &Path) -> Option<u64> {
    let (disk, dir) = (Arc::new(Real::new()), data_dir.join("member/revd"));
    let options = Options::new(VoteFile::read_identity(&*disk, &dir).ok()?.owner());
    Some(ReadOnly::open(disk, &dir.join(TREE_FILE), options).ok()?.0.used_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_bootstrap_etcds_default_cluster() {
        let bootstrap = found(&Config::default()).unwrap();
        let expected = Identity { cluster: 0xcdf8_1819_4e3a_8c32, member: 0x8e9e_05c5_2164_694d };
        assert_eq!(bootstrap.identity, expected);
        let [member] = &bootstrap.founders[..] else { panic!("one member") };
        assert_eq!(
            (member.id, &member.peer_urls[..]),
            (expected.member, &["http://localhost:2380".to_owned()][..])
        );
    }
}
