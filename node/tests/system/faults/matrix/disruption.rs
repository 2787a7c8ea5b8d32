//! What a transient fault costs the client of the faulty member.

use std::collections::BTreeMap;
use std::time::Instant;

use super::case::{Case, Event, Fault};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    FailedWrite,
    FailedRead,
    CancelledWatch,
    LostLease,
}

const KINDS: [Kind; 4] =
    [Kind::FailedWrite, Kind::FailedRead, Kind::CancelledWatch, Kind::LostLease];

/// The number of disruptions of each [`Kind`].
pub type Counts = [usize; KINDS.len()];

#[derive(Clone)]
pub struct Disruption {
    pub kind: Kind,
    pub error: String,
    pub time: Instant,
}

impl Kind {
    /// Whether revd must avoid this in a case. The rest depends on when elections end and TCP
    /// retransmits, so it is only reported.
    pub fn is_forbidden(self, case: &Case) -> bool {
        // Such a fault ends well before the server's request timeout of 7 s.
        let is_short = matches!(case.event, Event::Transient { seconds: ..=4 });
        let is_disk_stall = matches!(case.fault, Fault::DiskSlow | Fault::DiskHung);
        match self {
            Self::FailedWrite | Self::FailedRead => is_disk_stall && is_short,
            Self::CancelledWatch => is_disk_stall,
            Self::LostLease => is_disk_stall || is_short,
        }
    }
}

pub fn count(disruptions: &[Disruption]) -> Counts {
    KINDS.map(|kind| disruptions.iter().filter(|it| it.kind == kind).count())
}

/// One line for each distinct error, with its times since `from`.
pub fn describe(disruptions: &[Disruption], from: Instant) -> Vec<(Kind, String)> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for Disruption { kind, error, time } in disruptions {
        groups.entry((*kind, error)).or_default().push((*time - from).as_secs_f64());
    }
    let lines = groups.into_iter().map(|((kind, error), times)| {
        let (count, first, last) = (times.len(), times[0], times[times.len() - 1]);
        (kind, format!("{count} × {kind:?} from {first:.1} to {last:.1} s: {error}"))
    });
    lines.collect()
}
