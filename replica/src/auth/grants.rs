//! A user's effective permissions: the merged key ranges that its roles may read and write.

use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_mvcc::internal::work;

use super::Map;

/// The key ranges that a user may read, and those that it may write.
#[derive(Clone, Debug, Default)]
pub(super) struct Grants {
    pub(super) read: Intervals,
    pub(super) write: Intervals,
}

/// Maps the first key of each interval to its exclusive end (`None` if unbounded). Intervals
/// neither overlap nor touch.
#[derive(Clone, Debug, Default)]
pub(super) struct Intervals(Map<Bytes, Option<Bytes>>);

impl Grants {
    pub(super) fn add(&mut self, permission: &Permission) {
        let Permission { perm_type, key, range_end } = permission;
        let end = match &range_end[..] {
            b"" => Some([key, &b"\0"[..]].concat().into()),
            b"\0" => None,
            _ => Some(range_end.clone()),
        };
        for (kind, intervals) in [(Type::Read, &mut self.read), (Type::Write, &mut self.write)] {
            if [kind as i32, Type::Readwrite as i32].contains(perm_type) {
                intervals.add(key.clone(), end.clone());
            }
        }
    }
}

impl Intervals {
    /// The last interval that starts at or before `key`.
    fn at_or_before(&self, key: &[u8]) -> Option<(&Bytes, &Option<Bytes>)> {
        work::add(1);
        self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    /// Adds an interval, merging it with those that it overlaps or touches.
    fn add(&mut self, mut first: Bytes, mut end: Option<Bytes>) {
        // Old etcd versions accept empty ranges.
        if end.as_ref().is_some_and(|end| *end <= first) {
            return;
        }
        loop {
            let last = match &end {
                Some(end) => self.at_or_before(end),
                None => self.0.last(),
            };
            let touching = last.filter(|(_, end)| end.as_ref().is_none_or(|end| *end >= first));
            let Some((other_first, other_end)) = touching else { break };
            let other_first = other_first.clone();
            end = end.zip(other_end.clone()).map(|(a, b)| a.max(b));
            self.0.remove_mut(&other_first);
            first = first.min(other_first);
        }
        self.0.insert_mut(first, end);
    }

    /// Whether a single interval contains all keys of a request. An inverted range is checked as
    /// its first key only.
    pub(super) fn cover(&self, key: &[u8], range_end: &[u8]) -> bool {
        let Some((_, end)) = self.at_or_before(key) else { return false };
        let Some(end) = end else { return true };
        match range_end {
            b"\0" => false,
            range_end if range_end <= key => end[..] > *key,
            range_end => end[..] >= *range_end,
        }
    }
}
