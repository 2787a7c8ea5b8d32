//! *Gaps*: ranges of revisions that the store has skipped, because its data went back in time and
//! clients may know those revisions from the history that was lost.
//!
//! The revision at the end of a gap has one record, the *marker*: a tombstone whose key names the
//! last revision before the gap. So every copy of the history has its gaps, in any format, and
//! continues after them. Watchers do not get the marker.

use std::sync::Arc;

use bytes::Bytes;
use revd_btree::{Key, Pin};

use crate::error::Fatal;
use crate::index::KeyIndex;

/// How the key of the tombstone begins that [`Store::skip_revisions`](crate::Store::skip_revisions)
/// writes. The last revision before the gap follows, in decimal digits.
pub const GAP_MARKER_PREFIX: &str = "\0revd/gap-after/";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Gap {
    after: i64,
    /// The revision of the marker.
    end: i64,
}

/// The gaps of a history. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Gaps(Arc<[Gap]>);

pub(crate) fn marker_key(after: i64) -> Bytes {
    format!("{GAP_MARKER_PREFIX}{after}").into()
}

impl Gaps {
    pub(crate) fn load(keys: &KeyIndex, pin: &Pin<'_>) -> Result<Self, Fatal> {
        let mut gaps = Vec::new();
        for (key, entry) in keys.range(GAP_MARKER_PREFIX.as_bytes(), None) {
            let Some(number) = key.strip_prefix(GAP_MARKER_PREFIX.as_bytes()) else { break };
            let Ok(after) = String::from_utf8_lossy(number).parse::<u64>() else { continue };
            let Some(marker) = entry.since(after.saturating_add(2)).next() else { continue };
            // A client can write such a key too, but not without a record in between.
            let next = pin.history(Key::new(after + 1, 0, 0)).next().transpose()?;
            if marker.is_tombstone() && next.is_some_and(|it| it.key.main == marker.main) {
                gaps.push(Gap { after: after as i64, end: marker.main as i64 });
            }
        }
        gaps.sort_by_key(|gap| gap.end);
        Ok(Self(gaps.into()))
    }

    pub(crate) fn add(&mut self, after: i64, end: i64) {
        self.0 = self.0.iter().copied().chain([Gap { after, end }]).collect();
    }

    pub(crate) fn contains(&self, revision: i64) -> bool {
        self.0.iter().any(|gap| gap.after < revision && revision < gap.end)
    }

    /// The revision that is `count` before `revision`, not counting the skipped ones.
    #[cfg(feature = "db")]
    pub(crate) fn before(&self, revision: i64, count: i64) -> i64 {
        let crossed = self.0.iter().rev().filter(|gap| gap.end <= revision);
        let cross =
            |at: i64, gap: &Gap| if at < gap.end { at - (gap.end - gap.after - 1) } else { at };
        crossed.fold(revision - count, cross)
    }

    pub(crate) fn is_marker(&self, revision: i64) -> bool {
        self.0.iter().any(|gap| gap.end == revision)
    }

    /// The first revision from `start` on at which a watcher may start. One that starts directly
    /// after the revision before a gap has seen nothing of the lost history.
    pub(crate) fn first_start(&self, start: i64) -> i64 {
        let gap = self.0.iter().find(|gap| gap.after + 1 < start && start < gap.end);
        gap.map_or(start, |gap| gap.end)
    }
}
