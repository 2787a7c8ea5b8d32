//! The key range denoted by etcd's (`key`, `range_end`) pair: one key, a half-open interval, or all
//! keys from `key` on.

use std::ops::{self, Bound, RangeBounds};

use bytes::Bytes;

/// The only `range_end` that means "no upper bound".
const FROM_KEY: &[u8] = b"\0";

/// The keys of a request, in unsigned bytewise order.
///
/// | `range_end` | keys |
/// | --- | --- |
/// | empty | only `key` |
/// | a single zero byte | all from `key` on |
/// | anything else | `[key, range_end)`, which is empty if `key >= range_end` |
///
/// A single key or a Rust range converts into an interval, so request constructors accept these:
///
/// ```
/// use revd_mvcc::{Interval, Range};
///
/// let (one, some) = (Range::new("fruit/a"), Range::new(Interval::prefix("fruit/")));
/// assert!(one.interval().is_single() && some.interval().contains(b"fruit/a"));
/// assert!(Range::new("a"..="b").interval().contains(b"b"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Interval {
    start: Bytes,
    end: Bytes,
}

impl Interval {
    /// Only this key.
    #[must_use]
    pub fn one(key: impl Into<Bytes>) -> Self {
        Self { start: key.into(), end: Bytes::new() }
    }

    /// All keys that start with `prefix`; all keys if it is empty.
    #[must_use]
    pub fn prefix(prefix: impl Into<Bytes>) -> Self {
        let start = prefix.into();
        // The end is the prefix with its last byte incremented. Trailing 0xff bytes cannot be
        // incremented, and are dropped first.
        let Some(last) = start.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::starting_at(start);
        };
        let mut end = start[..=last].to_vec();
        end[last] += 1;
        Self { start, end: end.into() }
    }

    /// This key and all after it.
    #[must_use]
    pub fn starting_at(key: impl Into<Bytes>) -> Self {
        let key = key.into();
        // Keys are never empty, and requests reject an empty key.
        let start = if key.is_empty() { Bytes::from_static(FROM_KEY) } else { key };
        Self { start, end: Bytes::from_static(FROM_KEY) }
    }

    /// The keys in `[first, end)`.
    #[must_use]
    pub fn between(first: impl Into<Bytes>, end: impl Into<Bytes>) -> Self {
        let (Self { start, .. }, end) = (Self::starting_at(first), end.into());
        // No key sorts before these two ends, and both have a special meaning in a request.
        if end.is_empty() || end == FROM_KEY {
            return Self { start: Bytes::from_static(b"\x01"), end: Bytes::from_static(b"\x01") };
        }
        Self { start, end }
    }

    /// All keys.
    #[must_use]
    pub fn all() -> Self {
        Self::starting_at("")
    }

    /// The `key` and the `range_end` of a request for these keys.
    pub(crate) fn into_request(self) -> (Bytes, Bytes) {
        (self.start, self.end)
    }

    /// The keys denoted by a request's `key` and `range_end`.
    #[must_use]
    pub fn new(key: &Bytes, range_end: &Bytes) -> Self {
        Self { start: key.clone(), end: range_end.clone() }
    }

    /// True if this is exactly one key.
    #[must_use]
    pub fn is_single(&self) -> bool {
        self.end.is_empty()
    }

    /// True if the interval contains no key.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        !self.end.is_empty() && self.end != FROM_KEY && self.start >= self.end
    }

    /// The inclusive lower bound.
    #[must_use]
    pub fn start(&self) -> &Bytes {
        &self.start
    }

    /// The exclusive upper bound; `None` if there is none. A single key has none either, so check
    /// [`Interval::is_single`] first.
    #[must_use]
    pub fn end(&self) -> Option<&Bytes> {
        (!self.end.is_empty() && self.end != FROM_KEY).then_some(&self.end)
    }

    /// True if the interval contains `key`.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        if self.is_single() {
            return key == self.start;
        }
        key >= &self.start[..] && self.end().is_none_or(|end| key < &end[..])
    }
}

/// A single key, as [`Interval::one`].
macro_rules! from_keys {
    ($($key:ty),+) => {
        $(impl From<$key> for Interval {
            fn from(key: $key) -> Self {
                Self::one(key)
            }
        })+
    };
}

from_keys!(&'static str, &'static [u8], String, Vec<u8>, Bytes);

/// A copy of a single key.
macro_rules! from_borrowed_keys {
    ($($key:ty),+) => {
        $(impl From<&$key> for Interval {
            fn from(key: &$key) -> Self {
                Self::one(Bytes::copy_from_slice(key.as_ref()))
            }
        })+
    };
}

from_borrowed_keys!(String, Vec<u8>, Bytes);

impl<const N: usize> From<&[u8; N]> for Interval {
    fn from(key: &[u8; N]) -> Self {
        Self::one(key.to_vec())
    }
}

impl From<ops::RangeFull> for Interval {
    fn from(_: ops::RangeFull) -> Self {
        Self::all()
    }
}

/// The keys of a Rust range, whose bounds are copied.
macro_rules! from_ranges {
    ($($range:ty),+) => {
        $(impl<K: AsRef<[u8]>> From<$range> for Interval {
            fn from(range: $range) -> Self {
                let bytes = |bound: Bound<&K>| bound.map(|key| key.as_ref().to_vec());
                of_bounds(bytes(range.start_bound()), bytes(range.end_bound()))
            }
        })+
    };
}

from_ranges!(ops::Range<K>, ops::RangeInclusive<K>, ops::RangeFrom<K>);
from_ranges!(ops::RangeTo<K>, ops::RangeToInclusive<K>, (Bound<K>, Bound<K>));

fn of_bounds(start: Bound<Vec<u8>>, end: Bound<Vec<u8>>) -> Interval {
    let after = |key| [key, vec![0]].concat();
    let first = match start {
        Bound::Included(key) => key,
        Bound::Excluded(key) => after(key),
        Bound::Unbounded => Vec::new(),
    };
    match end {
        Bound::Included(key) => Interval::between(first, after(key)),
        Bound::Excluded(key) => Interval::between(first, key),
        Bound::Unbounded => Interval::starting_at(first),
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
            assert_eq!(Interval::prefix(prefix), interval(prefix, end));
        }
        assert_eq!(Interval::prefix(""), Interval::all());
        assert!(Interval::all().contains(b"\0") && Interval::all().contains(b"\xff"));
    }

    #[test]
    fn an_empty_or_zero_end_gives_an_empty_interval() {
        for end in ["", "\0"] {
            let none = Interval::between("a", end);
            assert!(none.is_empty() && !none.is_single() && !none.contains(b"a"), "{end:?}");
        }
        let some = Interval::between("", "b");
        assert!(some.contains(b"a") && !some.contains(b"b") && !some.start().is_empty());
    }

    fn interval(key: &'static [u8], end: &'static [u8]) -> Interval {
        Interval::new(&Bytes::from_static(key), &Bytes::from_static(end))
    }

    #[test]
    fn rule_2_2_an_empty_end_means_one_key() {
        let one = interval(b"a", b"");
        assert!(one.is_single() && !one.is_empty());
        assert!(one.contains(b"a") && !one.contains(b"a\0") && !one.contains(b"b"));
    }

    #[test]
    fn rule_2_3_intervals_are_half_open_and_unsigned() {
        let some = interval(b"a", b"\xff");
        assert!(some.contains(b"a") && some.contains(b"\xfe\xff") && !some.contains(b"\xff"));
        assert!(interval(b"b", b"a").is_empty() && interval(b"a", b"a").is_empty());
        assert!(!interval(b"b", b"a").contains(b"aa"));
    }

    #[test]
    fn rule_2_4_only_a_single_zero_byte_means_no_end() {
        let open = interval(b"b", b"\0");
        assert!(open.contains(b"b") && open.contains(b"\xff\xff") && !open.contains(b"a"));
        assert!(open.end().is_none() && !open.is_empty());
        let bound = interval(b"\0", b"\0\0");
        assert!(bound.contains(b"\0") && !bound.contains(b"\0\0"));
    }
}
