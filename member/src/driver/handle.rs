//! The handle of a member: how gRPC and HTTP make calls to it.

use std::sync::Arc;
use std::sync::atomic::{
    AtomicBool, AtomicI64, AtomicU64,
    Ordering::{Acquire, Relaxed},
};
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Mutex, RwLock};
use revd_mvcc::{DeferredReads, Hub, View};
use revd_raft::NodeId;
use revd_replica::{
    Alarm, Applied, Command, Decoded, Demand, Fatal, Identity, JobDone, Leases, Machine, Member,
    Rejected, RequestId, Rights, comparison::HashAt, v2,
};
use tokio::runtime::Handle as Runtime;
use tokio::sync::oneshot;

use super::clock::Clock;
use super::inbox::{Inbox, NotTaken};
use super::jobs::Persisted;
use super::leader::Leader;
use super::meters::{Counter, Meters};
use super::patience::within;
use super::report;
use super::statistics::Statistics;
use crate::memory::MemoryGuard;
use crate::metric::{Durations, PromotionFailures};
use crate::options::Options;
use crate::peer::{Event, Presence, Reception, Traffic, Ways};
use crate::questions::{AskError, Calls};
use crate::trail::{self, Trail};

/// How many requests may wait for the core at one time. Further ones are refused as too many.
pub const WAITING_BOUND: usize = 65_536;

/// Why a call did not get its answer.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CallError {
    /// The command was applied, and refused by every member alike.
    Rejected(Rejected),
    /// The encoded request is longer than `--max-request-bytes`, or too long to be stored.
    TooLarge,
    /// Too many requests wait already.
    TooManyRequests,
    /// No answer within the request timeout; the command may still be applied.
    Timeout,
    /// No leader came up within the request timeout; the command was not proposed.
    NoLeaderInTime,
    /// Leadership is being handed over.
    Dropped,
    /// The learner lacks entries that a voter must have.
    NotCaughtUp,
    /// Only the leader can do this, and this member does not lead.
    NotLeader,
    /// Too few voters of the changed cluster answer the leader.
    Unhealthy,
    /// Too few voters of the changed cluster have ever started.
    NotEnoughStarted,
    /// There are as many learners as `--max-learners` allows.
    TooManyLearners,
    /// The leader was asked, but its answer was lost. The command may have been applied.
    Unanswered,
    /// The member cannot take over leadership, because it does not vote.
    BadTransferee,
    /// The other member did not take over leadership in time.
    TransferTimeout,
    /// No leader is known.
    NoLeader,
    /// The leader changed while the call waited.
    LeaderChanged,
    /// No member could confirm that it leads, as an answer about a lease needs.
    NotPrimary,
    /// The member is stopping.
    Stopped,
}

impl From<AskError> for CallError {
    /// The reason does not matter: the next attempt may find a leader.
    fn from(_: AskError) -> Self {
        Self::NotPrimary
    }
}

/// The state of consensus after the last batch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The id of the cluster, fixed when the cluster was founded.
    pub cluster_id: u64,
    /// The id of this member.
    pub member_id: u64,
    /// The id of the leader; 0 if none is known.
    pub leader: u64,
    /// The term of the last applied entry, as headers and Status show it.
    pub term: u64,
    /// The term of the present leader, or of the election in progress.
    pub raft_term: u64,
    /// The last entry known to be committed.
    pub commit: u64,
    /// The last entry applied.
    pub applied: u64,
    /// Whether this member is a learner, which does not vote.
    pub is_learner: bool,
}

/// Sizes of the stored data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sizes {
    /// Bytes of the tree's file.
    pub db_size: i64,
    /// Bytes of the tree's file that are in use.
    pub db_in_use: i64,
    /// The quota; 0 if there is none.
    pub quota: i64,
    /// Keys that are live.
    pub keys: i64,
    /// Proposals that wait for their answer.
    pub proposals_pending: i64,
}

/// One request to the core thread.
pub(super) enum Request {
    /// Note the way of the proposal with this id, which comes next.
    Follow { request: RequestId, trail: Trail },
    /// Bring a command through the log.
    Propose(Proposal),
    /// Take an event from the streams to other members.
    Peer(Event),
    /// Ask whether a learner has caught up.
    CheckPromotion { id: NodeId, slot: Slot<()> },
    /// Hand leadership to a member.
    Transfer { to: NodeId, slot: Slot<()> },
    /// Hand leadership to the voter that is best placed, if there is one.
    HandOver(Slot<()>),
    /// Wait until this member has applied everything that was acknowledged before.
    Barrier(Slot<()>),
    /// Restart the countdown of a lease.
    KeepAlive { id: i64, slot: Slot<Option<i64>> },
    /// Ask for the time that a lease has left, and for its granted time.
    TimeToLive { id: i64, slot: Slot<Option<(i64, i64)>> },
    /// Ask for the published state, to make a backup.
    Backup(Slot<revd_replica::backup::Source>),
    /// Ask for the state hashes by which members are compared.
    Hashes(Slot<Vec<HashAt>>),
    /// A read has found damage.
    Damaged(revd_mvcc::Fatal),
    /// An error was found after which the member must stop.
    Failed(Fatal),
    /// List the leases, the one that ends first at the front.
    LeaseIds(Slot<Vec<i64>>),
    /// Wait until the data that compactions have given up is removed.
    PhysicallyCompacted(Slot<()>),
    /// A request was refused for want of room before it came to the core.
    RefusedRoom { is_over_quota: bool },
    /// The log's thread has made entries durable, or has found the disk full.
    Persisted(Persisted),
    /// Another job has ended.
    Done(Result<JobDone, Fatal>),
    /// Write a last checkpoint and end.
    Stop,
}

/// A command on its way into the log.
pub(super) struct Proposal {
    pub(super) entry: Bytes,
    pub(super) decoded: Decoded,
    pub(super) slot: Slot<Response>,
    /// The client's reservation for the command.
    pub(super) memory: Option<MemoryGuard>,
}

/// A call whose command was passed to consensus.
pub(super) struct PendingCall {
    pub(super) slot: Slot<Response>,
    pub(super) demand: Demand,
    pub(super) memory: Option<MemoryGuard>,
    /// Whether this member, as the leader, has appended the command to its own log.
    pub(super) is_in_log: bool,
}

impl PendingCall {
    /// Whether the call can be forgotten. A command in the log stays in memory after its caller has
    /// gone, so its reservation has to stay, too, until the entry is applied or lost.
    pub(super) fn is_obsolete(&self) -> bool {
        self.slot.is_closed() && !(self.is_in_log && self.memory.is_some())
    }
}

/// The result of a command, and the reads for its records.
pub(super) type Response = (Applied, Option<DeferredReads>);

/// Where the answer of one call goes.
pub(super) type Slot<T> = oneshot::Sender<Result<T, CallError>>;
pub(super) type Answer<T> = oneshot::Receiver<Result<T, CallError>>;

/// The part of a member that its threads share: the core writes it, gRPC and HTTP read it.
pub(super) struct Shared {
    pub(super) inbox: Inbox<Request>,
    pub(super) clock: Clock,
    /// The core counts the leases down. Renewals come from all threads.
    pub(super) leases: Mutex<Leases<Slot<Option<i64>>>>,
    pub(super) options: Options,
    pub(super) view: View,
    pub(super) hub: Hub,
    rights: Rights,
    pub(super) v2: v2::View,
    pub(super) meters: Meters,
    pub(super) statistics: Statistics,
    pub(super) durations: Durations,
    pub(super) facts: RwLock<Facts>,
    pub(super) presence: Presence,
    pub(super) peer_traffic: Traffic,
    promotion_failures: PromotionFailures,
    reception: Reception,
    pub(super) ways: Ways,
    pub(super) calls: Calls,
    pub(super) pending: Counter,
    pub(super) db_size: AtomicI64,
    pub(super) db_in_use: AtomicI64,
    /// Bytes that the key space uses, as of the last batch.
    pub(super) used: AtomicU64,
    /// The published state is the newest one in the cluster, so any read may use it at once. See
    /// [`revd_replica::alone`].
    pub(super) is_alone: AtomicBool,
    /// The disk is full, and work that cannot be refused waits for room.
    pub(super) is_full: AtomicBool,
    /// When the member was opened.
    pub(super) opened: Instant,
    /// A leader has been known since the member was opened.
    pub(super) has_had_leader: AtomicBool,
    /// See [`Handle::advance_first_election`].
    pub(super) advances_election: AtomicBool,
    next_request: AtomicU64,
}

/// Facts that change rarely, or once a batch.
#[derive(Debug, Default)]
pub(super) struct Facts {
    pub(super) status: Status,
    pub(super) members: Arc<Vec<Member>>,
    /// How often the cluster has gone on with a single survivor.
    pub(super) generation: u64,
    /// Ids of members that were removed.
    pub(super) removed: Arc<Vec<u64>>,
    pub(super) alarms: Arc<Vec<Alarm>>,
    pub(super) cluster_version: Option<Arc<str>>,
    /// Whether the cluster follows another one.
    pub(super) is_following: bool,
    /// Whether it has done so, and goes on alone.
    pub(super) has_followed: bool,
    pub(super) has_own_data: bool,
    pub(super) migration: Option<Arc<revd_replica::MigrationState>>,
    /// Why the member has stopped by itself.
    pub(super) failure: Option<Arc<str>>,
}

impl Shared {
    pub(super) fn new(
        options: Options,
        machine: &Machine,
        (clock, leases): (Clock, Leases<Slot<Option<i64>>>),
        first_request: u64,
        runtime: Runtime,
    ) -> Self {
        let ways = Ways::dialling(options.dialler.clone());
        Self {
            inbox: Inbox::new(WAITING_BOUND),
            clock,
            leases: Mutex::new(leases),
            options,
            view: machine.view(),
            hub: machine.hub(),
            rights: machine.rights(),
            v2: machine.v2().view().clone(),
            meters: Meters::default(),
            statistics: Statistics::default(),
            durations: Durations::default(),
            facts: RwLock::default(),
            presence: Presence::default(),
            peer_traffic: Traffic::default(),
            promotion_failures: PromotionFailures::default(),
            reception: Reception::new(machine.file().clone()),
            calls: Calls::new(runtime).borrowing(ways.clone()),
            ways,
            pending: Counter::default(),
            db_size: AtomicI64::new(0),
            db_in_use: AtomicI64::new(0),
            used: AtomicU64::new(0),
            is_alone: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            opened: Instant::now(),
            has_had_leader: AtomicBool::new(false),
            advances_election: AtomicBool::new(false),
            next_request: AtomicU64::new(first_request),
        }
    }

    /// A request id that no other request in the cluster has.
    pub(super) fn next_request_id(&self) -> RequestId {
        RequestId(self.next_request.fetch_add(1, Relaxed))
    }
}

/// A running member. Cheap to clone; the member runs until its `Driver` is stopped.
#[derive(Clone)]
pub struct Handle {
    pub(super) shared: Arc<Shared>,
}

impl Handle {
    /// Waits until this member has applied everything that any member had acknowledged before the
    /// call. So a read after this is linearizable.
    ///
    /// # Errors
    /// [`CallError`] if leadership could not be confirmed in time.
    pub async fn barrier(&self) -> Result<(), CallError> {
        self.check_led()?;
        trail::stage("read_index", self.call(Request::Barrier)).await
    }

    /// As [`Handle::barrier`]. If this member is the only one, this returns at once, without asking
    /// the core: the core may be waiting for its disk.
    ///
    /// # Errors
    /// As [`Handle::barrier`].
    pub async fn newest(&self) -> Result<(), CallError> {
        if self.shared.is_alone.load(Acquire) {
            return Ok(());
        }
        // Apart, so that a call that has nothing to ask takes no memory for it.
        Box::pin(self.barrier()).await
    }

    /// Hands leadership to a member, and returns when that member leads.
    ///
    /// # Errors
    /// [`CallError`] if this member does not lead, the other one cannot, or it takes too long.
    pub async fn transfer(&self, to: u64) -> Result<(), CallError> {
        match self.call(|slot| Request::Transfer { to: NodeId(to), slot }).await {
            Err(CallError::Timeout) => Err(CallError::TransferTimeout),
            result => result,
        }
    }

    /// Hands leadership to the voter that is best placed, and returns when that voter leads. If the
    /// voter ends before that, another one gets the leadership.
    ///
    /// # Errors
    /// [`CallError::NotLeader`] if this member does not lead or no voter can take over; other
    /// errors if it takes too long.
    pub async fn hand_over(&self) -> Result<(), CallError> {
        loop {
            match self.call(Request::HandOver).await {
                // The core says this only of a successor that has gone.
                Err(CallError::TransferTimeout) => {}
                outcome => return outcome,
            }
        }
    }

    /// Checks that a learner has caught up with this member, which leads, and so may be promoted.
    ///
    /// # Errors
    /// [`CallError::NotCaughtUp`], [`CallError::NotLeader`]; other errors if the core does not
    /// answer.
    pub async fn check_promotion(&self, id: u64) -> Result<(), CallError> {
        self.call(|slot| Request::CheckPromotion { id: NodeId(id), slot }).await
    }

    /// Passes an event of the streams between members to the core. Returns whether the sender may
    /// go on. A message is lost if the inbox is full, as it could be lost on the network.
    pub fn peer_event(&self, event: Event) -> bool {
        if let Event::Message(message) = &event
            && self.was_removed(message.from.0)
        {
            // The removed member connects again, and is then told that it was removed.
            return false;
        }
        let pushed = match event {
            Event::Message(_) => self.shared.inbox.push(Request::Peer(event)),
            // Each stream sends one when it begins and one when it ends.
            _ => self.shared.inbox.push_always(Request::Peer(event)),
        };
        pushed != Err(NotTaken::Closed)
    }

    /// Restarts the countdown of a lease, on the leader. Returns the granted seconds, or `None` if
    /// there is no such lease. If the lease has just run out, this waits until it is revoked.
    ///
    /// # Errors
    /// [`CallError`] if no leader could be asked in time.
    pub async fn keep_alive(&self, id: i64) -> Result<Option<i64>, CallError> {
        let mut search = self.search();
        loop {
            let answer = match search.next(self).await? {
                Leader::Here => self.renew_here(id).await,
                Leader::At(urls) => self.in_time(self.shared.calls.renew(&urls, id)).await,
            };
            if !matches!(answer, Err(CallError::NotPrimary)) {
                return answer;
            }
        }
    }

    /// The whole seconds that a lease has left and those that were granted, as the leader counts
    /// them. `None` if there is no such lease.
    ///
    /// # Errors
    /// [`CallError`] if no leader could be asked in time.
    pub async fn time_to_live(&self, id: i64) -> Result<Option<(i64, i64)>, CallError> {
        let mut search = self.search();
        loop {
            let answer = match search.next(self).await? {
                Leader::Here => self.remaining_here(id).await,
                Leader::At(urls) => self.in_time(self.shared.calls.remaining(&urls, id)).await,
            };
            if !matches!(answer, Err(CallError::NotPrimary)) {
                return answer;
            }
        }
    }

    /// Restarts the countdown of a lease without asking the core, which would have to wake for
    /// each renewal. `None` means that [`Handle::keep_alive`] has to find out: this member does not
    /// lead, or not surely, or the lease is unknown, or something else comes first.
    pub fn keep_alive_at_once(&self, id: i64) -> Option<i64> {
        let now = self.shared.clock.at(Instant::now());
        // The core may hold the leases for long, when it begins to lead with many of them.
        let ttl = self.shared.leases.try_lock()?.renew_at_once(id, now)?;
        self.shared.meters.leases_renewed.add(1);
        Some(ttl)
    }

    /// As [`Handle::keep_alive`], but only if this member leads.
    ///
    /// # Errors
    /// [`CallError`] if this member does not lead, or cannot confirm that it does.
    pub async fn renew_here(&self, id: i64) -> Result<Option<i64>, CallError> {
        if let Some(ttl) = self.keep_alive_at_once(id) {
            return Ok(Some(ttl));
        }
        self.of_a_lease(|slot| Request::KeepAlive { id, slot }).await
    }

    /// As [`Handle::time_to_live`], but only if this member leads.
    ///
    /// # Errors
    /// [`CallError`] if this member does not lead.
    pub async fn remaining_here(&self, id: i64) -> Result<Option<(i64, i64)>, CallError> {
        self.of_a_lease(|slot| Request::TimeToLive { id, slot }).await
    }

    /// Asks the core about a lease. An answer that there is no such lease counts only after a read
    /// index. Without one, the member may have been deposed without knowing it, or may not have
    /// applied all entries: then it does not know every lease that a client was granted.
    async fn of_a_lease<T>(
        &self,
        request: impl Fn(Slot<Option<T>>) -> Request,
    ) -> Result<Option<T>, CallError> {
        if let Some(found) = self.call(&request).await? {
            return Ok(Some(found));
        }
        self.barrier().await.map_err(|_| CallError::NotPrimary)?;
        self.call(&request).await
    }

    async fn in_time<T>(
        &self,
        answer: impl Future<Output = Result<T, AskError>>,
    ) -> Result<T, CallError> {
        match within(self.request_timeout(), answer).await {
            Some(answer) => answer.map_err(CallError::from),
            None => Err(CallError::Timeout),
        }
    }

    /// Requests to other members.
    pub fn calls(&self) -> &Calls {
        &self.shared.calls
    }

    /// The state hashes by which this member is compared with others.
    ///
    /// # Errors
    /// [`CallError`] if the member is stopping.
    pub async fn hashes(&self) -> Result<Vec<HashAt>, CallError> {
        self.call(Request::Hashes).await
    }

    /// The published state, to make a backup.
    pub(crate) async fn backup_source(&self) -> Result<revd_replica::backup::Source, CallError> {
        self.call(Request::Backup).await
    }

    /// Reports damage that a read has found. If the other members can refill this one, it stops for
    /// that. Otherwise it goes on with the data that it has.
    pub fn damaged(&self, what: revd_mvcc::Fatal) {
        // If many reads find the damage, one report is enough. A member that is ending needs none.
        let _ = self.shared.inbox.push(Request::Damaged(what));
    }

    /// Stops the member, because of an error that was found outside of the core.
    pub fn failed(&self, fatal: Fatal) {
        // A member that is ending need not be told.
        let _ = self.shared.inbox.push_always(Request::Failed(fatal));
    }

    /// The ids of all leases. The leader puts the one that ends first at the front; other members
    /// sort them by id.
    ///
    /// # Errors
    /// [`CallError`] if the member is stopping.
    pub async fn lease_ids(&self) -> Result<Vec<i64>, CallError> {
        self.call(Request::LeaseIds).await
    }

    /// Waits until the data that compactions have given up so far is also removed from the disk.
    ///
    /// # Errors
    /// [`CallError::Stopped`] if the member is stopping.
    pub async fn physically_compacted(&self) -> Result<(), CallError> {
        let (slot, answer) = oneshot::channel();
        self.send(Request::PhysicallyCompacted(slot))?;
        answer.await.unwrap_or(Err(CallError::Stopped))
    }

    /// The published key space, for reads.
    pub fn view(&self) -> &View {
        &self.shared.view
    }

    /// Users, roles and permissions, with which reads are judged.
    pub fn rights(&self) -> &Rights {
        &self.shared.rights
    }

    /// The hub, through which watches are made.
    pub fn hub(&self) -> &Hub {
        &self.shared.hub
    }

    /// The state of consensus after the last batch.
    pub fn status(&self) -> Status {
        self.shared.facts.read().status
    }

    /// Which members are connected to this one.
    pub fn presence(&self) -> &Presence {
        &self.shared.presence
    }

    /// Counts of the connections with other members.
    pub fn peer_traffic(&self) -> &Traffic {
        &self.shared.peer_traffic
    }

    /// The ways to the other members.
    pub(crate) fn ways(&self) -> &Ways {
        &self.shared.ways
    }

    /// Receives snapshots from other members.
    pub fn reception(&self) -> &Reception {
        &self.shared.reception
    }

    /// Sizes of the stored data.
    pub fn sizes(&self) -> Sizes {
        Sizes {
            db_size: self.shared.db_size.load(Relaxed),
            db_in_use: self.shared.db_in_use.load(Relaxed),
            quota: self.quota().unwrap_or(0),
            keys: self.shared.view.key_count(),
            proposals_pending: self.shared.pending.get() as i64,
        }
    }

    /// The storage quota in bytes, if there is one.
    pub fn quota(&self) -> Option<i64> {
        // The flag is a signed number, so every quota that it can set fits.
        self.shared.options.quota().map(|bytes| i64::try_from(bytes).unwrap_or(i64::MAX))
    }

    /// Whether a request of this cost may be proposed, as far as this handle can tell. The core
    /// decides again when the request arrives. If there is no room, the core is told, and raises
    /// the NOSPACE alarm for the whole cluster.
    pub fn has_room(&self, cost: i64) -> bool {
        let used = self.shared.used.load(Relaxed).saturating_add(cost.unsigned_abs());
        let is_within = self.shared.options.quota().is_none_or(|quota| used < quota);
        if cost == 0 || (is_within && !self.shared.is_full.load(Relaxed)) {
            return true;
        }
        // If the inbox is full, the next refusal tells the core. If it is closed, the member has
        // ended.
        let _ = self.send(Request::RefusedRoom { is_over_quota: !is_within });
        false
    }

    /// The member's counters.
    pub fn meters(&self) -> &Meters {
        &self.shared.meters
    }

    pub(crate) fn promotion_failures(&self) -> &PromotionFailures {
        &self.shared.promotion_failures
    }

    /// How long the member's operations take.
    pub fn durations(&self) -> &Durations {
        &self.shared.durations
    }

    /// The settings of the member.
    pub fn options(&self) -> &Options {
        &self.shared.options
    }

    /// The old name of [`Handle::options`].
    pub fn config(&self) -> &Options {
        self.options()
    }

    /// Why the member has stopped by itself, if it has.
    pub fn failure(&self) -> Option<Arc<str>> {
        self.shared.facts.read().failure.clone()
    }

    /// A request id that no other request in the cluster has.
    pub fn next_request_id(&self) -> RequestId {
        self.shared.next_request_id()
    }

    /// How long a call may take: 5 s plus two election timeouts.
    pub fn request_timeout(&self) -> Duration {
        self.shared.options.request_timeout()
    }

    /// Announces this member's name and client URLs to the cluster, and sets the cluster version if
    /// there is none yet. Clients are served only after this.
    ///
    /// # Errors
    /// [`CallError`] if an entry could not be applied in time.
    pub async fn publish(&self, version: &str) -> Result<(), CallError> {
        let member = self.status().member_id;
        let name = self.shared.options.name.clone();
        let client_urls = self.shared.options.client_urls.clone();
        let status = self.status();
        let identity = Identity { cluster: status.cluster_id, member };
        let attributes =
            Command::Attributes { member, name: name.clone(), client_urls: client_urls.clone() };
        self.propose(attributes).await?;
        report::published(identity, &name, &client_urls, self.request_timeout());
        if self.cluster_version().is_none() {
            self.propose(Command::ClusterVersion(version.to_owned())).await?;
            report::cluster_version(identity, version);
        }
        Ok(())
    }

    /// Whether a leader has been known since the member was opened. Until then, this member and the
    /// others are still starting.
    pub fn has_had_leader(&self) -> bool {
        self.shared.has_had_leader.load(Relaxed)
    }

    /// Refuses at once what needs a leader, if there has been none for as long as a call may take
    /// since the member was opened. The other members are down then, and waiting would not help.
    pub(super) fn check_led(&self) -> Result<(), CallError> {
        if self.has_had_leader() || self.shared.opened.elapsed() < self.request_timeout() {
            return Ok(());
        }
        Err(CallError::NoLeader)
    }

    async fn call<T>(&self, request: impl FnOnce(Slot<T>) -> Request) -> Result<T, CallError> {
        self.answered(self.ask(request)?).await
    }

    pub(super) fn ask<T>(
        &self,
        request: impl FnOnce(Slot<T>) -> Request,
    ) -> Result<Answer<T>, CallError> {
        let (slot, answer) = oneshot::channel();
        self.send(request(slot))?;
        Ok(answer)
    }

    pub(super) async fn answered<T>(&self, answer: Answer<T>) -> Result<T, CallError> {
        match within(self.request_timeout(), answer).await {
            Some(Ok(result)) => result,
            Some(Err(_)) => Err(CallError::Stopped),
            None => Err(CallError::Timeout),
        }
    }

    pub(super) fn send(&self, request: Request) -> Result<(), CallError> {
        self.shared.inbox.push(request).map_err(|why| match why {
            NotTaken::Full => CallError::TooManyRequests,
            NotTaken::Closed => CallError::Stopped,
        })
    }
}

/// The size of a request as etcd measures it, so that the same requests stay below the same limit.
/// etcd measures its own log entry. That has a header (two bytes of tag, one of length, and the
/// request's id behind a tag), and then the payload behind its tag and length.
pub(super) fn measured(request: RequestId, payload: usize) -> usize {
    let header = 2 + 1 + 1 + varint_len(request.0);
    header + 1 + varint_len(payload as u64) + payload
}

/// The length of a number in protobuf's encoding: seven bits a byte, at least one byte.
const fn varint_len(number: u64) -> usize {
    (u64::BITS - (number | 1).leading_zeros()).div_ceil(7) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Measured on etcd 3.4.23: the longest value that a put of a key of one byte may have.
    #[test]
    fn rule_3_16_requests_are_measured_as_etcd_does() {
        let max = 1_572_864;
        for (member, value) in
            [(0x95d9_07fc_9790_dbbd_u64, max - 25), (0x2fd3_4c6a_7a14_15d8, max - 24)]
        {
            let request = RequestId((member << 48) | 0x98d5_a1c0_0001);
            let put = 1 + 1 + 1 + 1 + varint_len(value as u64) + value;
            assert_eq!(measured(request, put), max, "{member:x}");
        }
    }

    #[test]
    fn numbers_have_seven_bits_a_byte() {
        for (number, bytes) in
            [(0, 1), (127, 1), (128, 2), (16_383, 2), (16_384, 3), (u64::MAX, 10)]
        {
            assert_eq!(varint_len(number), bytes, "{number}");
        }
    }
}
