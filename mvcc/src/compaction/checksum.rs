//! CRC-32C values that can be concatenated without their bytes.
//!
//! Appending n bytes multiplies a CRC by x^(8n), modulo the CRC's polynomial. The `crc32c` crate
//! derives that factor with matrix operations in each call; here it comes from a table.

/// The polynomial, with the coefficient of x^0 in the highest bit.
const POLYNOMIAL: u32 = 0x82f6_3b78;
const ONE: u32 = 1 << 31;

/// `FACTORS[place][digit]` is the factor for `digit << 8 * place` bytes.
static FACTORS: [[u32; 256]; 4] = {
    let (mut factors, mut unit, mut place) = ([[ONE; 256]; 4], ONE >> 8, 0);
    while place < 4 {
        let mut digit = 1;
        while digit < 256 {
            factors[place][digit] = multiply(factors[place][digit - 1], unit);
            digit += 1;
        }
        unit = multiply(factors[place][255], unit);
        place += 1;
    }
    factors
};

const fn multiply(mut left: u32, mut right: u32) -> u32 {
    let mut product = 0;
    while left != 0 {
        product ^= right * (left >> 31);
        right = (right >> 1) ^ (POLYNOMIAL * (right & 1));
        left <<= 1;
    }
    product
}

/// The CRC and the length of some bytes.
#[derive(Clone, Copy, Debug)]
pub(super) struct Checksum {
    pub(super) crc: u32,
    pub(super) len: u32,
}

impl Checksum {
    pub(super) fn extend(&mut self, next: Self) {
        *self = Self { crc: next.append_to(self.crc), len: self.len + next.len };
    }

    /// Extends `crc` with these bytes.
    pub(super) fn append_to(self, crc: u32) -> u32 {
        if crc == 0 {
            return self.crc;
        }
        let digits = self.len.to_le_bytes().into_iter().zip(&FACTORS);
        digits.fold(crc, |crc, (digit, factors)| multiply(factors[usize::from(digit)], crc))
            ^ self.crc
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concatenation_equals_that_of_the_library() {
        for len in [1, 255, 256, 32_768, 0x0403_0201, u32::MAX] {
            let expected = crc32c::crc32c_combine(0xdead_beef, 7, len as usize);
            assert_eq!(Checksum { crc: 7, len }.append_to(0xdead_beef), expected, "{len}");
        }
    }
}
