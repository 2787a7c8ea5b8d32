//! Answers as JSON, byte for byte as etcd writes them: the order of the fields, what is left out,
//! and which characters are escaped.

use std::collections::VecDeque;
use std::io::Write;
use std::sync::Arc;

use bytes::Bytes;
use jiff::Timestamp;
use revd_replica::v2::{Event, Listing, Moment, Node};

/// A long answer is made in pieces of about this many bytes, when the client has taken the last
/// one.
const PIECE_BYTES: usize = 64 << 10;

/// A longer value is escaped in slices of this many bytes. Escaping can make it six times as long.
const SLICE_BYTES: usize = 16 << 10;

/// JSON with gaps for long values, which are escaped only when the client is ready for them. An
/// iterator over its pieces.
#[derive(Default)]
pub(super) struct Draft {
    out: Vec<u8>,
    /// The values, each with its position in `out`.
    gaps: VecDeque<(usize, Bytes)>,
    /// How many bytes of `out` were returned.
    taken: usize,
}

impl Draft {
    /// Whether all pieces were returned.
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

impl Iterator for Draft {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let Some((at, value)) = self.gaps.front_mut() else {
            let mut rest = std::mem::take(&mut self.out);
            rest.drain(..std::mem::take(&mut self.taken));
            return (!rest.is_empty()).then_some(rest);
        };
        let mut piece = self.out[self.taken..*at].to_vec();
        self.taken = *at;
        // A character has at most three continuation bytes, and must not be cut.
        let most = value.len().min(SLICE_BYTES);
        let is_boundary = |at: &usize| value.get(*at).is_none_or(|byte| byte & 0xc0 != 0x80);
        let end = (most.saturating_sub(3).max(1)..=most).rfind(is_boundary).unwrap_or(most);
        escape(&mut piece, &value.split_to(end));
        if value.is_empty() {
            self.gaps.pop_front();
        }
        Some(piece)
    }
}

/// Writes a text. Characters that mean something in HTML are escaped; each byte that belongs to no
/// character becomes U+FFFD.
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
    out.write_fmt(what).expect("a vector grows as needed");
}

/// Begins a field of the object that was begun last.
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

/// Begins a node, up to where its children stand.
fn begin(draft: &mut Draft, node: &Node, now: Moment) {
    let out = &mut draft.out;
    out.push(b'{');
    if !node.path.is_root() {
        field(out, "key");
        text(out, node.path.shown());
    }
    if let Some(value) = &node.value {
        field(out, "value");
        draft.value(value);
    }
    let out = &mut draft.out;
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

fn node(draft: &mut Draft, name: &str, node: &Node, now: Moment) {
    field(&mut draft.out, name);
    begin(draft, node, now);
    end(&mut draft.out, node);
}

/// An event as a line. Without its nodes, it tells the action alone.
pub(super) fn event(event: &Event, has_nodes: bool) -> Draft {
    let out = format!("{{\"action\":\"{}\"", event.action.name()).into_bytes();
    let mut draft = Draft { out, ..Draft::default() };
    if has_nodes {
        node(&mut draft, "node", &event.node, event.at);
        if let Some(previous) = &event.previous {
            node(&mut draft, "prevNode", previous, event.at);
        }
    }
    draft.out.extend(b"}\n");
    draft
}

/// An error as a line.
pub(super) fn error(code: u16, message: &str, cause: &[u8], index: u64) -> Vec<u8> {
    let mut out = format!("{{\"errorCode\":{code},\"message\":\"{message}\"").into_bytes();
    if !cause.is_empty() {
        field(&mut out, "cause");
        text(&mut out, cause);
    }
    put(&mut out, format_args!(",\"index\":{index}}}\n"));
    out
}

/// The answer to a read, in pieces.
pub(super) struct Found {
    listing: Listing,
    now: Moment,
    /// The nodes whose end is not written yet, each in the one before it; with whether it has
    /// children so far.
    open: Vec<(Arc<Node>, bool)>,
    has_begun: bool,
}

impl Found {
    /// A node with what is listed in it.
    pub(super) fn new(node: Arc<Node>, listing: Listing, now: Moment) -> Self {
        Self { listing, now, open: vec![(node, false)], has_begun: false }
    }

    /// Ends the node that was begun last.
    fn close(&mut self, out: &mut Vec<u8>) {
        let Some((node, has_children)) = self.open.pop() else { return };
        if has_children {
            out.push(b']');
        }
        end(out, &node);
    }
}

impl Iterator for Found {
    type Item = Draft;

    fn next(&mut self) -> Option<Draft> {
        let mut draft = Draft::default();
        if !self.has_begun {
            self.has_begun = true;
            draft.out.extend(b"{\"action\":\"get\",\"node\":");
            begin(&mut draft, &self.open[0].0, self.now);
        }
        while draft.out.len() < PIECE_BYTES && !self.open.is_empty() {
            let out = &mut draft.out;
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
            let (_, has_children) = self.open.last_mut().expect("the first has all others in it");
            if std::mem::replace(has_children, true) {
                out.push(b',');
            } else {
                // A piece may end right before this.
                out.extend(b",\"nodes\":[");
            }
            begin(&mut draft, &child, self.now);
            self.open.push((child, false));
        }
        (!draft.is_done()).then_some(draft)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_comes_in_bounded_pieces_that_cut_no_character() {
        for unit in ["😀".as_bytes(), "é€".as_bytes(), b"\x80", b"<", b"\xf0\x9f\x98"] {
            for offset in 0..5 {
                let value = [&b"aaaa"[..offset], &unit.repeat(2 * SLICE_BYTES)].concat();
                let (mut draft, mut expected) = (Draft::default(), Vec::new());
                for _ in 0..2 {
                    draft.value(&value.clone().into());
                    text(&mut expected, &value);
                }
                let pieces: Vec<_> = draft.collect();
                assert!(pieces.iter().all(|piece| piece.len() <= 6 * SLICE_BYTES + 2));
                assert!(pieces.concat() == expected, "{unit:?} after {offset} bytes");
            }
        }
    }

    #[test]
    fn texts_are_escaped_as_by_go() {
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
