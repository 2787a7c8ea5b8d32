//! Header fields: names with values.

/// What each field counts beside its own bytes (RFC 9113, section 6.5.2).
const OVERHEAD: usize = 32;

/// Up to this size, memory is kept for the fields of the next call.
const KEPT: usize = 4 << 10;

/// A field of an answer.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) is_usual: bool,
}

impl<'a> Field<'a> {
    /// A field whose value differs from answer to answer. The name has small letters.
    #[must_use]
    pub fn new(name: &'a str, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { name: name.as_bytes(), value: value.as_ref(), is_usual: false }
    }

    /// A field that many answers have with the same value. The client remembers it, so that it
    /// takes a single byte from the second time on.
    #[must_use]
    pub fn usual(name: &'a str, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { name: name.as_bytes(), value: value.as_ref(), is_usual: true }
    }
}

/// The fields of a request, in their order.
#[derive(Debug)]
pub struct Fields {
    text: Vec<u8>,
    /// Where the name and the value of each field end in `text`.
    ends: Vec<(usize, usize)>,
    name_end: usize,
    /// The bytes of all fields that have been read, kept or not.
    size: usize,
    limit: usize,
    /// The limit as it holds now, which may be lower.
    kept_max: usize,
}

impl Fields {
    pub(crate) fn new(limit: usize) -> Self {
        Self { text: Vec::new(), ends: Vec::new(), name_end: 0, size: 0, limit, kept_max: limit }
    }

    /// Keeps fields only up to this size, or up to the limit if that is lower.
    pub(crate) fn keep_at_most(&mut self, bytes: usize) {
        self.kept_max = bytes.min(self.limit);
    }

    /// The names and values. Names have small letters, and begin with a colon in the request line.
    pub fn iter(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let starts = std::iter::once(0).chain(self.ends.iter().map(|ends| ends.1));
        let field = |(start, (name, value))| (&self.text[start..name], &self.text[name..value]);
        starts.zip(self.ends.iter().copied()).map(field)
    }

    /// The value of the first field with this name.
    #[must_use]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.iter().find(|field| field.0 == name.as_bytes()).map(|field| field.1)
    }

    pub(crate) fn clear(&mut self) {
        self.text.clear();
        self.ends.clear();
        self.size = 0;
    }

    /// How large the fields are, by the rule of the limit.
    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    /// Gives back the memory of fields that were unusually long or many.
    pub(crate) fn shrink(&mut self) {
        if self.text.capacity() > KEPT || self.ends.capacity() > KEPT / OVERHEAD {
            *self = Self { kept_max: self.kept_max, ..Self::new(self.limit) };
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.size == 0
    }

    /// Whether there were more fields than the limit allows.
    pub(crate) const fn is_cut(&self) -> bool {
        self.size > self.kept_max
    }

    /// Whether there are so many fields that reading on would only cost time.
    pub(crate) const fn is_endless(&self) -> bool {
        self.size > self.limit.saturating_mul(2)
    }

    pub(crate) fn add(&mut self, name: &[u8], value: &[u8]) {
        self.text.extend_from_slice(name);
        self.name_ends();
        self.text.extend_from_slice(value);
        self.value_ends();
    }

    /// Where the next name or value is written.
    pub(crate) const fn text(&mut self) -> &mut Vec<u8> {
        &mut self.text
    }

    pub(crate) const fn name_ends(&mut self) {
        self.name_end = self.text.len();
    }

    pub(crate) fn value_ends(&mut self) {
        let start = self.ends.last().map_or(0, |ends| ends.1);
        self.size += self.text.len() - start + OVERHEAD;
        self.ends.push((self.name_end, self.text.len()));
    }

    /// The field that was added last.
    pub(crate) fn last(&self) -> (&[u8], &[u8]) {
        let (name, value) = *self.ends.last().expect("a field was added");
        let start = self.ends.iter().nth_back(1).map_or(0, |ends| ends.1);
        (&self.text[start..name], &self.text[name..value])
    }

    /// Drops the last field if it goes beyond the limit.
    pub(crate) fn settle(&mut self) {
        if self.is_cut() {
            self.ends.pop();
            self.text.truncate(self.ends.last().map_or(0, |ends| ends.1));
        }
    }
}
