//! Sends a snapshot in chunks, each after the acknowledgement of the one before. So a transfer
//! takes the memory of one chunk at either end and in between, however slow the peer is.
//!
//! After a timeout, the sender repeats only the small first chunk. The current one counts as lost
//! once that has overtaken it, because copies would queue up on a slow link.

use std::io;

use super::files::INCOMING_SNAPSHOT;
use super::message::{Chunk, Notice, TransferId};
use super::snapshot::{Head, NewFile, checksum, next_chunk};
use super::{Error, SnapshotStream, Storage};
use crate::{Index, NodeId, Position};

/// The wait for an acknowledgement doubles up to this many election timeouts. Then the transfer
/// has failed.
pub(super) const TIMEOUTS_MAX: u64 = 16;

/// Times are in ticks.
pub(super) struct Outgoing {
    pub(super) position: Position,
    stream: SnapshotStream,
    first: Chunk,
    chunk: Chunk,
    stage: Stage,
    first_sent: u64,
    due: u64,
    wait: u64,
}

#[derive(Clone, Copy, PartialEq)]
enum Stage {
    Unsent,
    Sent,
    Overdue,
    Stored,
    Cancelled,
}

pub(super) enum Step {
    Wait,
    Send(Chunk),
    Delivered,
    Failed,
}

impl Outgoing {
    pub(super) fn new(id: TransferId, head: &Head, stream: SnapshotStream, now: u64) -> Self {
        let data = head.encode();
        let chunk = Chunk { id, offset: 0, checksum: checksum(0, &data), data: data.into() };
        let (position, first, stage) = (head.position, chunk.clone(), Stage::Unsent);
        Self { position, stream, first, chunk, stage, first_sent: now, due: now, wait: 0 }
    }

    pub(super) fn acknowledge(&mut self, notice: &Notice) {
        self.stage = match *notice {
            Notice::Stored(id, _) | Notice::Cancelled(id) if id != self.chunk.id => return,
            Notice::Stored(_, offset) if offset == self.chunk.offset => Stage::Stored,
            Notice::Stored(_, 0) if self.stage == Stage::Overdue => Stage::Unsent,
            Notice::Cancelled(_) => Stage::Cancelled,
            _ => return,
        };
    }

    pub(super) fn step(&mut self, now: u64, timeout: u64) -> io::Result<Step> {
        self.wait = self.wait.max(timeout);
        if self.stage == Stage::Stored {
            if self.chunk.data.is_empty() {
                return Ok(Step::Delivered);
            }
            let (data, before) = (next_chunk(&mut self.stream)?, &self.chunk);
            let (offset, checksum) =
                (before.offset + before.data.len() as u64, checksum(before.checksum, &data));
            self.chunk = Chunk { id: before.id, offset, checksum, data: data.into() };
            self.wait = (2 * (now - self.first_sent)).clamp(timeout, TIMEOUTS_MAX / 4 * timeout);
            (self.first_sent, self.stage) = (now, Stage::Unsent);
        }
        let (chunk, stage) = match self.stage {
            Stage::Cancelled => return Ok(Step::Failed),
            Stage::Unsent => (&self.chunk, Stage::Sent),
            _ if now < self.due => return Ok(Step::Wait),
            _ if self.wait >= TIMEOUTS_MAX * timeout => return Ok(Step::Failed),
            _ => {
                self.wait *= 2;
                (&self.first, Stage::Overdue)
            }
        };
        (self.stage, self.due) = (stage, now + self.wait);
        Ok(Step::Send(chunk.clone()))
    }
}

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
        let file = storage.begin_file(INCOMING_SNAPSHOT, head)?;
        *incoming = Some(Incoming { from, id: chunk.id, file, last_heard: now });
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

/// What a leader remembers of a follower's last transfer. Times are in ticks.
#[derive(Default)]
pub(super) struct CatchUp {
    /// The log keeps the entries after this snapshot, until that time.
    pub(super) index: Index,
    pub(super) until: u64,
    /// Without a backoff, followers that cannot store a snapshot would take all turns.
    pub(super) failures: u32,
    pub(super) retry_at: u64,
}
