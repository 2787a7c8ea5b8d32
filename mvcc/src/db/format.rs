//! The encodings of a WAL entry and of the checkpoint metadata. `FORMAT.md` specifies both.

use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;

use crate::encode::{put_varint, take_varint};
use crate::{Change, KeyValue, LeaseId, ReplicatedBatch};

const VERSION: u64 = 1;

/// Only an entry that has deadlines gets this version, so that 0.1.3 can read the others.
const WITH_DEADLINES: u64 = 2;

/// The version of the checkpoint metadata. It keeps out 0.1.5, which would ignore the settings, and
/// so store keys where later releases do not look for them.
const WITH_SETTINGS: u64 = 2;

/// What a checkpoint stores besides the key space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Progress {
    /// A random number, which is also the WAL's metadata. It tells two stores apart.
    pub(super) id: u64,
    /// The number of groups that have been committed.
    pub(super) groups: u64,
    /// The WAL index of the next group.
    pub(super) next_index: u64,
    /// The highest ID that a lease has had.
    pub(super) last_lease: i64,
}

pub(super) fn random_number() -> u64 {
    RandomState::new().hash_one(())
}

impl Progress {
    pub(super) fn of_new_store() -> Self {
        // With the top bit, its encoding always has the same length.
        let id = random_number() | 1 << 63;
        Self { id, groups: 0, next_index: 1, last_lease: 0 }
    }

    pub(super) const fn wal_metadata(self) -> [u8; 8] {
        self.id.to_le_bytes()
    }

    pub(super) fn encode(self) -> Vec<u8> {
        let mut out = Vec::new();
        put_all(
            &[WITH_SETTINGS, self.id, self.groups, self.next_index, self.last_lease as u64],
            &mut out,
        );
        out
    }

    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let [version, id, groups, next_index, last_lease] = take_all(&mut bytes)?;
        let progress = Self { id, groups, next_index, last_lease: last_lease as i64 };
        (matches!(version, VERSION | WITH_SETTINGS) && bytes.is_empty()).then_some(progress)
    }

    /// Advances past a group that is in the WAL.
    pub(super) fn advance(&mut self, group: &Group) {
        (self.groups, self.next_index) = (self.groups + 1, self.next_index + 1);
        self.last_lease = group.granted.iter().fold(self.last_lease, |last, it| last.max(it.0.0));
    }
}

/// The effects of the writes that are committed together, other than their changes to keys.
#[derive(Debug, Default)]
pub(super) struct Group {
    /// The new leases, with their TTL in seconds.
    pub(super) granted: Vec<(LeaseId, i64)>,
    pub(super) revoked: Vec<LeaseId>,
    pub(super) compacted: Option<i64>,
    /// When leases expire, in milliseconds since 1970.
    pub(super) deadlines: Vec<(LeaseId, u64)>,
}

impl Group {
    pub(super) const fn is_empty(&self) -> bool {
        self.granted.is_empty()
            && self.revoked.is_empty()
            && self.compacted.is_none()
            && self.deadlines.is_empty()
    }

    pub(super) fn with<'a>(&'a self, changes: &'a [Change]) -> ReplicatedBatch<'a> {
        let (granted, gone) = (&self.granted, &self.revoked);
        ReplicatedBatch { granted, changes, gone, compacted: self.compacted }
    }

    /// Appends the WAL entry of the group with this number to `out`.
    pub(super) fn encode(&self, number: u64, changes: &[Change], out: &mut Vec<u8>) {
        let counts = [self.granted.len(), self.revoked.len(), changes.len()].map(|n| n as u64);
        let version = if self.deadlines.is_empty() { VERSION } else { WITH_DEADLINES };
        put_all(&[version, number, self.compacted.unwrap_or(0) as u64], out);
        put_all(&counts, out);
        self.granted.iter().for_each(|(id, ttl)| put_all(&[id.0 as u64, *ttl as u64], out));
        self.revoked.iter().for_each(|id| put_varint(id.0 as u64, out));
        for Change { sub, kv, .. } in changes {
            let numbers = [kv.mod_revision, kv.create_revision, kv.version, kv.lease];
            put_all(&numbers.map(i64::cast_unsigned), out);
            put_all(&[*sub, kv.key.len() as u64, kv.value.len() as u64], out);
            out.extend_from_slice(&kv.key);
            out.extend_from_slice(&kv.value);
        }
        self.deadlines.iter().for_each(|(id, at)| put_all(&[id.0 as u64, *at], out));
    }

    /// Returns the number of the group, the group and its changes.
    pub(super) fn decode(mut entry: &[u8]) -> Option<(u64, Self, Vec<Change>)> {
        let rest = &mut entry;
        let [version, number, compacted, granted, revoked, changes] = take_all(rest)?;
        let lease = |[id, ttl]: [u64; 2]| (LeaseId(id as i64), ttl as i64);
        let granted = (0..granted).map(|_| take_all(rest).map(lease)).collect::<Option<_>>()?;
        let revoked = (0..revoked).map(|_| take_varint(rest).map(|id| LeaseId(id as i64)));
        let revoked = revoked.collect::<Option<_>>()?;
        let changes = (0..changes).map(|_| take_change(rest)).collect::<Option<_>>()?;
        let mut deadlines = Vec::new();
        while !rest.is_empty() {
            deadlines.push(take_all(rest).map(|[id, at]| (LeaseId(id as i64), at))?);
        }
        let expected = if deadlines.is_empty() { VERSION } else { WITH_DEADLINES };
        let compacted = (compacted > 0).then_some(compacted as i64);
        (version == expected).then_some((
            number,
            Self { granted, revoked, compacted, deadlines },
            changes,
        ))
    }
}

fn take_change(rest: &mut &[u8]) -> Option<Change> {
    let [mod_revision, create_revision, version, lease] = take_all(rest)?.map(u64::cast_signed);
    let [sub, key, value] = take_all(rest)?;
    let mut take = |len| rest.split_off(..usize::try_from(len).ok()?).map(Bytes::copy_from_slice);
    let (key, value) = (take(key)?, take(value)?);
    let kv = KeyValue { key, create_revision, mod_revision, version, value, lease };
    Some(Change { is_put: version > 0, sub, kv })
}

pub(super) fn put_all(numbers: &[u64], out: &mut Vec<u8>) {
    numbers.iter().for_each(|number| put_varint(*number, out));
}

pub(super) fn take_all<const N: usize>(rest: &mut &[u8]) -> Option<[u64; N]> {
    let mut numbers = [0; N];
    numbers.iter_mut().try_for_each(|number| take_varint(rest).map(|taken| *number = taken))?;
    Some(numbers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encodings_are_stable() {
        let (key, value) = ("k".into(), "v".into());
        let kv = KeyValue { key, create_revision: 2, mod_revision: 3, version: 4, value, lease: 5 };
        let changes = vec![Change { is_put: true, sub: 6, kv }];
        let (granted, revoked) = (vec![(LeaseId(5), 60)], vec![LeaseId(4)]);
        let mut entry = Vec::new();
        Group { granted, revoked, compacted: Some(2), deadlines: Vec::new() }
            .encode(9, &changes, &mut entry);
        assert_eq!(entry, [1, 9, 2, 1, 1, 1, 5, 60, 4, 3, 2, 4, 5, 6, 1, 1, b'k', b'v']);
        let (number, group, decoded) = Group::decode(&entry).unwrap();
        assert_eq!((number, group.compacted, decoded), (9, Some(2), changes));
        assert!((0..entry.len()).all(|len| Group::decode(&entry[..len]).is_none()));

        entry.clear();
        Group { deadlines: vec![(LeaseId(5), 7)], ..Group::default() }.encode(9, &[], &mut entry);
        assert_eq!(entry, [2, 9, 0, 0, 0, 0, 5, 7]);

        let progress = Progress { id: 9, groups: 2, next_index: 3, last_lease: 4 };
        assert_eq!(progress.encode(), [2, 9, 2, 3, 4]);
        assert_eq!(Progress::decode(&[1, 9, 2, 3, 4]), Some(progress));
    }
}
