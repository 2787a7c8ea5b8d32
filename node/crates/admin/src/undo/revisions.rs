//! A set of revisions, written as `5..9,12`.

use std::fmt;

/// Inclusive ranges in ascending order, with a gap between each two.
#[derive(Clone, Debug, Default)]
pub struct Revisions(Vec<(i64, i64)>);

impl Revisions {
    /// Parses `5..9,12`. Returns `None` if the text is malformed or names no revision.
    pub fn parse(text: &str) -> Option<Self> {
        let range = |part: &str| {
            let (first, last) = part.split_once("..").unwrap_or((part, part));
            let (first, last): (i64, i64) = (first.trim().parse().ok()?, last.trim().parse().ok()?);
            (1..=last).contains(&first).then_some((first, last))
        };
        let parts = text.split([',', '\n']).filter(|part| !part.trim().is_empty());
        let (mut ranges, mut set) =
            (parts.map(range).collect::<Option<Vec<_>>>()?, Self::default());
        ranges.sort_unstable();
        ranges.into_iter().for_each(|(first, last)| set.insert(first, last));
        (!set.is_empty()).then_some(set)
    }

    pub(super) fn insert(&mut self, first: i64, last: i64) {
        let start = self.0.partition_point(|range| range.1 < first - 1);
        let end = self.0.partition_point(|range| range.0 <= last.saturating_add(1));
        let touching = self.0.drain(start..end);
        let joined = touching.fold((first, last), |all, it| (all.0.min(it.0), all.1.max(it.1)));
        self.0.insert(start, joined);
    }

    pub(super) fn contains(&self, revision: i64) -> bool {
        let next = self.0.partition_point(|range| range.1 < revision);
        self.0.get(next).is_some_and(|range| range.0 <= revision)
    }

    /// Whether it has no revision.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The revision of the state before the first change. Revision 1 is the empty store.
    pub fn before(&self) -> i64 {
        self.0.first().map_or(1, |range| (range.0 - 1).max(1))
    }

    /// The highest revision, or 1 if there is none.
    pub fn last(&self) -> i64 {
        self.0.last().map_or(1, |range| range.1)
    }
}

impl fmt::Display for Revisions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (first, last)) in self.0.iter().enumerate() {
            write!(f, "{}{first}", if index > 0 { "," } else { "" })?;
            if first < last {
                write!(f, "..{last}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_inclusive_and_are_joined() {
        let mut set = Revisions::parse("12, 5..7,6..9\r\n14\n").unwrap();
        assert_eq!((set.to_string().as_str(), set.before(), set.last()), ("5..9,12,14", 4, 14));
        assert_eq!([4, 5, 9, 10, 15].map(|it| set.contains(it)), [false, true, true, false, false]);
        set.insert(13, 13);
        set.insert(2, 2);
        assert_eq!(set.to_string(), "2,5..9,12..14");
        for text in ["", "0", "-3", "7..5", "5..", "..5", "5...7", "5-7", "1 000"] {
            assert!(Revisions::parse(text).is_none(), "{text}");
        }
    }
}
