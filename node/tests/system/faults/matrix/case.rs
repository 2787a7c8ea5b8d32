//! The dimensions of the matrix, and the part that each member has in a case.

use std::fmt;

/// The initial members, `m0` to `m2`. Learners follow them.
pub const VOTERS: usize = 3;
/// The leader at the start of the fault.
pub const LEADER: usize = 0;
/// The healthy follower that [`Event::Restart`] restarts.
pub const RESTARTED: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    DiskSlow,
    DiskHung,
    DiskFull,
    DiskReadOnly,
    DiskFailing,
    CpuThrottled,
    PacketLoss,
    LargePacketsDropped,
    CannotSend,
    CannotReceive,
    PartialPartition,
    ConnectionsDropped,
    Paused,
    CompletePartition,
}

impl Fault {
    /// Whether the fault allows its member to exit.
    pub fn may_exit(self) -> bool {
        matches!(self, Self::DiskReadOnly | Self::DiskFailing)
    }
}

/// Each lasting fault, with its part of a case's name and its label in the chart.
pub const FAULTS: [(Fault, &str, &str); 12] = [
    (Fault::DiskSlow, "disk-slow", "slow disk"),
    (Fault::DiskHung, "disk-hung", "hung disk"),
    (Fault::DiskFull, "disk-full", "full disk"),
    (Fault::DiskReadOnly, "disk-read-only", "read-only disk"),
    (Fault::DiskFailing, "disk-failing", "failing disk"),
    (Fault::CpuThrottled, "cpu-throttled", "throttled CPU"),
    (Fault::PacketLoss, "packet-loss", "packet loss"),
    (Fault::LargePacketsDropped, "large-packets-dropped", "large packets dropped"),
    (Fault::CannotSend, "cannot-send", "one-way partition, outgoing"),
    (Fault::CannotReceive, "cannot-receive", "one-way partition, incoming"),
    (Fault::PartialPartition, "partial-partition", "partial partition"),
    (Fault::ConnectionsDropped, "connections-dropped", "connections dropped silently"),
];

/// Each transient fault, in the form of [`FAULTS`].
pub fn transient_faults() -> impl Iterator<Item = (Fault, &'static str, &'static str)> {
    // If these two last, they are an ordinary failover, which other tests cover.
    FAULTS.into_iter().filter(|(fault, ..)| !fault.may_exit()).chain([
        (Fault::CompletePartition, "complete-partition", "complete partition"),
        (Fault::Paused, "paused", "paused process"),
    ])
}

/// Longer than one election timeout; than three; and than the request timeout and a lease's TTL.
const TRANSIENT_SECONDS: [u64; 3] = [2, 4, 14];

/// The role of the faulty member at the start of the fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Leader,
    Follower,
    Learner,
}

pub const ROLES: [(Role, &str); 3] =
    [(Role::Leader, "leader"), (Role::Follower, "follower"), (Role::Learner, "learner")];

/// What must complete while the fault lasts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Alone,
    Restart,
    Membership,
    Snapshot,
    Compaction,
    /// Nothing: the fault ends after a fixed time. The faulty member has a client too.
    Transient {
        seconds: u64,
    },
}

const EVENTS: [(Event, &str); 5] = [
    (Event::Alone, "alone"),
    (Event::Restart, "restart"),
    (Event::Membership, "membership"),
    (Event::Snapshot, "snapshot"),
    (Event::Compaction, "compaction"),
];

#[derive(Clone, Debug)]
pub struct Case {
    /// `FAULT.ROLE.EVENT`
    name: String,
    pub fault: Fault,
    pub role: Role,
    pub event: Event,
}

impl Case {
    pub fn lasting() -> Vec<Self> {
        let mut cases = Vec::new();
        for (fault, fault_name, _) in FAULTS {
            for (role, role_name) in ROLES {
                for (event, event_name) in EVENTS {
                    let name = format!("{fault_name}.{role_name}.{event_name}");
                    cases.push(Self { name, fault, role, event });
                }
            }
        }
        cases
    }

    pub fn transient() -> Vec<Self> {
        let mut cases = Vec::new();
        for (fault, fault_name, _) in transient_faults() {
            // A learner serves no writes or linearizable reads.
            for (role, role_name) in ROLES.into_iter().filter(|it| it.0 != Role::Learner) {
                for seconds in TRANSIENT_SECONDS {
                    let name = format!("{fault_name}.{role_name}.transient-{seconds}s");
                    cases.push(Self { name, fault, role, event: Event::Transient { seconds } });
                }
            }
        }
        cases
    }

    fn all() -> Vec<Self> {
        [Self::lasting(), Self::transient()].concat()
    }

    pub fn named(name: &str) -> Self {
        let case = Self::all().into_iter().find(|case| case.name == name);
        case.unwrap_or_else(|| panic!("the matrix has no case {name}"))
    }

    /// The cases whose name contains one of the comma-separated parts of `REVD_MATRIX_CASES`.
    pub fn selected() -> Vec<Self> {
        let filter = std::env::var("REVD_MATRIX_CASES").unwrap_or_default();
        let mut cases = Self::all();
        for part in filter.split(',') {
            let is_known = cases.iter().any(|case| case.name.contains(part));
            assert!(is_known, "REVD_MATRIX_CASES: no case has `{part}` in its name");
        }
        cases.retain(|case| filter.split(',').any(|part| case.name.contains(part)));
        cases
    }

    /// The member with the fault.
    pub fn target(&self) -> usize {
        match self.role {
            Role::Leader => LEADER,
            Role::Follower => 1,
            Role::Learner => VOTERS,
        }
    }

    /// The voters without a fault.
    pub fn healthy(&self) -> Vec<usize> {
        (0..VOTERS).filter(|n| *n != self.target()).collect()
    }

    /// A healthy voter that runs throughout the case. It is the leader, unless that has the fault.
    pub fn contact(&self) -> usize {
        self.healthy()[0]
    }

    /// The index of the healthy learner that a membership change or a snapshot transfer needs.
    pub fn newcomer(&self) -> usize {
        VOTERS + usize::from(self.role == Role::Learner)
    }

    pub fn is_transient(&self) -> bool {
        matches!(self.event, Event::Transient { .. })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.pad(&self.name)
    }
}
