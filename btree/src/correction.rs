//! Corrects one wrong byte in a node.
//!
//! One checksum covers all records of a leaf, so a flipped bit would otherwise cost all of them. A
//! CRC shows which byte would explain a mismatch, but about 1 in 1,000 larger faults has such an
//! explanation too. So the node's padding ends with an independent hash, which must confirm it.

use xxhash_rust::xxh3::xxh3_64;

use crate::format::checksum;

const HASH_BYTES: usize = 4;

/// That of CRC-32, with the coefficient of x^0 in the highest bit.
const POLYNOMIAL: u32 = 0xedb8_8320;

fn hash(content: &[u8]) -> [u8; HASH_BYTES] {
    (xxh3_64(content) as u32).to_le_bytes()
}

/// Adds the hash to the blocks of a node of `len` bytes, if the padding has space for it.
pub(crate) fn add_hash(blocks: &mut [u8], len: usize) {
    if let Some((content, end)) = blocks.split_last_chunk_mut().filter(|it| it.0.len() >= len) {
        *end = hash(content);
    }
}

/// Returns whether `blocks` now have the checksum `crc`. If not, they are unchanged.
pub(crate) fn correct(blocks: &mut [u8], crc: u32) -> bool {
    correct_if(blocks, crc, |it| {
        it.split_last_chunk().is_some_and(|(node, end)| hash(node) == *end)
    })
}

/// As [`correct`], for blocks without a hash, whose contents must confirm the correction.
pub(crate) fn correct_if(blocks: &mut [u8], crc: u32, is_valid: impl Fn(&[u8]) -> bool) -> bool {
    let mut difference = checksum(blocks) ^ crc;
    if difference == 0 {
        return true;
    }
    for at in (0..blocks.len()).rev() {
        // A CRC is linear, so running it backwards leads to the bits that have caused a difference.
        for _ in 0..8 {
            let bit = difference >> 31;
            difference = (difference ^ (POLYNOMIAL * bit)) << 1 | bit;
        }
        if let Ok(bits) = u8::try_from(difference) {
            blocks[at] ^= bits;
            if is_valid(blocks) {
                return true;
            }
            blocks[at] ^= bits;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node() -> Vec<u8> {
        let mut blocks = Vec::from_iter((0..4096_u32).map(|n| (n * n % 251) as u8));
        add_hash(&mut blocks, 4092);
        blocks
    }

    #[test]
    fn any_one_byte_is_corrected() {
        let intact = node();
        for at in 0..intact.len() {
            let mut blocks = intact.clone();
            blocks[at] ^= (at % 255) as u8 + 1;
            assert!(correct(&mut blocks, checksum(&intact)) && blocks == intact, "{at}");
        }
    }

    #[test]
    fn damage_that_the_crc_takes_for_one_byte_is_not_corrected() {
        let (crc, mut blocks) = (checksum(&node()), node());
        // The polynomial itself does not change a CRC.
        blocks[100..].iter_mut().zip([0x41, 0x06, 0x71, 0xdb, 1]).for_each(|(it, by)| *it ^= by);
        assert_eq!(checksum(&blocks), crc);
        blocks[7] ^= 1;
        let damaged = blocks.clone();
        assert!(!correct(&mut blocks, crc) && blocks == damaged);
    }

    #[test]
    fn a_node_that_fills_its_blocks_keeps_its_end() {
        let mut blocks = [7; 4096];
        add_hash(&mut blocks, 4093);
        assert_eq!(blocks, [7; 4096]);
    }
}
