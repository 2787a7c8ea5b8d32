//! Detects a snapshot or an archive of another cluster. Cluster IDs cannot, because they are
//! computed from flags, but within one history a key and a revision identify a version.

use revd_client::{Bytes, Channel, FailureKind, KeyValue};

use crate::failure::{Failure, Outcome};
use crate::history::{LiveSource, Scope, Source};
use crate::read::scan::is_compacted;
use crate::text::quote;

const SAMPLE_REVISIONS: i64 = 16;

/// Returns whether the cluster's version confirms that of the source, and fails if it contradicts
/// it.
pub(super) fn confirms(stored: &KeyValue, live: Option<&KeyValue>) -> Outcome<bool> {
    match live.filter(|live| live.mod_revision == stored.mod_revision) {
        Some(live) if live != stored => Err(contradiction(stored)),
        same => Ok(same.is_some()),
    }
}

/// Looks up the source's last puts up to `last` in the cluster. They may be to any key, because
/// a deleted prefix has nothing left to compare. Returns whether one was confirmed.
pub(super) fn sample(
    source: &mut dyn Source,
    live: &LiveSource<impl Channel>,
    last: i64,
) -> Outcome<bool> {
    if last > live.span.last {
        let current = live.span.last;
        return Err(mismatch(&format!("it has revision {last}, but the cluster is at {current}")));
    }
    let Some(span) = source.spans().into_iter().rfind(|span| span.contains(last)) else {
        return Ok(false);
    };
    let (after, mut puts) = (span.first.max(last - SAMPLE_REVISIONS), Vec::<KeyValue>::new());
    source.changes(&Scope::Prefix(Bytes::new()), after, last, &mut |_, kv| {
        // Only a revision's last change is certain to be visible at that revision.
        puts.retain(|earlier| earlier.mod_revision < kv.mod_revision);
        puts.extend((kv.version > 0).then_some(kv));
        Ok(())
    })?;
    let mut is_confirmed = false;
    for put in &puts {
        match live.get(&put.key, put.mod_revision.max(live.span.first)) {
            Ok(found) if confirms(put, found.as_ref())? => is_confirmed = true,
            Ok(_) if put.mod_revision >= live.span.first => return Err(contradiction(put)),
            Ok(_) => {}
            Err(it) if is_compacted(&it) || it.kind() == Some(FailureKind::PermissionDenied) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(is_confirmed)
}

fn contradiction(stored: &KeyValue) -> Failure {
    mismatch(&format!("they differ in {} at revision {}", quote(&stored.key), stored.mod_revision))
}

fn mismatch(why: &str) -> Failure {
    Failure::error(format!(
        "the source is not this cluster's history: {why}; check --endpoints and --timeline, or add \
         --skip-source-check to write its values anyway, as for a snapshot from `revd restore`"
    ))
}
