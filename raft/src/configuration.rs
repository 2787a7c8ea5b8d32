//! Cluster membership: voters and learners. During joint consensus there are two sets of voters
//! (section 6 of the Raft paper).

mod change;
mod format;

pub use change::{ChangeStep, ConfChange};

use crate::error::ChangeError;
use crate::number::NodeId;

/// The cluster membership as of some log entry.
///
/// Invariants, which every constructor ensures:
/// - each list is in strictly ascending order;
/// - a learner is in neither set of voters;
/// - only a joint configuration (`outgoing` is not empty) has demoted members or is left
///   automatically;
/// - a demoted member is in `outgoing`, but neither in `voters` nor in `learners`.
///
/// A joining member that knows no other member yet has an empty configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Configuration {
    voters: Vec<NodeId>,
    /// The voters before the change; empty if the configuration is not joint.
    outgoing: Vec<NodeId>,
    learners: Vec<NodeId>,
    /// Members that vote in `outgoing`, and become learners when the cluster leaves the joint
    /// configuration.
    demoted: Vec<NodeId>,
    /// The leader leaves the joint configuration as soon as it has applied it (etcd's `AutoLeave`).
    leaves_by_itself: bool,
}

impl Configuration {
    /// Creates a non-joint configuration. The order of the ids does not matter.
    ///
    /// # Errors
    /// If an id occurs twice, in one list or across both, or if there are learners but no voters.
    pub fn new(
        voters: impl IntoIterator<Item = NodeId>,
        learners: impl IntoIterator<Item = NodeId>,
    ) -> Result<Configuration, ChangeError> {
        let configuration = Configuration {
            voters: sorted(voters),
            learners: sorted(learners),
            ..Configuration::default()
        };
        configuration.check()?;
        if configuration.contains(NodeId(0)) { Err(ChangeError::NoId) } else { Ok(configuration) }
    }

    /// Creates the configuration of a single-member cluster.
    #[must_use]
    pub fn single_voter(voter: NodeId) -> Configuration {
        Configuration { voters: vec![voter], ..Configuration::default() }
    }

    /// The voters, in ascending order. In a joint configuration, the voters after the change.
    #[must_use]
    pub fn voters(&self) -> &[NodeId] {
        &self.voters
    }

    /// The voters before the change; empty if the configuration is not joint.
    #[must_use]
    pub fn outgoing(&self) -> &[NodeId] {
        &self.outgoing
    }

    /// Members that receive the log and have no vote, in ascending order.
    #[must_use]
    pub fn learners(&self) -> &[NodeId] {
        &self.learners
    }

    /// Members that vote in `outgoing`, and become learners when the cluster leaves the joint
    /// configuration.
    #[must_use]
    pub fn demoted(&self) -> &[NodeId] {
        &self.demoted
    }

    /// Whether this is a joint configuration, in which decisions need both a majority of `voters`
    /// and a majority of `outgoing`.
    #[must_use]
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether the leader leaves the joint configuration automatically (etcd's `AutoLeave`).
    #[must_use]
    pub fn auto_leave(&self) -> bool {
        self.leaves_by_itself
    }

    /// Whether `node` is in one of the two sets of voters.
    #[must_use]
    pub fn is_voter(&self, node: NodeId) -> bool {
        has(&self.voters, node) || has(&self.outgoing, node)
    }

    /// Whether `node` is a learner. A demoted member is still a voter.
    #[must_use]
    pub fn is_learner(&self, node: NodeId) -> bool {
        has(&self.learners, node)
    }

    /// Whether `node` is a member of the cluster.
    #[must_use]
    pub fn contains(&self, node: NodeId) -> bool {
        self.is_voter(node) || self.is_learner(node)
    }

    /// Whether `node` is the only member of the cluster.
    #[must_use]
    pub fn is_single_member(&self, node: NodeId) -> bool {
        self.voters == [node] && self.outgoing.is_empty() && self.learners.is_empty()
    }

    /// All members, in ascending order.
    #[must_use]
    pub fn members(&self) -> Vec<NodeId> {
        let mut members = [&self.voters[..], &self.outgoing, &self.learners].concat();
        members.sort_unstable();
        members.dedup();
        members
    }

    /// Checks the invariants. Every configuration built from external input must pass this check.
    fn check(&self) -> Result<(), ChangeError> {
        for list in [&self.voters, &self.outgoing, &self.learners, &self.demoted] {
            if let Some(pair) = list.windows(2).find(|pair| pair[0] >= pair[1]) {
                return Err(ChangeError::Repeated { node: pair[1] });
            }
        }
        if let Some(&node) = self.learners.iter().find(|&&node| self.is_voter(node)) {
            return Err(ChangeError::Repeated { node });
        }
        if let Some(&node) = self.demoted.iter().find(|&&node| {
            !has(&self.outgoing, node) || has(&self.voters, node) || has(&self.learners, node)
        }) {
            return Err(ChangeError::NotDemoted { node });
        }
        if self.leaves_by_itself && !self.is_joint() {
            return Err(ChangeError::NotJoint);
        }
        if self.voters.is_empty() && !(self.outgoing.is_empty() && self.learners.is_empty()) {
            return Err(ChangeError::NoVoter);
        }
        Ok(())
    }
}

fn sorted(ids: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut ids: Vec<NodeId> = ids.into_iter().collect();
    ids.sort_unstable();
    ids
}

fn has(list: &[NodeId], node: NodeId) -> bool {
    list.binary_search(&node).is_ok()
}

#[cfg(test)]
mod tests;
