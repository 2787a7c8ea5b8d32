//! Quorum computations for simple and joint configurations (sections 5 and 6 of the paper). These
//! are pure functions: the caller provides each voter's value.

use crate::configuration::Configuration;
use crate::number::NodeId;

/// The voter sets. A quorum is a majority of `incoming` and, unless it is empty, of `outgoing`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct JointConfig<'a> {
    pub(crate) incoming: &'a [NodeId],
    pub(crate) outgoing: &'a [NodeId],
}

/// The state of an election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VoteResult {
    /// A quorum has granted its votes.
    Won,
    /// Enough voters have rejected the request that no quorum is possible.
    Lost,
    /// Still undecided.
    Pending,
}

impl<'a> JointConfig<'a> {
    pub(crate) fn of(configuration: &'a Configuration) -> JointConfig<'a> {
        JointConfig { incoming: configuration.voters(), outgoing: configuration.outgoing() }
    }

    /// The highest value that a quorum has reached, if `of` gives the value of each voter. The
    /// default value if there are no voters.
    pub(crate) fn reached<T: Ord + Copy + Default>(self, of: impl Fn(NodeId) -> T) -> T {
        let incoming = reached_by_majority(self.incoming, &of);
        if self.outgoing.is_empty() {
            incoming
        } else {
            incoming.min(reached_by_majority(self.outgoing, &of))
        }
    }

    /// Whether the members for which `holds` is true are a quorum.
    pub(crate) fn is_quorum(self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.reached(holds)
    }

    /// The result of an election. `vote` returns each voter's response, if any.
    pub(crate) fn outcome(self, vote: impl Fn(NodeId) -> Option<bool>) -> VoteResult {
        if self.is_quorum(|id| vote(id) == Some(true)) {
            VoteResult::Won
        } else if self.is_quorum(|id| vote(id) != Some(false)) {
            VoteResult::Pending
        } else {
            VoteResult::Lost
        }
    }
}

/// The highest value that more than half of `voters` have reached. The search is quadratic and
/// allocates nothing, because clusters are small.
fn reached_by_majority<T: Ord + Copy + Default>(voters: &[NodeId], of: &impl Fn(NodeId) -> T) -> T {
    let mut best = T::default();
    for &voter in voters {
        let value = of(voter);
        if value > best {
            let count = voters.iter().filter(|&&other| of(other) >= value).count();
            if count > voters.len() / 2 {
                best = value;
            }
        }
    }
    best
}

#[cfg(test)]
mod tests {
    use super::*;

    /// All assignments of the values `0..values` to the members `1..=members`.
    fn assignments(members: usize, values: u64) -> impl Iterator<Item = Vec<u64>> {
        let all = values.pow(u32::try_from(members).unwrap());
        (0..all).map(move |mut number| {
            let mut digits = Vec::with_capacity(members);
            for _ in 0..members {
                digits.push(number % values);
                number /= values;
            }
            digits
        })
    }

    fn set(members: usize, bits: u64) -> Vec<NodeId> {
        (1..=members as u64).filter(|id| bits >> (id - 1) & 1 == 1).map(NodeId).collect()
    }

    /// The definition: sort the values, and take the one in the middle.
    fn naive(voters: &[NodeId], values: &[u64]) -> u64 {
        let mut sorted: Vec<u64> = voters.iter().map(|id| values[id.0 as usize - 1]).collect();
        sorted.sort_unstable_by(|a, b| b.cmp(a));
        sorted.get(voters.len() / 2).copied().unwrap_or(0)
    }

    #[test]
    fn quorum_value_matches_the_naive_definition() {
        const MEMBERS: usize = 4;
        for (incoming, outgoing) in (1..16).flat_map(|i| (0..16).map(move |o| (i, o))) {
            let (incoming, outgoing) = (set(MEMBERS, incoming), set(MEMBERS, outgoing));
            let joint_config = JointConfig { incoming: &incoming, outgoing: &outgoing };
            for values in assignments(MEMBERS, 4) {
                let mut expected = naive(&incoming, &values);
                if !outgoing.is_empty() {
                    expected = expected.min(naive(&outgoing, &values));
                }
                let found = joint_config.reached(|id| values[id.0 as usize - 1]);
                assert_eq!(found, expected, "{incoming:?} {outgoing:?} {values:?}");
            }
        }
    }

    #[test]
    fn elections_end_as_soon_as_the_outcome_is_certain() {
        const MEMBERS: usize = 4;
        let votes = [None, Some(false), Some(true)];
        for (incoming, outgoing) in (1..16).flat_map(|i| (0..16).map(move |o| (i, o))) {
            let (incoming, outgoing) = (set(MEMBERS, incoming), set(MEMBERS, outgoing));
            let joint_config = JointConfig { incoming: &incoming, outgoing: &outgoing };
            for responses in assignments(MEMBERS, 3) {
                let vote = |id: NodeId| votes[responses[id.0 as usize - 1] as usize];
                let enough = |doubt: bool| {
                    [&incoming, &outgoing].into_iter().filter(|set| !set.is_empty()).all(|set| {
                        let yes = set.iter().filter(|&&id| vote(id).unwrap_or(doubt)).count();
                        2 * yes > set.len()
                    })
                };
                let expected = match (enough(false), enough(true)) {
                    (true, _) => VoteResult::Won,
                    (false, true) => VoteResult::Pending,
                    (false, false) => VoteResult::Lost,
                };
                assert_eq!(joint_config.outcome(vote), expected, "{incoming:?} {outgoing:?}");
            }
        }
    }

    #[test]
    fn any_two_quorums_overlap() {
        const MEMBERS: usize = 5;
        for (incoming, outgoing) in (1..32).flat_map(|i| (0..32).map(move |o| (i, o))) {
            let (incoming, outgoing) = (set(MEMBERS, incoming), set(MEMBERS, outgoing));
            let joint_config = JointConfig { incoming: &incoming, outgoing: &outgoing };
            let quorums: Vec<u64> = (0..32)
                .filter(|bits| joint_config.is_quorum(|id| bits >> (id.0 - 1) & 1 == 1))
                .collect();
            assert!(quorums.iter().all(|a| quorums.iter().all(|b| a & b != 0)));
        }
    }

    #[test]
    fn without_voters_there_is_no_quorum() {
        let empty = JointConfig { incoming: &[], outgoing: &[] };
        assert!(!empty.is_quorum(|_| true));
        assert_eq!(empty.outcome(|_| Some(true)), VoteResult::Lost);
    }
}
