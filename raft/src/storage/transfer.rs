//! Sends a snapshot in chunks, each after the acknowledgement of the one before. So a transfer
//! takes the memory of one chunk at either end and in between, however slow the peer is.

use std::{fmt, io};

use super::message::{Chunk, Notice, TransferId};
use super::snapshot::{Head, NewFile, checksum, next_chunk};
use super::{Error, SnapshotStream, Storage};
use crate::{NodeId, Position};

/// The wait for an acknowledgement doubles up to this many election timeouts. Then the transfer
/// has failed.
pub(super) const TIMEOUTS_MAX: u64 = 16;

/// Times are in ticks.
pub(super) struct Outgoing {
    pub(super) position: Position,
    /// `None` if the whole state was sent at once, to release 0.1.3, which acknowledges no chunks.
    stream: Option<SnapshotStream>,
    chunk: Chunk,
    first_sent: u64,
    due: u64,
    wait: u64,
    is_stored: bool,
    is_cancelled: bool,
}

pub(super) enum Step {
    Wait,
    Send(Chunk),
    Delivered,
    Failed,
}

impl Outgoing {
    pub(super) fn new(
        id: TransferId,
        head: &Head,
        stream: Option<SnapshotStream>,
        now: u64,
        timeout: u64,
    ) -> Self {
        let data = head.encode();
        let chunk = Chunk { id, offset: 0, checksum: checksum(0, &data), data: data.into() };
        let (position, is_stored, is_cancelled) = (head.position, false, false);
        Self {
            position,
            stream,
            chunk,
            first_sent: now,
            due: now,
            wait: timeout,
            is_stored,
            is_cancelled,
        }
    }

    pub(super) const fn id(&self) -> TransferId {
        self.chunk.id
    }

    pub(super) fn acknowledge(&mut self, notice: &Notice) {
        match *notice {
            Notice::Stored(id, offset) => {
                self.is_stored |= (id, offset) == (self.id(), self.chunk.offset)
            }
            Notice::Cancelled(id) => self.is_cancelled |= id == self.id(),
            _ => {}
        }
    }

    pub(super) fn step(&mut self, now: u64, timeout: u64) -> io::Result<Step> {
        if std::mem::take(&mut self.is_stored) {
            let Some(stream) = self.stream.as_mut().filter(|_| !self.chunk.data.is_empty()) else {
                return Ok(Step::Delivered);
            };
            let (data, before) = (next_chunk(stream)?, &self.chunk);
            let (offset, checksum) =
                (before.offset + before.data.len() as u64, checksum(before.checksum, &data));
            self.chunk = Chunk { id: before.id, offset, checksum, data: data.into() };
            self.wait = (2 * (now - self.first_sent)).clamp(timeout, TIMEOUTS_MAX / 4 * timeout);
            (self.first_sent, self.due) = (now, now);
        }
        // After a cancellation, this is the backoff.
        if now < self.due {
            return Ok(Step::Wait);
        }
        if self.is_cancelled || self.wait > TIMEOUTS_MAX * timeout {
            return Ok(Step::Failed);
        }
        (self.due, self.wait) = (now + self.wait, 2 * self.wait);
        Ok(if self.stream.is_some() { Step::Send(self.chunk.clone()) } else { Step::Wait })
    }
}

impl fmt::Debug for Outgoing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the snapshot at {}, byte {}", self.position, self.chunk.offset)
    }
}

#[derive(Debug)]
pub(super) struct Incoming {
    pub(super) from: NodeId,
    pub(super) id: TransferId,
    pub(super) file: NewFile,
    pub(super) last_heard: u64,
}

/// Stores a chunk, and returns whether it belongs to the transfer that `incoming` then has.
pub(super) fn store(
    incoming: &mut Option<Incoming>,
    from: NodeId,
    chunk: &Chunk,
    storage: &Storage,
    now: u64,
) -> Result<bool, Error> {
    if chunk.offset == 0
        && incoming.as_ref().is_none_or(|it| it.id < chunk.id)
        && let Some(head) = Head::decode(&mut &chunk.data[..])
    {
        // Both files have the same name.
        *incoming = None;
        *incoming = Some(Incoming {
            from,
            id: chunk.id,
            file: storage.begin_incoming(head)?,
            last_heard: now,
        });
    }
    let Some(mut current) = incoming.take_if(|it| it.id == chunk.id) else { return Ok(false) };
    let is_repeated = chunk.offset < current.file.len && !chunk.data.is_empty();
    if !is_repeated {
        current.file.append(&chunk.data)?;
    }
    let is_valid = is_repeated || current.file.checksum == chunk.checksum;
    *incoming = is_valid.then_some(Incoming { last_heard: now, ..current });
    Ok(is_valid)
}
