//! The streams between members.
//!
//! Each member dials all others, and sends on the connections that it has dialled. The other side
//! never answers on them. If a member cannot be dialled, it is reached over a connection that it
//! has dialled itself and lent (`ways`, `lending`). Two streams go to each member, so that a large
//! append never delays a heartbeat:
//!
//! | stream | carries | most messages that wait |
//! |---|---|---|
//! | `append` | entries, in order | 1,024 |
//! | `rest` | everything else | 4,096 |
//!
//! A stream begins as an HTTP/1.1 request on the peer port that is upgraded (`greeting`). After
//! that it is a sequence of checksummed frames (`frame`), each with one message of
//! [`revd_replica::wire`]. A message is dropped if its queue is full or its stream is broken.
//! Consensus is then told that the member is unreachable, and repeats what matters. A broken stream
//! is dialled again after a pause that grows.
//!
//! A snapshot, for a member that lacks entries which have left the log, has a connection of its own
//! (`sending`, `receiving`).
//!
//! Requests that need an answer do not use these streams ([`questions`](crate::questions)), but go
//! the same ways. One of them measures the round-trip time each few seconds (`measuring`).
//!
//! When the last stream *from* a member ends, its process has ended or is cut off. Consensus is
//! told at once, and need not wait for a timeout.

mod frame;
#[cfg(feature = "fuzzing")]
#[doc(hidden)]
pub mod fuzzing;
mod greeting;
mod incarnation;
mod incoming;
mod latency;
mod lending;
mod measuring;
mod origin;
mod outgoing;
mod pace;
mod receiving;
mod report;
mod sending;
mod traffic;
mod ways;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use revd_raft::{Body, Message, NodeId, SnapshotOutcome};
use revd_replica::{Identity, Member, Members, Outgoing, Received};
use tokio::runtime::Handle as Runtime;
use tokio::task::JoinSet;

pub(crate) use greeting::write_host;
pub use greeting::{Acquaintance, GENERATION};
use greeting::{Greeting, Kind};
pub use incarnation::INCARNATIONS_FILE;
pub(crate) use incarnation::Incarnations;
pub use incoming::{Arrivals, PATH, Presence, accept};
pub use latency::Latency;
pub use origin::Origin;
pub use receiving::Reception;
pub use traffic::{LinkCounts, Traffic};
pub(crate) use ways::{Attempts, Ways};

use outgoing::{Stream, Target};
use pace::Commits;
use sending::Sending;

use crate::port::Port;

/// What the streams report to the core.
#[derive(Debug)]
pub enum Event {
    /// A message has arrived.
    Message(Message),
    /// A message to this member was lost.
    Unreachable(NodeId),
    /// The last stream from this member has ended.
    Gone(NodeId),
    /// A snapshot was received and lies beside the tree. Consensus has to be told.
    Snapshot {
        /// The snapshot.
        received: Box<Received>,
        /// The message for consensus, in the name of the leader that sent the snapshot.
        message: Message,
    },
    /// A snapshot for another member was delivered, or has failed.
    SnapshotSent {
        /// The other member.
        to: NodeId,
        /// The outcome.
        outcome: SnapshotOutcome,
    },
    /// Another member says that this one was removed from the cluster.
    Removed,
    /// Another member has dialled this one.
    Met {
        /// The other member.
        id: NodeId,
        /// Its peer URLs.
        urls: Vec<String>,
    },
}

/// Takes events. Returns false if nobody wants them any more.
pub type Listener = Arc<dyn Fn(Event) -> bool + Send + Sync>;

/// Most members that this one can know without having them in its own data.
const MET: usize = 64;

/// The streams to all other members.
pub struct Peers {
    identity: Identity,
    runtime: Runtime,
    listener: Listener,
    /// The peer URLs that this member has in its settings.
    urls: Vec<String>,
    /// The highest generation of the cluster that this member has heard of.
    generation: u64,
    /// The peer URLs of members that this member's own data does not name yet, because it lags.
    met: BTreeMap<u64, Vec<String>>,
    to: BTreeMap<u64, Peer>,
    traffic: Traffic,
    ways: Ways,
    /// Answers the requests on lent connections. Without it, none are lent.
    port: Option<Port>,
    commits: Arc<Commits>,
}

struct Peer {
    /// The member was removed. Its streams stay until [`Peers::part`].
    is_leaving: bool,
    append: Stream,
    rest: Stream,
    snapshot: Option<Sending>,
    /// Lends connections to the member, and measures the round-trip time.
    _beside: JoinSet<()>,
}

impl Peers {
    /// No streams yet: [`Peers::set`] starts them. `met` are members that this one knows before its
    /// own data names them, in a cluster of that generation. `urls` are the URLs of this member.
    /// Streams run on `runtime`, report to the listener, and are counted in the traffic.
    #[must_use]
    pub fn new(
        identity: Identity,
        urls: Vec<String>,
        (met, generation): (Vec<Member>, u64),
        runtime: Runtime,
        (listener, traffic): (Listener, Traffic),
    ) -> Self {
        let met = met.into_iter().map(|member| (member.id, member.peer_urls)).collect();
        let (to, ways) = (BTreeMap::new(), Ways::default());
        ways.agree_on_own(&urls);
        let (port, commits) = (None, Arc::default());
        Self {
            identity,
            runtime,
            listener,
            urls,
            generation,
            met,
            to,
            traffic,
            ways,
            port,
            commits,
        }
    }

    /// Shares the ways to the other members, and lends them connections on which `port` answers.
    pub(crate) fn lending(self, ways: Ways, port: Port) -> Self {
        ways.agree_on_own(&self.urls);
        Self { ways, port: Some(port), ..self }
    }

    /// From now on, keeps streams to these members except this one, and to the members that it has
    /// met and that were not removed. Streams to all others end. Those to members that were just
    /// removed end at [`Peers::part`].
    pub fn set(&mut self, members: &Members) {
        self.generation = self.generation.max(members.generation());
        if let Some(own) = members.get(self.identity.member) {
            self.ways.agree_on_own(&own.peer_urls);
        }
        let is_unknown = |id: u64| members.get(id).is_none() && !members.was_removed(id);
        self.met.retain(|id, _| is_unknown(*id));
        let mut before = std::mem::take(&mut self.to);
        let known = members.iter().map(|member| (member.id, member.peer_urls.clone()));
        let wanted: Vec<_> = known.chain(self.met.clone()).collect();
        for (id, urls) in wanted {
            if id == self.identity.member {
                continue;
            }
            // A stream that is up stays, whatever happens to the URLs.
            self.ways.agree(id, urls);
            let peer = before.remove(&id).unwrap_or_else(|| self.dial(id));
            self.to.insert(id, peer);
        }
        let removed = before.into_iter().filter(|(id, _)| members.was_removed(*id));
        self.to.extend(removed.map(|(id, peer)| (id, Peer { is_leaving: true, ..peer })));
        self.ways.retain(|id| self.to.contains_key(&id));
    }

    /// Ends the streams to members that were removed.
    pub fn part(&mut self) {
        self.to.retain(|_, peer| !peer.is_leaving);
        self.ways.retain(|id| self.to.contains_key(&id));
    }

    /// Takes note of a member that has dialled this one, and dials it if it is unknown. If there
    /// are too many unknown members, it is ignored, and tries again.
    pub fn meet(&mut self, id: u64, urls: Vec<String>, members: &Members) {
        let is_known = members.get(id).is_some() || members.was_removed(id);
        if is_known || self.met.len() >= MET || self.met.get(&id) == Some(&urls) {
            return;
        }
        self.met.insert(id, urls);
        self.set(members);
    }

    fn dial(&self, id: u64) -> Peer {
        let start = |kind, waiting| {
            let listener = Arc::clone(&self.listener);
            let (target, link) = (self.target(id, kind), self.traffic.of(id));
            Stream::start(&self.runtime, target, waiting, listener, link)
        };
        let (append, rest) = (start(Kind::Append, 1_024), start(Kind::Rest, 4_096));
        let mut beside = JoinSet::new();
        if let Some(port) = &self.port {
            let (lend, link) = (self.target(id, Kind::Lend), self.traffic.of(id));
            beside.spawn_on(lending::lend(lend, port.clone()), &self.runtime);
            let measure = measuring::measure(id, self.ways.clone(), port.handle().clone(), link);
            beside.spawn_on(measure, &self.runtime);
        }
        Peer { is_leaving: false, append, rest, snapshot: None, _beside: beside }
    }

    fn target(&self, to: u64, kind: Kind) -> Target {
        let Identity { cluster, member: from } = self.identity;
        let (urls, named, generation) = (Vec::new(), self.urls.clone(), self.generation);
        let greeting = Greeting { cluster, from, to, kind, urls, named, generation };
        Target { greeting, ways: self.ways.clone() }
    }

    /// Sends a snapshot on a connection of its own. [`Event::SnapshotSent`] reports the outcome,
    /// also if the receiver is no longer a member.
    pub fn send_snapshot(&mut self, outgoing: Outgoing) {
        let to = outgoing.to();
        let target = self.target(to.0, Kind::Snapshot);
        let Some(peer) = self.to.get_mut(&to.0) else {
            (self.listener)(Event::SnapshotSent { to, outcome: SnapshotOutcome::Failed });
            return;
        };
        let listener = self.traffic.of(to.0).sends_snapshot(Arc::clone(&self.listener));
        let beside = (listener, Arc::clone(&self.commits));
        peer.snapshot = Some(sending::start(&self.runtime, target, outgoing, beside));
    }

    /// An entry of this leader was committed. Snapshots are sent as fast as that does not suffer.
    pub fn committed(&self, took: Duration) {
        self.commits.add(took);
    }

    /// Gives up the snapshots under way, because this member leads no more.
    pub fn stop_snapshots(&mut self) {
        self.to.values_mut().for_each(|peer| peer.snapshot = None);
    }

    /// Sends messages. Never waits.
    pub fn send(&mut self, messages: Vec<Message>) {
        if messages.is_empty() {
            return;
        }
        for message in messages {
            let to = message.to;
            // Unknown members cannot be reached, and removed ones need not be.
            let Some(peer) = self.to.get_mut(&to.0) else { continue };
            let stream = match message.body {
                Body::Append { .. } => &mut peer.append,
                _ => &mut peer.rest,
            };
            if !stream.send(message) {
                self.lost(to);
            }
        }
        let full = |peer: &mut Peer| !peer.append.flush() | !peer.rest.flush();
        let full: Vec<u64> =
            self.to.iter_mut().filter_map(|(to, peer)| full(peer).then_some(*to)).collect();
        full.into_iter().for_each(|to| self.lost(NodeId(to)));
    }

    /// A message to a member was lost.
    fn lost(&self, to: NodeId) {
        self.traffic.of(to.0).not_sent();
        (self.listener)(Event::Unreachable(to));
    }
}
