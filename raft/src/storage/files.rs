//! The files of a member: `wal/` has the log, the term and the vote, `snapshot` the latest
//! snapshot, and `incarnations` [those](super::incarnations) of this member and its peers.
//!
//! A new member makes the WAL, then the snapshot with its initial configuration, and then the WAL's
//! metadata. So either file without the other proves a loss.
//!
//! The snapshot is replaced first, and the log is shortened to match. Opening repeats that second
//! step, so a crash between the two does no harm.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Buf;
use revd_wal::Wal;
use revd_wal::disk::Disk;

use super::snapshot::{Head, NewFile, StoredState};
use super::{Error, Snapshot, addresses, incarnations};
use crate::{
    Config, Configuration, Entry, Fetch, Fetched, HardState, Index, InitialState, NodeId, Persist,
    Position,
};

const WAL: &str = "wal";
const SNAPSHOT: &str = "snapshot";
const INCARNATIONS: &str = "incarnations";
pub(super) const OWN_SNAPSHOT: &str = "snapshot.new";
pub(super) const INCOMING_SNAPSHOT: &str = "snapshot.incoming";

/// Keeps other users of `revd-wal` from opening the log.
const STORE_ID: [u8; 16] = *b"revd-raft log\0\0\0";

/// The log, the hard state and the snapshot of one member. Every change is durable on return.
///
/// | the core's output | call | and then report |
/// | --- | --- | --- |
/// | `persist` | [`Storage::persist`] | `Persisted` |
/// | `fetches` | [`Storage::fetch`] | `Fetched` |
/// | `install` | [`Storage::install`] | `Installed` |
/// | none, when the log is long | [`Storage::compact`] | `Checkpointed`, with its result |
#[derive(Debug)]
pub struct Storage {
    disk: Arc<dyn Disk>,
    pub(super) dir: PathBuf,
    pub(super) wal: Wal,
    id: NodeId,
    /// A hash of the initial configuration. A member that joins has 0 until its first message, and
    /// stores the ID with the term of that message.
    pub(super) cluster: u64,
    starts: u64,
    hard_state: HardState,
    /// The position of the snapshot, and the length of its file.
    pub(super) saved: (Position, u64),
    pub(super) incarnations: BTreeMap<NodeId, u64>,
}

impl Storage {
    /// Opens the member `config.id` in `dir`. Returns the argument for
    /// [`Raft::new`](crate::Raft::new), and the snapshot from which to restore the state machine.
    ///
    /// If there is no member yet, this creates one with the configuration `initial`. All initial
    /// members of a cluster must pass the same one. A member that joins passes an empty one.
    ///
    /// # Errors
    /// If a file is corrupt, missing or in use. Nothing is dropped then.
    pub fn open(
        disk: Arc<dyn Disk>,
        dir: impl AsRef<Path>,
        config: &Config,
        initial: Configuration,
    ) -> Result<(Self, InitialState, Snapshot), Error> {
        let initial = Snapshot::new(Position::default(), initial, "").head();
        let (storage, state, head, stored) =
            Self::open_streamed(disk, dir.as_ref(), config, initial, &mut |_| {})?;
        if !head.has_state {
            return Err(storage.corrupt(SNAPSHOT, "belongs to a durable state machine"));
        }
        Ok((storage, state, Snapshot::new(head.position, head.configuration, stored.into_bytes()?)))
    }

    /// Passes each entry of the log to `visit`.
    pub(super) fn open_streamed(
        disk: Arc<dyn Disk>,
        dir: &Path,
        config: &Config,
        initial: Head,
        visit: &mut dyn FnMut(&Entry),
    ) -> Result<(Self, InitialState, Head, StoredState), Error> {
        config.validate().map_err(crate::StartError::from)?;
        let dir = disk.absolute(dir)?;
        let (wal_dir, path) = (dir.join(WAL), dir.join(SNAPSHOT));
        if disk.exists(&path)? && !revd_wal::exists(&*disk, &wal_dir)? {
            return Err(Error::Corrupt { path: wal_dir, what: "is missing" });
        }
        let mut options = revd_wal::Options::default();
        (options.owner, options.segment_bytes) = (STORE_ID, 16 << 20);
        let (wal, _) = Wal::open(Arc::clone(&disk), &wal_dir, options)?;
        let (id, (hard_state, saved, incarnations)) = (config.id, Default::default());
        let mut storage =
            Self { disk, dir, wal, id, cluster: 0, starts: 0, hard_state, saved, incarnations };
        match &storage.wal.metadata()[..] {
            [] if storage.wal.bounds() == (1, 0) => storage.create(initial)?,
            metadata => storage.read_metadata(metadata)?,
        }
        for leftover in [OWN_SNAPSHOT, INCOMING_SNAPSHOT].map(|name| storage.dir.join(name)) {
            if storage.disk.exists(&leftover)? {
                storage.disk.remove(&leftover)?;
            }
        }
        let (snapshot, stored) = storage.read_snapshot()?;
        storage.saved = (snapshot.position, stored.len);
        let state = storage.recover(config, &snapshot, visit)?;
        // Releases up to 0.1.5 lack the file. A new member must not use that of a lost log.
        let path = storage.dir.join(INCARNATIONS);
        if storage.starts > 0 && storage.disk.exists(&path)? {
            let known = StoredState::open(&*storage.disk, &path)?.1.into_bytes()?;
            storage.incarnations.extend(incarnations::decode(&known));
        }
        storage.add_incarnations(&incarnations::encode([(&id, &incarnations::random())]))?;
        storage.starts += 1;
        storage.store(storage.hard_state)?;
        Ok((storage, state, snapshot, stored))
    }

    /// How often this member has been opened. It tells the requests of its processes apart.
    #[must_use]
    pub const fn starts(&self) -> u64 {
        self.starts
    }

    /// The position of the latest snapshot.
    #[must_use]
    pub const fn snapshot_position(&self) -> Position {
        self.saved.0
    }

    /// Stores the hard state, and then the changes to the log.
    ///
    /// # Errors
    /// After [`Error::is_full`], repeat the call before any other change.
    pub fn persist(&mut self, persist: &Persist) -> Result<(), Error> {
        if let Some(state) = persist.hard_state.filter(|state| *state != self.hard_state) {
            self.store(state)?;
        }
        if let Some(from) = persist.truncate_from {
            self.wal.truncate_suffix(from.0)?;
        }
        let Some(first) = persist.entries.first() else { return Ok(()) };
        let records: Vec<_> = persist.entries.iter().map(Entry::encode).collect();
        Ok(self.wal.append(first.index.0, &records)?)
    }

    /// Reads entries. The result is empty if the first one has been compacted.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub fn fetch(&self, fetch: &Fetch) -> Result<Fetched, Error> {
        let (first, last) = self.wal.bounds();
        let mut entries = Vec::new();
        if (first..=last).contains(&fetch.first.0) {
            let records = self.wal.read(fetch.first.0, fetch.last.0.min(last), fetch.max_bytes)?;
            for (index, record) in (fetch.first.0..).zip(records) {
                entries.push(self.decode(index, record)?);
            }
        }
        Ok(Fetched { number: fetch.number, entries })
    }

    /// Stores a snapshot of this member's own state, and removes the entries that it covers, except
    /// the last `retained` ones. Returns the last index that the log no longer has.
    ///
    /// # Errors
    /// After [`Error::is_full`], the member can continue with its longer log.
    ///
    /// # Panics
    /// If the snapshot is older than the stored one, or ahead of the durable log.
    pub fn compact(&mut self, snapshot: &Snapshot, retained: u64) -> Result<Index, Error> {
        let index = snapshot.position.index;
        assert!(
            (self.saved.0.index.0..=self.wal.bounds().1).contains(&index.0),
            "the snapshot at {index} is older than the stored one, or ahead of the durable log"
        );
        self.write_snapshot(snapshot.head(), &snapshot.data)?;
        self.wal.remove_prefix(index.0.saturating_sub(retained) + 1)?;
        Ok(Index(self.wal.bounds().0 - 1))
    }

    /// Stores a snapshot from the leader, and empties the log.
    ///
    /// # Errors
    /// The snapshot may have taken effect, so do not report `InstallFailed`. After
    /// [`Error::is_full`], repeat the call before any other change to the log.
    pub fn install(&mut self, snapshot: &Snapshot) -> Result<(), Error> {
        self.write_snapshot(snapshot.head(), &snapshot.data)?;
        Ok(self.wal.reset(snapshot.position.index.0 + 1)?)
    }

    pub(super) fn read_snapshot(&self) -> Result<(Head, StoredState), Error> {
        StoredState::open(&*self.disk, &self.dir.join(SNAPSHOT))
    }

    pub(super) fn write_snapshot(&mut self, head: Head, state: &[u8]) -> Result<(), Error> {
        let mut file = self.begin_file(OWN_SNAPSHOT, head)?;
        file.append(state)?;
        self.replace_snapshot(&mut file)
    }

    /// There can be only one of each name at a time.
    pub(super) fn begin_file(&self, name: &str, head: Head) -> Result<NewFile, Error> {
        Ok(NewFile::create(Arc::clone(&self.disk), self.dir.join(name), head)?)
    }

    pub(super) fn replace_snapshot(&mut self, file: &mut NewFile) -> Result<(), Error> {
        file.finish(&self.dir.join(SNAPSHOT))?;
        self.saved = (file.head.position, file.len);
        Ok(())
    }

    /// Stores those of the encoded incarnations whose IDs have none yet.
    pub(super) fn add_incarnations(&mut self, given: &[u8]) -> Result<(), Error> {
        if incarnations::decode(given).any(|it| !self.incarnations.contains_key(&it.0)) {
            let all = incarnations::decode(given).chain(self.incarnations.clone()).collect();
            let mut file = self.begin_file("incarnations.new", Head::default())?;
            file.append(&incarnations::encode(&all))?;
            file.finish(&self.dir.join(INCARNATIONS))?;
            self.incarnations = all;
        }
        Ok(())
    }

    pub(super) fn free_bytes(&self) -> u64 {
        self.disk.free_bytes(&self.dir).unwrap_or(u64::MAX)
    }

    /// Gives this member a cluster ID that its former peers reject.
    pub(super) fn leave_cluster(&mut self) -> Result<(), Error> {
        let numbers = [self.cluster, self.id.0, self.starts].map(u64::to_le_bytes).concat();
        self.cluster = 1 + u64::from(crc32fast::hash(&numbers));
        self.store(self.hard_state)
    }

    fn create(&mut self, head: Head) -> Result<(), Error> {
        let initial = &head.configuration;
        if !initial.voters().is_empty() && !initial.contains(self.id) {
            return Err(Error::NotInitialMember(self.id));
        }
        if !initial.voters().is_empty() {
            let members = [initial.encode(), addresses::encode(&head.addresses)].concat();
            self.cluster = 1 + u64::from(crc32fast::hash(&members));
        }
        self.write_snapshot(head, &[])
    }

    /// Makes the log continue the snapshot, and loads it.
    pub(super) fn recover(
        &self,
        config: &Config,
        snapshot: &Head,
        visit: &mut dyn FnMut(&Entry),
    ) -> Result<InitialState, Error> {
        let (Position { index, term }, (first, last)) = (snapshot.position, self.wal.bounds());
        if first > index.0 + 1 {
            return Err(self.corrupt(SNAPSHOT, "is older than the log"));
        }
        // A killed process may have left the snapshot's name undurable.
        self.disk.sync_dir(&self.dir)?;
        if first <= index.0 {
            let stored = (index.0 <= last).then(|| self.wal.read(index.0, index.0, 0));
            let record = stored.transpose()?.and_then(|mut records| records.pop());
            let entry = record.map(|record| self.decode(index.0, record)).transpose()?;
            if term > self.hard_state.term {
                return Err(self.corrupt(WAL, "is older than the snapshot"));
            }
            // The core installs a snapshot only if the log lacks its last entry.
            if entry.is_none_or(|entry| entry.term != term) {
                self.wal.reset(index.0 + 1)?;
            }
        }
        let configuration = snapshot.configuration.clone();
        let mut state =
            InitialState::new(config, self.hard_state, snapshot.position, configuration);
        for record in self.wal.replay(self.wal.bounds().0)? {
            let (index, record) = record?;
            let entry = self.decode(index, record)?;
            visit(&entry);
            state.push(entry)?;
        }
        Ok(state)
    }

    fn store(&mut self, state: HardState) -> Result<(), Error> {
        let numbers = [self.id.0, self.cluster, self.starts].map(u64::to_le_bytes).concat();
        self.wal.set_metadata([&numbers[..], &state.encode()].concat())?;
        self.hard_state = state;
        Ok(())
    }

    fn read_metadata(&mut self, mut metadata: &[u8]) -> Result<(), Error> {
        let [id, cluster, starts] = [(); 3].map(|()| metadata.try_get_u64_le().unwrap_or(0));
        let Ok(state) = HardState::decode(metadata) else {
            return Err(self.corrupt(WAL, "has no term and vote"));
        };
        if id != self.id.0 {
            let (path, expected) = (self.dir.clone(), self.id);
            return Err(Error::OtherMember { path, expected, found: NodeId(id) });
        }
        (self.cluster, self.starts, self.hard_state) = (cluster, starts, state);
        Ok(())
    }

    pub(super) fn decode(&self, index: u64, record: Vec<u8>) -> Result<Entry, Error> {
        let entry = Entry::decode(Index(index), record.into());
        entry.map_err(|_| self.corrupt(WAL, "has a record that is no entry"))
    }

    fn corrupt(&self, name: &str, what: &'static str) -> Error {
        Error::Corrupt { path: self.dir.join(name), what }
    }
}
