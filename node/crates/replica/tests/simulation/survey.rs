//! The health RPC between simulated members.

use revd_raft::NodeId;
use revd_replica::health::Report;
use revd_sim::{Life, Time};

use crate::event::Event;
use crate::lasting::Connection;
use crate::member::{id, idx_of};
use crate::world::World;

impl World {
    /// Asks the peers of a member for their reports, if that is due.
    pub(crate) fn survey(&mut self, idx: usize) {
        let (member, time) = (&mut self.members[idx], self.time);
        let (life, last) = (member.life, member.tasks.surveyed_at);
        let overdue =
            Vec::from_iter(member.tasks.survey_deadlines.extract_if(.., |_, at| *at <= time));
        self.totals.survey_timeouts += overdue.len() as u64;
        let process = member.process_mut();
        let survey = process.host.monitor(|monitor, now| {
            overdue.iter().for_each(|(peer, _)| monitor.record_timeout(*peer));
            monitor.update(now);
            monitor.survey(now)
        });
        let due = survey.filter(|survey| time >= last + survey.interval);
        let Some(survey) = due else { return };
        // The server also asks a leader whose addition it has not applied.
        let mut peers = process.consensus.configuration().members();
        peers.extend(process.consensus.status().leader.filter(|id| !peers.contains(id)));
        member.tasks.surveyed_at = time;
        for to in peers.into_iter().map(idx_of).filter(|to| *to != idx) {
            let deadline = time + self.plan.config.lessor.election_timeout;
            self.members[idx].tasks.survey_deadlines.entry(id(to)).or_insert(deadline);
            if let Some(time) = self.rpc_arrival(idx, to).filter(|_| to < self.members.len()) {
                self.queue.push(time, Event::Survey(life, to, survey.is_urgent));
            }
        }
    }

    pub(crate) fn respond_to_survey(&mut self, asker: Life, idx: usize, is_urgent: bool) {
        let member = &mut self.members[idx];
        if member.paused_until > self.time {
            // The request times out.
            return;
        }
        let report: Option<Report> = member.is_up().then(|| {
            member.at(self.time).host.monitor(|monitor, now| {
                if is_urgent {
                    monitor.surveyed(now);
                }
                monitor.report(now)
            })
        });
        if let Some(time) = self.rpc_arrival(idx, asker.member) {
            self.queue.push(time, Event::Report(asker, id(idx), report));
        }
    }

    pub(crate) fn on_report(&mut self, idx: usize, from: NodeId, report: Option<Report>) {
        self.members[idx].tasks.survey_deadlines.remove(&from);
        self.members[idx].process().host.monitor(|monitor, now| {
            monitor.record(from, report, now);
            monitor.update(now);
        });
    }

    /// When a small request or response arrives, if it does.
    pub(crate) fn rpc_arrival(&mut self, from: usize, to: usize) -> Option<Time> {
        let [arrival, _] = self.network.arrivals(&mut self.rng, self.time, (from, to));
        arrival.map(|time| self.with_packet_loss((from, to), Connection::Rpc, time))
    }
}
