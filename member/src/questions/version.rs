//! `/version`: the version of a member, and the one that its cluster has agreed on. Clients may ask
//! for it, too.

use super::reply::{self, Reply};
use crate::driver::Handle;

/// The version of revd itself, as opposed to the version of etcd that it implements.
pub const REVD_VERSION: &str = env!("CARGO_PKG_VERSION");

/// What is shown for the releases whose `/version` has no [`REVD_KEY`].
const UNREPORTED: &str = "fd2efc3-or-earlier";

const REVD_KEY: &str = "revd";

/// A peer's version becomes a metric label, so a longer one is ignored.
const VERSION_BYTES_MAX: usize = 64;

/// The revd version in a member's response; `None` if the response is malformed.
pub(super) fn read(body: &[u8]) -> Option<String> {
    let body: serde_json::Value = serde_json::from_slice(body).ok()?;
    body.get("etcdserver")?;
    let version = body.get(REVD_KEY).map_or(Some(UNREPORTED), serde_json::Value::as_str)?;
    (version.len() <= VERSION_BYTES_MAX).then(|| version.to_owned())
}

pub(super) fn answer(handle: &Handle) -> Reply {
    reply(&handle.options().version, handle.cluster_version().as_deref())
}

/// The versions of a member and of its cluster, if that has one yet.
#[must_use]
pub fn reply(member: &str, cluster: Option<&str>) -> Reply {
    let cluster = cluster.map_or("not_decided".to_owned(), patched);
    let body = serde_json::json!({
        "etcdserver": member,
        "etcdcluster": cluster,
        "storage": patched(member),
        REVD_KEY: REVD_VERSION,
    });
    reply::json(body.to_string())
}

/// A version with patch level 0. The versions of clusters and of storage differ only in the minor
/// number.
fn patched(version: &str) -> String {
    let minor: Vec<&str> = version.split('.').take(2).collect();
    format!("{}.0", minor.join("."))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_of_a_peer_is_read_from_all_releases() {
        let with = |more: &str| read(format!(r#"{{"etcdserver":"3.7.0"{more}}}"#).as_bytes());
        assert_eq!(with(r#","revd":"1.2.3""#).as_deref(), Some("1.2.3"));
        assert_eq!(with("").as_deref(), Some(UNREPORTED));
        assert_eq!(with(r#","revd":1"#), None);
        assert_eq!(with(&format!(r#","revd":"{}""#, "1".repeat(65))), None);
        assert_eq!(read(b"{}"), None);
        assert_eq!(read(b"the member is starting"), None);
    }
}
