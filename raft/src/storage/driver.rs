//! A [`Member`] for a small state in memory, with a simpler trait.

use std::io::{self, Cursor, Read};
use std::ops::{Deref, DerefMut};
use std::path::Path;
use std::sync::Arc;

use revd_wal::disk::{Disk, Real};

use super::{Completion, Error, Member, SnapshotStream, State};
use crate::{Config, Configuration, Index, NodeId, RaftError};

/// The state that is replicated. It lives in memory: after a restart, the driver restores it from
/// the latest snapshot, and applies the later commands again.
pub trait StateMachine {
    /// The result of a command, for the client that has proposed it.
    type Response;

    /// Applies a committed command. The effect must depend only on the state and the command, also
    /// if the command is malformed.
    fn apply(&mut self, command: &[u8]) -> Self::Response;

    /// Encodes the whole state. The member waits for this, so a large state should be a [`State`].
    fn snapshot(&self) -> Vec<u8>;

    /// Replaces the whole state by one that [`StateMachine::snapshot`] has encoded.
    ///
    /// # Errors
    /// If it cannot be decoded. The member then stops.
    fn restore(&mut self, snapshot: &[u8]) -> Result<(), Box<dyn std::error::Error + Send + Sync>>;
}

/// A [`StateMachine`] as a [`State`].
#[derive(Debug)]
pub struct InMemory<S>(S);

impl<S: StateMachine> State for InMemory<S> {
    type Response = S::Response;

    fn apply(&mut self, _: Index, command: &[u8]) -> io::Result<S::Response> {
        Ok(self.0.apply(command))
    }

    fn applied(&self) -> Option<Index> {
        None
    }

    fn save(&mut self, _: Index) -> io::Result<()> {
        Ok(())
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        Ok(Box::new(Cursor::new(self.0.snapshot())))
    }

    fn restore(&mut self, _: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        self.0.restore(&bytes).map_err(io::Error::other)
    }
}

/// One member of a replicated service whose state is in memory. It is a [`Member`], and also has
/// all methods of that. The crate's README has an example.
#[derive(Debug)]
pub struct Driver<S: StateMachine>(Member<InMemory<S>>);

#[allow(clippy::missing_errors_doc, reason = "`Member` documents them")]
impl<S: StateMachine> Driver<S> {
    /// As [`Member::open`], without addresses.
    pub fn open(
        dir: impl AsRef<Path>,
        id: NodeId,
        voters: impl IntoIterator<Item = NodeId>,
        state: S,
    ) -> Result<Self, Error> {
        let initial = Configuration::new(voters, []).map_err(RaftError::from)?;
        Self::open_with(Arc::new(Real::new()), dir, Config::new(id), initial, state)
    }

    /// As [`Member::open_with`], without addresses.
    pub fn open_with(
        disk: Arc<dyn Disk>,
        dir: impl AsRef<Path>,
        config: Config,
        initial: Configuration,
        state: S,
    ) -> Result<Self, Error> {
        Member::open_with(disk, dir, config, initial, [], InMemory(state)).map(Self)
    }

    /// As [`Member::state`].
    pub const fn state(&self) -> &S {
        &self.0.state().0
    }

    /// As [`Member::run`].
    pub fn run(
        &mut self,
        mut send: impl FnMut(NodeId, Vec<u8>),
    ) -> Result<Vec<Completion<S::Response>>, Error> {
        self.0.run(|to, message| send(to.id, message))
    }
}

impl<S: StateMachine> Deref for Driver<S> {
    type Target = Member<InMemory<S>>;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl<S: StateMachine> DerefMut for Driver<S> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}
