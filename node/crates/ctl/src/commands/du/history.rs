//! Decides whether to count a cluster's history, and reads it.

use revd_admin::du::{History, Shape};
use revd_admin::read::{NEEDS_ALL_KEYS, Replay, Scan, oldest_revision};
use revd_client::{Connection, Keys};

use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{Unit, note, progress};

/// For every 1000 revisions that etcd sends, it reads all later ones while it blocks writes.
const ETCD_REVISIONS_MAX: i64 = 10_000;

/// Reads the history up to the scan's revision, and returns the revision at which it starts. Unless
/// `is_required`, returns `None` with a note where that could harm the cluster or is not permitted.
pub(super) async fn read(
    target: &Target,
    scan: &Scan<Connection>,
    shape: &Shape,
    is_required: bool,
) -> Outcome<Option<(i64, History)>> {
    let Scan { client, limits, prefix, revision, .. } = scan;
    let compacted = oldest_revision(client, *limits, prefix, *revision).await?;
    let revisions = revision - compacted;
    let skip = |why: String| match is_required {
        true => Err(Failure::error(format!("cannot count the history: {why}"))),
        false => {
            note(format_args!("The history is not counted: {why}"));
            Ok(None)
        }
    };
    if !is_required && revisions > ETCD_REVISIONS_MAX && !is_revd(target).await {
        return skip(format!(
            "reading its {revisions} revisions would delay etcd's writes; add --history to read \
             them anyway"
        ));
    }
    let Some(replay) = Replay::new(client, Keys::prefix(prefix.clone()), *limits).await else {
        return skip(NEEDS_ALL_KEYS.to_owned());
    };
    let bar = progress("Reading history", Unit::Items, Some(revisions as u64));
    let advance = |reached: i64| bar.set_position((reached - compacted).max(0) as u64);
    let history = History::replay(replay, prefix, (compacted, *revision), shape, advance).await?;
    Ok(Some((compacted, history)))
}

/// Whether all members that respond are revd.
async fn is_revd(target: &Target) -> bool {
    let pages = target.endpoints.iter().map(|endpoint| target.http_get(endpoint, "/version"));
    let pages: Vec<_> = futures_util::future::join_all(pages).await.into_iter().flatten().collect();
    let names_revd = |page: &[u8]| String::from_utf8_lossy(page).contains("\"revd\"");
    !pages.is_empty() && pages.iter().all(|page| names_revd(page.body()))
}
