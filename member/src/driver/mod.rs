//! The driver: runs the values of `revd_replica` on threads, with a clock and a disk.
//!
//! | thread | owns | waits for |
//! |---|---|---|
//! | `revd-core` | consensus, state machine, Lessor | its inbox, a deadline, the log's sync |
//! | `revd-log` | nothing | entries to make durable, if there are other members |
//! | `revd-jobs` | nothing | jobs of the core |
//! | the runtime's workers | connections and calls | the network, answers of the core |
//!
//! gRPC and HTTP hold a [`Handle`]. A call goes to the core through the bounded inbox, and its
//! answer comes back through a slot of its own. Reads do not go to the core: they use the published
//! view on their own thread.

mod clock;
mod cluster;
mod core;
mod first_election;
mod handle;
mod inbox;
mod jobs;
mod known;
mod leader;
mod meters;
mod own_urls;
mod patience;
mod propose;
mod quorum;
mod report;
mod room;
mod snapshot;
mod statistics;
mod trails;
mod upkeep;
pub mod v2;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering::Release;
use std::thread::JoinHandle;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use revd_disk::Disk;
use revd_raft::{Input, NodeId, RoleChange};
use revd_replica::v2::Expiry;
use revd_replica::{
    Alone, AutoCompaction, Fatal, Identity, Leases, Member, Now, OpenError, Reads, Report,
    Retention, Settings, lessor, recover, survivor,
};
use tokio::runtime::Handle as Runtime;
use tokio::sync::oneshot;

pub use self::core::Ended;
pub use handle::{CallError, Handle, Sizes, Status, WAITING_BOUND};
pub use leader::{Leader, Search};
pub use meters::{BOUNDS, Counter, Held, Meters};
pub use statistics::Statistics;

use self::clock::Clock;
use self::cluster::Unsealed;
use self::core::{Core, TICK, Waiting};
use crate::fields::causes;
#[doc(no_inline)]
pub use crate::metric::Histogram;
use crate::options::Options;
use crate::peer::{Incarnations, Origin, Peers};
use crate::port::Port;
use handle::{Request, Shared};
use room::Room;
use trails::Trails;
use upkeep::Upkeep;

/// A received snapshot is written in steps of this many bytes, each with a sync of its own. So the
/// log, and other users of the disk, wait for one step at a time.
const IMPORT_BYTES: usize = 1 << 20;

/// Why a member could not start.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DriverError {
    /// The member's files could not be opened.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The system refused to start a thread.
    #[error("cannot start a thread: {0}")]
    Thread(#[from] std::io::Error),
}

/// The threads of a running member. Stopping or dropping this ends them.
pub struct Driver {
    shared: Arc<Shared>,
    thread: Option<JoinHandle<()>>,
    ended: oneshot::Receiver<Result<Ended, String>>,
}

/// What a member has to know at its first start.
#[derive(Clone, Debug)]
pub struct Birth {
    /// The ids of the cluster and of the member.
    pub identity: Identity,
    /// The founders of a new cluster, this member included; empty if it joins a cluster.
    pub founders: Vec<Member>,
    /// The members of the cluster that this member joins. It connects to them until its own data
    /// names the members.
    pub met: Vec<Member>,
    /// How often that cluster has gone on with a single survivor.
    pub generation: u64,
}

impl Default for Birth {
    /// Only for a member that has run before: its files say who it is.
    fn default() -> Self {
        let identity = Identity { cluster: 0, member: 0 };
        Self { identity, founders: Vec::new(), met: Vec::new(), generation: 0 }
    }
}

/// Opens the member in the data directory and starts its threads.
///
/// `birth` counts only if the directory has no member yet. The streams to other members run on the
/// current tokio runtime; consensus and its clock have threads of their own.
///
/// # Errors
/// [`DriverError`]. Nothing is left running.
pub fn start(
    options: impl Into<Options>,
    disk: Arc<dyn Disk>,
    dir: &Path,
    birth: Birth,
) -> Result<(Handle, Driver, Report), DriverError> {
    let (options, opening) = (options.into(), Instant::now());
    let Birth { identity, founders, met, generation } = birth;
    let settings = settings(&options, identity, founders);
    if options.force_new_cluster {
        survive(&options, &disk, dir, &settings)?;
    }
    let origin = Origin::load(&*disk, dir).map_err(OpenError::from)?;
    let incarnations = Incarnations::open(&disk, dir, origin).map_err(OpenError::from)?;
    let room = Room::new(&*disk, dir);
    let opened = recover::open(disk, dir, settings)?;
    let (report, machine) = (opened.report, opened.machine);
    report::opened(&options, &dir.join(recover::TREE_FILE), &report, opening.elapsed());
    report::starting(report.identity, &options.version, machine.members().version());
    let now = Instant::now();
    let shared = Arc::new(Shared::new(
        options.clone(),
        &machine,
        (Clock::starting(now), Leases::new(lessor_options(&options), opened.leases)),
        first_request(report.identity.member, unix_milliseconds()),
        Runtime::current(),
    ));
    let unsealed = (!opened.consensus.status().sealed).then(Unsealed::default);
    let auto = options.auto_compaction.retain().map(|kept| AutoCompaction::new(kept, Now(0)));
    let mut core = Core {
        shared: Arc::clone(&shared),
        consensus: opened.consensus,
        machine,
        reads: Reads::default(),
        alone: Alone::default(),
        jobs: jobs::Jobs::new(&shared)?,
        peers: peers(report.identity, (met, generation), Handle { shared: Arc::clone(&shared) }),
        clock: shared.clock,
        waiting: Waiting::default(),
        role: RoleChange::default(),
        leaderless: None,
        next_tick: now,
        checkpoint_at: None,
        room,
        upkeep: Upkeep::new(auto, now),
        unsealed,
        promote_at: shared.options.promote_learners.then_some(now),
        own_urls_at: Some(now + own_urls::LOOK_AFTER),
        removed_at: None,
        received: None,
        sending: Vec::new(),
        measured: snapshot::Measured::default(),
        trails: Trails::default(),
        expiry: Expiry::default(),
    };
    shared.ways.set_origin(origin);
    *shared.ways.incarnations.lock() = incarnations;
    core.begin(&report, now)?;
    let (sender, ended) = oneshot::channel();
    let thread = std::thread::Builder::new().name("revd-core".into()).spawn(move || {
        let _ = sender.send(run(core));
    })?;
    let handle = Handle { shared: Arc::clone(&shared) };
    Ok((handle, Driver { shared, thread: Some(thread), ended }, report))
}

impl Core {
    /// Publishes the state that the files had, and starts the streams to the peers.
    fn begin(&mut self, report: &Report, now: Instant) -> std::io::Result<()> {
        self.shared.facts.write().status = first_status(report);
        if !report.is_new {
            // Members that are known from the files are no news for the log. Scripts wait for the
            // line about the version at every start.
            self.publish_facts();
            self.machine.members().version().into_iter().for_each(report::capabilities);
        }
        self.members_changed(now);
        self.publish_sizes();
        self.lead_if_lone()
    }

    /// A lone member has nobody to wait for.
    fn lead_if_lone(&mut self) -> std::io::Result<()> {
        if self.consensus.is_lone() {
            self.consensus.step(Input::Campaign).map_err(|refused| {
                std::io::Error::other(format!("the member cannot stand for election: {refused}"))
            })?;
        }
        Ok(())
    }
}

/// The status before the member has heard from any other member.
fn first_status(report: &Report) -> Status {
    Status {
        cluster_id: report.identity.cluster,
        member_id: report.identity.member,
        term: report.applied.term.0,
        applied: report.applied.index.0,
        commit: report.applied.index.0,
        ..Status::default()
    }
}

/// The streams to other members. Their events go into the inbox.
fn peers(identity: Identity, met: (Vec<Member>, u64), handle: Handle) -> Peers {
    met.0.iter().for_each(crate::names::record_member);
    let urls = handle.options().peer_urls.clone();
    let (traffic, ways) = (handle.peer_traffic().clone(), handle.ways().clone());
    let port = Port::new(handle.clone());
    let listener = Arc::new(move |event| handle.peer_event(event));
    let runtime = Runtime::current();
    Peers::new(identity, urls, met, runtime, (listener, traffic)).lending(ways, port)
}

/// Runs the core to its end, and returns how it ended.
fn run(mut core: Core) -> Result<Ended, String> {
    let shared = Arc::clone(&core.shared);
    let ended = core.run().or_else(|fatal| core.lost(&fatal));
    let failure = match &ended {
        Ok(Ended::Stopped) => None,
        Ok(Ended::Removed) => Some("it was removed from its cluster"),
        Ok(Ended::Lost) => Some("it has lost data and starts again"),
        Err(failure) => Some(failure.as_str()),
    };
    shared.facts.write().failure = failure.map(Arc::from);
    shared.is_alone.store(false, Release);
    // Dropping the waiting requests tells their callers that the member stops.
    drop(shared.inbox.close());
    ended
}

impl Core {
    /// The member cannot go on. If the other members can replace what it has lost, it is refilled
    /// after its next start.
    ///
    /// # Errors
    /// Why the member must stay down, as text.
    fn lost(&self, fatal: &Fatal) -> Result<Ended, String> {
        let Some(lost) = fatal.lost() else { return Err(causes(fatal)) };
        match self.machine.begin_refill(self.consensus.status().id, lost) {
            Ok(true) => {
                report::lost(lost, fatal);
                Ok(Ended::Lost)
            }
            Ok(false) => Err(format!("{}; {}", causes(fatal), report::CANNOT_REFILL)),
            Err(error) => {
                let (fatal, error) = (causes(fatal), causes(&error));
                Err(format!("{fatal}; and its refill cannot be prepared: {error}"))
            }
        }
    }
}

impl Driver {
    /// Resolves when the core has ended.
    ///
    /// # Errors
    /// Why the core could not go on, as text.
    pub async fn ended(&mut self) -> Result<Ended, String> {
        (&mut self.ended).await.unwrap_or_else(|_| Err("the core thread has panicked".to_owned()))
    }

    /// Writes a last checkpoint and ends the threads. Blocks until they have ended.
    pub fn stop(mut self) {
        self.end();
    }

    fn end(&mut self) {
        // The inbox is closed if the core has ended already.
        let _ = self.shared.inbox.push_always(Request::Stop);
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            tracing::error!("the core thread has panicked");
        }
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.end();
    }
}

/// Removes all other members from the cluster before the start (`--force-new-cluster`).
fn survive(
    options: &Options,
    disk: &Arc<dyn Disk>,
    dir: &Path,
    settings: &Settings,
) -> Result<(), OpenError> {
    let survived = survivor::survive(Arc::clone(disk), dir, settings, &options.peer_urls)?;
    report::survived(survived.as_ref());
    Ok(())
}

fn lessor_options(options: &Options) -> lessor::Options {
    lessor::Options {
        election_timeout: nanoseconds(u64::from(options.election_timeout)),
        longest_gap: nanoseconds(3 * u64::from(options.heartbeat_interval)),
        retry: options.request_timeout().as_nanos() as u64,
        checkpoint_interval: options.lease_checkpoint.then_some(lessor::CHECKPOINT_INTERVAL),
    }
}

fn settings(options: &Options, identity: Identity, founders: Vec<Member>) -> Settings {
    let mut raft = revd_raft::Config::new(NodeId(identity.member));
    let tick = TICK.as_millis() as u32;
    // etcd counts an election timeout in heartbeats, and a part of the first one has already passed
    // when it begins to count. So with a timeout of 1 s, an etcd member waits for 0.9 to 1.9 s.
    // With one heartbeat less, the members here are no slower.
    let election = options.election_timeout.saturating_sub(options.heartbeat_interval);
    raft.election_ticks = (election / tick).max(2);
    raft.heartbeat_ticks = (options.heartbeat_interval / tick).max(1);
    raft.check_changes = options.strict_reconfig_check;
    raft.pre_vote = options.pre_vote;
    let seed =
        SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64)
            ^ identity.member;
    let mut log = revd_wal::Options::default();
    log.salt_seed = seed;
    // A new log needs two segments before it can use its first one again. Both are filled soon
    // after the start. Otherwise each appended block would have another block filled, and these
    // writes would compete with the syncs of a server under load.
    log.fill_ahead_bytes = if options.without_sync { 0 } else { 2 * log.segment_bytes };
    let mut store = revd_mvcc::Options::new(identity.owner());
    store.import_bytes = IMPORT_BYTES;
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
    }
}

/// The first request id of a run. It has two bytes of the member's id, five of the time in
/// milliseconds, and one to count on from. So neither another member nor an earlier run of this one
/// has used these ids.
const fn first_request(member: u64, unix_ms: u64) -> u64 {
    (member << 48) | ((unix_ms & 0xff_ffff_ffff) << 8)
}

fn unix_milliseconds() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

fn nanoseconds(milliseconds: u64) -> u64 {
    Duration::from_millis(milliseconds).as_nanos() as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pre_vote_can_be_turned_off() {
        for pre_vote in [true, false] {
            let options = Options { pre_vote, ..Options::default() };
            let identity = Identity { cluster: 1, member: 2 };
            assert_eq!(settings(&options, identity, Vec::new()).raft.pre_vote, pre_vote);
        }
    }

    #[test]
    fn rule_1_24_request_ids_begin_with_member_and_time() {
        let first = first_request(0x8e9e_05c5_2164_694d, 0x0198_d5a1_c0fe);
        assert_eq!(first, 0x694d_98d5_a1c0_fe00);
        // A later start of the same member begins with higher ids, as long as the member has used
        // fewer than 256 ids a millisecond.
        assert_eq!(first_request(0x694d, 0x0198_d5a1_c0ff), first + 256);
    }
}
