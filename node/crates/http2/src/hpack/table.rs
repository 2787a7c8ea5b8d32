//! The HPACK static and dynamic tables (RFC 7541, sections 2.3 and 4).

use std::collections::VecDeque;

/// The overhead that each entry adds to the table size.
const FIELD_OVERHEAD_BYTES: usize = 32;

/// The static table. Indexes start at 1.
const STATIC: [(&[u8], &[u8]); 61] = [
    (b":authority", b""),
    (b":method", b"GET"),
    (b":method", b"POST"),
    (b":path", b"/"),
    (b":path", b"/index.html"),
    (b":scheme", b"http"),
    (b":scheme", b"https"),
    (b":status", b"200"),
    (b":status", b"204"),
    (b":status", b"206"),
    (b":status", b"304"),
    (b":status", b"400"),
    (b":status", b"404"),
    (b":status", b"500"),
    (b"accept-charset", b""),
    (b"accept-encoding", b"gzip, deflate"),
    (b"accept-language", b""),
    (b"accept-ranges", b""),
    (b"accept", b""),
    (b"access-control-allow-origin", b""),
    (b"age", b""),
    (b"allow", b""),
    (b"authorization", b""),
    (b"cache-control", b""),
    (b"content-disposition", b""),
    (b"content-encoding", b""),
    (b"content-language", b""),
    (b"content-length", b""),
    (b"content-location", b""),
    (b"content-range", b""),
    (b"content-type", b""),
    (b"cookie", b""),
    (b"date", b""),
    (b"etag", b""),
    (b"expect", b""),
    (b"expires", b""),
    (b"from", b""),
    (b"host", b""),
    (b"if-match", b""),
    (b"if-modified-since", b""),
    (b"if-none-match", b""),
    (b"if-range", b""),
    (b"if-unmodified-since", b""),
    (b"last-modified", b""),
    (b"link", b""),
    (b"location", b""),
    (b"max-forwards", b""),
    (b"proxy-authenticate", b""),
    (b"proxy-authorization", b""),
    (b"range", b""),
    (b"referer", b""),
    (b"refresh", b""),
    (b"retry-after", b""),
    (b"server", b""),
    (b"set-cookie", b""),
    (b"strict-transport-security", b""),
    (b"transfer-encoding", b""),
    (b"user-agent", b""),
    (b"vary", b""),
    (b"via", b""),
    (b"www-authenticate", b""),
];

/// An entry of the dynamic table.
#[derive(Debug, Default)]
struct Entry {
    /// The name, followed by the value. `name` is the length of the name.
    text: Vec<u8>,
    name: usize,
}

/// The table for one direction of a connection. When it is full, the oldest entries are evicted.
#[derive(Debug)]
pub(super) struct Table {
    /// Newest first.
    dynamic: VecDeque<Entry>,
    size: usize,
    limit: usize,
    /// An evicted entry whose allocation can be reused.
    spare: Option<Entry>,
}

impl Table {
    pub(super) fn new(limit: usize) -> Self {
        Self { dynamic: VecDeque::new(), size: 0, limit, spare: None }
    }

    /// The name and value at an index.
    pub(super) fn get(&self, index: usize) -> Option<(&[u8], &[u8])> {
        let index = index.checked_sub(1)?;
        if let Some(field) = STATIC.get(index) {
            return Some(*field);
        }
        let entry = self.dynamic.get(index - STATIC.len())?;
        Some(entry.text.split_at(entry.name))
    }

    /// The index of an entry with this name, and whether its value matches too.
    pub(super) fn find(&self, name: &[u8], value: &[u8]) -> Option<(usize, bool)> {
        let is_same = |entry: &Entry| entry.text.split_at(entry.name) == (name, value);
        if let Some(position) = self.dynamic.iter().position(is_same) {
            return Some((STATIC.len() + position + 1, true));
        }
        let named = STATIC.iter().position(|field| field.0 == name)?;
        let same = STATIC[named..].iter().take_while(|field| field.0 == name);
        let same = same.map(|field| field.1).position(|other| other == value);
        Some(same.map_or((named + 1, false), |position| (named + position + 1, true)))
    }

    /// Adds an entry. One that is larger than the table empties the table and is not added.
    pub(super) fn add(&mut self, name: &[u8], value: &[u8]) {
        let size = name.len() + value.len() + FIELD_OVERHEAD_BYTES;
        self.shrink(self.limit.saturating_sub(size));
        if size > self.limit {
            return;
        }
        // An entry must not allocate more than its accounted size.
        let spare = self.spare.take().filter(|spare| spare.text.capacity() <= size);
        let mut entry = spare.unwrap_or_default();
        entry.text.clear();
        entry.text.reserve_exact(size - FIELD_OVERHEAD_BYTES);
        entry.text.extend_from_slice(name);
        entry.text.extend_from_slice(value);
        entry.name = name.len();
        self.dynamic.push_front(entry);
        self.size += size;
    }

    /// Sets the maximum table size in bytes.
    pub(super) fn resize(&mut self, limit: usize) {
        self.limit = limit;
        self.shrink(limit);
    }

    fn shrink(&mut self, size: usize) {
        while self.size > size {
            let entry = self.dynamic.pop_back().expect("a table of nonzero size has an entry");
            self.size -= entry.text.len() + FIELD_OVERHEAD_BYTES;
            self.spare = Some(entry);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_entry_has_the_lowest_index_and_the_oldest_is_evicted() {
        let mut table = Table::new(100);
        table.add(b"a", b"1");
        table.add(b"b", b"2");
        assert_eq!(table.get(62), Some((&b"b"[..], &b"2"[..])));
        assert_eq!(table.find(b"a", b"1"), Some((63, true)));
        table.add(b"c", b"3");
        assert_eq!((table.find(b"a", b"1"), table.get(64)), (None, None));
        table.add(&[7; 90], b"");
        assert_eq!((table.get(62), table.size), (None, 0));
    }

    #[test]
    fn a_short_field_does_not_keep_the_memory_of_a_long_one() {
        let mut table = Table::new(4096);
        table.add(b"a", &[7; 4_050]);
        table.add(b"b", b"2");
        let memory: usize = table.dynamic.iter().map(|entry| entry.text.capacity()).sum();
        assert!(memory <= table.size, "{memory} bytes for a table of {}", table.size);
    }

    #[test]
    fn static_entries_are_found() {
        let table = Table::new(0);
        assert_eq!(table.get(8), Some((&b":status"[..], &b"200"[..])));
        assert_eq!(table.find(b":status", b"404"), Some((13, true)));
        assert_eq!(table.find(b":status", b"429"), Some((8, false)));
        assert_eq!(table.get(61), Some((&b"www-authenticate"[..], &b""[..])));
        assert_eq!(table.get(0), None);
    }
}
