//! The decoder for HPACK's Huffman code (RFC 7541, appendix B).
//!
//! The code is canonical: codes of equal length are consecutive, in symbol order. The code lengths
//! therefore determine it, and the decoding tables are computed from them at compile time.

use super::Malformed;

/// The longest code, in bits.
const CODE_BITS_MAX: usize = 30;

/// The number of symbols: 256 byte values and EOS.
const SYMBOLS: usize = 257;

/// The end-of-string symbol, which must not occur in a string.
const EOS: u16 = 256;

/// The code length of each symbol, in bits.
const LENGTHS: [u8; SYMBOLS] = [
    13, 23, 28, 28, 28, 28, 28, 28, 28, 24, 30, 28, 28, 30, 28, 28, 28, 28, 28, 28, 28, 28, 30, 28,
    28, 28, 28, 28, 28, 28, 28, 28, 6, 10, 10, 12, 13, 6, 8, 11, 10, 10, 8, 11, 8, 6, 6, 6, 5, 5,
    5, 6, 6, 6, 6, 6, 6, 6, 7, 8, 15, 6, 12, 10, 13, 6, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7, 7,
    7, 7, 7, 7, 7, 7, 7, 7, 8, 7, 8, 13, 19, 13, 14, 6, 15, 5, 6, 5, 6, 5, 6, 6, 6, 5, 7, 7, 6, 6,
    6, 5, 6, 7, 6, 5, 5, 6, 7, 7, 7, 7, 7, 15, 11, 14, 13, 28, 20, 22, 20, 20, 22, 22, 22, 23, 22,
    23, 23, 23, 23, 23, 24, 23, 24, 24, 22, 23, 24, 23, 23, 23, 23, 21, 22, 23, 22, 23, 23, 24, 22,
    21, 20, 22, 22, 23, 23, 21, 23, 22, 22, 24, 21, 22, 23, 23, 21, 21, 22, 21, 23, 22, 23, 23, 20,
    22, 22, 22, 23, 22, 22, 23, 26, 26, 20, 19, 22, 23, 22, 25, 26, 26, 26, 27, 27, 26, 24, 25, 19,
    21, 26, 27, 27, 26, 27, 24, 21, 21, 26, 26, 28, 27, 27, 27, 20, 24, 20, 21, 22, 21, 21, 23, 22,
    22, 25, 25, 24, 24, 26, 23, 26, 27, 26, 26, 27, 27, 27, 27, 27, 28, 27, 27, 27, 27, 27, 26, 30,
];

struct Tables {
    /// The symbols, sorted by code.
    symbols: [u16; SYMBOLS],
    /// For each code length: the first code, the position of its symbol in `symbols`, and the first
    /// longer code. Codes are left-aligned in 32 bits.
    first: [u32; CODE_BITS_MAX + 1],
    position: [u16; CODE_BITS_MAX + 1],
    limit: [u64; CODE_BITS_MAX + 1],
    /// The symbol and code length for each 8-bit prefix. The length is 0 if the code has more than
    /// 8 bits.
    short: [(u8, u8); 256],
}

static TABLES: Tables = tables();

const fn tables() -> Tables {
    let mut tables = Tables {
        symbols: [0; SYMBOLS],
        first: [0; CODE_BITS_MAX + 1],
        position: [0; CODE_BITS_MAX + 1],
        limit: [0; CODE_BITS_MAX + 1],
        short: [(0, 0); 256],
    };
    let (mut code, mut position, mut length) = (0_u64, 0, 1);
    while length <= CODE_BITS_MAX {
        tables.first[length] = code as u32;
        tables.position[length] = position as u16;
        let step = 1_u64 << (32 - length);
        let mut symbol = 0;
        while symbol < SYMBOLS {
            if LENGTHS[symbol] as usize == length {
                tables.symbols[position] = symbol as u16;
                position += 1;
                let mut byte = code >> 24;
                code += step;
                while length <= 8 && byte < code >> 24 {
                    tables.short[byte as usize] = (symbol as u8, length as u8);
                    byte += 1;
                }
            }
            symbol += 1;
        }
        tables.limit[length] = code;
        length += 1;
    }
    tables
}

/// Decodes a string and appends it to `text`.
pub(super) fn decode(bytes: &[u8], text: &mut Vec<u8>) -> Result<(), Malformed> {
    // The low `count` bits of `bits` are not decoded yet.
    let (mut bits, mut count) = (0_u64, 0_u32);
    for byte in bytes {
        bits = bits << 8 | u64::from(*byte);
        count += 8;
        while count >= 5 {
            // Missing bits are filled with zeros. A match that does not use them is correct,
            // because no code is a prefix of another.
            let window = ((bits << (64 - count)) >> 32) as u32;
            let (symbol, length) = match TABLES.short[(window >> 24) as usize] {
                (_, 0) => long(window),
                (symbol, length) => (u16::from(symbol), u32::from(length)),
            };
            if length > count {
                break;
            }
            if symbol == EOS {
                return Err(Malformed);
            }
            text.push(symbol as u8);
            count -= length;
        }
    }
    // Valid padding is at most seven 1 bits.
    let is_filled = bits.trailing_ones() >= count;
    if count < 8 && is_filled { Ok(()) } else { Err(Malformed) }
}

/// The symbol and length of a code with more than 8 bits.
fn long(window: u32) -> (u16, u32) {
    for length in 9..=CODE_BITS_MAX {
        if u64::from(window) < TABLES.limit[length] {
            let number = (window - TABLES.first[length]) >> (32 - length);
            let position = usize::from(TABLES.position[length]) + number as usize;
            return (TABLES.symbols[position], length as u32);
        }
    }
    unreachable!("every bit pattern matches a Huffman code of at most 30 bits")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(bytes: &[u8]) -> Result<String, Malformed> {
        let mut text = Vec::new();
        decode(bytes, &mut text)?;
        Ok(String::from_utf8(text).unwrap())
    }

    /// Derives a symbol's code and length from the canonical ordering.
    fn code(symbol: usize) -> (u32, u32) {
        let length = u32::from(LENGTHS[symbol]);
        let before = LENGTHS[..symbol].iter().filter(|other| u32::from(**other) == length).count();
        ((TABLES.first[length as usize] >> (32 - length)) + before as u32, length)
    }

    fn encoded(text: &[u8]) -> Vec<u8> {
        let mut bits = Vec::new();
        for byte in text {
            let (code, length) = code(usize::from(*byte));
            bits.extend((0..length).rev().map(|bit| code >> bit & 1));
        }
        bits.resize(bits.len().next_multiple_of(8), 1);
        bits.chunks(8).map(|byte| byte.iter().fold(0, |sum, bit| sum << 1 | *bit as u8)).collect()
    }

    #[test]
    fn the_rfc_examples_are_decoded() {
        let host = [0xf1, 0xe3, 0xc2, 0xe5, 0xf2, 0x3a, 0x6b, 0xa0, 0xab, 0x90, 0xf4, 0xff];
        assert_eq!(decoded(&host).as_deref(), Ok("www.example.com"));
        assert_eq!(decoded(&[0xa8, 0xeb, 0x10, 0x64, 0x9c, 0xbf]).as_deref(), Ok("no-cache"));
        assert_eq!(decoded(&[]).as_deref(), Ok(""));
    }

    #[test]
    fn every_byte_round_trips() {
        let all: Vec<u8> = (0..=255).collect();
        for text in [&all[..], b"grpc-timeout", b"/etcdserverpb.KV/Put", &[10, 13, 22]] {
            let mut found = Vec::new();
            decode(&encoded(text), &mut found).unwrap();
            assert_eq!(found, text);
        }
    }

    #[test]
    fn invalid_padding_is_rejected() {
        // Padding of 8 bits or more (twice), padding with zeros, and EOS.
        for bytes in [&[0xff][..], &[0x1f, 0xff], &[0x30], &[0xff, 0xff, 0xff, 0xff]] {
            assert!(decoded(bytes).is_err(), "{bytes:x?}");
        }
    }
}
