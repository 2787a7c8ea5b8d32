//! Writes v2 API responses as JSON. Field order, omitted fields and escaping match etcd byte for
//! byte.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use revd_replica::v2::{Event, Listing, Moment, Node};

/// A large response is generated on demand, in chunks of about this size.
const CHUNK_BYTES: usize = 64 << 10;

/// A longer value is escaped in slices of this many bytes. Escaping can make it six times as long.
const SLICE_BYTES: usize = 16 << 10;

/// JSON with gaps for long values, which are escaped only when the client is ready for them.
/// Iterating over it yields the output in chunks.
#[derive(Default)]
pub(super) struct LazyJson {
    out: Vec<u8>,
    /// The values, each with its position in `out`.
    gaps: VecDeque<(usize, Bytes)>,
    /// The number of bytes of `out` that have been yielded.
    taken: usize,
}

impl LazyJson {
    /// Whether all chunks have been yielded.
    pub(super) fn is_done(&self) -> bool {
        self.taken == self.out.len()
    }

    fn value(&mut self, value: &Bytes) {
        if value.len() <= SLICE_BYTES {
            return text(&mut self.out, value);
        }
        self.gaps.push_back((self.out.len() + 1, value.clone()));
        self.out.extend(b"\"\"");
    }
}

impl Iterator for LazyJson {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let Some((at, value)) = self.gaps.front_mut() else {
            let mut rest = std::mem::take(&mut self.out);
            rest.drain(..std::mem::take(&mut self.taken));
            return (!rest.is_empty()).then_some(rest);
        };
        let mut chunk = self.out[self.taken..*at].to_vec();
        self.taken = *at;
        // Do not split a UTF-8 character, which has at most three continuation bytes.
        let limit = value.len().min(SLICE_BYTES);
        let is_boundary = |at: &usize| value.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        let end = (limit.saturating_sub(3).max(1)..=limit).rfind(is_boundary).unwrap_or(limit);
        escape(&mut chunk, &value.split_to(end));
        if value.is_empty() {
            self.gaps.pop_front();
        }
        Some(chunk)
    }
}

/// Writes a JSON string as Go does: HTML-significant characters are escaped, and each invalid UTF-8
/// byte becomes U+FFFD.
pub(super) fn text(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    escape(out, text);
    out.push(b'"');
}

fn escape(out: &mut Vec<u8>, text: &[u8]) {
    for chunk in text.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' => out.extend(b"\\\""),
                '\\' => out.extend(b"\\\\"),
                '\n' => out.extend(b"\\n"),
                '\r' => out.extend(b"\\r"),
                '\t' => out.extend(b"\\t"),
                '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                    put(out, format_args!("\\u{:04x}", u32::from(character)));
                }
                _ => out.extend(character.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        chunk.invalid().iter().for_each(|_| out.extend(b"\\ufffd"));
    }
}

fn put(out: &mut Vec<u8>, what: std::fmt::Arguments<'_>) {
    out.write_fmt(what).expect("writing to a Vec cannot fail");
}

/// Writes a field name in the innermost open object.
fn field(out: &mut Vec<u8>, name: &str) {
    if out.last() != Some(&b'{') {
        out.push(b',');
    }
    put(out, format_args!("\"{name}\":"));
}

fn number(out: &mut Vec<u8>, name: &str, number: u64) {
    if number != 0 {
        field(out, name);
        put(out, format_args!("{number}"));
    }
}

/// Opens a node's object, and writes the fields that precede its children.
fn begin(json: &mut LazyJson, node: &Node, now: Moment) {
    let out = &mut json.out;
    out.push(b'{');
    if !node.path.is_root() {
        field(out, "key");
        text(out, node.path.shown());
    }
    if let Some(value) = &node.value {
        field(out, "value");
        json.value(value);
    }
    let out = &mut json.out;
    if node.is_dir {
        field(out, "dir");
        out.extend(b"true");
    }
    if let Some(at) = node.expires {
        field(out, "expiration");
        let at = Timestamp::from_nanosecond(at.0.into()).unwrap_or(Timestamp::MAX);
        put(out, format_args!("\"{at}\""));
    }
    number(out, "ttl", node.expires.map_or(0, |at| at.seconds_from(now)));
}

fn end(out: &mut Vec<u8>, node: &Node) {
    number(out, "modifiedIndex", node.modified);
    number(out, "createdIndex", node.created);
    out.push(b'}');
}

fn node(json: &mut LazyJson, name: &str, node: &Node, now: Moment) {
    field(&mut json.out, name);
    begin(json, node, now);
    end(&mut json.out, node);
}

/// Writes an event as one line. If `has_nodes` is false, the line contains only the action.
pub(super) fn event(event: &Event, has_nodes: bool) -> LazyJson {
    let out = format!("{{\"action\":\"{}\"", event.action.name()).into_bytes();
    let mut json = LazyJson { out, ..LazyJson::default() };
    if has_nodes {
        node(&mut json, "node", &event.node, event.at);
        if let Some(previous) = &event.previous {
            node(&mut json, "prevNode", previous, event.at);
        }
    }
    json.out.extend(b"}\n");
    json
}

/// Writes an error as one line.
pub(super) fn error(code: u16, message: &str, cause: &[u8], index: u64) -> Vec<u8> {
    let mut out = format!("{{\"errorCode\":{code},\"message\":\"{message}\"").into_bytes();
    if !cause.is_empty() {
        field(&mut out, "cause");
        text(&mut out, cause);
    }
    put(&mut out, format_args!(",\"index\":{index}}}\n"));
    out
}

/// The response to a `GET`, generated in chunks.
pub(super) struct ListingJson {
    listing: Listing,
    now: Moment,
    /// The nodes whose objects are still open, outermost first, each with whether a child has been
    /// written.
    open: Vec<(Arc<Node>, bool)>,
    is_started: bool,
}

impl ListingJson {
    /// Starts the response for `node`, whose descendants come from `listing`.
    pub(super) fn new(node: Arc<Node>, listing: Listing, now: Moment) -> Self {
        Self { listing, now, open: vec![(node, false)], is_started: false }
    }

    /// Closes the innermost open node.
    fn close(&mut self, out: &mut Vec<u8>) {
        let Some((node, has_children)) = self.open.pop() else { return };
        if has_children {
            out.push(b']');
        }
        end(out, &node);
    }
}

impl Iterator for ListingJson {
    type Item = LazyJson;

    fn next(&mut self) -> Option<LazyJson> {
        let mut json = LazyJson::default();
        if !self.is_started {
            self.is_started = true;
            json.out.extend(b"{\"action\":\"get\",\"node\":");
            begin(&mut json, &self.open[0].0, self.now);
        }
        while json.out.len() < CHUNK_BYTES && !self.open.is_empty() {
            let out = &mut json.out;
            let Some(child) = self.listing.next() else {
                while !self.open.is_empty() {
                    self.close(out);
                }
                out.extend(b"}\n");
                break;
            };
            while self.open.last().is_some_and(|(node, _)| !child.path.is_below(&node.path)) {
                self.close(out);
            }
            let (_, has_children) = self
                .open
                .last_mut()
                .expect("every node in a listing is below the listed directory");
            if std::mem::replace(has_children, true) {
                out.push(b',');
            } else {
                // `field` cannot be used here, because this may be the start of a chunk.
                out.extend(b",\"nodes\":[");
            }
            begin(&mut json, &child, self.now);
            self.open.push((child, false));
        }
        (!json.is_done()).then_some(json)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_is_split_into_bounded_chunks_at_character_boundaries() {
        for unit in ["😀".as_bytes(), "é€".as_bytes(), b"\x80", b"<", b"\xf0\x9f\x98"] {
            for offset in 0..5 {
                let value = [&b"aaaa"[..offset], &unit.repeat(2 * SLICE_BYTES)].concat();
                let (mut json, mut expected) = (LazyJson::default(), Vec::new());
                for _ in 0..2 {
                    json.value(&value.clone().into());
                    text(&mut expected, &value);
                }
                let chunks: Vec<_> = json.collect();
                assert!(chunks.iter().all(|chunk| chunk.len() <= 6 * SLICE_BYTES + 2));
                assert!(chunks.concat() == expected, "{unit:?} after {offset} bytes");
            }
        }
    }

    #[test]
    fn strings_are_escaped_as_in_go() {
        for (bytes, expected) in [
            (&b"a/b \x7f"[..], "a/b \x7f"),
            (b"<a> & \"b\" \\", r#"\u003ca\u003e \u0026 \"b\" \\"#),
            (b"\n\r\t\x00\x08\x0c\x1f", r"\n\r\t\u0000\u0008\u000c\u001f"),
            ("é 😀 \u{2028}\u{fffd}".as_bytes(), "é 😀 \\u2028\u{fffd}"),
            (b"a\xffb\xe2\x82c", r"a\ufffdb\ufffd\ufffdc"),
        ] {
            let mut out = Vec::new();
            text(&mut out, bytes);
            assert_eq!(String::from_utf8(out).unwrap(), format!("\"{expected}\""));
        }
    }
}
