//! The health RPC between simulated members.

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
        let (life, now, last) = (member.life, member.clock(time), member.surveyed_at);
        let driver = member.driver_mut();
        let due = driver.monitor.survey(now).filter(|survey| time >= last + survey.interval);
        let Some(survey) = due else { return };
        let peers = driver.consensus.configuration().members();
        member.surveyed_at = time;
        for to in peers.into_iter().map(idx_of).filter(|to| *to != idx) {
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
        let now = member.is_up().then(|| member.clock(self.time));
        let report: Option<Report> = member.driver.as_mut().zip(now).map(|(driver, now)| {
            if is_urgent {
                driver.monitor.surveyed(now);
            }
            driver.monitor.report(now)
        });
        if let Some(time) = self.rpc_arrival(idx, asker.member) {
            self.queue.push(time, Event::Report(asker, id(idx), report));
        }
    }

    /// When a small request or response arrives, if it does.
    pub(crate) fn rpc_arrival(&mut self, from: usize, to: usize) -> Option<Time> {
        let [arrival, _] = self.network.arrivals(&mut self.rng, self.time, (from, to));
        arrival.map(|time| self.with_packet_loss((from, to), Connection::Rpc, time))
    }
}
