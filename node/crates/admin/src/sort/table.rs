//! Joins and sorts messages by key in bounded memory.

use std::fs::File;
use std::io::{self, BufWriter, Read, Write};
use std::marker::PhantomData;
use std::os::unix::fs::FileExt;

use bytes::Bytes;
use prost::Message;

use super::sorter::{Sorted, Sorter};
use super::spool::failed;
use crate::failure::Outcome;

/// Only the messages beyond this need a temporary file, which a container may not allow.
const MEMORY_BYTES_MAX: u64 = 8 << 20;

/// Each message follows its length. So no message has the offset 0.
const LENGTH_BYTES: u64 = 8;

/// Has a row for each key, with up to one message in each of `N` columns.
#[derive(Default)]
pub struct Table<T, const N: usize> {
    offsets: Sorter<N>,
    memory: Vec<u8>,
    /// Continues `memory`. No message is divided between them.
    file: Option<BufWriter<File>>,
    total_bytes: u64,
    message: PhantomData<T>,
}

/// The rows of a table, by ascending key.
pub struct Rows<T, const N: usize> {
    offsets: Sorted<N>,
    memory: Vec<u8>,
    file: Option<File>,
    message: PhantomData<T>,
}

/// A key and its messages.
pub type Row<T, const N: usize> = (Bytes, [Option<T>; N]);

impl<T: Message, const N: usize> Table<T, N> {
    /// Replaces an earlier message of this key and column.
    pub fn set(&mut self, key: &[u8], column: usize, message: &T) -> Outcome {
        self.offsets.entry(key)?[column] = self.append(message)?;
        Ok(())
    }

    /// Keeps an earlier message of this key and column.
    pub(crate) fn set_first(&mut self, key: &[u8], column: usize, message: &T) -> Outcome {
        // The highest number of a cell counts, so the offset is inverted.
        let inverted = !self.append(message)?;
        let cell = &mut self.offsets.entry(key)?[column];
        *cell = inverted.max(*cell);
        Ok(())
    }

    /// Returns the message's offset.
    fn append(&mut self, message: &T) -> Outcome<u64> {
        let bytes = message.encode_to_vec();
        let (offset, length) = (self.total_bytes + LENGTH_BYTES, bytes.len() as u64);
        self.total_bytes = offset + length;
        let writer: &mut dyn Write = match &mut self.file {
            Some(file) => file,
            None if self.total_bytes <= MEMORY_BYTES_MAX => {
                // Doubling any other capacity could exceed the limit.
                let capacity = self.total_bytes.next_power_of_two() as usize;
                self.memory.reserve_exact(capacity - self.memory.len());
                &mut self.memory
            }
            none => none.insert(BufWriter::new(tempfile::tempfile().map_err(failed)?)),
        };
        writer.write_all(&length.to_le_bytes()).map_err(failed)?;
        writer.write_all(&bytes).map_err(failed)?;
        Ok(offset)
    }

    /// Starts to read the rows.
    pub fn into_rows(self) -> Outcome<Rows<T, N>> {
        let file = self.file.map(BufWriter::into_inner).transpose();
        let file = file.map_err(|error| failed(error.into_error()))?;
        Ok(Rows {
            offsets: self.offsets.finish()?,
            memory: self.memory,
            file,
            message: PhantomData,
        })
    }
}

impl<T: Message + Default, const N: usize> Rows<T, N> {
    /// The next row, or `None` after the last one.
    pub fn next_row(&mut self) -> Outcome<Option<Row<T, N>>> {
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
        self.read_exact_at(&mut length, offset - LENGTH_BYTES)?;
        let mut bytes = vec![0; u64::from_le_bytes(length) as usize];
        self.read_exact_at(&mut bytes, offset)?;
        T::decode(Bytes::from(bytes)).map_err(io::Error::other)
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        match (&self.file, offset.checked_sub(self.memory.len() as u64)) {
            (Some(file), Some(offset)) => file.read_exact_at(bytes, offset),
            _ => (&self.memory[offset as usize..]).read_exact(bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_messages_beyond_the_memory_limit_need_a_file() {
        // Empty messages lie on both sides of the boundary.
        let message = |n: u8| vec![n; usize::from(n % 2) << 20];
        let mut table = Table::<Vec<u8>, 1>::default();
        for n in 0..20_u8 {
            table.set(&[n], 0, &message(n)).unwrap();
            assert_eq!(table.file.is_some(), n >= 15, "{n}");
        }
        assert!(table.memory.capacity() as u64 <= MEMORY_BYTES_MAX);
        let mut rows = table.into_rows().unwrap();
        for n in 0..20_u8 {
            assert!(rows.next_row().unwrap().unwrap().1 == [Some(message(n))], "{n}");
        }
    }

    #[test]
    fn the_first_or_last_message_counts_also_if_the_keys_do_not_fit_in_memory() {
        let mut table = Table::<u32, 4>::default();
        for (column, message) in [(0, 0_u32), (1, 7), (1, 5)] {
            (0..20_u8).for_each(|n| table.set(&vec![n; 1 << 20], column, &message).unwrap());
            (0..20_u8).for_each(|n| table.set_first(&vec![n; 1 << 20], 3, &message).unwrap());
        }
        let mut rows = table.into_rows().unwrap();
        for n in 0..20_u8 {
            let (key, cells) = rows.next_row().unwrap().unwrap();
            assert_eq!((key[0], cells), (n, [Some(0), Some(5), None, Some(0)]));
        }
        assert!(rows.next_row().unwrap().is_none());
    }
}
