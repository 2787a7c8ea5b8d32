//! The merged key ranges that one role may read and write.

use std::ops::Bound::{Included, Unbounded};

use bytes::Bytes;
use revd_api::authpb::Permission;
use revd_api::authpb::permission::Type;
use revd_mvcc::internal::work;

use super::Map;

/// What a request does with a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Access {
    Read,
    Write,
}

/// The exclusive end of an interval.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum End {
    Before(Bytes),
    Unbounded,
}

/// The key ranges that a role may read, and those that it may write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Grants([Intervals; 2]);

/// Maps the first key of each interval to its end. Intervals neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Intervals(Map<Bytes, End>);

impl Access {
    pub(super) const ALL: [Self; 2] = [Self::Read, Self::Write];

    pub(super) fn is_granted_by(self, permission: &Permission) -> bool {
        let own = match self {
            Self::Read => Type::Read,
            Self::Write => Type::Write,
        };
        [own as i32, Type::Readwrite as i32].contains(&permission.perm_type)
    }
}

impl End {
    fn of(Permission { key, range_end, .. }: &Permission) -> Self {
        match &range_end[..] {
            b"" => Self::Before([key, &b"\0"[..]].concat().into()),
            b"\0" => Self::Unbounded,
            _ => Self::Before(range_end.clone()),
        }
    }

    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => end[..] > *key,
            Self::Unbounded => true,
        }
    }
}

/// Whether a permission includes `key` or a later key.
fn ends_after(permission: &Permission, key: &Bytes) -> bool {
    match &permission.range_end[..] {
        b"" => permission.key >= *key,
        b"\0" => true,
        _ => permission.range_end > *key,
    }
}

impl<'a> FromIterator<&'a Permission> for Grants {
    fn from_iter<I: IntoIterator<Item = &'a Permission>>(permissions: I) -> Self {
        let mut grants = Self::default();
        permissions.into_iter().for_each(|permission| grants.add(permission));
        grants
    }
}

impl Grants {
    pub(super) fn add(&mut self, permission: &Permission) {
        for access in Access::ALL.into_iter().filter(|access| access.is_granted_by(permission)) {
            self.0[access as usize].add(permission.key.clone(), End::of(permission));
        }
    }

    /// Removes the access that only `removed` has granted. `remaining` lists the role's other
    /// permissions in the order of their keys, from a given key on. Only those in the interval
    /// that contained `removed` are visited.
    pub(super) fn remove<'a, I: Iterator<Item = &'a Permission>>(
        &mut self,
        access: Access,
        removed: &Permission,
        remaining: impl FnOnce(Bytes) -> I,
    ) {
        let intervals = &mut self.0[access as usize];
        let (first, end) = (&removed.key, End::of(removed));
        let Some(merged_first) = intervals.cut(first, &end) else { return };
        for other in remaining(merged_first).take_while(|other| end.is_after(&other.key)) {
            work::add(1);
            if access.is_granted_by(other) && ends_after(other, first) {
                intervals.add(other.key.clone(), End::of(other));
                if intervals.end_from(first).is_some_and(|restored| *restored >= end) {
                    return;
                }
            }
        }
    }

    /// The end of the interval that contains `key`.
    pub(super) fn end_from(&self, access: Access, key: &[u8]) -> Option<&End> {
        self.0[access as usize].end_from(key)
    }
}

impl Intervals {
    /// The last interval that starts at or before `key`.
    fn at_or_before(&self, key: &[u8]) -> Option<(&Bytes, &End)> {
        work::add(1);
        self.0.range::<[u8], _>((Unbounded, Included(key))).next_back()
    }

    fn end_from(&self, key: &[u8]) -> Option<&End> {
        self.at_or_before(key).map(|(_, end)| end).filter(|end| end.is_after(key))
    }

    /// Adds an interval, merging it with those that it overlaps or touches.
    fn add(&mut self, mut first: Bytes, mut end: End) {
        // Old etcd versions accept empty ranges.
        if !end.is_after(&first) {
            return;
        }
        loop {
            let last = match &end {
                End::Before(end) => self.at_or_before(end),
                End::Unbounded => self.0.last(),
            };
            let touching = last.filter(|(_, end)| **end >= End::Before(first.clone()));
            let Some((other_first, other_end)) = touching else { break };
            let other_first = other_first.clone();
            end = end.max(other_end.clone());
            self.0.remove_mut(&other_first);
            first = first.min(other_first);
        }
        self.0.insert_mut(first, end);
    }

    /// Removes a part of one interval, and returns the first key that this interval had. Returns
    /// `None` if the part is empty.
    fn cut(&mut self, first: &Bytes, end: &End) -> Option<Bytes> {
        let (merged_first, merged_end) =
            self.at_or_before(first).filter(|_| end.is_after(first))?;
        let (merged_first, merged_end) = (merged_first.clone(), merged_end.clone());
        if merged_first < *first {
            self.0.insert_mut(merged_first.clone(), End::Before(first.clone()));
        } else {
            self.0.remove_mut(&merged_first);
        }
        if let End::Before(end) = end
            && merged_end.is_after(end)
        {
            self.0.insert_mut(end.clone(), merged_end);
        }
        Some(merged_first)
    }
}
