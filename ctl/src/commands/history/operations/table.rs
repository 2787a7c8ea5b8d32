//! Joins and sorts messages by key in bounded memory. The messages wait in a temporary file.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::marker::PhantomData;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use prost::Message;

use crate::commands::transfer::sorter::{Sorted, Sorter};
use crate::commands::transfer::spool::failed;
use crate::failure::Outcome;

/// In the file, each message follows its length. So no message has the offset 0.
const LENGTH_BYTES: u64 = 8;

/// Has a row for each key, with up to one message in each of `N` columns.
pub(super) struct Table<T, const N: usize> {
    offsets: Sorter<N>,
    file: BufWriter<File>,
    file_bytes: u64,
    message: PhantomData<T>,
}

/// The rows of a table, by ascending key.
pub(super) struct Rows<T, const N: usize> {
    offsets: Sorted<N>,
    file: File,
    message: PhantomData<T>,
}

type Row<T, const N: usize> = (Bytes, [Option<T>; N]);

impl<T: Message, const N: usize> Table<T, N> {
    pub(super) fn new() -> Outcome<Self> {
        let file = BufWriter::new(tempfile::tempfile().map_err(failed)?);
        Ok(Self { offsets: Sorter::default(), file, file_bytes: 0, message: PhantomData })
    }

    /// Replaces an earlier message of this key and column.
    pub(super) fn set(&mut self, key: &[u8], column: usize, message: &T) -> Outcome {
        self.offsets.entry(key)?[column] = self.append(message)?;
        Ok(())
    }

    /// Keeps an earlier message of this key and column.
    pub(super) fn set_first(&mut self, key: &[u8], column: usize, message: &T) -> Outcome {
        // The highest number of a cell counts, so the offset is inverted.
        let inverted = !self.append(message)?;
        let cell = &mut self.offsets.entry(key)?[column];
        *cell = inverted.max(*cell);
        Ok(())
    }

    /// Returns the message's offset.
    fn append(&mut self, message: &T) -> Outcome<u64> {
        let bytes = message.encode_to_vec();
        let (offset, length) = (self.file_bytes + LENGTH_BYTES, bytes.len() as u64);
        self.file_bytes = offset + length;
        self.file.write_all(&length.to_le_bytes()).map_err(failed)?;
        self.file.write_all(&bytes).map_err(failed)?;
        Ok(offset)
    }

    pub(super) fn into_rows(self) -> Outcome<Rows<T, N>> {
        let file = self.file.into_inner().map_err(|error| failed(error.into_error()))?;
        Ok(Rows { offsets: self.offsets.finish()?, file, message: PhantomData })
    }
}

impl<T: Message + Default, const N: usize> Rows<T, N> {
    pub(super) fn next(&mut self) -> Outcome<Option<Row<T, N>>> {
        let Some((key, mut offsets)) = self.offsets.next_if(|_| true)? else { return Ok(None) };
        while let Some((_, others)) = self.offsets.next_if(|next| next == key.as_slice())? {
            offsets = std::array::from_fn(|column| offsets[column].max(others[column]));
        }
        let mut cells: [Option<T>; N] = std::array::from_fn(|_| None);
        for (cell, offset) in cells.iter_mut().zip(offsets).filter(|(_, offset)| *offset > 0) {
            *cell = Some(self.read(offset.min(!offset)).map_err(failed)?);
        }
        Ok(Some((key.into(), cells)))
    }

    fn read(&self, offset: u64) -> io::Result<T> {
        let mut length = [0; LENGTH_BYTES as usize];
        self.file.read_exact_at(&mut length, offset - LENGTH_BYTES)?;
        let mut bytes = vec![0; u64::from_le_bytes(length) as usize];
        self.file.read_exact_at(&mut bytes, offset)?;
        T::decode(Bytes::from(bytes)).map_err(io::Error::other)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_or_last_message_counts_also_if_the_keys_do_not_fit_in_memory() {
        let mut table = Table::<u32, 4>::new().unwrap();
        for (column, message) in [(0, 0_u32), (1, 7), (1, 5)] {
            (0..20_u8).for_each(|n| table.set(&vec![n; 1 << 20], column, &message).unwrap());
            (0..20_u8).for_each(|n| table.set_first(&vec![n; 1 << 20], 3, &message).unwrap());
        }
        let mut rows = table.into_rows().unwrap();
        for n in 0..20_u8 {
            let (key, cells) = rows.next().unwrap().unwrap();
            assert_eq!((key[0], cells), (n, [Some(0), Some(5), None, Some(0)]));
        }
        assert!(rows.next().unwrap().is_none());
    }
}
