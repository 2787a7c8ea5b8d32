//! The released parts of the peer transport.

use std::sync::Arc;

use revd_raft::{Message, NodeId, SnapshotOutcome};
use revd_replica::{Identity, Member, Received};

use crate::Handle;
pub use crate::peer::ConnectedPeers as Presence;
use crate::peer::{
    Arrivals, ClusterView, EventHandler, PeerEvent, Peers, SnapshotReceiver, Traffic,
};

#[deprecated(note = "renamed to `ClusterView`")]
pub type Acquaintance<'a> = ClusterView<'a>;

#[deprecated(note = "renamed to `SnapshotReceiver`")]
pub type Reception = SnapshotReceiver;

#[deprecated(note = "`Driver` and `Port` run the peer transport")]
#[derive(Debug)]
pub enum Event {
    Message(Message),
    Unreachable(NodeId),
    Gone(NodeId),
    Snapshot { received: Box<Received>, message: Message },
    SnapshotSent { to: NodeId, outcome: SnapshotOutcome },
    Removed,
    Met { id: NodeId, urls: Vec<String> },
}

#[deprecated(note = "`Driver` and `Port` run the peer transport")]
pub type Listener = Arc<dyn Fn(Event) -> bool + Send + Sync>;

macro_rules! convert {
    ($event:ident: $from:ident => $to:ident $(, $other:pat => $result:expr)?) => {
        match $event {
            $from::Message(message) => $to::Message(message.into()),
            $from::Snapshot { received, message } => {
                $to::Snapshot { received, message: message.into() }
            }
            $from::Unreachable(id) => $to::Unreachable(id),
            $from::Gone(id) => $to::Gone(id),
            $from::SnapshotSent { to, outcome } => $to::SnapshotSent { to, outcome },
            $from::Removed => $to::Removed,
            $from::Met { id, urls } => $to::Met { id, urls },
            $($other => $result,)?
        }
    };
}

fn handler(listener: Listener) -> EventHandler {
    Arc::new(move |event| {
        listener(convert!(event: PeerEvent => Event, PeerEvent::NoRoomForSnapshot => return true))
    })
}

#[doc(hidden)]
impl Handle {
    #[deprecated(note = "use `Port::handle_request`")]
    pub fn peer_event(&self, event: Event) -> bool {
        self.on_peer_event(convert!(event: Event => PeerEvent))
    }
}

#[doc(hidden)]
impl Arrivals {
    #[deprecated(note = "use `Port::new`")]
    pub fn new(listener: Listener, peers: Presence, receiver: Reception, traffic: Traffic) -> Self {
        Self::with_handler(handler(listener), peers, receiver, traffic)
    }
}

#[doc(hidden)]
impl Peers {
    #[deprecated(note = "use `Driver::start`")]
    pub fn new(
        identity: Identity,
        urls: Vec<String>,
        (members, generation): (Vec<Member>, u64),
        runtime: tokio::runtime::Handle,
        (listener, traffic): (Listener, Traffic),
    ) -> Self {
        Self::with_handler(handler(listener), identity, urls, runtime, traffic)
            .joining(members, generation)
    }

    #[deprecated(note = "use `Driver::start`")]
    pub fn send(&mut self, messages: Vec<Message>) {
        self.send_all(messages.into_iter().map(Into::into).collect());
    }
}
