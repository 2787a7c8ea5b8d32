//! The calls that wait for a leadership transfer.

use revd_raft::{NodeId, RaftError, RaftInput};

use super::outcome::to_call_error;
use super::{CallError, Calls, Context, Event, Host, Responder};

/// Each call with its target.
pub(super) struct Transfers<C: Calls>(Vec<(NodeId, Responder<C, ()>)>);

impl<C: Calls> Default for Transfers<C> {
    fn default() -> Self {
        Self(Vec::new())
    }
}

impl<C: Calls> Transfers<C> {
    /// Starts a transfer to `to`, or else to the [`best_voter`].
    pub(super) fn start(
        &mut self,
        to: Option<NodeId>,
        responder: Responder<C, ()>,
        cx: &mut Context<impl Host>,
    ) {
        let Some(to) = to.or_else(|| best_voter(cx)).filter(|_| cx.leads()) else {
            return C::send(responder, Err(CallError::NotLeader));
        };
        if to == cx.id {
            return C::send(responder, Ok(()));
        }
        // No write would be accepted until the transfer has timed out.
        if cx.monitor(|monitor, _| monitor.is_degraded(to)) {
            cx.emit(Event::DegradedTransferee(to));
            return C::send(responder, Err(CallError::BadTransferee));
        }
        match cx.consensus.handle(RaftInput::Transfer(to)) {
            Ok(()) => self.0.push((to, responder)),
            Err(RaftError::NotVoter { .. }) => C::send(responder, Err(CallError::BadTransferee)),
            Err(error) => C::send(responder, Err(to_call_error(&error))),
        }
    }

    pub(super) fn check_invariants(&self, cx: &Context<impl Host>) {
        let is_done = |(to, _): &(NodeId, _)| Some(*to) == cx.role.leader;
        assert!(!self.0.iter().any(is_done), "a call waits for a transfer that is complete");
    }

    pub(super) fn leader_changed(&mut self, cx: &mut Context<impl Host>) {
        let leader = cx.role.leader;
        for (to, responder) in self.0.extract_if(.., |(to, _)| Some(*to) == leader) {
            cx.emit(Event::Transferred(to));
            C::send(responder, Ok(()));
        }
    }

    pub(super) fn peer_disconnected(&mut self, id: NodeId) {
        for (_, responder) in self.0.extract_if(.., |(to, _)| *to == id) {
            C::send(responder, Err(CallError::TransferTimeout));
        }
    }

    pub(super) fn drop_cancelled_calls(&mut self) {
        self.0.retain(|(_, responder)| !C::is_cancelled(responder));
    }
}

/// On the leader, the connected voter that is best suited to succeed it.
pub(super) fn best_voter(cx: &Context<impl Host>) -> Option<NodeId> {
    cx.monitor(|it, _| it.successor(&cx.consensus, |id| cx.host.is_connected(id)))
}
