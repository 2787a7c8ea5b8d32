//! What the roles of a user allow together: two sets of intervals of keys.

use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;

use super::Map;

/// The intervals that a user may read, and those that it may write.
#[derive(Clone, Debug, Default)]
pub(super) struct Grants {
    pub(super) read: Intervals,
    pub(super) write: Intervals,
}

/// Maps the first key of each interval to its exclusive end, which is `None` if all further keys
/// belong to the interval. Between two intervals there is at least one key.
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
        for (of, intervals) in [(Type::Read, &mut self.read), (Type::Write, &mut self.write)] {
            if [of as i32, Type::Readwrite as i32].contains(perm_type) {
                intervals.add(key.clone(), end.clone());
            }
        }
    }
}

impl Intervals {
    /// The last interval that starts at or before `key`.
    fn at_or_before(&self, key: &[u8]) -> Option<(&Bytes, &Option<Bytes>)> {
        self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    /// Adds an interval, merging it with those that it overlaps or touches.
    fn add(&mut self, mut first: Bytes, mut end: Option<Bytes>) {
        // Old versions of etcd accept intervals without keys.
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

    /// Whether one of the intervals has all keys of a request. A range that ends before it begins
    /// is judged as its first key.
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
