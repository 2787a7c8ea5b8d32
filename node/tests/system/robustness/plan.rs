//! The configuration, traffic and fault of a round.

use std::fmt;
use std::time::Duration;

use revd_sim::Chance;

/// Outlasts every fault. A client retries a call only before the call's own deadline.
pub const LONG_CALL_TIMEOUT: Duration = Duration::from_secs(20);

/// Makes clients abandon writes that may still take effect.
const SHORT_CALL_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    PauseFollowers,
    PauseFollower,
    PauseLeader,
    IsolateLeader,
    IsolateFollower,
    /// Only the link between the leader and one follower.
    CutLink,
    /// Cuts a read replica off from all others, until it needs a snapshot.
    IsolateReplica,
    KillLeader,
    KillFollower,
    KillAll,
    /// A graceful shutdown.
    StopLeader,
    StopFollower,
}

/// A stall of the quorum has the most writes with an unknown outcome, so it is drawn more often.
const FAULTS: [Fault; 14] = [
    Fault::PauseFollowers,
    Fault::PauseFollowers,
    Fault::PauseFollowers,
    Fault::PauseFollower,
    Fault::PauseLeader,
    Fault::IsolateLeader,
    Fault::IsolateLeader,
    Fault::IsolateFollower,
    Fault::CutLink,
    Fault::KillLeader,
    Fault::KillFollower,
    Fault::KillAll,
    Fault::StopLeader,
    Fault::StopFollower,
];

impl Fault {
    pub fn cuts_links(self) -> bool {
        matches!(
            self,
            Self::IsolateLeader | Self::IsolateFollower | Self::CutLink | Self::IsolateReplica
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Variant {
    Plain,
    Tls,
    Users,
    TlsAndUsers,
    Proxy,
    Batching,
    /// Two learners serve clients too.
    ReadReplicas,
}

/// The names of etcd's request mixes in the Go program.
const TRAFFIC: [&str; 4] =
    ["etcd-put", "etcd-put-delete-lease", "kubernetes", "kubernetes-create-delete"];

pub struct Plan {
    pub name: String,
    pub fault: Fault,
    pub duration: Duration,
    pub variant: Variant,
    pub traffic: &'static str,
    pub call_timeout: Duration,
}

impl Plan {
    pub fn draw(seed: u64) -> Self {
        let mut rng = Chance::new(seed);
        Self {
            name: format!("seed-{seed}"),
            fault: rng.pick(&FAULTS),
            duration: Duration::from_millis(100 * rng.between(10, 100)),
            // Any 12 consecutive seeds cover all variants.
            variant: match seed % 12 {
                1 => Variant::Tls,
                3 => Variant::Users,
                5 => Variant::TlsAndUsers,
                7 | 9 => Variant::Proxy,
                10 => Variant::ReadReplicas,
                11 => Variant::Batching,
                _ => Variant::Plain,
            },
            traffic: rng.pick(&TRAFFIC),
            call_timeout: if rng.permille(250) { SHORT_CALL_TIMEOUT } else { LONG_CALL_TIMEOUT },
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { name, fault, duration, variant, traffic, call_timeout } = self;
        write!(f, "{name} ({fault:?} for {duration:?}, {variant:?}, {traffic}, ")?;
        write!(f, "call timeout {call_timeout:?})")
    }
}
