//! The linearizable reads that wait for a read index.

use std::sync::atomic::Ordering::Release;
use std::time::Duration;

use revd_raft::{ReadId, ReadReady, Term};

use super::outcome::to_call_error;
use super::{Calls, Context, Event, Host, Responder};
use crate::planted::{Bug, planted};
use crate::{Reads, SingleMemberReads};

/// With more linearizable reads in flight than this, the core thread lingers to batch further reads
/// before it requests a read index. Otherwise it would wake up and exchange messages with its peers
/// for every two or three reads. Writes batch naturally, because a WAL write takes longer.
const LINGER_READS_THRESHOLD: usize = 16;

/// The linger time per read in flight, so that the added latency is proportional to the load.
const LINGER_PER_READ: Duration = Duration::from_micros(3);

/// The maximum linger time.
const LINGER_MAX: Duration = Duration::from_millis(1);

pub(super) struct LinearizableReads<C: Calls> {
    reads: Reads<Responder<C, ()>>,
    single_member: SingleMemberReads,
    /// The term in which the last read index has arrived.
    term: Term,
}

impl<C: Calls> Default for LinearizableReads<C> {
    fn default() -> Self {
        Self { reads: Reads::default(), single_member: SingleMemberReads::default(), term: Term(0) }
    }
}

impl<C: Calls> LinearizableReads<C> {
    pub(super) fn barrier(&mut self, responder: Responder<C, ()>, cx: &Context<impl Host>) {
        if planted(Bug::ReadLocallyAtLearner) && cx.consensus.configuration().is_learner(cx.id) {
            return C::send(responder, Ok(()));
        }
        self.reads.push(responder);
    }

    pub(super) fn held(&self) -> usize {
        self.reads.held()
    }

    pub(super) fn linger_duration(&self) -> Option<Duration> {
        let reads = self.held();
        (reads > LINGER_READS_THRESHOLD).then(|| LINGER_MAX.min(LINGER_PER_READ * reads as u32))
    }

    pub(super) fn update_single_member(&mut self, cx: &Context<impl Host>) {
        let is_single_member = self.single_member.look(&cx.consensus, cx.machine.applied());
        cx.shared.is_single_member.store(is_single_member, Release);
    }

    /// Requests a single read index for all waiting reads.
    pub(super) fn request_index(&mut self, cx: &mut Context<impl Host>) {
        if let Err((error, responders)) = self.reads.ask(&mut cx.consensus, cx.now) {
            responders.into_iter().for_each(|it| C::send(it, Err(to_call_error(&error))));
        }
    }

    pub(super) fn retry_overdue(&mut self, cx: &mut Context<impl Host>) {
        self.reads.overdue(cx.now).into_iter().for_each(|id| cx.emit(Event::ReadIndexOverdue(id)));
    }

    /// The lessor and the health monitor request read indexes too.
    pub(super) fn known(&mut self, read: ReadReady, cx: &mut Context<impl Host>) {
        cx.shared.leases.lock().read_known(&mut cx.consensus, read.id, cx.now);
        cx.monitor(|monitor, _| monitor.read_known(read));
        self.reads.known(read);
        self.term = cx.role.term;
    }

    /// The leader was lost, so the reads wait for a read index from the next one.
    pub(super) fn failed(&mut self, id: ReadId, cx: &mut Context<impl Host>) {
        cx.shared.leases.lock().read_failed(id);
        let responders = self.reads.failed(id);
        if !responders.is_empty() {
            cx.emit(Event::ReadIndexFailed);
        }
        for responder in responders {
            match planted(Bug::ServeFailedReads) {
                true => C::send(responder, Ok(())),
                false => self.reads.push(responder),
            }
        }
    }

    /// Responds to the reads whose index is applied.
    pub(super) fn respond(&mut self, cx: &Context<impl Host>) {
        // After volumes were rolled back unevenly, other entries than the leader's may be applied.
        let applied = cx.machine.applied();
        if applied.term >= self.term {
            self.reads.ready(applied.index).for_each(|it| C::send(it, Ok(())));
        }
    }

    pub(super) fn drop_cancelled_calls(&mut self) {
        self.reads.forget(C::is_cancelled);
    }
}
