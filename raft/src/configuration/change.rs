//! Configuration changes, and computing the configuration that results from one.
//!
//! One voter may be added or removed in a single step, because every majority before the step
//! overlaps with every majority after it (dissertation section 4.1). Any other change of voters
//! needs joint consensus, in which both the old and the new majority must agree (section 4.3). Such
//! a change is complete when the cluster leaves the joint configuration.

use super::{Configuration, has};
use crate::error::ChangeError;
use crate::number::NodeId;

/// A change to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChangeStep {
    /// Adds a voter, or promotes a learner.
    AddVoter(NodeId),
    /// Adds a learner, or demotes a voter.
    AddLearner(NodeId),
    /// Removes a voter or a learner.
    Remove(NodeId),
}

/// A configuration change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ConfChange {
    /// Changes nothing, but waits for earlier changes like any other change.
    Noop,
    /// Changes one member, in a single step.
    Simple(ChangeStep),
    /// Changes any number of members using joint consensus.
    Joint {
        /// The steps, at most one per member.
        steps: Vec<ChangeStep>,
        /// Whether the leader leaves the joint configuration as soon as it has applied it. If
        /// false, the application must propose [`ConfChange::Leave`].
        auto_leave: bool,
    },
    /// Leaves the joint configuration.
    Leave,
}

impl From<ChangeStep> for ConfChange {
    fn from(step: ChangeStep) -> Self {
        Self::Simple(step)
    }
}

impl ChangeStep {
    /// The member that the step changes.
    #[must_use]
    pub const fn node(self) -> NodeId {
        match self {
            ChangeStep::AddVoter(node)
            | ChangeStep::AddLearner(node)
            | ChangeStep::Remove(node) => node,
        }
    }
}

impl Configuration {
    /// Returns the configuration after `change`. Every member computes it when it applies the
    /// entry, and all get the same result.
    ///
    /// # Errors
    /// If the change is invalid for this configuration: it adds an existing member, removes an
    /// unknown one, leaves no voter, changes members while the configuration is joint, or leaves a
    /// configuration that is not joint.
    pub fn apply(&self, change: &ConfChange) -> Result<Configuration, ChangeError> {
        let next = match change {
            ConfChange::Noop => self.clone(),
            ConfChange::Simple(step) => self.apply_simple(*step)?,
            ConfChange::Joint { steps, auto_leave } => self.enter_joint(steps, *auto_leave)?,
            ConfChange::Leave => self.leave_joint()?,
        };
        next.check()?;
        if next.voters.is_empty() && *change != ConfChange::Noop {
            return Err(ChangeError::NoVoter);
        }
        Ok(next)
    }

    fn apply_simple(&self, step: ChangeStep) -> Result<Configuration, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::Joint);
        }
        let mut next = self.clone();
        match step {
            ChangeStep::AddVoter(node) => {
                remove(&mut next.learners, node);
                insert(&mut next.voters, node)?;
            }
            ChangeStep::AddLearner(node) => {
                remove(&mut next.voters, node);
                insert(&mut next.learners, node)?;
            }
            ChangeStep::Remove(node) => {
                if !remove(&mut next.voters, node) && !remove(&mut next.learners, node) {
                    return Err(ChangeError::NoMember { node });
                }
            }
        }
        Ok(next)
    }

    fn enter_joint(
        &self,
        steps: &[ChangeStep],
        auto_leave: bool,
    ) -> Result<Configuration, ChangeError> {
        if self.is_joint() {
            return Err(ChangeError::Joint);
        }
        if self.voters.is_empty() {
            return Err(ChangeError::NoVoter);
        }
        let mut next = self.clone();
        next.outgoing.clone_from(&self.voters);
        next.leaves_by_itself = auto_leave;
        for (position, step) in steps.iter().enumerate() {
            let node = step.node();
            if steps[..position].iter().any(|earlier| earlier.node() == node) {
                return Err(ChangeError::Repeated { node });
            }
            next.apply_joint_step(*step)?;
        }
        Ok(next)
    }

    /// Applies one step to a joint configuration that is being built.
    fn apply_joint_step(&mut self, step: ChangeStep) -> Result<(), ChangeError> {
        match step {
            ChangeStep::AddVoter(node) => {
                remove(&mut self.learners, node);
                insert(&mut self.voters, node)
            }
            ChangeStep::AddLearner(node) => {
                remove(&mut self.voters, node);
                // The member still votes in the outgoing set, and becomes a learner only
                // afterwards.
                let list =
                    if has(&self.outgoing, node) { &mut self.demoted } else { &mut self.learners };
                insert(list, node)
            }
            ChangeStep::Remove(node) => {
                if !remove(&mut self.voters, node) && !remove(&mut self.learners, node) {
                    return Err(ChangeError::NoMember { node });
                }
                Ok(())
            }
        }
    }

    fn leave_joint(&self) -> Result<Configuration, ChangeError> {
        if !self.is_joint() {
            return Err(ChangeError::NotJoint);
        }
        let mut learners = [&self.learners[..], &self.demoted].concat();
        learners.sort_unstable();
        Ok(Configuration { voters: self.voters.clone(), learners, ..Configuration::default() })
    }
}

fn insert(list: &mut Vec<NodeId>, node: NodeId) -> Result<(), ChangeError> {
    match list.binary_search(&node) {
        Ok(_) => Err(ChangeError::Repeated { node }),
        Err(offset) => {
            list.insert(offset, node);
            Ok(())
        }
    }
}

fn remove(list: &mut Vec<NodeId>, node: NodeId) -> bool {
    match list.binary_search(&node) {
        Ok(offset) => {
            list.remove(offset);
            true
        }
        Err(_) => false,
    }
}
