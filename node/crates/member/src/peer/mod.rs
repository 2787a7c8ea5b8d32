//! The peer transport, which carries Raft messages and snapshots between members.
//!
//! Streams are unidirectional: each member dials all its peers and sends on those connections. A
//! peer that cannot be dialled is reached over a reverse connection that it has opened (`routes`,
//! `reverse`). There are two streams to each peer, so that a large append never delays a heartbeat:
//!
//! | stream | carries | queue capacity in messages |
//! |---|---|---|
//! | `append` | log entries, and the proposals and reads that a follower forwards, in order | 4,096 |
//! | `rest` | all other messages | 4,096 |
//!
//! A stream starts as an HTTP/1.1 upgrade on the peer port (`handshake`). It then carries
//! checksummed frames (`frame`), each with one message in the encoding of
//! [`RaftMessage::encode`]. A message is dropped if its queue is full or its stream is
//! broken. Raft is then told that the peer is unreachable, and retransmits as needed. A broken
//! stream reconnects with exponential backoff.
//!
//! Both ends of a connection check that the other one belongs to their deployment (`deployment`).
//!
//! The member's event loop reads the incoming streams itself (`polled`). A leader also sends pulses
//! for fast failover on the `rest` stream (`pulse`).
//!
//! Each snapshot uses its own connection (`snapshot_sender`, `snapshot_receiver`).
//!
//! Peer RPCs (`client`) need responses, so they use separate connections over the same routes. One
//! of them measures the round-trip time every 3 s (`probe`), and one asks for the peer's health
//! (`survey`).
//!
//! When the last stream *from* a peer closes, the peer has exited or is partitioned. Raft is told
//! immediately, so failover need not wait for an election timeout.

pub(crate) mod client;
pub(crate) mod deployment;
mod frame;
#[cfg(feature = "fuzzing")]
pub mod fuzzing;
mod handshake;
mod incoming;
mod latency;
mod logging;
mod origin;
mod outgoing;
mod polled;
mod probe;
mod pulse;
mod reverse;
mod routes;
mod snapshot_receiver;
mod snapshot_sender;
mod survey;
mod timeouts;
mod traffic;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use revd_net::task::boxed;
use revd_raft::{NodeId, RaftMessage, Rpc, SnapshotOutcome};
use revd_replica::{Identity, Member, Members, Outgoing};
use tokio::runtime::Handle as Runtime;
use tokio::task::JoinSet;

pub use deployment::Deployment;
pub(crate) use deployment::random;
pub use handshake::ClusterView;
pub(crate) use handshake::GENERATION;
use handshake::{Handshake, StreamKind};
pub use incoming::{Arrivals, ConnectedPeers, PATH, accept};
pub use latency::Latency;
pub use origin::Origin;
pub(crate) use polled::Polling;
pub(crate) use revd_replica::event_loop::{PeerEvent, Pulse};
pub(crate) use reverse::RequestHandler;
pub(crate) use routes::Routes;
pub use snapshot_receiver::SnapshotReceiver;
pub use traffic::{LinkCounts, Traffic};

use client::PeerClient;
use outgoing::{Stream, Target};
use pulse::Pulses;
use snapshot_sender::SnapshotTask;

use crate::health::Health;
use crate::throttle::CommitLatency;

/// The name of the file in the member's directory that has the incarnations of the members.
pub const INCARNATIONS_FILE: &str = revd_replica::identity::FILE_NAME;

/// The callback for events. It returns false if the stream should be closed.
pub(crate) type EventHandler = Arc<dyn Fn(PeerEvent) -> bool + Send + Sync>;

/// The maximum number of tracked peers that are not yet in this member's member list.
const DISCOVERED_MAX: usize = 64;

/// The time that a removed member gets to apply its removal, and to respond to the operator.
const REMOVED_STREAMS_GRACE: Duration = Duration::from_secs(2);

/// What [`Peers`] needs in order to offer reverse connections and to probe its peers.
pub(crate) struct PeerServices {
    /// Serves the requests that arrive on reverse connections.
    pub(crate) handler: RequestHandler,
    pub(crate) client: PeerClient,
    pub(crate) connected: ConnectedPeers,
    pub(crate) health: Health,
}

/// The outgoing streams to all peers.
pub struct Peers {
    identity: Identity,
    runtime: Runtime,
    listener: EventHandler,
    /// This member's configured peer URLs.
    urls: Vec<String>,
    /// The highest cluster generation that this member has seen.
    generation: u64,
    /// The URLs of peers that are not yet in this member's member list, because it is lagging.
    discovered: BTreeMap<u64, Vec<String>>,
    to: BTreeMap<u64, Peer>,
    traffic: Traffic,
    routes: Routes,
    /// Without these, the member opens no reverse connections and sends no probes.
    services: Option<PeerServices>,
    commit_latency: Arc<CommitLatency>,
    pulses: Option<Pulses>,
}

struct Peer {
    /// The peer was removed from the cluster. Its streams stay open until [`Peers::part`].
    is_removed: bool,
    append: Stream,
    /// Shared with the task that sends pulses.
    rest: Arc<Mutex<Stream>>,
    snapshot: Option<SnapshotTask>,
    /// The tasks that offer reverse connections to the peer and probe it.
    _tasks: JoinSet<()>,
}

impl Peers {
    /// Creates the transport without any streams. [`Peers::set`] opens them.
    ///
    /// `urls` are this member's peer URLs. The streams run on `runtime`, report to `listener` and
    /// are counted in `traffic`.
    pub(crate) fn with_handler(
        listener: EventHandler,
        identity: Identity,
        urls: Vec<String>,
        runtime: Runtime,
        traffic: Traffic,
        commit_latency: Arc<CommitLatency>,
    ) -> Self {
        let (to, routes) = (BTreeMap::new(), Routes::default());
        routes.set_own_urls(&urls);
        Self {
            identity,
            runtime,
            listener,
            urls,
            generation: 0,
            discovered: BTreeMap::new(),
            to,
            traffic,
            routes,
            services: None,
            commit_latency,
            pulses: None,
        }
    }

    /// Describes the cluster that this member is joining, until its own member list is up to date.
    pub(crate) fn joining(self, members: Vec<Member>, generation: u64) -> Self {
        let discovered = members.into_iter().map(|member| (member.id, member.peer_urls)).collect();
        Self { discovered, generation, ..self }
    }

    /// Shares the member's routes, and enables reverse connections and probes.
    pub(crate) fn with_services(self, routes: Routes, services: PeerServices) -> Self {
        routes.set_own_urls(&self.urls);
        Self { routes, services: Some(services), ..self }
    }

    /// Updates the set of peers. Keeps streams open to all other `members`, and to discovered peers
    /// that were not removed. Streams to removed members stay open until [`Peers::part`], and all
    /// others are closed.
    pub fn set(&mut self, members: &Members) {
        if self.close_if_locked_out() {
            return;
        }
        self.generation = self.generation.max(members.generation());
        if let Some(own) = members.get(self.identity.member) {
            self.routes.set_own_urls(&own.peer_urls);
        }
        let is_unknown = |id: u64| members.get(id).is_none() && !members.was_removed(id);
        self.discovered.retain(|id, _| is_unknown(*id));
        let mut before = std::mem::take(&mut self.to);
        let known = members.iter().map(|member| (member.id, member.peer_urls.clone()));
        let wanted: Vec<_> = known.chain(self.discovered.clone()).collect();
        self.routes
            .deployment
            .update(|admission| admission.set_members(&wanted, members.removed()));
        for (id, urls) in wanted {
            if id == self.identity.member {
                continue;
            }
            // An established stream stays open even if the URLs change.
            self.routes.set_peer_urls(id, urls);
            let peer = before.remove(&id).unwrap_or_else(|| {
                // The next `set_pulse` includes the new peer.
                self.pulses = None;
                self.dial(id)
            });
            self.to.insert(id, peer);
        }
        let removed = before.into_iter().filter(|(id, _)| members.was_removed(*id));
        self.to.extend(removed.map(|(id, peer)| (id, Peer { is_removed: true, ..peer })));
        self.routes.retain(|id| self.to.contains_key(&id));
        self.traffic.retain(|id| !members.was_removed(id));
    }

    /// Returns whether another process runs as this member, and then closes all streams for good.
    pub(crate) fn close_if_locked_out(&mut self) -> bool {
        let is_locked_out = self.routes.deployment.admission().is_locked_out();
        if is_locked_out && !std::mem::take(&mut self.to).is_empty() {
            logging::locked_out();
        }
        is_locked_out
    }

    /// Closes the streams to removed members, and soon those from them. A member that cannot apply
    /// its removal learns of it when it dials again.
    pub fn part(&mut self) {
        for (id, _) in self.to.extract_if(.., |_, peer| peer.is_removed) {
            let Some(services) = &self.services else { continue };
            let connected = services.connected.clone();
            self.runtime.spawn(boxed(async move {
                tokio::time::sleep(REMOVED_STREAMS_GRACE).await;
                connected.close_streams(id);
            }));
        }
        self.routes.retain(|id| self.to.contains_key(&id));
    }

    /// Records a peer that has dialled this member, and dials it back if it is unknown. If too many
    /// unknown peers are already tracked, the peer is ignored until its next handshake.
    pub fn meet(&mut self, id: u64, urls: Vec<String>, members: &Members) {
        let is_known = members.get(id).is_some() || members.was_removed(id);
        if is_known
            || self.discovered.len() >= DISCOVERED_MAX
            || self.discovered.get(&id) == Some(&urls)
        {
            return;
        }
        self.discovered.insert(id, urls);
        self.set(members);
    }

    fn dial(&self, id: u64) -> Peer {
        let timed_out = Arc::default();
        let start = |kind, capacity| {
            let listener = Arc::clone(&self.listener);
            let (target, stats) = (self.target(id, kind), self.traffic.of(id));
            Stream::start(&self.runtime, target, capacity, listener, stats, Arc::clone(&timed_out))
        };
        let (append, rest) = (start(StreamKind::Append, 4_096), start(StreamKind::Rest, 4_096));
        let mut tasks = JoinSet::new();
        if let Some(services) = &self.services {
            let (reverse_target, stats) =
                (self.target(id, StreamKind::Reverse), self.traffic.of(id));
            tasks.spawn_on(
                boxed(reverse::offer(reverse_target, Arc::clone(&services.handler))),
                &self.runtime,
            );
            let (client, connected) = (services.client.clone(), services.connected.clone());
            let probe = probe::run(id, self.routes.clone(), client, connected, stats);
            tasks.spawn_on(boxed(probe), &self.runtime);
            let (client, health) = (services.client.clone(), services.health.clone());
            tasks.spawn_on(
                boxed(survey::run(id, self.routes.clone(), client, health)),
                &self.runtime,
            );
        }
        let rest = Arc::new(Mutex::new(rest));
        Peer { is_removed: false, append, rest, snapshot: None, _tasks: tasks }
    }

    fn target(&self, to: u64, kind: StreamKind) -> Target {
        let Identity { cluster, member: from } = self.identity;
        let (urls, configured, generation) = (Vec::new(), self.urls.clone(), self.generation);
        let handshake = Handshake { cluster, from, to, kind, urls, configured, generation };
        Target { handshake, routes: self.routes.clone() }
    }

    /// Sends a snapshot on its own connection. An event always reports the outcome,
    /// even if the recipient is no longer a member.
    pub fn send_snapshot(&mut self, outgoing: Outgoing) {
        let to = outgoing.to();
        let target = self.target(to.0, StreamKind::Snapshot);
        let Some(peer) = self.to.get_mut(&to.0) else {
            (self.listener)(PeerEvent::SnapshotSent { to, outcome: SnapshotOutcome::Failed });
            return;
        };
        let listener = self.traffic.of(to.0).track_outgoing_snapshot(Arc::clone(&self.listener));
        let latency = Arc::clone(&self.commit_latency);
        let task = snapshot_sender::start(&self.runtime, target, outgoing, listener, latency);
        peer.snapshot = Some(task);
    }

    /// Cancels all outgoing snapshots. Call it when this member loses leadership.
    pub fn stop_snapshots(&mut self) {
        self.to.values_mut().for_each(|peer| peer.snapshot = None);
    }

    /// Starts, changes or stops the pulses to all peers.
    pub(crate) fn set_pulse(&mut self, pulse: Option<Pulse>) {
        if self.pulses.as_ref().map(|pulses| pulses.pulse) == pulse {
            return;
        }
        let streams = self.to.iter().map(|(id, peer)| (NodeId(*id), Arc::downgrade(&peer.rest)));
        let from = NodeId(self.identity.member);
        self.pulses =
            pulse.map(|pulse| Pulses::start(&self.runtime, pulse, from, streams.collect()));
    }

    /// Returns whether the stream that carries proposals to a peer is connected.
    pub(crate) fn can_forward_to(&self, id: NodeId) -> bool {
        self.to.get(&id.0).is_some_and(|peer| peer.append.is_connected())
    }

    /// Sends Raft messages without blocking.
    pub(crate) fn send_all(&mut self, messages: Vec<RaftMessage>) {
        if messages.is_empty() || self.routes.deployment.is_duplicate() {
            return;
        }
        for message in messages {
            let to = message.to;
            // Drop messages to unknown or removed members.
            let Some(peer) = self.to.get_mut(&to.0) else { continue };
            if let (Rpc::Heartbeat { .. }, Some(pulses)) = (&message.body, &self.pulses) {
                pulses.on_heartbeat();
            }
            let is_queued = match message.body {
                // Reads follow proposals, so that the read check notices if those are blocked.
                Rpc::Append { .. } | Rpc::Propose { .. } | Rpc::ReadIndex { .. } => {
                    peer.append.send(message)
                }
                _ => peer.rest.lock().send(message),
            };
            if !is_queued {
                self.on_message_dropped(to);
            }
        }
        let full = |peer: &mut Peer| !peer.append.flush() | !peer.rest.lock().flush();
        let full: Vec<u64> =
            self.to.iter_mut().filter_map(|(to, peer)| full(peer).then_some(*to)).collect();
        full.into_iter().for_each(|to| self.on_message_dropped(NodeId(to)));
    }

    /// Counts a dropped message, and reports the peer as unreachable.
    fn on_message_dropped(&self, to: NodeId) {
        self.traffic.of(to.0).record_send_failure();
        (self.listener)(PeerEvent::Unreachable(to));
    }
}
