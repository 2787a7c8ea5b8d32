//! What happens before the member runs: find out its identity, and check that the data directory
//! belongs to it.
//!
//! This module does not interpret the member's files. It locks the directory, arranges the files in
//! it, and passes it on with the identity for a *new* member. A founder of a cluster computes the
//! identity from the flags; a member that joins a cluster gets it from the other members. A member
//! that has run before keeps the identity in its vote file, whatever the flags say.

mod directory;
mod discovery;
mod identity;
mod join;
mod layout;
mod names;

pub(crate) use directory::lock_layout;
pub use directory::{DataDir, DirectoryError};
pub use discovery::{DiscoveryError, discover};
pub use identity::{added_member_id, cluster_id, member_id};
pub use join::{JoinError, check_spare, check_unknown, join};
pub(crate) use join::{check_first_start, check_origin, identify};
pub(crate) use layout::{Contents, Layout};
pub(crate) use names::{with_listed_urls, with_listed_urls_blocking};

use revd_member::Birth;
use revd_replica::{Identity, Member};

use crate::config::{ClusterError, Config, InitialCluster, Urls};

/// Reads the initial cluster and computes the ids of its members. Only for a new member of a new
/// cluster: after the first start these flags have no meaning.
///
/// # Errors
/// [`ClusterError`] if the settings describe no cluster that can start.
pub fn found(config: &Config) -> Result<Birth, ClusterError> {
    let cluster = InitialCluster::parse(&config.initial_cluster)?;
    let own_urls = cluster.own_urls(config)?;
    let id = |urls: &Urls| member_id(urls, &config.initial_cluster_token);
    let founder = |(_, urls): (_, &Urls)| Member {
        id: id(urls),
        peer_urls: urls.to_strings(),
        ..Member::default()
    };
    let founders: Vec<Member> = cluster.iter().map(founder).collect();
    let ids: Vec<u64> = founders.iter().map(|founder| founder.id).collect();
    let identity = Identity { cluster: cluster_id(&ids), member: id(own_urls) };
    Ok(Birth { founders, identity, ..Birth::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_settings_found_the_known_cluster() {
        let birth = found(&Config::default()).unwrap();
        let expected = Identity { cluster: 0xcdf8_1819_4e3a_8c32, member: 0x8e9e_05c5_2164_694d };
        assert_eq!(birth.identity, expected);
        let [founder] = &birth.founders[..] else { panic!("one member") };
        assert_eq!(
            (founder.id, &founder.peer_urls[..]),
            (expected.member, &["http://localhost:2380".to_owned()][..])
        );
    }
}
