//! Evaluation of a transaction's conditions (`Compare`).

use std::cmp::Ordering;

use super::ReadContext;
use crate::error::Fatal;
use crate::index::Version;
use crate::request::{Compare, Operand, Range};

const VERSION: i32 = 0;
const CREATE: i32 = 1;
const MOD: i32 = 2;
const VALUE: i32 = 3;
const LEASE: i32 = 4;

/// Whether a condition holds for every key of its range at revision `at`. As in etcd, an empty
/// range counts as one missing key.
pub(crate) fn holds(context: &ReadContext<'_>, compare: &Compare, at: u64) -> Result<bool, Fatal> {
    let range = Range {
        key: compare.key.clone(),
        range_end: compare.range_end.clone(),
        ..Range::default()
    };
    let (mut any, mut all) = (false, true);
    context.visit(&range, at, &mut |key, version| {
        any = true;
        all = holds_for(context, compare, key, version)?;
        Ok(all)
    })?;
    Ok(if any { all } else { holds_for_missing(compare) })
}

/// Whether a condition on the newest revision may need more than the index.
pub(super) fn reads_records(compare: &Compare) -> bool {
    matches!(compare.target, VALUE | LEASE)
}

fn holds_for(
    context: &ReadContext<'_>,
    compare: &Compare,
    key: &[u8],
    version: Version,
) -> Result<bool, Fatal> {
    let ordering = match (compare.target, version.generation) {
        (VERSION, Some((_, version))) => number(compare, version as i64),
        (CREATE, Some((create, _))) => number(compare, create as i64),
        (MOD, _) => number(compare, version.pos.main as i64),
        (LEASE, _) if !version.may_be_leased => number(compare, 0),
        (VALUE, _) => context.records.load(key, version.pos)?.value.cmp(value(compare)),
        (VERSION | CREATE | LEASE, _) => {
            let meta = context.records.load_head(key, version.pos)?;
            number(
                compare,
                match compare.target {
                    VERSION => meta.version as i64,
                    CREATE => meta.create as i64,
                    _ => meta.lease,
                },
            )
        }
        _ => Ordering::Equal,
    };
    Ok(satisfies(compare.result, ordering))
}

/// For a missing key, all numeric fields count as 0, and a condition on the value never holds.
fn holds_for_missing(compare: &Compare) -> bool {
    match compare.target {
        VALUE => false,
        VERSION | CREATE | MOD | LEASE => satisfies(compare.result, number(compare, 0)),
        _ => satisfies(compare.result, Ordering::Equal),
    }
}

fn number(compare: &Compare, found: i64) -> Ordering {
    let operand = match (compare.target, &compare.operand) {
        (VERSION, Operand::Version(number))
        | (CREATE, Operand::Create(number))
        | (MOD, Operand::Mod(number))
        | (LEASE, Operand::Lease(number)) => *number,
        _ => 0,
    };
    found.cmp(&operand)
}

fn value(compare: &Compare) -> &[u8] {
    match &compare.operand {
        Operand::Value(value) => value,
        _ => &[],
    }
}

/// 0 equal, 1 greater, 2 less, 3 not equal. As in etcd, any other number always holds.
fn satisfies(result: i32, ordering: Ordering) -> bool {
    match result {
        0 => ordering.is_eq(),
        1 => ordering.is_gt(),
        2 => ordering.is_lt(),
        3 => ordering.is_ne(),
        _ => true,
    }
}
