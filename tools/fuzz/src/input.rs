//! The input format that the fuzz targets share: a list of byte strings, called *parts*, with a
//! separator between them. Unlike a length prefix, a separator stays valid when the fuzzer inserts
//! or removes bytes.

const SEPARATOR: &[u8; 4] = b"\xfe||\xfe";

/// The parts of an input; there is at least one.
pub(crate) fn parts(input: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = Some(input);
    std::iter::from_fn(move || {
        let bytes = rest?;
        let end = (0..bytes.len()).find(|&at| bytes[at..].first_chunk() == Some(SEPARATOR));
        rest = end.map(|end| &bytes[end + SEPARATOR.len()..]);
        Some(&bytes[..end.unwrap_or(bytes.len())])
    })
}

/// The non-empty parts of an input, each split into its first byte and the rest.
pub(crate) fn tagged_parts(input: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    parts(input).filter_map(|part| part.split_first().map(|(tag, rest)| (*tag, rest)))
}

/// The inverse of [`parts`].
pub(crate) fn join(parts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> Vec<u8> {
    let parts: Vec<Vec<u8>> = parts.into_iter().map(|part| part.as_ref().to_vec()).collect();
    parts.join(&SEPARATOR[..])
}

/// The bytes with a tag in front of them.
pub(crate) fn tagged(tag: u8, bytes: impl AsRef<[u8]>) -> Vec<u8> {
    [&[tag], bytes.as_ref()].concat()
}

/// A length-delimited protobuf field.
pub(crate) fn bytes_field(number: u32, bytes: impl AsRef<[u8]>) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::bytes::encode(number, &bytes.as_ref().to_vec(), &mut field);
    field
}

/// A varint protobuf field.
pub(crate) fn number_field(number: u32, value: u64) -> Vec<u8> {
    let mut field = Vec::new();
    prost::encoding::uint64::encode(number, &value, &mut field);
    field
}

/// The first `N` parts of an input. Missing parts are empty.
pub(crate) fn first_parts<const N: usize>(input: &[u8]) -> [&[u8]; N] {
    let mut parts = parts(input);
    std::array::from_fn(|_| parts.next().unwrap_or_default())
}

/// How many bytes arrive at a time when a stream is split. It varies with the input.
pub(crate) fn split_step(input: &[u8]) -> usize {
    1 + input.len() % 23
}

/// HTTP headers from `name:value` lines. Lines that an HTTP parser would reject are skipped.
pub(crate) fn headers(lines: &[u8]) -> http::HeaderMap {
    let header = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| *byte == b':')?);
        Some((http::HeaderName::from_bytes(name).ok()?, value[1..].try_into().ok()?))
    };
    lines.split(|byte| *byte == b'\n').filter_map(header).collect()
}
