//! The real clock, disk and network for the event loop.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use revd_raft::{NodeId, RaftMessage};
use revd_replica::event_loop::{
    Effect, Event, Health, Host, Lendable, Pulse, State, Volumes, Written,
};
use revd_replica::job::PersistJob;
use revd_replica::v2::Moment;
use revd_replica::{Incoming, Job, Now, Outgoing, PrefetchJob, RequestId, TreeFile};

use super::commit_writer::CommitWriter;
use super::damage_marker::DamageMarker;
use super::jobs::{self, Jobs};
use super::record::RecordFile;
use super::threads::NextWrite;
use super::traces::ProposalTraces;
use crate::handle::{Channels, Shared};
use crate::outage::Outage;
use crate::peer::Peers;
use crate::progress::Progress;
use crate::trace::RequestTrace;

pub(super) struct ServerHost {
    pub(super) shared: Arc<Shared>,
    pub(super) jobs: Jobs,
    pub(super) peers: Lendable<Peers>,
    pub(super) next_write: NextWrite,
    pub(super) commit_writer: CommitWriter,
    pub(super) record: RecordFile,
    pub(super) damage_marker: DamageMarker,

    // For logs and traces.
    pub(super) tree_dir: PathBuf,
    pub(super) wal_dir: PathBuf,
    pub(super) leaderless: Option<Outage>,
    pub(super) compaction: Option<Progress>,
    pub(super) traces: ProposalTraces,
}

impl ServerHost {
    /// Wakes the other thread for the next WAL write, because this one will be busy for a while.
    pub(super) fn delegate_write(&self) {
        if self.next_write.lock().is_some() {
            self.shared.poller.notify();
        }
    }
}

impl Host for ServerHost {
    type Calls = Channels;

    fn now(&self) -> Now {
        self.shared.clock.now()
    }

    fn wall_clock(&self) -> Moment {
        crate::clock::moment()
    }

    fn health<T>(&self, access: impl FnOnce(&mut Health, Now) -> T) -> T {
        self.shared.health.update(access)
    }

    fn observe(&mut self, event: Event<'_>, state: State<'_>) {
        super::meters::count(&event, state, &self.shared);
        self.log(&event, state);
        self.publish(event, state);
    }

    fn perform(&mut self, effect: Effect, State { consensus, machine, .. }: State<'_>) {
        match effect {
            Effect::ConnectPeers { is_sealed } => {
                self.peers.set(machine.members());
                if is_sealed {
                    self.peers.part();
                }
            }
            Effect::MeetPeer { id, urls } => self.peers.meet(id.0, urls, machine.members()),
            Effect::ReviewPeers => {
                self.peers.close_if_locked_out();
                self.record.maintain(consensus, machine, Instant::now());
            }
            Effect::StoreCommit(at) => self.commit_writer.update(at, consensus.is_lone()),
            Effect::StoreDamage(is_damaged) => self.damage_marker.set(is_damaged),
            Effect::OverlapWrite => self.delegate_write(),
            Effect::ThrottleSnapshots(latency) => self.shared.commit_latency.add(latency),
            Effect::ReleaseMemory => self.jobs.spawn_background(revd_disk::release_free_memory),
        }
    }

    fn handle(&mut self, (request, trace): (RequestId, RequestTrace)) {
        self.traces.register(request, trace, Instant::now());
    }

    fn write(&mut self, job: PersistJob) -> Written {
        jobs::write(job)
    }

    fn start_write(&mut self, job: PersistJob) {
        *self.next_write.lock() = Some(job);
    }

    fn start_job(&mut self, job: Job) {
        self.jobs.start(job);
    }

    fn start_prefetch(&mut self, job: PrefetchJob) {
        self.shared.storage_meters.cold_applies.add(1);
        self.jobs.prefetch(job);
    }

    fn start_image(&mut self, job: revd_mvcc::store::ImageJob) {
        self.jobs.spawn_background(move || {
            let start = Instant::now();
            super::logging::image(job.run(), start.elapsed());
        });
    }

    fn discard(&mut self, value: Box<dyn Send>, snapshot_of: Option<TreeFile>) {
        self.jobs.spawn_background(move || {
            drop(value);
            if let Some(Err(error)) = snapshot_of.as_ref().map(Incoming::clear) {
                tracing::warn!(error = %error, "failed to remove an unused snapshot");
            }
        });
    }

    fn volumes(&self) -> Volumes {
        self.jobs.volumes.latest()
    }

    fn cancel_slow_ranges(&mut self) -> usize {
        self.shared.long_reads.cancel_slow(Instant::now())
    }

    fn send(&mut self, messages: Vec<RaftMessage>) {
        self.shared.statistics.sent(&messages);
        self.peers.send_all(messages);
    }

    fn send_snapshot(&mut self, outgoing: Outgoing) {
        self.peers.send_snapshot(outgoing);
    }

    fn stop_snapshots(&mut self) {
        self.peers.stop_snapshots();
    }

    fn set_pulse(&mut self, pulse: Option<Pulse>) {
        self.peers.set_pulse(pulse);
    }

    fn is_connected(&self, peer: NodeId) -> bool {
        self.shared.connected_peers.of(peer.0).is_some()
    }

    fn can_forward_to(&self, peer: NodeId) -> bool {
        self.peers.can_forward_to(peer)
    }

    fn dialled_urls(&self) -> Vec<String> {
        self.shared.routes.dialled_at()
    }

    fn is_any_configured(&self, urls: &[String]) -> bool {
        self.shared.routes.is_any_configured(urls)
    }

    fn has_just_moved(&self) -> bool {
        self.shared.routes.deployment.admission().has_just_moved()
    }

    fn has_leader(&self, peer: NodeId) -> bool {
        !self.shared.routes.is_peer_leaderless(peer.0)
    }
}
