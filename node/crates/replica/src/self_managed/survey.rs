//! The responses of one round of requests, and the misconfigurations that they reveal.

use std::fmt;

use super::report::{Process, Report, State};
use crate::planted::{Bug, planted};

/// Why a process takes no action, as a sentence for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reason {
    /// What the process waits for, or what the operator must do.
    pub text: String,
    /// Whether waiting does not help.
    pub needs_operator: bool,
    /// Whether clients should avoid this member, because it may be in the wrong cluster.
    pub is_outnumbered: bool,
    /// Whether a rollout must wait for this member, although it serves.
    pub delays_readiness: bool,
}

impl Reason {
    /// A state that ends once the other processes are up.
    #[must_use]
    pub const fn waiting(text: String) -> Self {
        Self { text, needs_operator: false, is_outnumbered: false, delays_readiness: false }
    }

    /// A state that only an operator can end.
    #[must_use]
    pub const fn blocked(text: String) -> Self {
        Self { text, needs_operator: true, is_outnumbered: false, delays_readiness: false }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The reports of this process and of those that have responded.
pub(super) struct Survey<'a> {
    pub(super) own: &'a Report,
    /// One report for each other process that matters to this one.
    pub(super) others: Vec<&'a Report>,
    /// Whether one of the URLs leads to this process.
    is_reachable: bool,
}

impl<'a> Survey<'a> {
    pub(super) fn new(own: &'a Report, responses: &'a [Report]) -> Self {
        let is_own = |report: &Report| report.process.nonce == own.process.nonce;
        // A process that is beyond the size and not a member is about to be stopped.
        let matters = |report: &Report| {
            matches!(report.state, State::Member { .. })
                || report.process.ordinal() < own.process.size.max(report.process.size)
        };
        let mut others: Vec<&Report> =
            responses.iter().filter(|report| !is_own(report) && matters(report)).collect();
        others.sort_by_key(|report| (report.process.ordinal(), report.process.nonce));
        others.dedup_by_key(|report| report.process.nonce);
        Self { own, others, is_reachable: responses.iter().any(is_own) }
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &'a Report> + Clone {
        self.others.iter().copied().chain([self.own])
    }

    pub(super) fn at(&self, ordinal: u32) -> Option<&'a Report> {
        self.all().find(|report| report.process.ordinal() == ordinal)
    }

    /// The ordinals below the size from which there is no response.
    pub(super) fn silent(&self) -> Vec<u32> {
        (0..self.own.process.size).filter(|ordinal| self.at(*ordinal).is_none()).collect()
    }

    /// Checks that the settings of all processes agree.
    pub(super) fn check_settings(&self) -> Result<(), Reason> {
        for (position, one) in self.all().enumerate() {
            for other in self.all().skip(position + 1) {
                let (name, other_name) = (&one.process.name, &other.process.name);
                if one.process.ordinal() == other.process.ordinal() {
                    return Err(duplicate(name));
                }
                if one.id == other.id {
                    return Err(Reason::blocked(format!(
                        "{name} and {other_name} run on copies of one data directory; empty the \
                         data directory of the one that got the copy"
                    )));
                }
                let mut urls = one.process.peer_urls.iter();
                if let Some(url) = urls.find(|url| other.process.peer_urls.contains(url)) {
                    return Err(Reason::blocked(format!(
                        "{name} and {other_name} both advertise {url}; give each member its own \
                         --initial-advertise-peer-urls"
                    )));
                }
            }
        }
        let size = self.own.process.size;
        match self.others.iter().find(|other| other.process.size != size) {
            Some(other) if !planted(Bug::IgnoreOtherSizes) => Err(Reason::blocked(format!(
                "the cluster size is {size} here and {} on {}; the membership does not change \
                 until all members have the same size",
                other.process.size, other.process.name
            ))),
            _ => self.check_voters(),
        }
    }

    fn check_voters(&self) -> Result<(), Reason> {
        let Process { size, .. } = self.own.process;
        let voters = self.own.process.voters();
        let mut others = self.others.iter().map(|other| &other.process);
        match others.find(|other| other.size == size && other.voters() != voters) {
            None => Ok(()),
            Some(other) => Err(Reason::blocked(format!(
                "the number of voters is {voters} here and {} on {}; the membership does not \
                 change until all members have the same --cluster-voters",
                other.voters(),
                other.name
            ))),
        }
    }

    /// Checks that this process is meant to be a member, and that its peers can find it.
    pub(super) fn check_place(&self) -> Result<(), Reason> {
        let (name, size) = (&self.own.process.name, self.own.process.size);
        if self.own.process.ordinal() >= size {
            return Err(Reason::waiting(format!(
                "{name} is not needed: ordinals start at 0, and the cluster size is {size}; raise \
                 the size on all members, or stop this one"
            )));
        }
        if !self.is_reachable {
            return Err(Reason::waiting(format!(
                "waiting until one of the URLs in --cluster-peers leads to {name}, this member, \
                 at one of its --listen-peer-urls"
            )));
        }
        Ok(())
    }

    /// Checks that all processes with data have that of one cluster.
    pub(super) fn check_one_cluster(&self) -> Result<(), Reason> {
        let with_data = || self.all().filter_map(|report| Some((report.cluster()?, report)));
        let count = |cluster| with_data().filter(|(other, _)| *other == cluster).count();
        let Some((largest, first)) = with_data().max_by_key(|(cluster, _)| count(*cluster)) else {
            return Ok(());
        };
        let Some((cluster, second)) = with_data().find(|(cluster, _)| *cluster != largest) else {
            return Ok(());
        };
        let text = format!(
            "{} has the data of cluster {cluster:x}, and {} that of cluster {largest:x}; check \
             their volumes, and empty the data directory that does not belong here",
            second.process.name, first.process.name
        );
        Err(Reason::blocked(text))
    }
}

pub(super) fn duplicate(name: &str) -> Reason {
    Reason::blocked(format!(
        "two running processes have the ordinal of {name}; stop one of them, or correct its --name"
    ))
}

/// "member 1", or "members 1, 2".
pub(super) fn list_ordinals(ordinals: &[u32]) -> String {
    let numbers: Vec<String> = ordinals.iter().map(u32::to_string).collect();
    format!("member{} {}", if ordinals.len() == 1 { "" } else { "s" }, numbers.join(", "))
}
