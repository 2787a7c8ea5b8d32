//! Encodes and decodes the entries of the index for an [image](crate::image).

use super::entry::{Entry, NewRecord};
use super::key_index::KeyIndex;
use super::keys::common_len;
use super::leaves::Leaves;
use super::position::RecordPos;
use crate::encode::{put_varint, take_varint};
use crate::key_value::LeaseId;

/// Encodes entries in the order of their keys.
#[derive(Default)]
pub(crate) struct EntryEncoder<'a> {
    key: &'a [u8],
    positions: Vec<RecordPos>,
}

impl<'a> EntryEncoder<'a> {
    pub(crate) fn add(
        &mut self,
        key: &'a [u8],
        entry: Entry<'_>,
        lease: LeaseId,
        out: &mut Vec<u8>,
    ) {
        let shared = common_len(std::mem::replace(&mut self.key, key), key);
        put_varint(shared as u64, out);
        put_varint((key.len() - shared) as u64, out);
        out.extend_from_slice(&key[shared..]);
        self.positions.extend(entry.newest_first());
        put_varint(self.positions.len() as u64 - 1, out);
        let (mut base, (create, version)) = (0, entry.generation());
        for pos in self.positions.drain(..).rev() {
            pos.encode(std::mem::replace(&mut base, pos.main), out);
        }
        if entry.is_live() {
            [base - create, version, lease.0 as u64].into_iter().for_each(|it| put_varint(it, out));
        }
    }
}

/// Builds an index from encoded entries.
#[derive(Default)]
pub(crate) struct EntryDecoder {
    leaves: Leaves,
    key: Vec<u8>,
    positions: Vec<RecordPos>,
}

impl EntryDecoder {
    /// Consumes an entry. `omitted` gets its records, and returns how many of the oldest ones to
    /// leave out. `None` if the entry is invalid, or if `omitted` returns that.
    #[inline]
    pub(crate) fn add(
        &mut self,
        rest: &mut &[u8],
        lease_number: impl Fn(LeaseId) -> u32,
        omitted: impl FnOnce(&[RecordPos]) -> Option<usize>,
    ) -> Option<()> {
        let shared = usize::try_from(take_varint(rest)?).ok()?;
        let suffix_len = usize::try_from(take_varint(rest)?).ok()?;
        let suffix = rest.split_off(..suffix_len)?;
        (self.key.get(shared..)?.first() < suffix.first()).then_some(())?;
        self.key.truncate(shared);
        self.key.extend_from_slice(suffix);

        let older = take_varint(rest)?;
        let mut pos = RecordPos::decode(0, rest)?;
        self.positions.clear();
        self.positions.push(pos);
        for _ in 0..older {
            pos = RecordPos::decode(pos.main, rest).filter(|next| *next > pos)?;
            self.positions.push(pos);
        }
        let mut newest = NewRecord::at(pos);
        if !pos.is_tombstone() {
            newest.create = pos.main.checked_sub(take_varint(rest)?)?;
            newest.version = take_varint(rest).filter(|version| *version > 0)?;
            let lease = take_varint(rest)? as i64;
            newest.lease = if lease == 0 { 0 } else { lease_number(LeaseId(lease)) };
        }

        if let [first, later @ ..] = &self.positions[omitted(&self.positions)?..] {
            // Only the newest record keeps the other fields.
            self.leaves.add_key(&self.key, NewRecord { pos: *first, ..newest });
            later.iter().for_each(|pos| self.leaves.add_record(NewRecord { pos: *pos, ..newest }));
        }
        Some(())
    }

    pub(crate) fn finish(self) -> KeyIndex {
        self.leaves.into_index()
    }
}
