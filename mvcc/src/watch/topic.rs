//! A *topic* is what a watcher wants: a span of keys, and kinds of changes.

use bytes::Bytes;

use super::interval_tree::End;
use crate::interval::Interval;

/// The changes that a watcher wants.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Topic {
    pub(super) span: Span,
    pub(super) filter: Filter,
}

impl Topic {
    pub(super) fn includes(&self, key: &[u8], is_put: bool) -> bool {
        self.filter.admits(is_put) && self.span.contains(key)
    }
}

/// The kinds of changes that a watcher does not want.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Filter {
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
}

impl Filter {
    pub(super) fn admits(self, is_put: bool) -> bool {
        if is_put { !self.no_put } else { !self.no_delete }
    }
}

/// The keys that a watcher watches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Span {
    /// One key.
    Key(Bytes),
    /// All keys from the start (inclusive) to the end (exclusive).
    Range(Bytes, End),
}

impl Span {
    /// Parses a request's `key` and `range_end`. `None` if the range is empty.
    ///
    /// An empty key means the one-byte key `\0`. The end has the same meaning as in other requests.
    pub(super) fn new(key: Bytes, range_end: &Bytes) -> Option<Span> {
        let key = if key.is_empty() { Bytes::from_static(b"\0") } else { key };
        let interval = Interval::new(&key, range_end);
        if interval.is_empty() {
            None
        } else if interval.is_single() {
            Some(Span::Key(key))
        } else {
            let end = interval.end().map_or(End::Unbounded, |end| End::Before(end.clone()));
            Some(Span::Range(key, end))
        }
    }

    /// The first key.
    pub(super) fn start(&self) -> &Bytes {
        let (Span::Key(start) | Span::Range(start, _)) = self;
        start
    }

    /// The first key after the span, if there is one.
    pub(super) fn end(&self) -> Option<Bytes> {
        match self {
            Span::Key(key) => Some([key, &b"\0"[..]].concat().into()),
            Span::Range(_, End::Before(end)) => Some(end.clone()),
            Span::Range(_, End::Unbounded) => None,
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        match self {
            Span::Key(only) => only == key,
            Span::Range(start, end) => start[..] <= *key && end.is_above(key),
        }
    }
}
