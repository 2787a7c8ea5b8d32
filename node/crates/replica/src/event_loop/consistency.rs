//! Acts on the comparison of this member's state hashes with those of its peers.
//!
//! A member that differs from a majority stops, so that it serves no wrong data, and then replaces
//! its database with a copy from its peers. A leader transfers leadership first. If no majority
//! agrees, the correct state is unknown. The leader then raises the CORRUPT alarm, which rejects
//! all writes until an operator intervenes.

use revd_raft::{NodeId, RaftInput};

use super::transfers::best_voter;
use super::{Context, Event, Host};
use crate::corruption_check::{Comparison, Difference, HashAt, compare};
use crate::{Alarm, AlarmAction, AlarmType, Command, Fatal, Now};

/// etcd uses this member ID for an alarm that concerns no particular member.
const CORRUPT: Alarm = Alarm { member: 0, alarm: AlarmType::Corrupt };

/// How this member differs, and until when it waits for a successor.
#[derive(Debug, Default)]
pub(super) struct Consistency(Option<(Difference, Now)>);

impl Consistency {
    pub(super) fn compare(
        &mut self,
        mut others: Vec<(u64, Vec<HashAt>)>,
        cx: &mut Context<impl Host>,
    ) -> Comparison {
        let own = cx.machine.hash_history().hashes();
        // Three voters have a majority of their own. Learners would outvote them, or by their
        // absence keep them from deciding.
        let voters = cx.machine.configuration().voters();
        let counts = |id| voters.len() < 3 || id == cx.id.0 || voters.contains(&NodeId(id));
        let members = cx.machine.members().iter().filter(|it| counts(it.id)).count();
        others.retain(|(id, _)| counts(*id));
        let result = compare((cx.id.0, &own), &others, members);
        // Until Raft has matched the logs, a difference may be that of another history. Raft then
        // stops the member with its files in place.
        let has_matched = cx.role.leader.is_some() && cx.machine.applied().term == cx.role.term;
        if matches!(result, Comparison::Differs(_)) && !has_matched {
            return Comparison::Unknown;
        }
        match result.clone() {
            Comparison::Differs(difference) if self.0.is_none() => {
                cx.emit(Event::Diverged(&difference));
                let successor = best_voter(cx);
                successor.into_iter().for_each(|to| cx.input(RaftInput::Transfer(to)));
                // If the transfer fails, the remaining members hold an election.
                let stop_at =
                    successor.map_or(cx.now, |_| cx.now + cx.config.options.election_timeout);
                self.0 = Some((difference, stop_at));
            }
            Comparison::Split { index, hashes }
                if cx.leads() && cx.machine.alarms().all(|it| it != CORRUPT) =>
            {
                cx.emit(Event::NoAgreement { index, hashes: &hashes });
                let (Alarm { member, alarm }, action) = (CORRUPT, AlarmAction::Activate);
                cx.propose_internal(Command::Alarm { action, member, alarm });
            }
            _ => {}
        }
        result
    }

    /// Fails once a member that differs may stop.
    pub(super) fn check(&mut self, cx: &Context<impl Host>) -> Result<(), Fatal> {
        let has_successor = cx.role.leader.is_some_and(|id| id != cx.id);
        let due = self.0.take_if(|(_, stop_at)| has_successor || *stop_at <= cx.now);
        due.map_or(Ok(()), |(difference, _)| Err(Fatal::Differs(difference)))
    }
}
