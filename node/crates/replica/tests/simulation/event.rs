//! The events of the simulation, and the units of virtual time.

use revd_raft::{NodeId, RaftMessage};
use revd_replica::JobQueue;
use revd_replica::health::Report;
use revd_sim::{Life, Time};

pub(crate) const MS: Time = 1_000_000;
pub(crate) const SECOND: Time = 1_000 * MS;

#[derive(Debug)]
pub(crate) enum Event {
    /// The tasks beside a member's event loop run.
    Tick(Life),
    /// A member runs one iteration of its event loop.
    Drive(Life),
    /// The event loop's timer fires, if it is still set to this time.
    Timer(Life, Time),
    /// A message arrives.
    Deliver(RaftMessage),
    /// A call arrives at a member. The flag is true if another member has forwarded it.
    Call(Life, usize, bool),
    /// The disk runs the next persist job.
    Persist(Life),
    /// The disk runs a job from one of the other queues.
    Work(Life, JobQueue),
    /// A member's survey arrives at a peer. The flag is true if it is urgent.
    Survey(Life, usize, bool),
    /// A peer's report arrives, or the news that the peer is down.
    Report(Life, NodeId, Option<Report>),
    /// A member learns that its connection to the leader broke.
    LeaderLost(Life, NodeId),
    /// A member learns that its messages were lost.
    Unreachable(Life, NodeId),
    /// A stopped member starts.
    Start(usize),
    /// An authorized read continues.
    Read(Life, usize),
    /// A client makes its next call.
    Client(usize),
    /// A client's call times out.
    Timeout(usize),
    /// A member stops waiting for the event loop's response to a write.
    RequestTimeout(Life, usize),
    /// A watching client reads its stream.
    Watch(usize),
    /// A fault occurs.
    Fault,
    /// The member that is restarted regularly is killed again.
    Restart,
    /// Links are cut, usually those of this member.
    Cut(usize),
    /// All links work again.
    Reconnect,
    /// A member's disk has space again.
    FreeSpace(usize),
    /// The next chunk of a snapshot arrives.
    Chunk(u64),
    /// The state of a member is compared with the model.
    Compare,
    /// The operator changes the membership or transfers leadership.
    Operate,
    /// The archivers do what is due.
    Archive,
}

impl Event {
    /// Whether a fault can delay this event: a slow link, a slow disk or a paused process.
    pub(crate) fn may_be_held_up(&self) -> bool {
        use Event::*;
        matches!(
            self,
            Tick(_)
                | Drive(_)
                | Timer(..)
                | Deliver(_)
                | Call(..)
                | Persist(_)
                | Work(..)
                | Report(..)
                | LeaderLost(..)
                | Unreachable(..)
                | Read(..)
                | Chunk(_)
        )
    }
}
