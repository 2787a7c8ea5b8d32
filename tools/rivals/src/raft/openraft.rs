//! The adapter for openraft, on a single-threaded runtime. Its in-memory storage is written for
//! this benchmark, because the one that openraft publishes for its tests encodes each entry as
//! JSON.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::fmt::{self, Debug, Display, Formatter};
use std::future::Future;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::alias::{EntryOf, LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf, VoteOf};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::impls::ProgressResponder;
use openraft::network::RPCOption;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::storage::{EntryResponder, IOFlushed, RaftLogStorage, RaftStateMachine};
use openraft::{
    Config, EntryPayload, LogState, Raft, RaftLogReader, RaftNetworkFactory, RaftNetworkV2,
    RaftSnapshotBuilder, SnapshotPolicy,
};
use tokio::runtime::{Builder, Runtime};
use tokio::task::LocalSet;
use tokio::time::Instant;

use super::{
    Cluster, ELECTION_MILLIS, Election, Elections, HEARTBEAT_MILLIS, KEPT, Origin, Payloads,
    REPLICAS, Tally,
};
use crate::Result;

/// openraft wants to print what is proposed.
#[derive(Clone, Debug)]
struct Proposal(Bytes);

impl Display for Proposal {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.0.len())
    }
}

openraft::declare_raft_types!(
    Types:
        D = Proposal,
        R = (),
        Node = (),
);

type Member = Raft<Types, Machine>;
type Answer<T> = Result<T, RPCError<Types>>;

/// What all members share.
#[derive(Default)]
struct Shared {
    members: RefCell<Vec<Member>>,
    origin: Cell<Origin>,
    tally: Cell<Tally>,
    /// The lost member, which neither sends nor receives any more.
    lost: Cell<Option<u64>>,
}

struct Openraft {
    runtime: Runtime,
    tasks: LocalSet,
    shared: Rc<Shared>,
    proposed: u64,
}

/// See [`ClusterEngine::start`](super::ClusterEngine::start).
pub(super) fn start() -> Result<Box<dyn Cluster>> {
    let cluster = Openraft::new(false)?;
    cluster.run(async |shared| {
        shared.start_members().await?;
        shared.wait_for_leader().await
    })?;
    Ok(Box::new(cluster))
}

/// See [`ClusterEngine::elect`](super::ClusterEngine::elect). openraft's timeouts have no seed. One
/// member founds a cluster of openraft, and stands for election at once.
pub(super) fn elect(number: u64) -> Result<Elections> {
    let cluster = Openraft::new(true)?;
    cluster.run(async |shared| {
        let cold = shared.measure(shared.start_members()).await?;
        let pause = 500 + number % u64::from(HEARTBEAT_MILLIS);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        shared.lost.set(shared.leader());
        let lost = shared.measure(async { Ok(()) }).await?;
        Ok(Elections { cold, lost })
    })
}

impl Openraft {
    fn new(virtual_time: bool) -> Result<Openraft> {
        let runtime =
            Builder::new_current_thread().enable_time().start_paused(virtual_time).build()?;
        let (tasks, shared) = (LocalSet::new(), Rc::default());
        Ok(Openraft { runtime, tasks, shared, proposed: 0 })
    }

    fn run<T>(&self, work: impl AsyncFnOnce(Rc<Shared>) -> Result<T>) -> Result<T> {
        self.tasks.block_on(&self.runtime, work(self.shared.clone()))
    }
}

impl Shared {
    async fn start_members(self: &Rc<Self>) -> Result<()> {
        let config = Config {
            election_timeout_min: u64::from(ELECTION_MILLIS),
            election_timeout_max: u64::from(2 * ELECTION_MILLIS),
            heartbeat_interval: u64::from(HEARTBEAT_MILLIS),
            max_payload_entries: KEPT as u64 / 2,
            snapshot_policy: SnapshotPolicy::Never,
            ..Config::default()
        };
        let config = Arc::new(config.validate()?);
        for id in 1..=REPLICAS as u64 {
            let network = Network { shared: self.clone(), from: id, to: 0 };
            let machine = Machine { shared: self.clone(), replica: id as usize - 1 };
            let member = Member::new(id, config.clone(), network, Log::default(), machine).await?;
            self.members.borrow_mut().push(member);
        }
        let members: BTreeMap<u64, ()> = (1..=REPLICAS as u64).map(|id| (id, ())).collect();
        self.member(1).initialize(members).await?;
        Ok(())
    }

    fn member(&self, id: u64) -> Member {
        self.members.borrow()[id as usize - 1].clone()
    }

    /// The leader that all remaining members follow, if they agree.
    fn leader(&self) -> Option<u64> {
        let known = |member: &Member| {
            let metrics = member.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.current_leader)
        };
        let members = self.members.borrow();
        let there = |id: &u64| self.lost.get() != Some(*id);
        let mut found = (1..).zip(members.iter()).filter(|(id, _)| there(id));
        let first = known(found.next()?.1);
        let same = found.all(|(_, member)| known(member) == first);
        first.1.filter(|leader| same && there(leader))
    }

    async fn wait_for_leader(&self) -> Result<()> {
        while self.leader().is_none() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        Ok(())
    }

    /// Does some work, and measures the time and the messages until there is a leader.
    async fn measure(&self, first: impl Future<Output = Result<()>>) -> Result<Election> {
        let (start, before) = (Instant::now(), self.tally.get().messages);
        first.await?;
        self.wait_for_leader().await?;
        let millis = u64::try_from(start.elapsed().as_millis())?;
        Ok(Election { millis, messages: self.tally.get().messages - before })
    }

    fn count(&self, count: impl FnOnce(&mut Tally)) {
        let mut tally = self.tally.get();
        count(&mut tally);
        self.tally.set(tally);
    }
}

impl Cluster for Openraft {
    fn pump(&mut self, payloads: &mut Payloads, outstanding: usize, rounds: usize) -> Result<()> {
        self.shared.origin.set(payloads.origin());
        self.proposed += (outstanding * rounds) as u64;
        self.run(async |shared| {
            let leader = shared.member(1);
            let mut answers = Vec::with_capacity(outstanding);
            for _ in 0..rounds {
                for _ in 0..outstanding {
                    let (responder, answer) = ProgressResponder::complete_only();
                    leader.client_write_ff(Proposal(payloads.take()), Some(responder)).await?;
                    answers.push(answer);
                }
                for answer in answers.drain(..) {
                    answer.await??;
                }
            }
            Ok(())
        })
    }

    fn settle(&mut self) -> Result<Tally> {
        let proposed = self.proposed;
        self.run(async |shared| {
            while shared.tally.get().applied.iter().any(|&applied| applied < proposed) {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            Ok(shared.tally.get())
        })
    }
}

/// The network from one member to another. openraft makes one call at a time to each member.
struct Network {
    shared: Rc<Shared>,
    from: u64,
    to: u64,
}

impl Network {
    /// The other member, if it can be reached.
    fn reach(&self) -> Result<Member, Unreachable<Types>> {
        let lost = self.shared.lost.get();
        if lost != Some(self.from) {
            self.shared.count(|tally| tally.messages += 1);
        }
        if lost == Some(self.from) || lost == Some(self.to) {
            return Err(Unreachable::new(&io::Error::from(io::ErrorKind::NotConnected)));
        }
        Ok(self.shared.member(self.to))
    }

    fn answered<T, E: std::error::Error + 'static>(
        &self,
        answer: Result<T, E>,
    ) -> Result<T, NetworkError<Types>> {
        self.shared.count(|tally| tally.messages += 1);
        answer.map_err(|error| NetworkError::new(&error))
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Network;

    async fn new_client(&mut self, to: u64, (): &()) -> Network {
        Network { shared: self.shared.clone(), from: self.from, to }
    }
}

impl RaftNetworkV2<Types> for Network {
    type SnapshotData = ();

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> Answer<AppendEntriesResponse<Types>> {
        let answer = self.reach()?.append_entries(request).await;
        Ok(self.answered(answer)?)
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> Answer<VoteResponse<Types>> {
        let answer = self.reach()?.vote(request).await;
        Ok(self.answered(answer)?)
    }

    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: SnapshotOf<Types, ()>,
        _: impl Future<Output = ReplicationClosed> + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(Unreachable::new(&no_snapshot()).into())
    }
}

/// The end of a log.
#[derive(Clone, Default)]
struct Log(Rc<RefCell<LogContent>>);

#[derive(Default)]
struct LogContent {
    entries: VecDeque<EntryOf<Types>>,
    vote: Option<VoteOf<Types>>,
    forgotten: Option<LogIdOf<Types>>,
}

impl LogContent {
    /// The place of the entry with this index in the list of entries, even if there is none yet.
    fn place(&self, index: u64) -> usize {
        let first = self.entries.front().map_or(index, |entry| entry.log_id.index);
        index.saturating_sub(first) as usize
    }
}

impl RaftLogReader<Types> for Log {
    async fn try_get_log_entries<R: RangeBounds<u64> + Clone + Debug>(
        &mut self,
        range: R,
    ) -> io::Result<Vec<EntryOf<Types>>> {
        let log = self.0.borrow();
        let start = match range.start_bound() {
            Bound::Included(&index) => log.place(index),
            Bound::Excluded(&index) => log.place(index + 1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&index) => log.place(index + 1),
            Bound::Excluded(&index) => log.place(index),
            Bound::Unbounded => log.entries.len(),
        };
        let end = end.min(log.entries.len());
        Ok(log.entries.range(start.min(end)..end).cloned().collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<VoteOf<Types>>> {
        Ok(self.0.borrow().vote)
    }
}

impl RaftLogStorage<Types> for Log {
    type LogReader = Log;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log = self.0.borrow();
        let last = log.entries.back().map(|entry| entry.log_id).or(log.forgotten);
        Ok(LogState { last_purged_log_id: log.forgotten, last_log_id: last })
    }

    async fn get_log_reader(&mut self) -> Log {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &VoteOf<Types>) -> io::Result<()> {
        self.0.borrow_mut().vote = Some(*vote);
        Ok(())
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = EntryOf<Types>>,
    {
        let mut log = self.0.borrow_mut();
        log.entries.extend(entries);
        let surplus = log.entries.len().saturating_sub(KEPT);
        let last = log.entries.drain(..surplus).next_back();
        log.forgotten = last.map(|last| last.log_id).or(log.forgotten);
        callback.io_completed(Ok(()));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogIdOf<Types>>) -> io::Result<()> {
        let mut log = self.0.borrow_mut();
        let place = last.map_or(0, |last| log.place(last.index + 1));
        log.entries.truncate(place);
        Ok(())
    }

    async fn purge(&mut self, to: LogIdOf<Types>) -> io::Result<()> {
        let mut log = self.0.borrow_mut();
        let end = log.place(to.index + 1).min(log.entries.len());
        log.entries.drain(..end);
        log.forgotten = Some(to);
        Ok(())
    }
}

/// Counts the applied entries.
#[derive(Clone)]
struct Machine {
    shared: Rc<Shared>,
    replica: usize,
}

/// No member lags so far that it would need a snapshot.
fn no_snapshot() -> io::Error {
    io::ErrorKind::Unsupported.into()
}

impl RaftSnapshotBuilder<Types> for Machine {
    type SnapshotData = ();

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, ()>> {
        Err(no_snapshot())
    }
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = ();
    type SnapshotBuilder = Machine;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((None, StoredMembershipOf::<Types>::default()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin,
    {
        let origin = self.shared.origin.get();
        while let Some((entry, responder)) = entries.try_next().await? {
            if let EntryPayload::Normal(Proposal(payload)) = &entry.payload {
                self.shared.count(|tally| tally.apply(self.replica, payload, origin));
            }
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Machine {
        self.clone()
    }

    async fn install_snapshot(&mut self, _: &SnapshotMetaOf<Types>, (): ()) -> io::Result<()> {
        Err(no_snapshot())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, ()>>> {
        Ok(None)
    }
}
