//! Header fields of requests and responses.

/// The overhead that each field adds to the size of a header list (RFC 9113, section 6.5.2).
const FIELD_OVERHEAD_BYTES: usize = 32;

/// Buffers up to this size are reused for the next request.
const BYTES_RETAINED: usize = 4 << 10;

/// A response header or trailer.
#[derive(Clone, Copy, Debug)]
pub struct Field<'a> {
    pub(crate) name: &'a [u8],
    pub(crate) value: &'a [u8],
    pub(crate) is_indexed: bool,
}

impl<'a> Field<'a> {
    /// A field whose value varies between responses. The name must be lower case.
    #[must_use]
    pub fn new(name: &'a str, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { name: name.as_bytes(), value: value.as_ref(), is_indexed: false }
    }

    /// A field that many responses repeat with the same value. It is added to the HPACK dynamic
    /// table, so that each repetition takes one byte.
    #[must_use]
    pub fn indexed(name: &'a str, value: &'a (impl AsRef<[u8]> + ?Sized)) -> Self {
        Self { name: name.as_bytes(), value: value.as_ref(), is_indexed: true }
    }
}

/// The header fields of a request, in the order received.
#[derive(Debug)]
pub struct Fields {
    text: Vec<u8>,
    /// The end offsets of each field's name and value in `text`.
    ends: Vec<(usize, usize)>,
    name_end: usize,
    /// The size of all decoded fields, including discarded ones.
    size: usize,
    limit: usize,
    /// The size above which fields are discarded. It is at most `limit`.
    soft_limit: usize,
}

impl Fields {
    pub(crate) fn new(limit: usize) -> Self {
        Self { text: Vec::new(), ends: Vec::new(), name_end: 0, size: 0, limit, soft_limit: limit }
    }

    /// Discards fields beyond this size, or beyond `limit` if that is lower.
    pub(crate) fn set_soft_limit(&mut self, bytes: usize) {
        self.soft_limit = bytes.min(self.limit);
    }

    /// The names and values. Names are lower case, and those of pseudo-headers start with a colon.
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

    /// The header list size as RFC 9113 defines it.
    pub(crate) const fn size(&self) -> usize {
        self.size
    }

    /// Frees the buffers if an unusually large header list has grown them.
    pub(crate) fn shrink(&mut self) {
        if self.text.capacity() > BYTES_RETAINED
            || self.ends.capacity() > BYTES_RETAINED / FIELD_OVERHEAD_BYTES
        {
            *self = Self { soft_limit: self.soft_limit, ..Self::new(self.limit) };
        }
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.size == 0
    }

    /// Whether fields were discarded because they exceed the soft limit.
    pub(crate) const fn is_truncated(&self) -> bool {
        self.size > self.soft_limit
    }

    /// Whether the fields exceed twice the limit, at which point decoding is abandoned.
    pub(crate) const fn exceeds_hard_limit(&self) -> bool {
        self.size > self.limit.saturating_mul(2)
    }

    pub(crate) fn add(&mut self, name: &[u8], value: &[u8]) {
        self.text.extend_from_slice(name);
        self.finish_name();
        self.text.extend_from_slice(value);
        self.finish_value();
    }

    /// The buffer to which the decoder appends the next name or value.
    pub(crate) const fn text(&mut self) -> &mut Vec<u8> {
        &mut self.text
    }

    pub(crate) const fn finish_name(&mut self) {
        self.name_end = self.text.len();
    }

    pub(crate) fn finish_value(&mut self) {
        let start = self.ends.last().map_or(0, |ends| ends.1);
        self.size += self.text.len() - start + FIELD_OVERHEAD_BYTES;
        self.ends.push((self.name_end, self.text.len()));
    }

    /// The field that was added last.
    pub(crate) fn last(&self) -> (&[u8], &[u8]) {
        let (name, value) =
            *self.ends.last().expect("`last` is called only after a field was added");
        let start = self.ends.iter().nth_back(1).map_or(0, |ends| ends.1);
        (&self.text[start..name], &self.text[name..value])
    }

    /// Discards the last field if the list exceeds the soft limit.
    pub(crate) fn enforce_limit(&mut self) {
        if self.is_truncated() {
            self.ends.pop();
            self.text.truncate(self.ends.last().map_or(0, |ends| ends.1));
        }
    }
}
