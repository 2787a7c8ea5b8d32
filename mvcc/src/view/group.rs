//! Looks up the records of a range in groups. They are scattered over the file, and the lookups of
//! a group wait for the CPU's cache misses together.

use revd_btree::internal::GROUP_LEN;

use super::range::{Candidate, ReadContext, limit};
use crate::error::Fatal;
use crate::key_value::KeyValueRef;
use crate::record::GROUP_LEN_MIN;
use crate::request::Range;
use crate::work;

/// A record of a range, with its contents if its group has found them.
#[derive(Clone, Copy)]
pub(super) struct Preloaded<'a> {
    pub(super) found: Candidate<'a>,
    kv: Option<KeyValueRef<'a>>,
}

/// Gets records, until it returns false.
type Visitor<'v, 'a> = &'v mut dyn FnMut(Preloaded<'a>) -> Result<bool, Fatal>;

impl ReadContext<'_> {
    /// As [`ReadContext::visit`], for a caller that loads the records up to the range's limit.
    pub(super) fn visit_preloaded<'s>(
        &'s self,
        range: &'s Range,
        at: u64,
        each: Visitor<'_, 's>,
    ) -> Result<(), Fatal> {
        let is_grouped = !(range.keys_only || range.has_filters() || range.range_end.is_empty());
        let (mut left, mut group) = (if is_grouped { limit(range) } else { 0 }, Vec::new());
        self.visit(range, at, &mut |key, version| {
            let found = Candidate { key, version, value: &[] };
            if left == 0 {
                return each(Preloaded { found, kv: None });
            }
            group.reserve_exact(GROUP_LEN.min(group.len() + left) - group.len());
            group.push(found);
            left -= 1;
            if left > 0 && group.len() < GROUP_LEN {
                return Ok(true);
            }
            let continues = self.preload(range, &group, each);
            group.clear();
            continues
        })?;
        self.preload(range, &group, each).map(drop)
    }

    /// Passes these records of `range` to `each`. Returns false once that has.
    pub(super) fn preload<'s>(
        &'s self,
        range: &Range,
        all: &[Candidate<'s>],
        each: Visitor<'_, 's>,
    ) -> Result<bool, Fatal> {
        for group in all.chunks(GROUP_LEN) {
            let wanted = group.iter().map(|found| (found.key, found.version.pos));
            let is_grouped = !range.keys_only && group.len() >= GROUP_LEN_MIN;
            let loaded = is_grouped.then(|| self.records.load_group(wanted));
            for (at, found) in group.iter().enumerate() {
                if !each(Preloaded { found: *found, kv: loaded.as_ref().and_then(|it| it[at]) })? {
                    return Ok(false);
                }
            }
        }
        Ok(true)
    }

    /// As [`ReadContext::load_for_response`].
    pub(super) fn load_preloaded<'s>(
        &'s self,
        range: &Range,
        Preloaded { found, kv }: Preloaded<'s>,
    ) -> Result<KeyValueRef<'s>, Fatal> {
        let Some(kv) = kv else { return self.load_for_response(range, &found) };
        work::add(1 + kv.value.len() / work::UNIT_BYTES);
        Ok(kv)
    }

    /// As [`ReadContext::filter`].
    pub(super) fn filter_preloaded<'s>(
        &self,
        range: &Range,
        record: Preloaded<'s>,
    ) -> Result<Option<Preloaded<'s>>, Fatal> {
        Ok(self.filter(range, record.found)?.map(|found| Preloaded { found, ..record }))
    }
}
