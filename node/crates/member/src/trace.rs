//! Per-request stage timings for distributed tracing.
//!
//! A server runs each request that is selected (sampled) for tracing with a [`RequestTrace`] in a
//! task-local variable, and the member adds a stage for each step that the request goes through. A
//! request that is not sampled pays only for the task-local lookup.
//!
//! | stage | covers |
//! | --- | --- |
//! | `read_index` | waiting until this member has applied all writes acknowledged before the read |
//! | `consensus` | from the core thread receiving a proposal until it is about to be applied |
//! | `log` | the leader's WAL write; a part of `consensus` |
//! | `apply` | applying the entry, until its effects are visible |

use std::future::Future;
use std::sync::Arc;
use std::time::Instant;

use parking_lot::Mutex;

/// The maximum number of stages per request. Further stages are dropped.
const STAGES_MAX: usize = 32;

tokio::task_local! {
    static CURRENT: RequestTrace;
}

/// One timed step of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stage {
    /// The name of the step.
    pub name: &'static str,
    /// The start time.
    pub begun: Instant,
    /// The end time.
    pub ended: Instant,
}

/// The stages that one request has recorded so far. Clones share the same list.
#[derive(Clone, Debug, Default)]
pub struct RequestTrace(Arc<Mutex<Vec<Stage>>>);

impl RequestTrace {
    /// Returns the trace of the current task's request, if it is sampled.
    #[must_use]
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Runs `call` with this trace as the current one.
    pub fn follow<F: Future>(self, call: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, call)
    }

    /// Records a stage.
    pub fn passed(&self, name: &'static str, begun: Instant, ended: Instant) {
        let mut stages = self.0.lock();
        if stages.len() < STAGES_MAX {
            stages.push(Stage { name, begun, ended });
        }
    }

    /// Removes and returns the recorded stages.
    #[must_use]
    pub fn stages(&self) -> Vec<Stage> {
        std::mem::take(&mut *self.0.lock())
    }
}

/// Runs `work` and records it as a stage of the current trace, if there is one.
pub(crate) async fn stage<F: Future>(name: &'static str, work: F) -> F::Output {
    let Some(trace) = RequestTrace::current() else { return work.await };
    let begun = Instant::now();
    let done = work.await;
    trace.passed(name, begun, Instant::now());
    done
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_traced_requests_record_stages() {
        stage("a", async {}).await;
        let trace = RequestTrace::default();
        trace.clone().follow(stage("b", async {})).await;
        let names: Vec<&str> = trace.stages().iter().map(|stage| stage.name).collect();
        assert_eq!(names, ["b"]);
        for _ in 0..=STAGES_MAX {
            trace.passed("c", Instant::now(), Instant::now());
        }
        assert_eq!(trace.stages().len(), STAGES_MAX);
    }
}
