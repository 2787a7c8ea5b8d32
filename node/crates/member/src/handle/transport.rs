//! The `Handle` methods that give access to the peer transport (the connections to other members).

use std::sync::Arc;

use revd_raft::RaftMessage;

use super::{Handle, Inbox, PushError, Request};
use crate::peer::client::PeerClient;
use crate::peer::{ConnectedPeers, PeerEvent, Polling, Routes, SnapshotReceiver, Traffic};

impl Handle {
    /// Passes a peer transport event to the core thread. Returns false if the stream should be
    /// closed. If the inbox is full, a Raft message is dropped, as the network might have dropped
    /// it.
    pub(crate) fn on_peer_event(&self, event: PeerEvent) -> bool {
        match event {
            PeerEvent::Message(message) => self.queue_message(message, Inbox::push),
            // These events must not be lost. Each stream sends one when it opens and one when it
            // closes.
            _ => self.shared.inbox.push_urgent(Request::Peer(event)).is_ok(),
        }
    }

    /// Returns what a stream needs in order to be read by the event loop itself.
    pub(crate) fn polling(&self) -> Polling {
        let handle = self.clone();
        let deliver = Arc::new(move |message| handle.queue_message(message, Inbox::push_local));
        let (poller, health) = (Arc::clone(&self.shared.poller), self.shared.health.clone());
        let on_partial = Arc::new(move || health.with(|monitor, now| monitor.receiving(now)));
        Polling { poller, deliver, on_partial }
    }

    fn queue_message(
        &self,
        message: RaftMessage,
        push: fn(&Inbox<Request>, Request) -> Result<(), PushError>,
    ) -> bool {
        // A removed member reconnects, and the handshake then tells it of its removal.
        !self.was_removed(message.from.0)
            && push(&self.shared.inbox, Request::Peer(PeerEvent::Message(message)))
                != Err(PushError::Closed)
    }

    /// Returns the client for peer RPCs.
    pub(crate) fn peer_client(&self) -> &PeerClient {
        &self.shared.rpc_client
    }

    /// Returns the set of peers that are connected to this member.
    pub fn connected_peers(&self) -> &ConnectedPeers {
        &self.shared.connected_peers
    }

    /// Returns the per-peer traffic counters.
    pub fn peer_traffic(&self) -> &Traffic {
        &self.shared.peer_traffic
    }

    /// Returns the routes to the peers.
    pub(crate) fn routes(&self) -> &Routes {
        &self.shared.routes
    }

    /// Returns the receiver for snapshots from peers.
    pub fn snapshot_receiver(&self) -> &SnapshotReceiver {
        &self.shared.snapshot_receiver
    }
}
