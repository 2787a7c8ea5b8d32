//! Faults that last: what is wrong with a member for the rest of a phase, and its effects.

use std::collections::BTreeMap;

use revd_raft::{RaftMessage, Rpc};
use revd_sim::{Cut, Time};

use crate::event::{Event, MS, SECOND};
use crate::member::idx_of;
use crate::plan::MEMBERS_MAX;
use crate::world::{World, note};

/// A message with more entry data than this needs a full-sized packet.
const PACKET_BYTES: usize = 1_200;

/// TCP's shortest retransmission timeout, which doubles with each further loss.
const RETRANSMIT_DELAY: Time = 200 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Lasting {
    /// Each write to the disk takes this long.
    SlowDisk(Time),
    /// No write completes, but reads do, as on a frozen file system.
    HungWrites,
    /// No disk operation completes.
    HungDisk,
    /// Applying entries never ends.
    HungApply,
    FullDisk,
    /// The process runs for 5% of each period of this length.
    Throttled(Time),
    Paused,
    Down,
    /// Its links lose this many packets per thousand, which TCP retransmits.
    PacketLoss(u64),
    /// Its links drop full-sized packets.
    SmallMtu,
    Isolated,
    Deaf,
    Mute,
    /// It has no link to this one member.
    CutFrom(usize),
}

impl Lasting {
    /// Each kind of fault. `other` is a healthy member, and `timeout` the election timeout.
    pub(crate) fn all(other: usize, timeout: Time) -> [Lasting; 17] {
        use Lasting::*;
        [
            SlowDisk(timeout / 7),
            SlowDisk(2 * timeout),
            HungWrites,
            HungDisk,
            HungApply,
            FullDisk,
            Throttled(timeout / 10),
            Throttled(timeout * 2 / 5),
            Throttled(timeout),
            Paused,
            Down,
            PacketLoss(200),
            SmallMtu,
            Isolated,
            Deaf,
            Mute,
            CutFrom(other),
        ]
    }
}

/// The TCP connections from one member to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Connection {
    Appends,
    OtherMessages,
    Rpc,
}

/// Until when each connection is blocked by a lost packet, behind which later ones wait.
pub(crate) type Streams = BTreeMap<((usize, usize), Connection), Time>;

impl World {
    /// Starts a fault that lasts until the world is healed.
    pub(crate) fn begin_lasting(&mut self, idx: usize, fault: Lasting) {
        note!(self, "{}: has a lasting fault: {fault:?}", idx + 1);
        let member = &mut self.members[idx];
        member.lasting = Some(fault);
        match fault {
            Lasting::Down => {
                member.forget();
                member.disk.kill();
            }
            Lasting::Isolated => self.network.cut(Cut::Alone(idx), MEMBERS_MAX, &mut self.rng),
            Lasting::Deaf => self.network.cut(Cut::Deaf(idx), MEMBERS_MAX, &mut self.rng),
            Lasting::Mute => self.network.cut(Cut::Mute(idx), MEMBERS_MAX, &mut self.rng),
            Lasting::CutFrom(other) => self.network.cut(Cut::Link(idx, other), 0, &mut self.rng),
            _ => {}
        }
    }

    /// Keeps a running member's fault in effect. Call it at each tick.
    pub(crate) fn continue_lasting(&mut self, idx: usize) {
        let member = &mut self.members[idx];
        match member.lasting {
            Some(Lasting::FullDisk) => {
                // Another process takes all the space that the member frees.
                member.fill_disk(0);
            }
            Some(Lasting::Throttled(period)) if self.time % period > period / 20 => {
                member.paused_until = self.time.next_multiple_of(period);
            }
            Some(Lasting::HungApply) => member.blocked_until = Time::MAX,
            Some(Lasting::Paused) => member.paused_until = self.time + 3_600 * SECOND,
            _ => {}
        }
    }

    /// When a Raft message arrives that would otherwise do so at `time`, if at all.
    pub(crate) fn on_stream(&mut self, message: &RaftMessage, time: Time) -> Option<Time> {
        let way = (idx_of(message.from), idx_of(message.to));
        let (connection, bytes) = match &message.body {
            Rpc::Append { entries, .. } => {
                (Connection::Appends, entries.iter().map(|entry| entry.data.len()).sum())
            }
            Rpc::Propose { proposals } => {
                (Connection::Appends, proposals.iter().map(|it| it.data().len()).sum())
            }
            Rpc::ReadIndex { .. } => (Connection::Appends, 0),
            _ => (Connection::OtherMessages, 0),
        };
        if !self.faults_on(way).contains(&Some(Lasting::SmallMtu)) {
            return Some(self.with_packet_loss(way, connection, time));
        }
        let blocked_until = self.streams.entry((way, connection)).or_default();
        if bytes > PACKET_BYTES && *blocked_until <= self.time {
            // The server closes the connection after this time, and opens a new one.
            *blocked_until = self.time + 7 * self.plan.config.lessor.election_timeout;
            let event = Event::Unreachable(self.members[way.0].life, message.to);
            self.queue.push(*blocked_until, event);
        }
        (*blocked_until <= self.time).then_some(time)
    }

    /// When a message arrives that would do so at `time` if no packet were lost.
    pub(crate) fn with_packet_loss(
        &mut self,
        way: (usize, usize),
        connection: Connection,
        mut time: Time,
    ) -> Time {
        for fault in self.faults_on(way) {
            let Some(Lasting::PacketLoss(share)) = fault else { continue };
            // Each RPC has a connection to itself.
            let mut alone = 0;
            let blocked_until = match connection {
                Connection::Rpc => &mut alone,
                _ => self.streams.entry((way, connection)).or_default(),
            };
            // A retransmission carries everything that has queued up behind it.
            let mut delay = RETRANSMIT_DELAY;
            while *blocked_until < time && self.rng.permille(share) {
                (time, delay) = (time + delay, 2 * delay);
            }
            time = time.max(*blocked_until);
            *blocked_until = time;
        }
        time
    }

    fn faults_on(&self, (from, to): (usize, usize)) -> [Option<Lasting>; 2] {
        [from, to].map(|end| self.members.get(end)?.lasting)
    }
}
