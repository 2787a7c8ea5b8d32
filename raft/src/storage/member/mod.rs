//! A complete driver. This file has its state and the requests of clients; `receive` has the
//! messages of peers, `run` the core's outputs, `apply` and `backlog` the committed entries, and
//! `snapshots` all that replaces the log.

mod apply;
mod backlog;
mod receive;
mod run;
mod snapshots;

use std::collections::BTreeMap;
use std::fmt;
use std::path::Path;
use std::sync::Arc;

use revd_wal::disk::{Disk, Real};

use self::backlog::{Backlog, Pace};
use super::addresses::{self, Addresses, Unapplied};
use super::message::Notice;
use super::requests::{Awaited, Forwarded, Requests, encode_entry};
use super::snapshot::{Head, NewFile};
use super::transfer::{CatchUp, Incoming, Outgoing};
use super::{Error, Outcome, RequestId, SnapshotStream, State, Storage};
use crate::{
    ChangeError, ChangeStep, ConfChange, Config, Configuration, Entry, Index, InitialState, NodeId,
    Position, Raft, RaftError, RaftInput, RaftOutput, ReadId, Role,
};

/// Half of what an entry of the WAL can have.
const COMMAND_BYTES_MAX: usize = 32 << 20;

/// A request fails after this many election timeouts.
const REQUEST_TIMEOUTS: u64 = 5;

/// It gets up to this many more while its outcome may be in the backlog.
const BACKLOG_TIMEOUTS_MAX: u64 = 60;

/// A member rejects proposals while its backlog is this many election timeouts old.
const OWN_BACKLOG_TIMEOUTS: u64 = 1;

/// It drops its peers' entries and proposals only much later, because their requests then time out.
const PEER_BACKLOG_TIMEOUTS: u64 = 10;

/// The member that a message is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Recipient<'a> {
    /// Its ID.
    pub id: NodeId,
    /// Its address; empty if it has none. During a move, a message goes to each possible one.
    pub address: &'a str,
}

/// One member of a replicated service.
///
/// Call [`Member::tick`] every 10 ms, [`Member::receive`] with each message from another member,
/// and the request methods for your clients. After one or several of those, call [`Member::run`].
/// Requests between two runs share one sync.
///
/// Before each run, pass in all ticks that have elapsed, also during the last run. They tell the
/// member how many commands it can apply at a time without losing contact with its peers.
///
/// The network may lose, delay, reorder and duplicate messages. A member does not authenticate its
/// peers, and tells two clusters apart only if their initial members or addresses differ.
pub struct Member<S: State> {
    config: Config,
    raft: Raft,
    storage: Storage,
    state: S,
    /// A durable state may be ahead of this after a restart.
    applied: Position,
    addresses: Addresses,
    unapplied: Unapplied,
    /// What recent senders have given as their address.
    senders: Addresses,
    /// An index at which a peer's configuration lacks this member.
    removed_at: Option<Index>,
    /// Between two runs, what is waiting for disk space.
    output: RaftOutput,
    backlog: Backlog,
    pace: Pace,
    /// The latest one for each peer.
    notices: BTreeMap<NodeId, Notice>,
    outgoing: BTreeMap<NodeId, Outgoing>,
    catching_up: BTreeMap<NodeId, CatchUp>,
    incoming: Option<Incoming>,
    /// The snapshot that the core is going to install.
    received: Option<NewFile>,
    /// This member's own snapshot, while the runs write it.
    saving: Option<(NewFile, SnapshotStream)>,
    requests: Requests<S::Response>,
    forwarded: Forwarded,
    /// A fatal error, for the next run to return.
    failure: Option<RaftError>,
    /// The same for storing a received snapshot, which may only have found the disk full.
    disk_failure: Option<Error>,
    ticks: u64,
    leader_heard: u64,
    /// When a full disk may next cause a snapshot.
    make_room_at: u64,
    snapshot_entries: Option<u64>,
    /// The entries and their bytes since the last attempt to take a snapshot.
    unsaved: (u64, u64),
}

impl<S: State> Member<S> {
    /// Opens the member `id` in `dir`, with the default [`Config`]. `state` is the initial state,
    /// which is the same on all members, or a durable state as it was left.
    ///
    /// `voters` counts only if there is no member in `dir` yet. To found a cluster, pass the same
    /// IDs and addresses on all of its members. To join one, pass none, and have its leader add
    /// this member. Its peers reject an ID that they have seen with another directory.
    ///
    /// # Errors
    /// As [`Storage::open`]; [`Error::Restore`]; [`Error::OtherState`]; [`Error::WrongApplied`].
    pub fn open(
        dir: impl AsRef<Path>,
        id: NodeId,
        voters: impl IntoIterator<Item = (NodeId, String)>,
        state: S,
    ) -> Result<Self, Error> {
        let voters = Vec::from_iter(voters);
        let initial =
            Configuration::new(voters.iter().map(|it| it.0), []).map_err(RaftError::from)?;
        Self::open_with(Arc::new(Real::new()), dir, Config::new(id), initial, voters, state)
    }

    /// Like [`Member::open`], with any disk, settings and initial configuration.
    ///
    /// # Errors
    /// As [`Member::open`].
    pub fn open_with(
        disk: Arc<dyn Disk>,
        dir: impl AsRef<Path>,
        config: Config,
        initial: Configuration,
        addresses: impl IntoIterator<Item = (NodeId, String)>,
        state: S,
    ) -> Result<Self, Error> {
        let (position, addresses) = (Position::default(), addresses.into_iter().collect());
        let initial = Head { position, configuration: initial, addresses, has_state: true };
        initial.addresses.values().try_for_each(|address| addresses::check(address))?;
        let mut unapplied = Unapplied::default();
        let visit = &mut |entry: &Entry| unapplied.append(entry);
        let (storage, initial, head, stored) =
            Storage::open_streamed(disk, dir.as_ref(), &config, initial, visit)?;
        let mut member = Self {
            raft: start(&config, initial, &storage)?,
            requests: Requests::new(storage.starts()),
            backlog: Backlog::default(),
            pace: Pace::new(&config),
            config,
            storage,
            state,
            applied: head.position,
            addresses: Addresses::new(),
            unapplied,
            senders: Addresses::new(),
            removed_at: None,
            output: RaftOutput::default(),
            notices: BTreeMap::new(),
            outgoing: BTreeMap::new(),
            catching_up: BTreeMap::new(),
            incoming: None,
            received: None,
            saving: None,
            forwarded: Forwarded::default(),
            failure: None,
            disk_failure: None,
            ticks: 0,
            leader_heard: 0,
            make_room_at: 0,
            snapshot_entries: None,
            unsaved: (0, 0),
        };
        member.restore(head, stored).map(|()| member)
    }

    /// Takes a snapshot after this many entries at the latest. By default, one is due after 10,000
    /// entries or 64 MiB, once the log has grown by the size of the previous snapshot.
    ///
    /// The log keeps half as many for slow followers, and all that follow a snapshot that it
    /// is sending. But it keeps at most 1 GiB for them, and no more than the disk has free.
    pub fn set_snapshot_entries(&mut self, entries: u64) {
        self.snapshot_entries = Some(entries.max(1));
    }

    /// This member's state, which may lag. For a linearizable read, call [`Member::read`] first.
    pub const fn state(&self) -> &S {
        &self.state
    }

    /// The core, for its [status](Raft::status) and its [configuration](Raft::configuration).
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The state, for maintenance that changes nothing that is replicated.
    pub const fn state_mut(&mut self) -> &mut S {
        &mut self.state
    }

    /// The address of a member, if it has one.
    pub fn address(&self, id: NodeId) -> Option<&str> {
        let (listed, given) =
            (self.addresses.get(&id), self.senders.get(&id).filter(|it| !it.is_empty()));
        // This member may have missed the entry that has moved its leader.
        let is_leader = self.raft.status().leader == Some(id);
        given.filter(|_| is_leader).or(listed).or(given).map(String::as_str)
    }

    /// Whether this member was removed from its cluster, and can be stopped: the removal is
    /// [sealed](crate::Status::sealed), so no election needs its vote. If it has missed that, it
    /// asks the members that it knows, so one of those must still run. A new member knows none
    /// until it has received a snapshot. Requests that are still pending have an unknown outcome.
    pub fn is_removed(&self) -> bool {
        let (members, status) = (self.raft.configuration(), self.raft.status());
        let is_unlisted =
            !members.contains(self.config.id) && status.sealed && status.role != Role::Leader;
        !members.voters().is_empty() && (is_unlisted || self.removed_at >= Some(self.applied.index))
    }

    /// Whether [`Member::run`] has left committed entries to apply. If so, pass in the ticks and
    /// messages that are ready, and run again without waiting for more. Waiting only adds latency.
    pub fn has_backlog(&self) -> bool {
        !self.backlog.is_empty() && !self.is_waiting_for_space()
    }

    /// Advances the clock by one tick. After a run that has used the disk or the state, the ticks
    /// until the next run count only up to a fifth of the election timeout, or up to the heartbeat
    /// interval if that is more. So those that have queued up meanwhile cause no election.
    pub fn tick(&mut self) {
        if !self.pace.tick() {
            return;
        }
        self.ticks += 1;
        if self.is_waiting_for_space() {
            self.requests.expire(self.ticks);
        } else {
            let extension_max = BACKLOG_TIMEOUTS_MAX * self.election_ticks();
            self.requests.expire(self.ticks - self.backlog.age(self.ticks).min(extension_max));
            self.handle(RaftInput::Tick);
            self.ask_if_leaderless();
        }
    }

    /// Proposes a command, on any member. The outcome is [`Outcome::Applied`].
    ///
    /// # Errors
    /// If no leader is known, or too many commands are waiting: it is safe to retry.
    /// [`RaftError::Full`] also means that the state lags by an election timeout.
    /// [`RaftError::TooLarge`] above 32 MiB.
    pub fn propose(&mut self, command: impl AsRef<[u8]>) -> Result<RequestId, RaftError> {
        let (bytes, limit) = (command.as_ref().len(), COMMAND_BYTES_MAX);
        if bytes > limit {
            return Err(RaftError::TooLarge { bytes, limit });
        }
        if self.lags_by(OWN_BACKLOG_TIMEOUTS) && !self.is_waiting_for_space() {
            let waiting = self.backlog.bytes;
            return Err(RaftError::Full { uncommitted: waiting, bytes, limit: waiting });
        }
        self.request(|raft, id| {
            raft.handle(RaftInput::Propose(encode_entry(raft.status().id, id, command.as_ref())))?;
            Ok(Awaited::Entry(raft.status().term))
        })
    }

    /// Requests a linearizable read, on any member. The outcome is [`Outcome::Readable`].
    ///
    /// # Errors
    /// If no leader is known, or too many reads are waiting. It is safe to retry.
    pub fn read(&mut self) -> Result<RequestId, RaftError> {
        self.request(|raft, id| {
            raft.handle(RaftInput::Read(ReadId(id.0))).map(|()| Awaited::ReadIndex)
        })
    }

    /// Proposes a membership change, on the leader. The outcome is [`Outcome::Changed`]. Add a
    /// member as a learner first, and make it a voter once it runs.
    ///
    /// # Errors
    /// As [`Raft::propose_conf_change`]; [`ChangeError::NotLearner`].
    pub fn change(&mut self, change: impl Into<ConfChange>) -> Result<RequestId, RaftError> {
        let (change, members) = (change.into(), self.raft.configuration());
        let next = members.apply(&change).unwrap_or_default();
        if let Some(id) = next.voters().iter().find(|id| !members.contains(**id)) {
            return Err(ChangeError::NotLearner(*id).into());
        }
        self.request(|raft, id| propose_change(raft, id, &change, &change.encode()))
    }

    /// Adds a learner with its address, on the leader. The outcome is [`Outcome::Changed`].
    ///
    /// # Errors
    /// As [`Member::change`]; [`RaftError::TooLarge`] for an address above 255 bytes.
    pub fn add_learner(&mut self, id: NodeId, address: &str) -> Result<RequestId, RaftError> {
        if self.raft.configuration().contains(id) {
            return Err(ChangeError::Repeated { node: id }.into());
        }
        self.raft.configuration().apply(&ChangeStep::AddLearner(id).into())?;
        let request = self.propose_address(id, address)?;
        self.requests.open.entry(request).and_modify(|it| it.learner = Some(id));
        Ok(request)
    }

    /// Changes a member's address, on the leader. The outcome is [`Outcome::Changed`].
    ///
    /// # Errors
    /// As [`Member::add_learner`].
    pub fn set_address(&mut self, id: NodeId, address: &str) -> Result<RequestId, RaftError> {
        if !self.raft.configuration().contains(id) {
            return Err(ChangeError::NoMember { node: id }.into());
        }
        self.propose_address(id, address)
    }

    /// Starts to transfer the leadership, on the leader.
    ///
    /// # Errors
    /// If this member is not the leader, or `to` is not a voter.
    pub fn transfer_leadership(&mut self, to: NodeId) -> Result<(), RaftError> {
        self.raft.handle(RaftInput::Transfer(to))
    }

    fn propose_address(&mut self, id: NodeId, address: &str) -> Result<RequestId, RaftError> {
        addresses::check(address)?;
        let payload = addresses::encode_change(id, address);
        self.request(|raft, request| propose_change(raft, request, &ConfChange::Noop, &payload))
    }

    fn request(
        &mut self,
        submit: impl FnOnce(&mut Raft, RequestId) -> Result<Awaited, RaftError>,
    ) -> Result<RequestId, RaftError> {
        let id = self.requests.next_id();
        if self.is_waiting_for_space() {
            self.requests.completions.push((id, Outcome::Failed));
        } else {
            let deadline = self.ticks + REQUEST_TIMEOUTS * self.election_ticks();
            self.requests.add(id, submit(&mut self.raft, id)?, deadline);
        }
        Ok(id)
    }

    /// The core then gets no input, because its output would accumulate.
    fn is_waiting_for_space(&self) -> bool {
        !self.output.is_empty()
    }

    /// A wrong index would show only at a later start: as commands that are skipped or repeated, or
    /// as a state that the shortened log does not continue.
    fn check_applied(&self, method: &'static str, expected: Index) -> Result<(), Error> {
        let wrong = self.state.applied().filter(|found| *found != expected);
        wrong.map_or(Ok(()), |found| Err(Error::WrongApplied { method, expected, found }))
    }

    fn lags_by(&self, timeouts: u64) -> bool {
        self.backlog.age(self.ticks) >= timeouts * self.election_ticks()
    }

    fn election_ticks(&self) -> u64 {
        self.config.election_ticks.into()
    }

    /// Handles an input that no caller waits for.
    fn handle(&mut self, input: RaftInput) {
        let failure = self.raft.handle(input).err().filter(RaftError::is_fatal);
        self.failure = self.failure.take().or(failure);
    }
}

impl<S: State> fmt::Debug for Member<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Member").field(&self.storage.dir).field(&self.raft.status()).finish()
    }
}

fn start(config: &Config, initial: InitialState, storage: &Storage) -> Result<Raft, Error> {
    let mut raft = Raft::new(config.clone(), initial, config.id.0 ^ storage.starts() << 40)?;
    if raft.configuration().voters() == [config.id] {
        raft.handle(RaftInput::Campaign)?;
    }
    Ok(raft)
}

fn propose_change(
    raft: &mut Raft,
    request: RequestId,
    change: &ConfChange,
    payload: &[u8],
) -> Result<Awaited, RaftError> {
    let data = encode_entry(raft.status().id, request, payload);
    Ok(Awaited::Entry(raft.propose_conf_change(change, data)?.term))
}
