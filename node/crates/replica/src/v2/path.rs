//! Normalized paths of v2 nodes.

use std::cmp::Ordering;
use std::fmt;
use std::sync::Arc;

/// A node's path: empty for the root, otherwise a slash before each name, as in `/a/b`. Names need
/// not be UTF-8.
///
/// Paths are compared name by name, so a directory's descendants sort directly after it.
#[derive(Clone)]
pub struct Path {
    /// A buffer that starts with the path. A node's ancestors share it, because a copy for each of
    /// them would take memory quadratic in the depth.
    shared: Arc<[u8]>,
    length: usize,
}

impl Path {
    /// Parses and normalizes a client's path. Trailing and repeated slashes and `.` are ignored,
    /// and `..` removes the preceding name.
    #[must_use]
    pub fn read(text: &[u8]) -> Self {
        let mut names: Vec<&[u8]> = Vec::new();
        for name in text.split(|byte| *byte == b'/') {
            match name {
                b"" | b"." => {}
                b".." => drop(names.pop()),
                name => names.push(name),
            }
        }
        let mut path = Vec::with_capacity(text.len() + 1);
        for name in names {
            path.push(b'/');
            path.extend_from_slice(name);
        }
        Self { length: path.len(), shared: path.into() }
    }

    /// The path of the child `name` of this directory.
    #[must_use]
    pub fn join(&self, name: &str) -> Self {
        Self::read(&[self.as_bytes(), &b"/"[..], name.as_bytes()].concat())
    }

    /// The path's bytes; empty for the root.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.shared[..self.length]
    }

    /// The path as clients see it, with `/` for the root.
    #[must_use]
    pub fn shown(&self) -> &[u8] {
        if self.is_root() { b"/" } else { self.as_bytes() }
    }

    /// Whether this is the root.
    #[must_use]
    pub fn is_root(&self) -> bool {
        self.length == 0
    }

    /// Whether this path is a descendant of `directory`.
    #[must_use]
    pub fn is_below(&self, directory: &Path) -> bool {
        let inside = self.as_bytes().strip_prefix(directory.as_bytes());
        inside.is_some_and(|inside| inside.first() == Some(&b'/'))
    }

    /// Whether any name below `directory`, which must be an ancestor, starts with `_`.
    #[must_use]
    pub(crate) fn is_hidden_below(&self, directory: &Path) -> bool {
        self.as_bytes()[directory.length..].windows(2).any(|pair| pair == b"/_")
    }

    /// The number of names.
    pub(super) fn depth(&self) -> u64 {
        self.as_bytes().iter().filter(|byte| **byte == b'/').count() as u64
    }

    /// The total length of all ancestors' paths. A write that creates these directories stores each
    /// with its full path.
    #[must_use]
    pub fn ancestor_bytes(&self) -> usize {
        self.as_bytes()
            .iter()
            .enumerate()
            .filter(|(_, byte)| **byte == b'/')
            .map(|(at, _)| at)
            .sum()
    }

    /// The root, each ancestor directory, and finally the path itself.
    pub(super) fn steps(&self) -> impl DoubleEndedIterator<Item = Self> {
        let ends = (0..=self.length).filter(|end| *end == self.length || self.shared[*end] == b'/');
        ends.map(|end| self.prefix(end))
    }

    /// The ancestor whose path has `length` bytes.
    pub(super) fn prefix(&self, length: usize) -> Self {
        Self { shared: Arc::clone(&self.shared), length }
    }

    fn names(&self) -> impl Iterator<Item = &[u8]> {
        self.as_bytes().split(|byte| *byte == b'/').skip(1)
    }
}

impl PartialEq for Path {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Path {}

impl Default for Path {
    /// The root.
    fn default() -> Self {
        Self { shared: Arc::new([]), length: 0 }
    }
}

impl Ord for Path {
    fn cmp(&self, other: &Self) -> Ordering {
        if Arc::ptr_eq(&self.shared, &other.shared) {
            return self.length.cmp(&other.length);
        }
        self.names().cmp(other.names())
    }
}

impl PartialOrd for Path {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", String::from_utf8_lossy(self.shown()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn path(text: &str) -> Path {
        Path::read(text.as_bytes())
    }

    #[test]
    fn paths_are_normalized() {
        for text in ["/a/b", "a/b", "//a///b/", "/./a/c/../b/.", "/../a/b"] {
            assert_eq!(path(text).shown(), b"/a/b", "{text}");
        }
        for text in ["", "/", "//", "/a/..", "/../.."] {
            assert!(path(text).is_root(), "{text}");
        }
    }

    #[test]
    fn descendants_sort_directly_after_their_directory() {
        let mut paths = ["/b", "/a-b", "/a/c/d", "/a", "/", "/a/c", "/a/c-"].map(path);
        paths.sort();
        assert_eq!(paths, ["/", "/a", "/a/c", "/a/c/d", "/a/c-", "/a-b", "/b"].map(path));
        assert!(path("/a/c").is_below(&path("/a")) && path("/a").is_below(&path("/")));
        assert!(!path("/a-b").is_below(&path("/a")) && !path("/a").is_below(&path("/a")));
    }

    #[test]
    fn a_hidden_name_hides_its_subtree_from_ancestors() {
        assert!(path("/a/_b/c").is_hidden_below(&path("/a")));
        assert!(path("/_a").is_hidden_below(&path("/")));
        assert!(!path("/a/_b/c").is_hidden_below(&path("/a/_b")));
        assert!(!path("/a/b_").is_hidden_below(&path("/")));
    }

    #[test]
    fn steps_lead_from_the_root_to_the_path() {
        assert!(path("/a/bc").steps().eq(["/", "/a", "/a/bc"].map(path)));
        assert!(path("/").steps().eq([path("/")]));
        assert_eq!((path("/").depth(), path("/a/bc").depth()), (0, 2));
        assert_eq!(["/", "/a", "/a/bc/d"].map(|text| path(text).ancestor_bytes()), [0, 0, 2 + 5]);
    }
}
