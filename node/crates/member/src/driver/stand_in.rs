//! Lends Raft and the peer transport to the event loop's other thread while entries are applied, so
//! that it can run a [`StandIn`].

use parking_lot::Mutex;
use revd_replica::Consensus;
use revd_replica::event_loop::{Lendable, StandIn};

use super::{Core, logging};
use crate::handle::Shared;
use crate::peer::Peers;

type Lent = (StandIn, Lendable<Consensus>, Lendable<Peers>);

#[derive(Default)]
pub(super) struct Loan(Mutex<Option<Lent>>);

impl Loan {
    pub(super) fn apply(&self, core: &mut Core) {
        let stand_in = StandIn::new(&core.cx.config, core.cx.host.shared.clock.now());
        *self.0.lock() = Some((stand_in, core.cx.consensus.take(), core.cx.host.peers.take()));
        core.apply();
        (_, core.cx.consensus, core.cx.host.peers) =
            self.0.lock().take().expect("only the lender ends a loan");
    }

    /// Call this at least once per [`StandIn::INTERVAL`] while the other thread has the inbox.
    pub(super) fn stand_in(&self, shared: &Shared) {
        let mut loan = self.0.lock();
        let due = loan.as_mut().filter(|(stand_in, ..)| stand_in.is_due(shared.clock.now()));
        let Some((stand_in, consensus, peers)) = due else { return };
        let status = consensus.status();
        let requests = shared.inbox.extract(|request| StandIn::handles(request, status.term));
        let (messages, transfer) = shared.health.update(|health, now| {
            stand_in.step(requests, consensus, &shared.fast_paths, health, now)
        });
        peers.send_all(messages);
        // Otherwise a blocked member would report itself as the leader beside its successor.
        shared.cluster.write().set_leader(consensus.status().leader);
        if let Some(transfer) = transfer {
            shared.automatic_transfers.add(1);
            logging::resigned(status.id, transfer);
        }
    }
}
