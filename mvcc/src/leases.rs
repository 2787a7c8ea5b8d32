//! The in-memory lease table, and the keys attached to each lease.
//!
//! Here a lease is an id, a TTL and a set of keys. The application that embeds the store decides
//! when a lease expires. Leases are stored in table 1 of the on-disk B+tree. The list of keys
//! attached to a lease is not stored on disk, because the newest record of each key names its
//! lease.
//!
//! The two in-memory collections, `granted` (the leases) and `attached` (their keys), are [`Map`]s,
//! so copying one for a reader copies only a pointer. `granted` is keyed by lease id, encoded to
//! sort as a signed number. A key of `attached` consists of a 32-bit number that stands for the
//! lease, the position (revision and sub-revision) of the attached key's newest record, and the
//! attached key. The keys of one lease therefore form one range, in the order of their writes.
//!
//! This second copy of each attached key lets a revocation or a permission check run without
//! reading records. A revocation that waited for the disk would delay all later writes.

use bytes::Bytes;

use crate::error::Fatal;
use crate::index::{Map, RecordPos, Weighted};
use crate::key_value::LeaseId;
use crate::work::WorkLimit;

/// The maximum lease TTL, in seconds.
pub const LEASE_TTL_MAX: i64 = 9_000_000_000;

/// A lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lease {
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// The remaining TTL at the last lease checkpoint, in seconds; 0 if there was none.
    pub remaining: i64,
}

impl Lease {
    /// A lease without a checkpoint.
    #[must_use]
    pub fn new(ttl: i64) -> Self {
        Self { ttl, remaining: 0 }
    }

    /// Encodes a lease as `ttl:i64 remaining:i64`, little-endian.
    pub(crate) fn encode(self) -> [u8; 16] {
        let mut row = [0; 16];
        row[..8].copy_from_slice(&self.ttl.to_le_bytes());
        row[8..].copy_from_slice(&self.remaining.to_le_bytes());
        row
    }

    pub(crate) fn decode(row: &[u8]) -> Option<Self> {
        let (ttl, remaining) = row.split_first_chunk()?;
        let remaining = remaining.try_into().ok()?;
        Some(Self { ttl: i64::from_le_bytes(*ttl), remaining: i64::from_le_bytes(remaining) })
    }
}

#[derive(Clone, Copy, Debug)]
struct LeaseEntry {
    lease: Lease,
    /// The short number from `LeaseNumbers`. Index entries hold it instead of the 64-bit id.
    number: u32,
}

impl Weighted for LeaseEntry {}

/// All leases of a store at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseTable {
    granted: Map<LeaseEntry>,
    attached: Map<()>,
}

/// Assigns 32-bit short numbers to leases, starting at 1, because an index entry has only 4 bytes
/// for its lease.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeaseNumbers {
    ids: Vec<LeaseId>,
    free: Vec<u32>,
}

impl LeaseNumbers {
    /// The lease with this number; `None` for number 0.
    pub(crate) fn id(&self, number: u32) -> Option<LeaseId> {
        number.checked_sub(1).map(|at| self.ids[at as usize])
    }

    fn assign(&mut self, id: LeaseId) -> u32 {
        if let Some(number) = self.free.pop() {
            self.ids[number as usize - 1] = id;
            return number;
        }
        self.ids.push(id);
        u32::try_from(self.ids.len()).expect("fewer than 2^32 leases fit in memory")
    }
}

fn sortable(id: LeaseId) -> [u8; 8] {
    (id.0 as u64 ^ 1 << 63).to_be_bytes()
}

fn from_sortable(key: &[u8]) -> LeaseId {
    let bytes = key.try_into().expect("an encoded lease id is 8 bytes long");
    LeaseId((u64::from_be_bytes(bytes) ^ 1 << 63) as i64)
}

/// The key of an attachment. The number comes first, so the keys of one lease are one range.
fn attachment(number: u32, pos: RecordPos, key: &[u8]) -> Vec<u8> {
    [&number.to_be_bytes()[..], &pos.sortable(), key].concat()
}

impl LeaseTable {
    pub(crate) fn get(&self, id: LeaseId) -> Option<Lease> {
        self.granted.get(&sortable(id)).map(|granted| granted.lease)
    }

    /// The short number of a lease; 0 if `id` is 0 or there is no such lease.
    pub(crate) fn number(&self, id: LeaseId) -> u32 {
        if id.0 == 0 {
            return 0;
        }
        self.granted.get(&sortable(id)).map_or(0, |granted| granted.number)
    }

    /// All leases, in ascending order of ids.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (LeaseId, Lease)> {
        self.granted.range(b"", None).map(|(key, granted)| (from_sortable(key), granted.lease))
    }

    pub(crate) fn count(&self) -> u64 {
        self.granted.weight().live
    }

    /// The keys attached to a lease, by ascending position of their newest records.
    pub(crate) fn attached_to(&self, id: LeaseId) -> impl Iterator<Item = (RecordPos, &[u8])> {
        self.attached_from(id, (0, 0))
    }

    /// As [`LeaseTable::attached_to`], from a revision and sub-revision on.
    pub(crate) fn attached_from(
        &self,
        id: LeaseId,
        (main, sub): (u64, u64),
    ) -> impl Iterator<Item = (RecordPos, &[u8])> {
        let number = self.number(id);
        let from = RecordPos::new(
            main.min(RecordPos::MAIN_END - 1),
            sub.min(RecordPos::SUB_END - 1),
            false,
        );
        let attached = self.attached.range(&attachment(number, from, b""), None);
        let number = number.to_be_bytes();
        attached.map_while(move |(attachment, _)| {
            let (pos, key) = attachment.strip_prefix(&number)?.split_first_chunk()?;
            Some((RecordPos::from_sortable(*pos), key))
        })
    }

    /// The keys of a lease in ascending order.
    pub(crate) fn keys(&self, id: LeaseId, limit: WorkLimit) -> Result<Vec<Bytes>, Fatal> {
        let copy = |(_, key)| limit.check(0).map(|()| Bytes::copy_from_slice(key));
        let mut keys = self.attached_to(id).map(copy).collect::<Result<Vec<_>, _>>()?;
        keys.sort_unstable();
        Ok(keys)
    }

    /// See [`Store::visit_lease_keys`](crate::Store::visit_lease_keys).
    pub(crate) fn visit(
        &self,
        id: LeaseId,
        from: (u64, u64),
        limit: WorkLimit,
        mut each: impl FnMut((u64, u64), &[u8]) -> bool,
    ) -> Result<(), Fatal> {
        for (pos, key) in self.attached_from(id, from) {
            limit.check(0)?;
            if !each((pos.main, pos.sub()), key) {
                break;
            }
        }
        Ok(())
    }

    pub(crate) fn grant(&mut self, numbers: &mut LeaseNumbers, id: LeaseId, lease: Lease) {
        let number = numbers.assign(id);
        let is_new = self.granted.insert(&sortable(id), LeaseEntry { lease, number });
        assert!(is_new, "lease {id} granted twice");
    }

    pub(crate) fn set(&mut self, id: LeaseId, lease: Lease) {
        self.granted.modify(&sortable(id), |granted| {
            if let Some(granted) = granted {
                granted.lease = lease;
            }
            (None, ())
        });
    }

    /// Removes a lease that has no keys any more.
    pub(crate) fn remove(&mut self, numbers: &mut LeaseNumbers, id: LeaseId) {
        let number = self.number(id);
        if self.granted.remove(&sortable(id)) {
            numbers.free.push(number);
        }
    }

    /// Attaches a key to the lease with this number. `pos` is the key's newest record.
    pub(crate) fn attach(&mut self, number: u32, pos: RecordPos, key: &[u8]) {
        self.attached.insert(&attachment(number, pos, key), ());
    }

    /// Removes an attachment. `pos` is the record that was the key's newest.
    pub(crate) fn detach(&mut self, number: u32, pos: RecordPos, key: &[u8]) {
        self.attached.remove(&attachment(number, pos, key));
    }

    pub(crate) fn assert_invariants(&self) {
        self.granted.assert_invariants();
        self.attached.assert_invariants();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(main: u64, sub: u32) -> RecordPos {
        RecordPos::new(main, sub.into(), false)
    }

    #[test]
    fn leases_sort_like_signed_numbers_and_have_separate_keys() {
        let (mut leases, mut numbers) = (LeaseTable::default(), LeaseNumbers::default());
        for id in [5, -3, i64::MAX, i64::MIN, 0x100] {
            leases.grant(&mut numbers, LeaseId(id), Lease::new(id));
            let number = leases.number(LeaseId(id));
            leases.attach(number, put(7, number), b"key");
            leases.attach(number, put(5, number), b"key");
        }
        let ids: Vec<i64> = leases.iter().map(|(id, _)| id.0).collect();
        assert_eq!(ids, [i64::MIN, -3, 5, 0x100, i64::MAX]);
        let attached = |leases: &LeaseTable, id| {
            leases.attached_to(LeaseId(id)).map(|it| it.0).collect::<Vec<_>>()
        };
        leases.detach(1, put(7, 1), b"key");
        assert_eq!(attached(&leases, 5), [put(5, 1)]);
        assert_eq!(attached(&leases, i64::MAX), [put(5, 3), put(7, 3)]);
        assert_eq!(attached(&leases, 12), [], "there is no such lease");
        let number = leases.number(LeaseId(-3));
        assert_eq!(numbers.id(number), Some(LeaseId(-3)));
        leases.remove(&mut numbers, LeaseId(-3));
        leases.grant(&mut numbers, LeaseId(9), Lease::new(1));
        assert_eq!(leases.number(LeaseId(9)), number, "numbers are used again");
        assert_eq!(numbers.id(0), None);
        leases.assert_invariants();
    }

    #[test]
    fn rows_of_leases_are_read_back() {
        let lease = Lease { ttl: -7, remaining: 9 };
        assert_eq!(Lease::decode(&lease.encode()), Some(lease));
        assert_eq!(Lease::decode(&[0; 15]), None);
        assert_eq!(Lease::decode(&[0; 17]), None);
    }
}
