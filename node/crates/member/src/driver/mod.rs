//! The driver: starts a member, and runs the sans-I/O event loop of `revd_replica` with
//! threads, a clock and a disk.
//!
//! | thread | owns | waits for |
//! |---|---|---|
//! | `revd-core` (two) | Raft, the state machine, the lessor | calls, peers, timers, the WAL |
//! | `revd-jobs`, `revd-fetch`, `revd-prefetch` | nothing | jobs from the core thread |
//! | tokio workers | connections and calls | the network, responses from the core thread |
//!
//! A call on a [`Handle`] reaches the core thread through a bounded queue (the *inbox*), and its
//! response returns on a oneshot channel. Reads bypass the core thread: they run on the caller's
//! thread, against the latest state that the core thread has made visible.

mod commit_writer;
mod damage_marker;
mod event_log;
mod host;
mod jobs;
mod logging;
mod meters;
mod publish;
mod quorum;
mod record;
mod stand_in;
mod status;
mod threads;
mod traces;
mod volumes;

use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime};

use revd_disk::Disk;
use revd_net::fields::causes;
use revd_raft::NodeId;
use revd_replica::event_loop::{self, EventLoop, Lendable, MemberOptions, TICK};
use revd_replica::raft_log::commit::CommitFile;
use revd_replica::raft_log::store::FOLDER;
use revd_replica::recovery::force_new_cluster;
use revd_replica::{
    Fatal, Identity, Member, OpenError, Opened, Report, Retention, Settings, recover,
};
use tokio::runtime::Handle as Runtime;
use tokio::sync::oneshot;

use crate::handle::{Handle, Status};
pub use revd_replica::event_loop::Ended;

use self::commit_writer::CommitWriter;
use self::damage_marker::DamageMarker;
use self::host::ServerHost;
use self::traces::ProposalTraces;
use crate::clock::Clock;
use crate::config::{MemberConfig, Reloadable};
use crate::handle::{Request, Shared};
use crate::health::Health;
use crate::peer::{Origin, PeerServices, Peers, random};
use crate::port::Port;

type Core = EventLoop<ServerHost>;

/// A received snapshot is written and synced in steps of this size, so that the WAL and other users
/// of the disk wait for at most one step.
const IMPORT_STEP_BYTES: usize = 1 << 20;

/// The entries that stay in memory although no member is known to need them. After an election, the
/// new leader's followers usually lack fewer than that.
const IDLE_LOG_CACHE_BYTES: usize = 256 << 10;

/// Why a member could not start.
#[derive(Debug, thiserror::Error)]
pub enum DriverError {
    /// The member's files could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// A thread could not be spawned.
    #[error("cannot spawn a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// Owns the threads of a running member. Stopping or dropping it shuts the member down.
pub struct Driver {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    ended: oneshot::Receiver<Result<Ended, String>>,
}

/// The identity and the cluster configuration that a member needs at its first start.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// The cluster ID and the member ID.
    pub identity: Identity,
    /// The initial members of a new cluster, including this one. Empty when joining an existing
    /// cluster.
    pub founders: Vec<Member>,
    /// When joining an existing cluster, its current members. This member connects to them until it
    /// has replicated the member list.
    pub met: Vec<Member>,
    /// When joining an existing cluster, its [generation](Handle::generation).
    pub generation: u64,
}

impl Default for Bootstrap {
    /// Suitable only for a restart, where the data directory provides the identity.
    fn default() -> Self {
        let identity = Identity { cluster: 0, member: 0 };
        Self { identity, founders: Vec::new(), met: Vec::new(), generation: 0 }
    }
}

impl Driver {
    /// Opens or creates the member in `dir` and starts its threads. Blocks while it opens files.
    ///
    /// `bootstrap` initializes an empty directory; an existing member keeps its identity. The peer
    /// transport runs on the current tokio runtime, and Raft runs on dedicated threads.
    ///
    /// # Errors
    /// [`DriverError`] if the files cannot be opened or a thread cannot be spawned. Nothing is left
    /// running.
    ///
    /// # Panics
    /// If it is called outside a tokio runtime.
    pub fn start(
        config: MemberConfig,
        reloadable: Reloadable,
        disk: Arc<dyn Disk>,
        dir: &Path,
        bootstrap: Bootstrap,
    ) -> Result<(Handle, Driver, Report), DriverError> {
        let opening = Instant::now();
        let (volumes, disk) = volumes::VolumeMeter::open(disk, dir);
        let Bootstrap { identity, founders, met, generation } = bootstrap;
        let settings = settings(&config.options, identity, founders);
        let is_forced = config.options.force_new_cluster;
        if is_forced {
            let survival =
                force_new_cluster::survive(Arc::clone(&disk), dir, &settings, &config.peer_urls)?;
            survival.iter().for_each(logging::forced_new_cluster);
        }
        let origin = Origin::load(&*disk, dir).map_err(OpenError::from)?;
        let root = disk.absolute(dir).map_err(OpenError::from)?;
        let Opened { consensus, machine, leases, report } =
            recover::open(Arc::clone(&disk), dir, settings)?;
        let identity = report.identity;
        let tree = dir.join(recover::TREE_FILE);
        logging::opened(&config.options, &reloadable, &tree, &report, opening.elapsed());
        if is_forced {
            logging::surviving_revision(machine.store().revision());
        }
        logging::starting(identity, &config.version, &machine);
        let (clock, damage_marker) = (Clock::new(Instant::now()), DamageMarker::new(&root));
        let mut loop_config = config.event_loop(&reloadable);
        loop_config.was_damaged = damage_marker.is_set();
        let health = Health::new(&loop_config, &consensus, clock);
        let fast_paths = Arc::new(event_loop::Shared::new(&loop_config, leases, random()));
        let (paths, id) = (Arc::clone(&fast_paths), identity.member);
        let shared = Shared::new(&config, reloadable, &machine, clock, health, paths, id);
        let shared = Arc::new(shared?);
        shared.routes.set_origin(origin);
        shared.cluster.write().status = initial_status(&report);
        let files = record::RecordFile::new(&shared.routes.deployment, Arc::clone(&disk), &root);
        let record = files.open(&consensus, &machine, origin, &report, &config);
        let host = ServerHost {
            shared: Arc::clone(&shared),
            record: record.map_err(OpenError::from)?,
            jobs: jobs::Jobs::new(&shared, volumes)?,
            peers: Lendable::new(peers(identity, met, generation, &shared)),
            next_write: Arc::default(),
            tree_dir: dir.to_owned(),
            wal_dir: disk.link_target(&dir.join(FOLDER)).ok().flatten().unwrap_or(dir.join(FOLDER)),
            commit_writer: CommitWriter::start(CommitFile::new(disk, &root, identity), &shared)?,
            damage_marker,
            leaderless: None,
            compaction: None,
            traces: ProposalTraces::default(),
        };
        if !config.journal && machine.has_stored_journal().map_err(OpenError::from)? {
            logging::archive_dropped();
        }
        if !report.is_new {
            // Publish first, so that the recovered members are not logged as newly added. Scripts
            // wait for the line about the cluster version at every start.
            host.publish_members(&machine, consensus.status().sealed);
            machine.members().version().into_iter().for_each(logging::capabilities);
        }
        let core = Core::new(loop_config, consensus, machine, fast_paths, host);
        let core = core.map_err(OpenError::from)?;
        if let Some(journal) = &core.cx.journal {
            shared.journal.get_or_init(|| journal.clone());
        }
        Ok((Handle { shared }, spawn(core)?, report))
    }
}

fn spawn(core: Core) -> std::io::Result<Driver> {
    let (shared, (sender, ended)) = (Arc::clone(&core.cx.host.shared), oneshot::channel());
    let thread =
        std::thread::Builder::new().name(threads::THREAD_NAME.into()).spawn(move || {
            let _ = sender.send(threads::run(core));
        })?;
    Ok(Driver { shared, thread: Some(thread), ended })
}

/// Returns the status of a member that has not yet heard from any peer.
fn initial_status(report: &Report) -> Status {
    Status {
        cluster_id: report.identity.cluster,
        member_id: report.identity.member,
        term: report.applied.term.0,
        applied: report.applied.index.0,
        commit: report.applied.index.0,
        ..Status::default()
    }
}

/// Creates the peer transport, which delivers its events to the inbox.
fn peers(identity: Identity, met: Vec<Member>, generation: u64, shared: &Arc<Shared>) -> Peers {
    let handle = Handle { shared: Arc::clone(shared) };
    met.iter().for_each(crate::names::record_member);
    let urls = handle.config().peer_urls.clone();
    let (traffic, routes) = (handle.peer_traffic().clone(), handle.routes().clone());
    let services = PeerServices {
        handler: Port::new(handle.clone()).into_handler(),
        client: handle.peer_client().clone(),
        connected: handle.connected_peers().clone(),
        health: shared.health.clone(),
    };
    let listener = Arc::new(move |event| handle.on_peer_event(event));
    let commit_latency = Arc::clone(&shared.commit_latency);
    Peers::with_handler(listener, identity, urls, Runtime::current(), traffic, commit_latency)
        .joining(met, generation)
        .with_services(routes, services)
}

/// Publishes that the member has stopped, and returns why.
fn finish(core: &Core, ended: Result<Ended, Fatal>) -> Result<Ended, String> {
    let ended = ended.or_else(|fatal| begin_recovery(core, &fatal));
    let failure = match &ended {
        Ok(Ended::Stopped) => None,
        Ok(Ended::Removed) => Some("it was removed from its cluster"),
        Ok(Ended::Lost) => Some("it has lost data and is restarting"),
        Err(failure) => Some(failure.as_str()),
    };
    core.cx.host.shared.cluster.write().failure = failure.map(Arc::from);
    ended
}

/// Handles a fatal error. If it is a data loss that the peers can repair, marks the member for
/// recovery at its next start.
///
/// # Errors
/// A message that explains why the member cannot be restarted.
fn begin_recovery(core: &Core, fatal: &Fatal) -> Result<Ended, String> {
    let Some(lost) = fatal.lost() else { return Err(causes(fatal)) };
    match core.cx.machine.begin_refill(core.cx.consensus.status().id, lost) {
        Ok(true) => {
            logging::lost(lost, fatal);
            Ok(Ended::Lost)
        }
        Ok(false) => Err(format!(
            "{}; {}: {}",
            causes(fatal),
            logging::CANNOT_RECOVER,
            revd_replica::RESTORE_OR_SALVAGE
        )),
        Err(error) => {
            let (fatal, error) = (causes(fatal), causes(&error));
            Err(format!("{fatal}; preparing the recovery from peers also failed: {error}"))
        }
    }
}

impl Driver {
    /// Resolves when the member has stopped, with the reason.
    ///
    /// # Errors
    /// The message of the fatal error that stopped the member.
    pub async fn ended(&mut self) -> Result<Ended, String> {
        (&mut self.ended).await.unwrap_or_else(|_| Err("the core thread has panicked".to_owned()))
    }

    /// Shuts the member down gracefully: writes a final checkpoint, and blocks until the threads
    /// have exited.
    pub fn stop(mut self) {
        self.stop_and_join();
    }

    fn stop_and_join(&mut self) {
        // The inbox is closed if the core thread has already exited.
        let _ = self.shared.inbox.push_urgent(Request::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the core thread has panicked");
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.stop_and_join();
    }
}

fn settings(options: &MemberOptions, identity: Identity, founders: Vec<Member>) -> Settings {
    let mut raft = revd_raft::Config::new(NodeId(identity.member));
    let ticks = |time: Duration| (time.as_millis() / TICK.as_millis()) as u32;
    // etcd counts the election timeout in heartbeat ticks, and part of the first tick has already
    // passed when it starts counting. With a 1 s timeout, it therefore waits 0.9 to 1.9 s. Subtract
    // one heartbeat interval so that revd fails over no more slowly.
    let election = options.election_timeout.saturating_sub(options.heartbeat_interval);
    raft.election_ticks = ticks(election).max(2);
    raft.heartbeat_ticks = ticks(options.heartbeat_interval).max(1);
    raft.check_changes = options.strict_reconfig_check;
    raft.pre_vote = options.pre_vote;
    raft.short_reads = true;
    raft.resigns_without_quorum = options.hand_over_if_slow;
    raft.idle_tail_bytes = IDLE_LOG_CACHE_BYTES;
    // Not from the clock: a repeated seed lets a late response complete a read of a later start.
    let seed = random();
    let mut log = revd_replica::raft_log::store::wal_options();
    log.salt_seed = seed;
    if options.without_sync {
        log.fill_ahead_bytes = 0;
    }
    let mut store = revd_mvcc::store::StoreOptions::new(identity.owner());
    store.import_bytes = IMPORT_STEP_BYTES;
    store.open_progress = |records, total| tracing::info!(records, total, "building the key index");
    if options.compaction_batch > 0 {
        store.sweep_revisions = u64::from(options.compaction_batch);
        store.sweep_keys = store.sweep_keys.min(options.compaction_batch as usize);
    }
    Settings {
        identity,
        founders,
        raft,
        log,
        store,
        retention: Retention {
            entries: u64::from(options.catch_up_entries),
            ..Retention::default()
        },
        seed,
        unix_ms: SystemTime::UNIX_EPOCH.elapsed().ok().map(|it| it.as_millis() as u64),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pre_vote_can_be_turned_off() {
        for pre_vote in [true, false] {
            let mut options = MemberOptions::default();
            options.pre_vote = pre_vote;
            let identity = Identity { cluster: 1, member: 2 };
            assert_eq!(settings(&options, identity, Vec::new()).raft.pre_vote, pre_vote);
        }
    }
}
