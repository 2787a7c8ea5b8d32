//! Tests snapshots, which catch up a member that needs entries no longer in the log.

mod catch_up;
mod crash;
mod replica;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::{NodeId, RaftMessage, Role, SnapshotOutcome};
use revd_replica::event_loop::{PeerEvent, TICK};
use revd_replica::{AlarmAction, AlarmType, Caller, Command, Outgoing};

use replica::Replica;

/// A cluster of three members. The first one is the leader.
struct Trio {
    members: Vec<Replica>,
    /// The disconnected member: its messages, and those to it, are dropped.
    cut_off: Option<usize>,
    /// All messages that the third member has received.
    received_by_third: Vec<RaftMessage>,
}

impl Trio {
    fn new() -> Self {
        let members = (1..=3).map(|id| Replica::open(&Sim::new(id), id)).collect();
        let mut trio = Self { members, cut_off: None, received_by_third: Vec::new() };
        trio.leader().campaign();
        trio.deliver();
        assert_eq!(trio.leader().consensus.status().role, Role::Leader);
        trio
    }

    fn leader(&mut self) -> &mut Replica {
        &mut self.members[0]
    }

    fn third(&mut self) -> &mut Replica {
        &mut self.members[2]
    }

    /// Disconnects the third member, and reports this to the leader.
    fn cut_off(&mut self) {
        self.cut_off = Some(2);
        self.leader().notify(PeerEvent::Unreachable(NodeId(3)));
    }

    fn is_reached(&self, message: &RaftMessage) -> bool {
        let cut_off = self.cut_off.map(|at| at as u64 + 1);
        cut_off.is_none_or(|id| message.from.0 != id && message.to.0 != id)
    }

    /// Delivers messages until there are none left.
    fn deliver(&mut self) {
        loop {
            let sent: Vec<RaftMessage> = self
                .members
                .iter_mut()
                .flat_map(|member| std::mem::take(&mut member.host.out.messages))
                .collect();
            if sent.is_empty() {
                return;
            }
            for message in sent {
                if self.is_reached(&message) {
                    self.received_by_third.extend((message.to.0 == 3).then(|| message.clone()));
                    let to = message.to.0 as usize - 1;
                    self.members[to].step(message).unwrap();
                }
            }
        }
    }

    /// Sends one heartbeat of the leader, and delivers all messages that follow.
    fn heartbeat(&mut self) {
        for _ in 0..10 {
            self.leader().pass(TICK);
        }
        self.deliver();
    }

    fn propose(&mut self, command: Command) {
        self.leader().submit(&Caller::Anonymous, command);
        self.leader().settle().unwrap();
        self.deliver();
    }

    /// Writes replicated state of every kind.
    fn work(&mut self, count: usize) {
        let base = self.leader().machine.view().revision().0;
        self.alarm(AlarmAction::Deactivate, 2);
        self.alarm(AlarmAction::Deactivate, 3);
        for n in 0..count as i64 {
            let key = format!("key {}", (base + n) % 40).into();
            let lease = if n % 7 == 3 { 1 + n / 7 } else { 0 };
            if lease > 0 {
                self.propose(Command::LeaseGrant { id: 1_000 * base + lease, ttl: 60 + lease });
            }
            let lease = if lease > 0 { 1_000 * base + lease } else { 0 };
            let value = vec![b'v'; 100 + n as usize].into();
            self.propose(Command::Put(Put { key, value, lease, ..Put::default() }));
        }
        let revision = base + count as i64 / 2;
        self.propose(Command::Compact { revision, physical: false });
        let name = format!("named at {base}");
        self.propose(Command::Attributes {
            member: 1,
            name,
            client_urls: Vec::new(),
            is_read_replica: false,
        });
        self.alarm(AlarmAction::Activate, 2 + base as u64 % 2);
        self.heartbeat();
    }

    fn alarm(&mut self, action: AlarmAction, member: u64) {
        self.propose(Command::Alarm { action, member, alarm: AlarmType::NoSpace });
    }

    /// Releases the entries that the third member needs from the leader's log, and starts the
    /// snapshot that Raft then requests for it.
    fn outgoing(&mut self) -> Outgoing {
        self.leader().release();
        self.cut_off = None;
        for _ in 0..4 {
            self.heartbeat();
        }
        let mut wanted = std::mem::take(&mut self.leader().host.out.snapshots);
        assert_eq!(wanted.len(), 1, "{wanted:?}");
        assert_eq!(wanted[0].to().0, 3);
        wanted.remove(0)
    }

    fn report(&mut self, outcome: SnapshotOutcome) {
        self.leader().notify(PeerEvent::SnapshotSent { to: NodeId(3), outcome });
    }
}

/// All remaining chunks of a snapshot.
fn chunks(outgoing: &mut Outgoing) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| outgoing.next_chunk(2_000).unwrap()).collect()
}
