//! Reads DER values (X.690).
//!
//! Like Go, the reader is strict about each value that it returns and lets the caller ignore what
//! follows the last field of a structure. General ASN.1 crates differ in both respects.

pub(crate) const BOOLEAN: u8 = 0x01;
pub(crate) const INTEGER: u8 = 0x02;
pub(crate) const BIT_STRING: u8 = 0x03;
pub(crate) const OCTET_STRING: u8 = 0x04;
pub(crate) const OID: u8 = 0x06;
pub(crate) const SEQUENCE: u8 = 0x30;
pub(crate) const SET: u8 = 0x31;
pub(crate) const NULL_VALUE: &[u8] = &[0x05, 0];

/// The tag of a primitive field `[number]`.
pub(crate) const fn field(number: u8) -> u8 {
    0x80 | number
}

/// The tag of a constructed field `[number]`.
pub(crate) const fn nested(number: u8) -> u8 {
    0xa0 | number
}

/// The unread bytes. Every method returns `None` if they are malformed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Der<'a>(pub(crate) &'a [u8]);

impl<'a> Der<'a> {
    pub(crate) fn next_is(self, tag: u8) -> bool {
        self.0.first() == Some(&tag)
    }

    /// The tag and the content of the next value.
    pub(crate) fn any(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match first {
            _ if tag & 0x1f == 0x1f => return None,
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (digits, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                let length = digits.iter().fold(0, |sum, digit| sum << 8 | usize::from(*digit));
                (digits[0] != 0 && length >= 0x80).then_some((length, rest))?
            }
            _ => return None,
        };
        let (content, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, content))
    }

    /// The content of the next value, which must have this tag.
    pub(crate) fn read(&mut self, tag: u8) -> Option<Self> {
        self.any().filter(|(found, _)| *found == tag).map(|(_, content)| Self(content))
    }

    /// The next value including its header.
    pub(crate) fn encoded(&mut self) -> Option<&'a [u8]> {
        let before = self.0;
        self.any()?;
        Some(&before[..before.len() - self.0.len()])
    }

    /// Reads the next value with `read` if it has this tag.
    pub(crate) fn optional<T>(
        &mut self,
        tag: u8,
        read: impl FnOnce(&mut Self, u8) -> Option<T>,
    ) -> Option<Option<T>> {
        if self.next_is(tag) { read(self, tag).map(Some) } else { Some(None) }
    }

    /// Calls `item` until all bytes are read.
    pub(crate) fn all<T>(mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<Vec<T>> {
        let mut items = Vec::new();
        while !self.0.is_empty() {
            items.push(item(&mut self)?);
        }
        Some(items)
    }

    pub(crate) fn boolean(&mut self, tag: u8) -> Option<bool> {
        match self.read(tag)?.0 {
            [0] => Some(false),
            [0xff] => Some(true),
            _ => None,
        }
    }

    /// An integer of any size, in two's complement.
    pub(crate) fn big_integer(&mut self, tag: u8) -> Option<&'a [u8]> {
        match self.read(tag)?.0 {
            [] | [0, 0..0x80, ..] | [0xff, 0x80..=0xff, ..] => None,
            digits => Some(digits),
        }
    }

    pub(crate) fn integer(&mut self, tag: u8) -> Option<i64> {
        let digits = self.big_integer(tag).filter(|digits| digits.len() <= 8)?;
        let sign = -i64::from(digits[0] >> 7);
        Some(digits.iter().fold(sign, |sum, digit| sum << 8 | i64::from(*digit)))
    }

    /// The bytes of a bit string, and the number of unused bits in the last one.
    pub(crate) fn bits(&mut self) -> Option<(&'a [u8], u8)> {
        let (&unused, bytes) = self.read(BIT_STRING)?.0.split_first()?;
        let available = bytes.last().map_or(0, |last| last.trailing_zeros().min(7));
        (u32::from(unused) <= available).then_some((bytes, unused))
    }

    /// The content of an object identifier with arcs of any size.
    pub(crate) fn big_oid(&mut self) -> Option<&'a [u8]> {
        let oid = self.read(OID)?.0;
        (*oid.last()? < 0x80 && arcs(oid).all(|arc| arc[0] != 0x80)).then_some(oid)
    }

    /// The content of an object identifier whose arcs have at most 31 bits.
    pub(crate) fn oid(&mut self) -> Option<&'a [u8]> {
        let fits = |arc: &[u8]| arc.len() < 5 || (arc.len() == 5 && arc[0] < 0x88);
        self.big_oid().filter(|oid| arcs(oid).all(fits))
    }

    /// The OID and the encoded parameters of an `AlgorithmIdentifier`.
    pub(crate) fn algorithm(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        let mut fields = self.read(SEQUENCE)?;
        let oid = fields.oid()?;
        Some((oid, if fields.0.is_empty() { &[] } else { fields.encoded()? }))
    }
}

fn arcs(oid: &[u8]) -> impl Iterator<Item = &[u8]> {
    oid.split_inclusive(|byte| *byte < 0x80)
}

/// The dotted form of an OID from [`Der::oid`].
pub(crate) fn dotted(oid: &[u8]) -> String {
    let number = |arc: &[u8]| arc.iter().fold(0, |sum, digit| sum << 7 | u64::from(digit & 0x7f));
    let mut numbers = arcs(oid).map(number);
    let first = numbers.next().unwrap_or(0);
    let top = (first / 40).min(2);
    let all = [top, first - 40 * top].into_iter().chain(numbers);
    all.map(|number| number.to_string()).collect::<Vec<_>>().join(".")
}

/// An unsigned integer without leading zeros.
pub(crate) fn magnitude(digits: &[u8]) -> &[u8] {
    &digits[digits.iter().take_while(|digit| **digit == 0).count()..]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lengths_and_integers_must_be_minimal() {
        assert_eq!(Der(&[2, 2, 0, 0x80]).integer(INTEGER), Some(128));
        assert_eq!(Der(&[2, 1, 0xfe]).integer(INTEGER), Some(-2));
        for bad in [&[2, 2, 0, 1][..], &[2, 0], &[2, 0x81, 1, 1], &[2, 0x80], &[2, 2, 1]] {
            assert_eq!(Der(bad).integer(INTEGER), None, "{bad:?}");
        }
    }

    #[test]
    fn an_oid_is_shown_with_dots() {
        let oid = Der(&[6, 6, 0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d]).oid().unwrap();
        assert_eq!(dotted(oid), "1.2.840.113549");
        assert_eq!(dotted(&[0x88, 0x37, 1]), "2.999.1");
    }
}
