//! The events of the simulation, and the units of virtual time.

use revd_raft::{Message, NodeId};
use revd_sim::{Life, Time};

pub(crate) const MS: Time = 1_000_000;
pub(crate) const SECOND: Time = 1_000 * MS;

#[derive(Debug)]
pub(crate) enum Event {
    /// A member's clock ticks.
    Tick(Life),
    /// A member does what has become due.
    Turn(Life),
    /// A message arrives.
    Deliver(Message),
    /// A call arrives at a member. True if another member has handed it on.
    Call(Life, usize, bool),
    /// The disk runs the next job of the log.
    Persist(Life),
    /// The disk runs one of the other jobs.
    Work(Life),
    /// A member learns that its connection to the leader broke.
    LeaderLost(Life, NodeId),
    /// A member learns that its messages were lost.
    Unreachable(Life, NodeId),
    /// A stopped member starts.
    Start(usize),
    /// A read of a user goes on.
    Read(Life, usize),
    /// A client makes its next call.
    Client(usize),
    /// A client gives up waiting for its call.
    GiveUp(usize),
    /// A watching client reads its stream.
    Watch(usize),
    /// A fault occurs.
    Fault,
    /// The member that is restarted regularly is killed again.
    Restart,
    /// All links work again.
    Reconnect,
    /// A member's disk has space again.
    MakeRoom(usize),
    /// The next chunk of a snapshot arrives.
    Chunk(u64),
    /// The state of a member is compared with the model.
    Compare,
    /// The operator changes members or the leader.
    Operate,
}

impl Event {
    /// Whether a fault can delay this event: a slow link, a slow disk or a paused process.
    pub(crate) fn may_be_held_up(&self) -> bool {
        use Event::*;
        matches!(
            self,
            Tick(_)
                | Turn(_)
                | Deliver(_)
                | Call(..)
                | Persist(_)
                | Work(_)
                | LeaderLost(..)
                | Unreachable(..)
                | Read(..)
                | Chunk(_)
        )
    }
}
