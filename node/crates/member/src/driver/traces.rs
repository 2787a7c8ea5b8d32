//! Times the proposals that are selected for distributed tracing, in three stages: `log` (the WAL
//! write), `consensus` (until the entry is about to be applied) and `apply`. If no proposal is
//! traced, nothing is stored and every method returns early.

use std::collections::{HashMap, VecDeque};
use std::time::{Duration, Instant};

use revd_raft::Index;
use revd_replica::{ApplyResult, RequestId};

use crate::trace::RequestTrace;

/// The maximum number of traced proposals in flight. Further traces lack these stages.
const IN_FLIGHT_MAX: usize = 4096;

/// The traced proposals in flight.
#[derive(Debug, Default)]
pub(super) struct ProposalTraces {
    /// The trace of each unapplied proposal, and when the core thread received it.
    in_flight: HashMap<RequestId, (RequestTrace, Instant)>,
    /// The traces whose entries this leader has not yet written to its WAL, in index order.
    unwritten: VecDeque<(Index, RequestTrace)>,
}

impl ProposalTraces {
    /// Registers the trace of a proposal that is about to arrive.
    pub(super) fn register(&mut self, request: RequestId, trace: RequestTrace, now: Instant) {
        if self.in_flight.len() >= IN_FLIGHT_MAX {
            // A proposal that was lost on its way to the leader is never applied. Evict traces that
            // are so old that their call has long timed out.
            let oldest = now.checked_sub(Duration::from_secs(60));
            self.in_flight.retain(|_, (_, since)| oldest.is_none_or(|oldest| *since > oldest));
        }
        if self.in_flight.len() < IN_FLIGHT_MAX {
            self.in_flight.insert(request, (trace, now));
        }
    }

    /// Records that this leader has appended a proposal to its log at `index`.
    pub(super) fn proposed(&mut self, request: RequestId, index: impl FnOnce() -> Index) {
        if let Some((trace, _)) = self.in_flight.get(&request) {
            self.unwritten.push_back((index(), trace.clone()));
        }
    }

    /// Records the `log` stage for the entries up to `persisted`, whose write lasted `took`.
    pub(super) fn written(&mut self, persisted: impl FnOnce() -> Index, took: Duration) {
        if self.unwritten.is_empty() {
            return;
        }
        let (persisted, ended) = (persisted(), Instant::now());
        let begun = ended.checked_sub(took).unwrap_or(ended);
        while let Some((_, trace)) = self.unwritten.pop_front_if(|(index, _)| *index <= persisted) {
            trace.passed("log", begun, ended);
        }
    }

    /// Records the `consensus` and `apply` stages for a batch whose apply started at `begun` and
    /// lasted `took`.
    pub(super) fn applied(&mut self, application: &ApplyResult, begun: Instant, took: Duration) {
        if self.in_flight.is_empty() {
            return;
        }
        for (request, _) in &application.responses {
            if let Some((trace, since)) = self.in_flight.remove(request) {
                trace.passed("consensus", since, begun.max(since));
                trace.passed("apply", begun, begun + took);
            }
        }
        if self.in_flight.is_empty() {
            // Any remaining entries were truncated by another leader.
            self.unwritten.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_traced_proposal_records_log_consensus_and_apply() {
        let (mut traces, trace, now) =
            (ProposalTraces::default(), RequestTrace::default(), Instant::now());
        let ms = Duration::from_millis;
        traces.register(RequestId(1), trace.clone(), now);
        traces.proposed(RequestId(1), || Index(7));
        traces.proposed(RequestId(2), || panic!("this proposal is not traced"));
        traces.written(|| Index(6), ms(1));
        assert_eq!(trace.stages(), []);
        traces.written(|| Index(7), ms(1));
        let responses = vec![(RequestId(1), Err(revd_replica::Rejected::NoSpace))];
        let mut application = ApplyResult::default();
        application.responses = responses;
        traces.applied(&application, now + ms(5), ms(2));
        let stages = trace.stages();
        let names: Vec<&str> = stages.iter().map(|stage| stage.name).collect();
        assert_eq!(names, ["log", "consensus", "apply"]);
        assert_eq!(stages[0].ended - stages[0].begun, ms(1));
        assert_eq!((stages[1].begun, stages[1].ended), (now, now + ms(5)));
        assert_eq!(stages[2].ended, now + ms(7));
        traces.written(|| panic!("no traced proposal is left"), ms(1));
    }
}
