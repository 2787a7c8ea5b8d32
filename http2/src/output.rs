//! What is to be sent to the client.

use std::collections::VecDeque;

use bytes::{Buf, Bytes};

use crate::frame::{HEAD, head};

/// Data with at least this many bytes are sent from where they are. Fewer are copied, which is
/// cheaper than to send them apart.
const APART: usize = 4096;

/// The bytes that wait to be sent, in their order.
#[derive(Debug, Default)]
pub(crate) struct Output {
    /// What comes before `tail`.
    parts: VecDeque<Bytes>,
    tail: Vec<u8>,
    /// How many bytes of `tail` have been sent.
    sent: usize,
    length: usize,
    /// How many frames among the first `counted` bytes answer the client's housekeeping, and how
    /// many behind them. A client that reads slowly may never have read everything.
    owed_first: u32,
    counted: usize,
    owed: u32,
    /// Buffers of which parts wait here: the position at which each is freed, and its size.
    pins: VecDeque<(u64, usize)>,
    pinned: usize,
    /// How many bytes were ever sent.
    position: u64,
}

/// So much memory is kept for what is sent next.
const KEPT: usize = 8 << 10;

/// So many places for parts are kept.
const KEPT_PARTS: usize = 64;

impl Output {
    pub(crate) const fn len(&self) -> usize {
        self.length
    }

    /// The size of the buffers that stay allocated until more is sent.
    pub(crate) const fn pinned(&self) -> usize {
        self.pinned
    }

    /// Notes that a buffer of `bytes` stays allocated until the output, and `more` bytes that are
    /// added next, are sent.
    pub(crate) fn pin(&mut self, bytes: usize, more: usize) {
        // Smaller data are copied.
        if bytes >= APART {
            self.pins.push_back((self.position + (self.length + more) as u64, bytes));
            self.pinned += bytes;
        }
    }

    pub(crate) const fn owed(&self) -> u32 {
        self.owed_first.saturating_add(self.owed)
    }

    /// The parts in their order.
    pub(crate) fn parts(&self) -> impl Iterator<Item = &[u8]> {
        let tail = (self.sent < self.tail.len()).then(|| &self.tail[self.sent..]);
        self.parts.iter().map(AsRef::as_ref).chain(tail)
    }

    /// Forgets bytes that have been sent.
    pub(crate) fn advance(&mut self, mut count: usize) {
        assert!(count <= self.length, "more bytes were sent than there were");
        self.length -= count;
        self.position += count as u64;
        while let Some((_, bytes)) = self.pins.pop_front_if(|(end, _)| *end <= self.position) {
            self.pinned -= bytes;
        }
        self.counted = self.counted.saturating_sub(count);
        if self.counted == 0 {
            (self.owed_first, self.counted) = (std::mem::take(&mut self.owed), self.length);
        }
        while let Some(part) = self.parts.front_mut().filter(|_| count > 0) {
            let taken = count.min(part.len());
            part.advance(taken);
            count -= taken;
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
        self.sent += count;
        if self.length == 0 {
            self.tail.clear();
            self.tail.shrink_to(KEPT);
            self.parts.shrink_to(KEPT_PARTS);
            self.pins.shrink_to(KEPT_PARTS);
            (self.sent, self.owed_first) = (0, 0);
        } else if self.sent > KEPT.max(self.tail.len() / 2) {
            self.tail.drain(..std::mem::take(&mut self.sent));
            // The client may never read the rest.
            self.tail.shrink_to(KEPT.max(2 * self.tail.len()));
        }
    }

    /// Adds a frame whose payload `write` appends.
    pub(crate) fn frame(
        &mut self,
        kind: u8,
        flags: u8,
        stream: u32,
        write: impl FnOnce(&mut Vec<u8>),
    ) {
        let start = self.tail.len();
        self.tail.extend_from_slice(&[0; HEAD]);
        write(&mut self.tail);
        let length = self.tail.len() - start - HEAD;
        self.tail[start..start + HEAD].copy_from_slice(&head(kind, flags, stream, length));
        self.length += HEAD + length;
    }

    /// As [`Output::frame`], for an answer to the client's housekeeping.
    pub(crate) fn owe(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) {
        self.owed += 1;
        self.frame(kind, flags, stream, |bytes| bytes.extend_from_slice(payload));
    }

    /// Lets the last answer to housekeeping count for so many more.
    pub(crate) const fn weigh(&mut self, more: usize) {
        self.owed = self.owed.saturating_add(more as u32);
    }

    /// Adds a frame with data.
    pub(crate) fn data(&mut self, kind: u8, flags: u8, stream: u32, data: Bytes) {
        if data.len() < APART {
            return self.frame(kind, flags, stream, |bytes| bytes.extend_from_slice(&data));
        }
        self.tail.extend_from_slice(&head(kind, flags, stream, data.len()));
        self.length += HEAD + data.len();
        let mut before = Bytes::from(std::mem::take(&mut self.tail));
        before.advance(std::mem::take(&mut self.sent));
        self.parts.extend([before, data]);
    }
}
