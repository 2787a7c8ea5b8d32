//! Key selection: a single key, a prefix or a range, and its wire encoding.

use std::fmt;

use bytes::Bytes;

use crate::error::quote_key;

/// The lowest key. As `range_end` on the wire, it means that the range is unbounded.
const ZERO: Bytes = Bytes::from_static(b"\0");

/// One key, or a range of keys.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    pub(crate) key: Bytes,
    pub(crate) range_end: Bytes,
}

impl Keys {
    /// A single key.
    #[must_use]
    pub fn one(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), range_end: Bytes::new() }
    }

    /// All keys with this prefix. An empty prefix selects all keys.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let key = prefix.into();
        // The range ends at the prefix with its last byte incremented. Trailing 0xff bytes cannot
        // be incremented, so they are dropped first.
        let Some(last) = key.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::from_on(key);
        };
        let mut range_end = key[..=last].to_vec();
        range_end[last] += 1;
        Self { key, range_end: range_end.into() }
    }

    /// This key and all after it.
    #[must_use]
    pub fn from_on(key: impl Into<Bytes>) -> Self {
        Self { key: key.into().max(ZERO), range_end: ZERO }
    }

    /// The keys from `first` up to, but not including, `end`. There are none unless `end` is
    /// greater than `first`: an `end` of `""` or `"\0"` has no special meaning.
    #[must_use]
    pub fn between(first: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        let (key, range_end) = (first.into().max(ZERO), end.into());
        if key < range_end {
            return Self { key, range_end };
        }
        // An empty range is sent with its end equal to its start. The start cannot be ZERO then,
        // because that end would mean "unbounded".
        let key = if key == ZERO { Bytes::from_static(b"\x01") } else { key };
        Self { range_end: key.clone(), key }
    }

    /// All keys.
    #[must_use]
    pub fn all() -> Self {
        Self::prefix("")
    }

    /// The keys that the fields `key` and `range_end` of a request or permission stand for. Here an
    /// empty `range_end` means one key, and `"\0"` means all keys from `key` on.
    #[must_use]
    pub fn from_wire(key: impl Into<Bytes>, range_end: impl Into<Bytes>) -> Self {
        Self { key: key.into(), range_end: range_end.into() }
    }

    /// The fields `key` and `range_end` of a request for these keys.
    #[must_use]
    pub fn into_wire(self) -> (Bytes, Bytes) {
        (self.key, self.range_end)
    }
}

impl fmt::Display for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.range_end[..] {
            b"" => f.write_str(&quote_key(&self.key)),
            b"\0" => write!(f, "{} and all keys after it", quote_key(&self.key)),
            end => write!(f, "{} to {}", quote_key(&self.key), quote_key(end)),
        }
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({self})")
    }
}

impl From<&'static str> for Keys {
    fn from(key: &'static str) -> Self {
        Self::one(key)
    }
}

impl From<String> for Keys {
    fn from(key: String) -> Self {
        Self::one(key)
    }
}

impl From<Bytes> for Keys {
    fn from(key: Bytes) -> Self {
        Self::one(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_ends_before_the_first_key_without_it() {
        for (prefix, end) in [
            (&b"a/"[..], &b"a0"[..]),
            (b"a\xff", b"b"),
            (b"\xff\xff", b"\0"),
            (b"a\xfe\xff", b"a\xff"),
        ] {
            let keys = Keys::prefix(prefix);
            assert_eq!((&keys.key[..], &keys.range_end[..]), (prefix, end));
        }
        assert_eq!(Keys::all(), Keys::from_wire("\0", "\0"));
    }

    #[test]
    fn a_range_selects_exactly_the_keys_between_its_bounds() {
        let bounds: [&[u8]; 7] = [b"", b"\0", b"\0\0", b"\x01", b"a", b"b", b"\xff"];
        // Interprets the fields as a server does. A server rejects an empty key.
        let selects = |keys: &Keys, key: &[u8]| match &keys.range_end[..] {
            _ if keys.key.is_empty() => panic!("{keys:?} has an empty key"),
            b"" => keys.key == key,
            b"\0" => keys.key <= key,
            end => keys.key <= key && key < end,
        };
        for (first, key) in bounds.iter().flat_map(|a| bounds[1..].iter().map(move |b| (*a, *b))) {
            assert_eq!(selects(&Keys::from_on(first), key), first <= key);
            assert_eq!(selects(&Keys::prefix(first), key), key.starts_with(first));
            for end in bounds {
                let keys = Keys::between(first, end);
                assert_eq!(selects(&keys, key), first <= key && key < end, "{keys:?}, {key:?}");
            }
        }
    }
}
