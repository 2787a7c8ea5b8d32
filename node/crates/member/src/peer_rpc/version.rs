//! The `/version` endpoint, which reports the member's version and the cluster version to peers and
//! clients.

use super::reply::{self, Reply};
use crate::handle::Handle;
use crate::peer::client::version::REVD_KEY;
pub use crate::peer::client::version::REVD_VERSION;

pub(super) fn respond(handle: &Handle) -> Reply {
    reply(&handle.config().version, handle.cluster_version().as_deref())
}

/// Builds the `/version` response from the member's version and the cluster version, if it is
/// decided.
#[must_use]
pub fn reply(member: &str, cluster: Option<&str>) -> Reply {
    let cluster = cluster.map_or("not_decided".to_owned(), with_zero_patch);
    let body = serde_json::json!({
        "etcdserver": member,
        "etcdcluster": cluster,
        "storage": with_zero_patch(member),
        REVD_KEY: REVD_VERSION,
    });
    reply::json(body.to_string())
}

/// Sets the patch level to 0. Cluster and storage versions have only a major and a minor number.
fn with_zero_patch(version: &str) -> String {
    let minor: Vec<&str> = version.split('.').take(2).collect();
    format!("{}.0", minor.join("."))
}
