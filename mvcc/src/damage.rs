//! Keeps track of what a scrub could not read, and works out which keys need it.

use std::ops::Range;

use bytes::Bytes;
use revd_btree::internal::{Damage, Place, find_damage};
use revd_btree::{Key, ScrubPosition, ScrubProgress};

use crate::error::Fatal;
use crate::record::{self, tree_key};
use crate::view::{Snapshot, View};

/// Further damage is found again once this much is gone.
const PLACES_MAX: usize = 256;

/// The most keys that a [`DamageReport`] names.
const KEYS_MAX: usize = 20;

/// The unreadable parts of a store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KnownDamage(Vec<Damage>);

/// The damage that a read or a snapshot may need.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DamageReport {
    /// The text of the first error.
    pub cause: String,
    /// The number of keys whose current value is unreadable.
    pub key_count: u64,
    /// The first of them.
    pub keys: Vec<Bytes>,
    /// Whether only values are damaged, so that the store can still be opened.
    pub is_in_values: bool,
}

impl KnownDamage {
    /// Whether there is none, not even in compacted records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a scrub could record no more.
    #[must_use]
    pub fn is_full(&self) -> bool {
        self.0.len() == PLACES_MAX
    }

    /// As [`ScrubJob::run`](crate::ScrubJob::run), but repairs or records damage, and continues.
    ///
    /// # Errors
    /// If the disk fails in another way.
    pub fn scrub(
        &mut self,
        view: &View,
        at: ScrubPosition,
        max_bytes: u64,
    ) -> Result<ScrubProgress, Fatal> {
        let mut found = Vec::new();
        let progress = find_damage(&view.pin(), at, max_bytes, &mut found)?;
        found.retain(|new| self.0.iter().all(|known| known.place != new.place));
        self.0.extend(found);
        self.0.truncate(PLACES_MAX);
        Ok(progress)
    }

    /// Forgets what has been removed, or has become readable.
    ///
    /// # Errors
    /// As [`KnownDamage::scrub`].
    pub fn recheck(&mut self, view: &View) -> Result<(), Fatal> {
        for damage in std::mem::take(&mut self.0) {
            // One leaf may have many damaged values.
            if !self.0.contains(&damage) {
                self.scrub(view, damage.place.position(), 0)?;
            }
        }
        Ok(())
    }

    /// `None` if nothing needs the damaged data. With a damaged leaf, this visits every key.
    #[must_use]
    pub fn report(&self, view: &View) -> Option<DamageReport> {
        self.0.first()?;
        let (state, mut report, mut ranges) = (view.snapshot(), None, Vec::<&Range<Key>>::new());
        for Damage { place, cause } in &self.0 {
            let value = match place {
                Place::Value(at, head) => record::key_in_head(*at, head).map(|key| (*at, key)),
                Place::Records(range) => {
                    ranges.push(range);
                    None
                }
                Place::Rows(..) => None,
            };
            if value.is_some_and(|(at, key)| is_compacted(&state, at, key)) {
                continue;
            }
            let new = || DamageReport {
                cause: cause.clone(),
                is_in_values: true,
                ..DamageReport::default()
            };
            let report = report.get_or_insert_with(new);
            report.is_in_values &= value.is_some();
            if let Some((at, key)) = value
                && state.keys.get(key).is_some_and(|entry| tree_key(entry.pos()) == at)
            {
                report.add(key);
            }
        }
        let mut report = report?;
        if !ranges.is_empty() {
            for (key, entry) in state.keys.range(b"", None).filter(|(_, entry)| entry.is_live()) {
                if ranges.iter().any(|range| range.contains(&tree_key(entry.pos()))) {
                    report.add(key);
                }
            }
        }
        Some(report)
    }
}

fn is_compacted(state: &Snapshot, at: Key, key: &[u8]) -> bool {
    let survivor = || state.keys.get(key)?.survivor(state.compacted as u64);
    at.main as i64 <= state.compacted && survivor().map(tree_key) != Some(at)
}

impl DamageReport {
    fn add(&mut self, key: &[u8]) {
        self.key_count += 1;
        if self.keys.len() < KEYS_MAX {
            self.keys.push(Bytes::copy_from_slice(key));
        }
    }
}
