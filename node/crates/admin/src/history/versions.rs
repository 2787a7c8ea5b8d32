//! Lists the changes to keys, across the gaps of a source.

use revd_archive::{Target, Time};
use revd_client::KeyValue;

use super::source::{Scope, Source};
use crate::failure::{Failure, Outcome};

/// An item of a history.
pub enum Entry {
    /// A change, with its time if the source records it. A deletion has version 0.
    Version(Option<Time>, KeyValue),
    /// The source lacks the changes from the first of these revisions to the second.
    Missing(i64, i64),
}

/// Visits the changes from `from` to `to`, both included, and returns the last revision. For a
/// single key, missing changes are followed by the version that they have left.
pub fn list(
    source: &mut dyn Source,
    scope: &Scope,
    (from, to): (Option<Target>, Option<Target>),
    mut visit: impl FnMut(Entry) -> Outcome,
) -> Outcome<i64> {
    let start = source.spans().first().and_then(|span| span.start);
    // Revision 1 is the empty store.
    let mut after = match from {
        None => 1,
        Some(Target::Time(time)) if Some(time) <= start => 1,
        // The changes at that time are included.
        Some(Target::Time(time)) => {
            source.resolve(Target::Time(Time::from_unix_ms(time.unix_ms().saturating_sub(1))))?
        }
        Some(Target::Revision(revision)) => (revision - 1).max(1),
        Some(Target::Latest) => (source.resolve(Target::Latest)? - 1).max(1),
    };
    let last = source.resolve(to.unwrap_or(Target::Latest))?;
    if after > last {
        let why = format!("the period starts after its end, revision {last}; lower --from");
        return Err(Failure::bad_arguments(why));
    }
    for span in source.spans().into_iter().filter(|span| span.first <= last) {
        if after < span.first {
            visit(Entry::Missing(after + 1, span.first))?;
            let mut left: Option<KeyValue> = None;
            if matches!(scope, Scope::Key(_)) {
                source.state(scope, span.first, &mut |kv| {
                    left = Some(kv).filter(|kv| kv.mod_revision > after);
                    Ok(())
                })?;
            }
            left.map_or(Ok(()), |kv| visit(Entry::Version(None, kv)))?;
            after = span.first;
        }
        let end = span.last.min(last);
        if after < end {
            source.changes(scope, after, end, &mut |time, kv| visit(Entry::Version(time, kv)))?;
            after = end;
        }
    }
    Ok(last)
}
