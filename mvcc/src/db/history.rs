//! Measures the history in bytes, on the maintenance thread. The index has no sizes, so this looks
//! up the version that each write has replaced, once.

use std::collections::VecDeque;

use crate::record::{self, tree_key};
use crate::{Fatal, Key, View};

/// Revisions are counted together up to this size, or a sixteenth of the limit.
const STEP_BYTES_MAX: u64 = 256 << 10;

#[derive(Default)]
pub(super) struct HistorySize {
    /// The last revision that was counted.
    counted: i64,
    /// Floors in ascending order, each with the bytes that it frees beyond the one before.
    steps: VecDeque<(i64, u64)>,
}

impl HistorySize {
    /// The floor that leaves `limit` bytes, if there is a quarter more; otherwise 0.
    pub(super) fn floor_for(&mut self, view: &View, limit: u64) -> Result<i64, Fatal> {
        if self.counted < view.revision().0 {
            self.count(view, (limit / 16).clamp(1, STEP_BYTES_MAX))?;
        }
        let compacted = view.compacted();
        self.steps.retain(|(floor, _)| *floor > compacted);
        let beyond = |limit| {
            let mut sum = 0;
            self.steps.iter().rev().find(|(_, bytes)| {
                sum += bytes;
                sum > limit
            })
        };
        Ok(beyond(limit.saturating_add(limit / 4)).and(beyond(limit)).map_or(0, |it| it.0))
    }

    fn count(&mut self, view: &View, step_bytes: u64) -> Result<(), Fatal> {
        let (state, pin) = view.pinned();
        let first = std::mem::replace(&mut self.counted, state.revision).max(state.compacted) + 1;
        let size = |it: &revd_btree::Record<'_>| (it.head.len() + it.value_len()) as u64;
        for stored in pin.history(Key::new(first as u64, 0, 0)) {
            let stored = stored?;
            let (revision, entry) = (stored.key.main, state.keys.get(record::user_key(&stored)?));
            // A checkpoint may have added unpublished records.
            let entry = entry.filter(|_| revision <= state.revision as u64);
            let Some(old) = entry.and_then(|it| it.visible_at(revision - 1)) else { continue };
            let tombstone = if stored.key.kind == record::TOMBSTONE { size(&stored) } else { 0 };
            let bytes = tombstone + pin.record(tree_key(old.pos))?.as_ref().map_or(0, size);
            match self.steps.back_mut().filter(|last| last.1 < step_bytes) {
                Some(last) => *last = (revision as i64, last.1 + bytes),
                None => self.steps.push_back((revision as i64, bytes)),
            }
        }
        Ok(())
    }
}
