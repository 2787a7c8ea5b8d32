//! Runs fast failover ([`crate::consensus::failover`]): pulses on the leader, and the failure
//! detector on followers.

use std::time::Duration;

use revd_raft::{RaftMessage, Term};

use super::{Config, Context, Event, Host};
use crate::Now;
use crate::consensus::failover::Detector;

/// With fewer voters, no leader can be elected without the current one.
const VOTERS_MIN: usize = 3;

/// For how long pulses continue while a heartbeat is overdue.
const BUSY_TIME_MAX: Duration = Duration::from_millis(500);

/// The content and the timing of pulses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pulse {
    pub term: Term,
    /// See [`revd_raft::Rpc::Pulse`].
    pub minimum: u64,
    pub interval: Duration,
    /// For how long after a heartbeat pulses continue.
    pub duration: Duration,
}

pub(super) struct Failover(Detector);

fn is_enabled(cx: &Context<impl Host>) -> bool {
    cx.config.options.has_fast_failover()
        && cx.consensus.configuration().voters().len() >= VOTERS_MIN
}

impl Failover {
    pub(super) fn new(config: &Config, now: Now) -> Self {
        Self(Detector::new(config.failover, now))
    }

    pub(super) fn deadline(&self, cx: &Context<impl Host>) -> Option<Now> {
        self.0.deadline().filter(|_| is_enabled(cx))
    }

    pub(super) fn role_changed(&mut self, cx: &Context<impl Host>) {
        self.0.role_changed(cx.role, cx.now);
    }

    /// Takes a message before Raft gets it.
    pub(super) fn observe(&mut self, message: &RaftMessage, cx: &mut Context<impl Host>) {
        if let Some(silence) = self.0.observe(message, cx.consensus.status().term, cx.now) {
            let [silence, threshold] = [silence, self.0.minimum()].map(Duration::from_nanos);
            cx.emit(Event::NeedlessElection { former: message.from, silence, threshold });
        }
    }

    /// Suspects the leader if it has been silent for too long.
    pub(super) fn check_leader_silence(&mut self, cx: &mut Context<impl Host>) {
        let was_suspected = self.0.suspected_silence(cx.now).is_some();
        // The detector does not know yet of a leader that this batch of messages has announced.
        let is_current = cx.consensus.status().term == cx.role.term;
        if !is_enabled(cx) || !is_current || !self.0.poll(cx.now) {
            return;
        }
        cx.consensus.suspect_leader();
        if let Some(silence) = self.0.suspected_silence(cx.now).filter(|_| !was_suspected) {
            cx.emit(Event::LeaderSuspected { silence: Duration::from_nanos(silence) });
        }
    }

    pub(super) fn update_pulse(&self, cx: &mut Context<impl Host>) {
        let pulse = (is_enabled(cx) && cx.leads()).then(|| Pulse {
            term: cx.role.term,
            minimum: self.0.minimum(),
            interval: Duration::from_nanos(cx.config.failover.pulse_interval),
            duration: cx.config.options.heartbeat_interval + BUSY_TIME_MAX,
        });
        cx.host.set_pulse(pulse);
    }

    /// The silence after which this member suspects a leader, in nanoseconds.
    pub(super) fn threshold(&self, cx: &Context<impl Host>) -> u64 {
        if is_enabled(cx) { self.0.threshold() } else { cx.config.failover.election_timeout }
    }
}
