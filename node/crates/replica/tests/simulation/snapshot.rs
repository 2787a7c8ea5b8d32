//! Transfers Raft snapshots between simulated members, chunk by chunk.

use revd_raft::{NodeId, SnapshotOutcome};
use revd_replica::event_loop::PeerEvent;
use revd_replica::{Incoming, Outgoing, ReceiveError};
use revd_sim::{Checked, Life, Time};

use crate::event::{Event, MS, SECOND};
use crate::lasting::Lasting;
use crate::member::{id, idx_of};
use crate::world::{World, note};

/// The approximate size of a chunk in bytes.
const CHUNK: usize = 8 << 10;

/// The longest pause between two chunks, unless one is lost.
const CHUNK_PAUSE: Time = 30 * MS;

/// The server's limit for a small snapshot.
const TIMEOUT: Time = 30 * SECOND;

/// A transfer from one incarnation of a member to one incarnation of another.
pub(crate) struct Transfer {
    number: u64,
    from: Life,
    to: Life,
    outgoing: Outgoing,
    incoming: Incoming,
    begun: Time,
}

impl World {
    pub(crate) fn begin_transfer(&mut self, from: usize, outgoing: Outgoing) {
        self.supersede(&outgoing);
        let receiver = self.members.get(idx_of(outgoing.to())).filter(|member| member.is_up());
        let begun = receiver.map(|it| (it.life, Incoming::begin(it.process().machine.file())));
        let (to, incoming) = match begun {
            Some((to, Ok(incoming))) => (to, incoming),
            Some((to, Err(error))) => return self.receive_failed(from, to.member, &error),
            None => return self.snapshot_failed(from, outgoing.to()),
        };
        note!(self, "{}: sends a snapshot to {}", from + 1, outgoing.to());
        self.totals.snapshots_sent += 1;
        let (number, from) = (self.totals.snapshots_sent, self.members[from].life);
        self.transfers.push(Transfer { number, from, to, outgoing, incoming, begun: self.time });
        self.queue.push(self.time + 1, Event::Chunk(number));
    }

    /// As in the server, a later leader need not wait for a transfer that a fault delays.
    fn supersede(&mut self, later: &Outgoing) {
        let is_superseded = |it: &Transfer| {
            it.outgoing.to() == later.to() && it.outgoing.term() < later.term() && self.gives_up(it)
        };
        let Some(at) = self.transfers.iter().position(is_superseded) else { return };
        let Transfer { from, .. } = self.transfers.swap_remove(at);
        if self.lives(from) {
            self.snapshot_failed(from.member, later.to());
        }
    }

    /// As in the server, a receiver without room tells its event loop, and frees what has arrived.
    fn receive_failed(&mut self, from: usize, to: usize, error: &ReceiveError) {
        if matches!(error, ReceiveError::Import(error) if error.is_full()) {
            let process = self.members[to].process_mut();
            process.notify(PeerEvent::NoRoomForSnapshot);
            // If this fails, the next transfer removes the file.
            let _ = Incoming::clear(process.machine.file());
            self.drive_later(to);
        }
        self.snapshot_failed(from, id(to));
    }

    fn snapshot_failed(&mut self, from: usize, to: NodeId) {
        self.totals.snapshots_failed += 1;
        self.snapshot_sent(from, to, SnapshotOutcome::Failed);
    }

    fn snapshot_sent(&mut self, from: usize, to: NodeId, outcome: SnapshotOutcome) {
        self.members[from].process_mut().notify(PeerEvent::SnapshotSent { to, outcome });
        self.drive_later(from);
    }

    fn lives(&self, life: Life) -> bool {
        let member = &self.members[life.member];
        member.is_up() && member.life == life
    }

    /// Whether a lasting fault keeps every chunk from being read, sent or written.
    fn is_stuck(&self, transfer: &Transfer) -> bool {
        use Lasting::{HungDisk, HungWrites, SmallMtu};
        let [from, to] = [transfer.from, transfer.to].map(|it| self.members[it.member].lasting);
        matches!(from, Some(HungDisk | SmallMtu))
            || matches!(to, Some(HungDisk | HungWrites | SmallMtu))
    }

    /// Whether the server would have ended a transfer that a lasting fault delays. Other transfers
    /// go on, so that stale snapshots arrive too.
    fn gives_up(&self, transfer: &Transfer) -> bool {
        let (from, to) = (transfer.from.member, transfer.to.member);
        let is_over = self.time >= transfer.begun + TIMEOUT || !self.members[from].leads();
        is_over && !(self.is_healthy(from) && self.is_healthy(to))
    }

    /// The next chunk of a snapshot arrives or is lost.
    pub(crate) fn chunk(&mut self, number: u64) -> Checked {
        let at = self.transfers.iter().position(|transfer| transfer.number == number);
        let Some(mut transfer) = at.map(|at| self.transfers.swap_remove(at)) else {
            return Ok(());
        };
        let (from, to) = (transfer.from.member, transfer.to.member);
        let way = (from, to);
        let [arrival, _] = self.network.arrivals(&mut self.rng, self.time, way);
        let is_cut =
            (arrival.is_none() && !self.network.reaches(from, to)) || self.gives_up(&transfer);
        if !self.lives(transfer.from) || !self.lives(transfer.to) || is_cut {
            if self.lives(transfer.from) {
                self.snapshot_failed(from, id(to));
            }
            return Ok(());
        }
        let paused = self.members[from].paused_until.max(self.members[to].paused_until);
        let is_stuck = paused > self.time || self.is_stuck(&transfer);
        let Some(arrival) = arrival.filter(|_| !is_stuck) else {
            // The chunk was lost, or one side cannot handle it now. It is sent again.
            let time = if paused > self.time { paused } else { self.time + SECOND / 10 };
            let time = time.min(self.time + SECOND);
            self.transfers.push(transfer);
            self.queue.push(time, Event::Chunk(number));
            return Ok(());
        };
        let pushed = match transfer.outgoing.next_chunk(CHUNK) {
            Ok(Some(chunk)) => transfer.incoming.push(&chunk).map_err(Some),
            Ok(None) => return self.arrived(transfer),
            Err(_) => Err(None),
        };
        let Err(error) = pushed else {
            self.members[to].at(self.time).host.monitor(|it, now| it.receiving_snapshot(now));
            self.transfers.push(transfer);
            // The next chunk does not wait until this one has arrived, if that takes long.
            self.queue.push(arrival.min(self.time + CHUNK_PAUSE), Event::Chunk(number));
            return Ok(());
        };
        drop(transfer);
        match error {
            Some(error) => self.receive_failed(from, to, &error.into()),
            None => self.snapshot_failed(from, id(to)),
        }
        // The receiver may have stopped because its disk failed to write the chunk.
        self.after(to, Ok(()))
    }

    /// Completes a snapshot: the receiver makes it durable and passes it to Raft.
    fn arrived(&mut self, transfer: Transfer) -> Checked {
        let (from, to) = (transfer.from.member, transfer.to.member);
        let (term, position) = (transfer.outgoing.term(), transfer.outgoing.position());
        let received = match transfer.incoming.finish() {
            Ok(received) => received,
            Err(error) => {
                self.receive_failed(from, to, &error);
                return self.after(to, Ok(()));
            }
        };
        let message = received.raft_message(id(from), id(to), term);
        let received = Box::new(received);
        self.members[to].process_mut().notify(PeerEvent::Snapshot { received, message });
        self.snapshot_sent(from, id(to), SnapshotOutcome::Delivered(position));
        self.after(to, Ok(()))
    }
}
