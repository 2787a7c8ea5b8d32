//! The HPACK encoder for response header blocks.

use super::TABLE_BYTES;
use super::table::Table;
use crate::fields::Field;

/// Encodes the header blocks of one connection. They must be sent in order.
#[derive(Debug)]
pub(crate) struct Encoder {
    table: Table,
    /// The table size updates that the next block must start with: the smallest size since the last
    /// block, and the current size.
    resized: Option<(usize, usize)>,
}

impl Encoder {
    pub(crate) fn new() -> Self {
        Self { table: Table::new(TABLE_BYTES), resized: None }
    }

    /// Applies the client's `SETTINGS_HEADER_TABLE_SIZE`.
    pub(crate) fn resize(&mut self, bytes: usize) {
        // A larger table would only waste memory.
        let bytes = bytes.min(TABLE_BYTES);
        let smallest = self.resized.map_or(bytes, |(smallest, _)| smallest.min(bytes));
        self.resized = Some((smallest, bytes));
        self.table.resize(smallest);
        self.table.resize(bytes);
    }

    /// Starts a block with any pending table size updates.
    pub(crate) fn begin(&mut self, block: &mut Vec<u8>) {
        let Some((smallest, present)) = self.resized.take() else { return };
        if smallest < present {
            integer(block, 0x20, 5, smallest);
        }
        integer(block, 0x20, 5, present);
    }

    /// Encodes a field.
    pub(crate) fn put(&mut self, block: &mut Vec<u8>, field: &Field<'_>) {
        let Field { name, value, is_indexed } = *field;
        let found = self.table.find(name, value);
        if let Some((number, true)) = found {
            return integer(block, 0x80, 7, number);
        }
        let number = found.map_or(0, |(number, _)| number);
        if is_indexed {
            integer(block, 0x40, 6, number);
            self.table.add(name, value);
        } else {
            integer(block, 0, 4, number);
        }
        if number == 0 {
            text(block, name);
        }
        text(block, value);
    }
}

/// Encodes an integer, starting in the low `bits` bits of a byte whose high bits are `prefix`.
fn integer(block: &mut Vec<u8>, prefix: u8, bits: u32, number: usize) {
    let full = (1 << bits) - 1;
    if number < full {
        return block.push(prefix | number as u8);
    }
    block.push(prefix | full as u8);
    let mut rest = number - full;
    while rest >= 0x80 {
        block.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    block.push(rest as u8);
}

/// Encodes a string without Huffman coding, because responses have only a few short ones.
fn text(block: &mut Vec<u8>, text: &[u8]) {
    integer(block, 0, 7, text.len());
    block.extend_from_slice(text);
}

#[cfg(test)]
mod tests {
    use super::super::Decoder;
    use super::*;
    use crate::fields::Fields;

    #[test]
    fn blocks_round_trip_at_any_table_size() {
        let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new());
        let long = "x".repeat(300);
        let fields = [
            Field::indexed(":status", "200"),
            Field::indexed("content-type", "application/grpc"),
            Field::new("grpc-message", &long),
            Field::indexed("grpc-status", "0"),
        ];
        let mut lengths = Vec::new();
        for size in [None, None, Some(0), None, Some(200), Some(100_000), None] {
            if let Some(size) = size {
                encoder.resize(size);
            }
            let mut block = Vec::new();
            encoder.begin(&mut block);
            fields.iter().for_each(|field| encoder.put(&mut block, field));
            let mut found = Fields::new(10_000);
            decoder.decode(&block, &mut found).unwrap();
            let expected: Vec<_> = fields.iter().map(|field| (field.name, field.value)).collect();
            assert_eq!(found.iter().collect::<Vec<_>>(), expected);
            lengths.push(block.len());
        }
        assert!(lengths[1] < lengths[0], "indexed fields take one byte each: {lengths:?}");
        assert!(lengths[3] > lengths[1], "without a table they are literals: {lengths:?}");
    }
}
