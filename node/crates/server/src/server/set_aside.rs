//! Deletes data that a member has set aside before it fills the volume, if the cluster has all of
//! its writes.

use std::time::Duration;

use revd_member::Handle;
use revd_member::peer_rpc::terms;
use revd_replica::term_history::Lineage;

use super::blocking;
use crate::bootstrap::{Review, SetAside};
use crate::observability::Starting;

const CHECK_INTERVAL: Duration = Duration::from_secs(2);

const NEEDS_SPACE: &str = "the volume is short of space for the cluster's data, because data that \
    was set aside may be the only copy of acknowledged writes; move `member/revd.removed*` and \
    `member/revd/damaged*` to another volume";

/// Runs until no such data is left.
pub(super) async fn limit(data: SetAside, member: Handle, startup: Starting) {
    let (mut is_prefix, mut has_warned) = (None, false);
    loop {
        let (current, is_redundant) = (data.clone(), is_prefix == Some(true));
        let review = blocking::run_to_completion(move || current.review(is_redundant)).await;
        match review {
            Ok(Ok(Review::Gone)) | Err(_) => return,
            Ok(Ok(Review::Redundant)) => {}
            Ok(Ok(Review::Kept { end, needs_space })) => {
                let own = end.filter(|end| end.cluster == member.status().cluster_id);
                is_prefix = match own {
                    _ if is_prefix.is_some() => is_prefix,
                    Some(end) => {
                        terms::lineage(&member, end.entry).await.map(|it| it == Lineage::Prefix)
                    }
                    None => Some(false),
                };
                if is_prefix == Some(true) {
                    continue;
                }
                if needs_space && member.status().leader != 0 {
                    startup.goes_on(NEEDS_SPACE);
                }
                if is_prefix == Some(false) && !std::mem::replace(&mut has_warned, true) {
                    tracing::warn!(
                        path = %data.path().display(),
                        "keeping data that was set aside, because it may be the only copy of \
                         acknowledged writes; see \"Diverged members\" in the manual"
                    );
                }
            }
            Ok(Err(error)) => {
                return tracing::warn!(%error, "cannot delete the data that was set aside");
            }
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
