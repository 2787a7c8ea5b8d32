//! A complete driver: it performs all of the core's outputs, and tracks the requests of clients.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use revd_wal::disk::{Disk, Real};

use super::{Error, Snapshot, Storage, message};
use crate::{
    ChangeError, ChangeStep, ConfChange, Config, Configuration, Entry, EntryKind, Index, NodeId,
    Position, Raft, RaftError, RaftInput, RaftMessage, RaftOutput, ReadId, Role, Rpc,
    SnapshotOutcome, Term,
};

/// An entry starts with the IDs of its proposer and of the request.
const HEADER_BYTES: usize = 16;

/// Half of what an entry of the WAL can have.
const COMMAND_BYTES_MAX: usize = 32 << 20;

/// A request ID has the number of the member's start above these bits, and a counter in them.
const COUNTER_BITS: u32 = 40;

/// A request fails after this many election timeouts.
const REQUEST_TIMEOUTS: u64 = 5;

/// A snapshot is due after this many bytes of entries, whatever their number.
const SNAPSHOT_LOG_BYTES: usize = 64 << 20;

/// The state that is replicated. It lives in memory: after a restart, the driver restores it from
/// the latest snapshot, and applies the later commands again.
pub trait StateMachine {
    /// The result of a command, for the client that has proposed it.
    type Response;

    /// Applies a committed command. The effect must depend only on the state and the command, also
    /// if the command is malformed.
    fn apply(&mut self, command: &[u8]) -> Self::Response;

    /// Encodes the whole state.
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the whole state by one that [`StateMachine::snapshot`] has encoded.
    ///
    /// # Errors
    /// If it cannot be decoded. The member then stops.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;
}

/// Identifies a request to one member, also across its restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(u64);

/// A request, and its outcome. Each request that was accepted gets exactly one.
pub type Completion<R> = (RequestId, Outcome<R>);

/// How a request has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome<R> {
    /// The command is committed, and was applied with this result.
    Applied(R),
    /// [`Driver::state`] now has every write that had completed when the read was requested.
    Readable,
    /// The membership change is committed, and was applied. The next one can start.
    Changed,
    /// The request has had no effect, and never will: for example, the leader has changed. It is
    /// safe to retry.
    Failed,
    /// The request has timed out, or a snapshot has replaced its entry. It may or may not take
    /// effect.
    Unknown,
}

/// A request that has no outcome yet.
#[derive(Debug)]
struct Request {
    deadline: u64,
    awaits: Awaited,
}

#[derive(Debug, PartialEq)]
enum Awaited {
    /// Its entry, which was proposed in this term.
    Entry(Term),
    ReadIndex,
    Applied(Index),
    /// The entry with which the leader completes a change that is applied.
    Seal,
}

/// One member of a replicated service.
///
/// Call [`Driver::tick`] every 10 ms, [`Driver::receive`] with each message from another member,
/// and the request methods for your clients. After one or several of those, call [`Driver::run`].
/// Requests between two runs share one sync. The crate's README has an example.
///
/// The network may lose, delay and reorder messages, but must not deliver one twice. A snapshot is
/// one message. The driver does not authenticate its peers, and tells two clusters apart only if
/// their initial members differ.
#[derive(Debug)]
pub struct Driver<S: StateMachine> {
    raft: Raft,
    storage: Storage,
    state: S,
    applied: Position,
    /// The output whose `persist` and `install` are waiting for disk space.
    output: RaftOutput,
    /// The snapshot that the core is going to install.
    received: Option<Snapshot>,
    requests: BTreeMap<RequestId, Request>,
    completions: Vec<Completion<S::Response>>,
    /// A fatal error, for the next run to return.
    failure: Option<RaftError>,
    last_request: u64,
    ticks: u64,
    request_ticks: u64,
    snapshot_entries: u64,
    /// The entries and their bytes since the last attempt to take a snapshot.
    unsaved: (u64, usize),
}

impl<S: StateMachine> Driver<S> {
    /// Opens the member `id` in `dir`, with the default [`Config`]. `state` must be the initial
    /// state, which is the same on all members.
    ///
    /// `voters` counts only if there is no member in `dir` yet. To found a cluster, pass the same
    /// IDs on all of its members. To join one, pass none, and have its leader add this member.
    /// Never use an ID again with an empty directory: the member would forget its votes.
    ///
    /// # Errors
    /// As [`Storage::open`]; [`Error::Restore`].
    pub fn open(
        dir: impl AsRef<Path>,
        id: NodeId,
        voters: impl IntoIterator<Item = NodeId>,
        state: S,
    ) -> Result<Self, Error> {
        let initial = Configuration::new(voters, []).map_err(RaftError::from)?;
        Self::open_with(Arc::new(Real::new()), dir, Config::new(id), initial, state)
    }

    /// Like [`Driver::open`], with any disk, settings and initial configuration.
    ///
    /// # Errors
    /// As [`Driver::open`].
    pub fn open_with(
        disk: Arc<dyn Disk>,
        dir: impl AsRef<Path>,
        config: Config,
        initial: Configuration,
        mut state: S,
    ) -> Result<Self, Error> {
        let (storage, initial, snapshot) = Storage::open(disk, dir, &config, initial)?;
        if snapshot.position.index > Index(0) {
            state.restore(&snapshot.data).map_err(Error::Restore)?;
        }
        let (id, request_ticks) = (config.id, REQUEST_TIMEOUTS * u64::from(config.election_ticks));
        let last_request = storage.starts() << COUNTER_BITS;
        let mut raft = Raft::new(config, initial, id.0 ^ last_request)?;
        if raft.configuration().voters() == [id] {
            raft.handle(RaftInput::Campaign)?;
        }
        Ok(Self {
            raft,
            storage,
            state,
            applied: snapshot.position,
            output: RaftOutput::default(),
            received: None,
            requests: BTreeMap::new(),
            completions: Vec::new(),
            failure: None,
            last_request,
            ticks: 0,
            request_ticks,
            snapshot_entries: 10_000,
            unsaved: (0, 0),
        })
    }

    /// Takes a snapshot after this many entries, or after 64 MiB. The log keeps half as many for
    /// slow followers. Default: 10,000.
    pub fn set_snapshot_entries(&mut self, entries: u64) {
        self.snapshot_entries = entries.max(1);
    }

    /// This member's state, which may lag. For a linearizable read, call [`Driver::read`] first.
    pub const fn state(&self) -> &S {
        &self.state
    }

    /// The core, for its [status](Raft::status) and its [configuration](Raft::configuration).
    pub const fn raft(&self) -> &Raft {
        &self.raft
    }

    /// Advances the clock by one tick.
    pub fn tick(&mut self) {
        self.ticks += 1;
        self.handle(RaftInput::Tick);
        while let Some(oldest) = self.requests.first_entry()
            && oldest.get().deadline <= self.ticks
        {
            let (id, request) = oldest.remove_entry();
            let outcome = match request.awaits {
                Awaited::Entry(_) => Outcome::Unknown,
                Awaited::Seal => Outcome::Changed,
                Awaited::ReadIndex | Awaited::Applied(_) => Outcome::Failed,
            };
            self.completions.push((id, outcome));
        }
    }

    /// Handles a message that another member's [`Driver::run`] has sent.
    ///
    /// # Errors
    /// [`Error::Message`]; [`Error::OtherCluster`]. The member can continue.
    pub fn receive(&mut self, message: impl Into<Bytes>) -> Result<(), Error> {
        let (cluster, message, data) = message::decode(message.into())?;
        if ![0, cluster].contains(&self.storage.cluster) {
            return Err(Error::OtherCluster(message.from));
        }
        self.storage.cluster = cluster;
        let snapshot = match &message.body {
            Rpc::Snapshot { position, configuration } => {
                Some(Snapshot::new(*position, configuration.clone(), data))
            }
            _ => None,
        };
        self.handle(RaftInput::Message(message));
        let installing = self.raft.status().installing;
        self.received =
            snapshot.filter(|it| Some(it.position) == installing).or(self.received.take());
        Ok(())
    }

    /// Proposes a command, on any member. The outcome is [`Outcome::Applied`].
    ///
    /// # Errors
    /// If no leader is known, or too many commands are waiting: it is safe to retry.
    /// [`RaftError::TooLarge`] above 32 MiB.
    pub fn propose(&mut self, command: impl AsRef<[u8]>) -> Result<RequestId, RaftError> {
        let (bytes, limit) = (command.as_ref().len(), COMMAND_BYTES_MAX);
        if bytes > limit {
            return Err(RaftError::TooLarge { bytes, limit });
        }
        let data = self.entry_data(command.as_ref());
        self.raft.handle(RaftInput::Propose(data))?;
        Ok(self.add_request(Awaited::Entry(self.raft.status().term)))
    }

    /// Requests a linearizable read, on any member. The outcome is [`Outcome::Readable`].
    ///
    /// # Errors
    /// If no leader is known, or too many reads are waiting. It is safe to retry.
    pub fn read(&mut self) -> Result<RequestId, RaftError> {
        self.raft.handle(RaftInput::Read(ReadId(self.last_request + 1)))?;
        Ok(self.add_request(Awaited::ReadIndex))
    }

    /// Proposes a membership change, on the leader. The outcome is [`Outcome::Changed`]. Add a
    /// member as a learner first, and make it a voter once it runs.
    ///
    /// # Errors
    /// As [`Raft::propose_conf_change`]; [`ChangeError::NotLearner`].
    pub fn change(&mut self, change: impl Into<ConfChange>) -> Result<RequestId, RaftError> {
        let change = change.into();
        let steps = match &change {
            ConfChange::Simple(step) => std::slice::from_ref(step),
            ConfChange::Joint { steps, .. } => steps,
            ConfChange::Noop | ConfChange::Leave => &[],
        };
        for step in steps {
            if matches!(step, ChangeStep::AddVoter(id) if !self.raft.configuration().contains(*id))
            {
                return Err(ChangeError::NotLearner(step.node()).into());
            }
        }
        let position = self.raft.propose_conf_change(&change, self.entry_data(&change.encode()))?;
        Ok(self.add_request(Awaited::Entry(position.term)))
    }

    /// Starts to transfer the leadership, on the leader.
    ///
    /// # Errors
    /// If this member is not the leader, or `to` is not a voter.
    pub fn transfer_leadership(&mut self, to: NodeId) -> Result<(), RaftError> {
        self.raft.handle(RaftInput::Transfer(to))
    }

    /// Does all pending work, and returns the requests that have ended. `send` gets each message
    /// for another member. It must not block for long: if it cannot send a message, it drops it.
    ///
    /// # Errors
    /// After [`Error::is_full`], keep calling: the member continues once there is space. After any
    /// other error, drop the driver.
    pub fn run(
        &mut self,
        mut send: impl FnMut(NodeId, Vec<u8>),
    ) -> Result<Vec<Completion<S::Response>>, Error> {
        match self.perform_outputs(&mut send) {
            // Requests must end on a full disk, too. The next run reports it.
            Err(error) if error.is_full() && !self.completions.is_empty() => {}
            performed => performed?,
        }
        Ok(std::mem::take(&mut self.completions))
    }

    fn perform_outputs(&mut self, send: &mut impl FnMut(NodeId, Vec<u8>)) -> Result<(), Error> {
        let cluster = self.storage.cluster;
        loop {
            self.failure.clone().map_or(Ok(()), Err)?;
            if self.output.is_empty() {
                self.raft.take_output_into(&mut self.output);
            }
            if self.output.is_empty() {
                break;
            }
            // Followers write their copies while this member writes its own.
            self.output
                .messages
                .drain(..)
                .for_each(|it| send(it.to, message::encode(cluster, &it, &[])));
            self.write_output()?;
            let output = std::mem::take(&mut self.output);
            self.handle_output(output, send)?;
        }
        let applied = self.applied.index;
        let is_readable = |it: &Awaited| matches!(it, Awaited::Applied(index) if *index <= applied);
        self.complete_all(is_readable, || Outcome::Readable);
        if self.raft.status().role != Role::Leader || self.raft.pending_change().is_none() {
            self.complete_all(|it| *it == Awaited::Seal, || Outcome::Changed);
        }
        self.compact_if_due()
    }

    /// Performs the parts of the output that need disk space. It can be repeated after an error.
    fn write_output(&mut self) -> Result<(), Error> {
        if let Some(persist) = &self.output.persist {
            self.storage.persist(persist)?;
            self.raft.handle(RaftInput::Persisted(persist.number))?;
            self.output.persist = None;
        }
        if self.output.install.is_some() {
            let snapshot = self.received.as_ref().expect("the core installs what it has received");
            self.storage.install(snapshot)?;
            self.state.restore(&snapshot.data).map_err(Error::Restore)?;
            self.raft.handle(RaftInput::Installed(snapshot.position))?;
            (self.applied, self.unsaved) = (snapshot.position, (0, 0));
            (self.output.install, self.received) = (None, None);
            self.complete_all(|it| matches!(it, Awaited::Entry(_)), || Outcome::Unknown);
        }
        Ok(())
    }

    fn handle_output(
        &mut self,
        output: RaftOutput,
        send: &mut impl FnMut(NodeId, Vec<u8>),
    ) -> Result<(), Error> {
        output.committed.iter().try_for_each(|entry| self.apply(entry))?;
        for fetch in &output.fetches {
            self.raft.handle(RaftInput::Fetched(self.storage.fetch(fetch)?))?;
        }
        for read in output.reads {
            let request = self.requests.get_mut(&RequestId(read.id.0));
            request.into_iter().for_each(|it| it.awaits = Awaited::Applied(read.index));
        }
        output.reads_failed.iter().for_each(|id| self.complete(RequestId(id.0), Outcome::Failed));
        for request in output.snapshots {
            let (from, to, position) = (self.raft.status().id, request.to, self.applied);
            let body = Rpc::Snapshot { position, configuration: self.raft.configuration().clone() };
            let message = RaftMessage { from, to, term: request.term, body };
            send(to, message::encode(self.storage.cluster, &message, &self.state.snapshot()));
            // If it is lost, the follower rejects the next append, and gets another one.
            let outcome = SnapshotOutcome::Delivered(position);
            self.raft.handle(RaftInput::SnapshotReport { to, outcome })?;
        }
        Ok(())
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), RaftError> {
        if entry.term > self.applied.term {
            // Only the leader of a proposal's term accepts it.
            let is_lost = |it: &Awaited| matches!(it, Awaited::Entry(term) if *term < entry.term);
            self.complete_all(is_lost, || Outcome::Failed);
        }
        self.applied = entry.position();
        self.unsaved = (self.unsaved.0 + 1, self.unsaved.1 + entry.bytes());
        let (header, payload) = entry.data.split_at_checked(HEADER_BYTES).unwrap_or_default();
        let outcome = if entry.kind == EntryKind::Configuration {
            let entry = Entry { data: entry.data.slice_ref(payload), ..*entry };
            if self.raft.apply_change(&entry)? { Outcome::Changed } else { Outcome::Failed }
        } else {
            self.raft.handle(RaftInput::Applied(entry.index))?;
            if header.is_empty() {
                return Ok(());
            }
            Outcome::Applied(self.state.apply(payload))
        };
        if let ([proposer, request], _) = header.as_chunks()
            && u64::from_le_bytes(*proposer) == self.raft.status().id.0
        {
            let id = RequestId(u64::from_le_bytes(*request));
            match (outcome, self.requests.get_mut(&id)) {
                (Outcome::Changed, Some(request)) => request.awaits = Awaited::Seal,
                (outcome, _) => self.complete(id, outcome),
            }
        }
        Ok(())
    }

    fn compact_if_due(&mut self) -> Result<(), Error> {
        let (entries, bytes) = self.unsaved;
        let is_due = entries >= self.snapshot_entries || bytes >= SNAPSHOT_LOG_BYTES;
        if !is_due || self.applied.index > self.raft.status().persisted {
            return Ok(());
        }
        self.unsaved = (0, 0);
        let configuration = self.raft.configuration().clone();
        let snapshot = Snapshot::new(self.applied, configuration, self.state.snapshot());
        match self.storage.compact(&snapshot, entries / 2) {
            Err(error) if error.is_full() => Ok(()),
            removed => Ok(self.raft.handle(RaftInput::Checkpointed(removed?))?),
        }
    }

    /// Handles an input that no caller waits for.
    fn handle(&mut self, input: RaftInput) {
        let failure = self.raft.handle(input).err().filter(RaftError::is_fatal);
        self.failure = self.failure.take().or(failure);
    }

    /// The data of the entry for the next request.
    fn entry_data(&self, payload: &[u8]) -> Bytes {
        let [proposer, request] = [self.raft.status().id.0, self.last_request + 1];
        [&proposer.to_le_bytes(), &request.to_le_bytes(), payload].concat().into()
    }

    fn add_request(&mut self, awaits: Awaited) -> RequestId {
        self.last_request += 1;
        let (id, deadline) = (RequestId(self.last_request), self.ticks + self.request_ticks);
        self.requests.insert(id, Request { deadline, awaits });
        id
    }

    fn complete(&mut self, id: RequestId, outcome: Outcome<S::Response>) {
        self.completions.extend(self.requests.remove(&id).map(|_| (id, outcome)));
    }

    fn complete_all(
        &mut self,
        is_ended: impl Fn(&Awaited) -> bool,
        outcome: fn() -> Outcome<S::Response>,
    ) {
        self.requests.retain(|id, request| {
            let is_ended = is_ended(&request.awaits);
            self.completions.extend(is_ended.then(|| (*id, outcome())));
            !is_ended
        });
    }
}
