//! A member's event loop: every decision that the member makes between its inputs and its outputs.
//!
//! The server and the simulations run this same code. They differ in their [`Host`], which has the
//! clock, the disk's threads and the network. Start reading at `iteration`, which calls the parts
//! in [`EventLoop`]. Each part owns its state, and gets the [`Context`] that all of them need.

// What goes in and out.
mod config;
mod context;
mod event;
mod host;
mod options;
mod outcome;
mod request;
mod shared;

mod invariants;
mod iteration;

// The parts.
mod auto_compactor;
mod batching;
mod checkpoints;
mod consistency;
mod damage;
mod membership;
mod monitoring;
mod own_urls;
mod pulses;
mod purge;
mod reads;
mod reclaim;
mod shortage;
mod shutdown;
mod snapshots;
mod stand_in;
mod sweeps;
mod ticks;
mod transfers;
mod tree_jobs;
mod wal_writes;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use revd_raft::{RaftInput, RoleChange};

pub use self::config::{Config, Limits, QUEUE_LEN_MAX, TICK};
pub use self::context::{Context, Lendable};
pub use self::event::{Effect, Event, State};
pub use self::host::{Host, Volumes};
pub use self::iteration::Step;
pub use self::monitoring::Health;
pub use self::options::MemberOptions;
pub use self::outcome::{
    CallError, Interruption, REJECTION_GRACE, WriteError, WriteResult, timed_out,
};
pub use self::own_urls::OwnUrlsVerdict;
pub use self::pulses::Pulse;
pub use self::request::{Calls, PeerEvent, Proposal, Request, Responder, Written};
pub use self::shared::Shared;
pub use self::shutdown::Ended;
pub use self::stand_in::StandIn;

use crate::consensus::deferral::Deferral;
use crate::space::margin::Margin;
use crate::space::policy::Policy;
use crate::{Consensus, Machine, Now, RevocationDelay, v2};

/// One member. Call [`EventLoop::begin`] when there are requests, and at [`EventLoop::deadline`].
pub struct EventLoop<H: Host> {
    /// Raft, the state machine and the host.
    pub cx: Context<H>,
    iteration: iteration::Iteration,

    batching: batching::Batching<H::Calls>,
    writes: writes::Writes<H::Calls>,
    wal_writes: wal_writes::WalWrites,
    deferral: Deferral,
    reads: reads::LinearizableReads<H::Calls>,
    revocation_delay: RevocationDelay,
    v2_expiry: v2::Expiry,

    ticks: ticks::Ticks,
    failover: pulses::Failover,
    transfers: transfers::Transfers<H::Calls>,
    membership: membership::MembershipChanges<H::Calls>,
    own_urls: own_urls::OwnUrls,
    snapshots: snapshots::Snapshots,

    auto_compaction: auto_compactor::AutoCompactor,
    tree_jobs: tree_jobs::TreeJobs<H::Calls>,
    consistency: consistency::Consistency,
    shutdown: shutdown::Shutdown,
}

impl<H: Host> EventLoop<H> {
    /// Starts a member that was just opened. Its first iteration is due at once.
    ///
    /// # Errors
    /// If the journal cannot be read.
    pub fn new(
        config: Config,
        consensus: Consensus,
        mut machine: Machine,
        shared: Arc<Shared<H::Calls>>,
        host: H,
    ) -> Result<Self, revd_mvcc::store::Fatal> {
        let now = host.now();
        machine.enable_prefetch();
        shared.plant_request_ids(consensus.status().id.0, host.wall_clock());
        let mut this = Self {
            iteration: iteration::Iteration::default(),
            batching: batching::Batching::new(&config, now),
            writes: writes::Writes::default(),
            wal_writes: wal_writes::WalWrites::default(),
            deferral: Deferral::new(config.deferral),
            reads: reads::LinearizableReads::default(),
            revocation_delay: RevocationDelay::default(),
            v2_expiry: v2::Expiry::default(),
            ticks: ticks::Ticks::new(config.tick, now),
            failover: pulses::Failover::new(&config, now),
            transfers: transfers::Transfers::default(),
            membership: membership::MembershipChanges::new(&consensus, now),
            own_urls: own_urls::OwnUrls::new(now),
            snapshots: snapshots::Snapshots::default(),
            auto_compaction: auto_compactor::AutoCompactor::new(&config, now),
            tree_jobs: tree_jobs::TreeJobs::new(&config, now),
            consistency: consistency::Consistency::default(),
            shutdown: shutdown::Shutdown::default(),
            cx: Context {
                journal: config.journal.then(|| machine.enable_journal()).transpose()?,
                checkpoints: checkpoints::CheckpointSchedule::new(now),
                write_credit: sweeps::WriteCredit::default(),
                space: Policy::new(config.request_timeout),
                margin: Margin::default(),
                id: consensus.status().id,
                consensus: Lendable::new(consensus),
                role: RoleChange::default(),
                own_quota: config.limits.quota,
                config,
                machine,
                shared,
                host,
                now,
            },
        };
        this.membership.members_changed(&mut this.cx);
        shortage::update_quota(&mut this.cx);
        this.cx.publish_sizes();
        shortage::on_cluster_changed(&mut this.cx);
        // The only member of a cluster need not wait for an election timeout.
        if this.cx.consensus.is_lone() {
            this.cx.input(RaftInput::Campaign);
        }
        Ok(this)
    }

    /// When the next iteration is due, unless a request arrives sooner.
    pub fn deadline(&self) -> Option<Now> {
        self.iteration.deadline
    }

    fn next_deadline(&self) -> Option<Now> {
        let cx = &self.cx;
        let v2_pause = cx
            .expires_v2_nodes()
            .then(|| self.v2_expiry.pause(cx.machine.v2(), cx.host.wall_clock()));
        let deadlines = [
            (!cx.is_sole_leader()).then(|| self.ticks.deadline()),
            cx.shared.leases.lock().next_deadline(),
            v2_pause.flatten().map(|pause| cx.host.now() + pause),
            self.batching.deadline(),
            self.deferral.deadline(),
            shortage::deadline(cx),
            self.failover.deadline(cx),
            self.membership.deadline(cx),
            self.auto_compaction.deadline(),
            self.tree_jobs.deadline(cx),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// How long the host should collect further reads before the next iteration. `None` if few are
    /// in flight, or if that would delay a write.
    pub fn linger_duration(&self) -> Option<Duration> {
        self.reads.linger_duration().filter(|_| !self.writes.has_proposed())
    }
}
