//! A snapshot as a source.

use revd_admin::history::{Scope, Source, Span, Ttls, VisitChange, VisitKey, resolve_revision};
use revd_admin::sort::Table;
use revd_archive::Target;
use revd_client::KeyValue;

use crate::commands::offline::KeyHistory;
use crate::failure::Outcome;

impl Source for KeyHistory {
    fn name(&self) -> String {
        format!("the snapshot {}", self.path.display())
    }

    fn spans(&self) -> Vec<Span> {
        vec![Span::new(self.compacted, self.revision, None)]
    }

    fn resolve(&mut self, target: Target) -> Outcome<i64> {
        resolve_revision(&self.name(), self.spans()[0], target)
    }

    fn state(&mut self, scope: &Scope, revision: i64, visit: VisitKey<'_>) -> Outcome<Ttls> {
        let mut newest = Table::<KeyValue, 1>::default();
        self.changes(scope, 0, revision, &mut |_, kv| newest.set(&kv.key, 0, &kv))?;
        let mut rows = newest.into_rows()?;
        while let Some((_, [Some(kv)])) = rows.next_row()? {
            if kv.version > 0 {
                visit(kv)?;
            }
        }
        Ok(self.ttls.clone())
    }

    fn sorted_state(&mut self, scope: &Scope, revision: i64, visit: VisitKey<'_>) -> Outcome {
        self.state(scope, revision, visit).map(drop)
    }

    fn changes(&mut self, scope: &Scope, after: i64, last: i64, visit: VisitChange<'_>) -> Outcome {
        self.read(last, |kv| match kv.mod_revision > after && scope.contains(&kv.key) {
            true => visit(None, kv),
            false => Ok(()),
        })
    }
}
