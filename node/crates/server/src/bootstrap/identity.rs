//! Member and cluster ids, computed as in etcd so that the same flags give the same ids.

use std::time::{SystemTime, UNIX_EPOCH};

use sha1::{Digest, Sha1};

use crate::config::Urls;

/// The id of an initial member: a hash of its sorted peer URLs and the cluster token. It does not
/// depend on the member's name.
#[must_use]
pub fn member_id(peer_urls: &Urls, token: &str) -> u64 {
    let mut text: String = peer_urls.iter().map(|url| url.as_str()).collect();
    text.push_str(token);
    sha1_prefix(text.as_bytes())
}

/// The id of a member that is added to a running cluster: a hash of its sorted peer URLs and the
/// Unix time in seconds.
#[must_use]
pub(crate) fn added_member_id(peer_urls: &[String], now: SystemTime) -> u64 {
    let mut urls = peer_urls.to_vec();
    urls.sort_unstable();
    let seconds = now.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_secs());
    sha1_prefix(format!("{}{seconds}", urls.concat()).as_bytes())
}

/// The cluster id: a hash of the initial members' ids.
#[must_use]
pub fn cluster_id(members: &[u64]) -> u64 {
    let mut members = members.to_vec();
    members.sort_unstable();
    let bytes: Vec<u8> = members.iter().flat_map(|id| id.to_be_bytes()).collect();
    sha1_prefix(&bytes)
}

/// The first eight bytes of the SHA-1 hash, as a big-endian number.
fn sha1_prefix(bytes: &[u8]) -> u64 {
    Sha1::digest(bytes).iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(urls: &str, token: &str) -> u64 {
        member_id(&Urls::parse(urls).unwrap(), token)
    }

    #[test]
    fn rule_1_22_default_settings_give_etcds_ids() {
        let member = id("http://localhost:2380", "etcd-cluster");
        assert_eq!(format!("{member:x}"), "8e9e05c52164694d");
        assert_eq!(format!("{:x}", cluster_id(&[member])), "cdf818194e3a8c32");
    }

    #[test]
    fn rule_1_22_the_cluster_id_does_not_depend_on_member_order() {
        let members: Vec<u64> = [42101, 42102, 42103]
            .map(|port| id(&format!("http://127.0.0.1:{port}"), "tok-x"))
            .to_vec();
        let texts: Vec<String> = members.iter().map(|member| format!("{member:x}")).collect();
        assert_eq!(texts, ["ea0de4d133d41683", "23822f5dbd5befa9", "940935a2ac17811"]);
        let reversed: Vec<u64> = members.iter().rev().copied().collect();
        assert_eq!(format!("{:x}", cluster_id(&members)), "de60c4a1314c7d5a");
        assert_eq!(cluster_id(&reversed), cluster_id(&members));
    }

    #[test]
    fn rule_1_22_urls_are_sorted_before_they_are_hashed() {
        assert_eq!(id("http://b:1,http://a:1", "t"), id("http://a:1,http://b:1", "t"));
    }
}
