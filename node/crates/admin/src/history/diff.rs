//! Compares two states of a source.

use revd_client::KeyValue;

use super::source::{Scope, Source};
use crate::failure::Outcome;
use crate::sort::Table;

/// The warning for a prefix that is empty in both states.
pub const NO_KEYS: &str = "no key has this prefix in either state; check its spelling, or \
                           find the change with `revctl history --prefix ''`";

/// Visits each key whose value or lease differs, in key order, with its version at each revision.
/// Returns whether either state has a key.
pub fn compare(
    source: &mut dyn Source,
    scope: &Scope,
    revisions: [i64; 2],
    mut visit: impl FnMut(&[u8], [Option<KeyValue>; 2]) -> Outcome,
) -> Outcome<bool> {
    let mut table = Table::<KeyValue, 2>::default();
    for (column, revision) in revisions.into_iter().enumerate() {
        source.state(scope, revision, &mut |kv| table.set(&kv.key, column, &kv))?;
    }
    let (mut rows, mut has_keys) = (table.into_rows()?, false);
    while let Some((key, pair)) = rows.next_row()? {
        has_keys = true;
        if !matches!(&pair, [Some(a), Some(b)] if a.value == b.value && a.lease == b.lease) {
            visit(&key, pair)?;
        }
    }
    Ok(has_keys)
}
