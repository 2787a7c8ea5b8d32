//! What a [`Member`](super::Member) replicates.

use std::io::{self, Read};

use crate::Index;

/// The encoding of a whole state, which later commands do not change.
pub type SnapshotStream = Box<dyn Read + Send + Sync>;

/// A state machine, which may be durable and larger than memory.
///
/// A call that fails with [`io::ErrorKind::StorageFull`] must have changed nothing, and is repeated
/// later. Any other error stops the member.
///
/// Each call blocks the member. It limits the commands of a [run](super::Member::run), but cannot
/// divide a `save`, a `snapshot` or a `restore`. If one blocks a follower, the others continue, and
/// it then catches up without an election. If one blocks the leader or a majority for an election
/// timeout, there may be an election, which loses no write. To avoid that, save in the background,
/// so that `save` has little left to do, and leave the work of a snapshot to its stream.
pub trait State {
    /// The result of a command, for the client that has proposed it.
    type Response;

    /// Applies a committed command. The effect must depend only on the state and the arguments,
    /// also if the command is malformed. Indexes ascend, with gaps.
    ///
    /// # Errors
    /// Only if storage fails. Reject a command in the response.
    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<Self::Response>;

    /// Applies 1 to 256 commands, and pushes the response of each to the empty `responses`. The
    /// member applies all commands this way. The default calls [`State::apply`] for each; override
    /// it to let them share a transaction or a sync. A durable state must store the index of the
    /// *last* command that it applies.
    ///
    /// Each member forms its own batches, so the effect must be that of applying them one by one.
    ///
    /// # Errors
    /// As [`State::apply`]. After [`io::ErrorKind::StorageFull`], exactly the commands with a
    /// response must have taken effect. The member passes the others again later.
    fn apply_batch(
        &mut self,
        commands: &[(Index, &[u8])],
        responses: &mut Vec<Self::Response>,
    ) -> io::Result<()> {
        for (index, command) in commands {
            responses.push(self.apply(*index, command)?);
        }
        Ok(())
    }

    /// For a durable state, the last index that it got in `apply`, `save` or `restore`, or 0. Store
    /// it atomically with the data: after a restart, only later commands are applied. The member
    /// stops with [`Error::WrongApplied`](super::Error::WrongApplied) at any other index.
    ///
    /// With `None`, the member keeps a snapshot in its own directory, and restores that at startup.
    fn applied(&self) -> Option<Index>;

    /// Makes a durable state durable up to `index`, before the log loses those entries. It may also
    /// save itself at any other time. A state in memory does nothing.
    ///
    /// Even a state that syncs each command must store `index`, whose entry may have no command.
    ///
    /// # Errors
    /// If storage fails.
    fn save(&mut self, index: Index) -> io::Result<()>;

    /// Starts a snapshot of the current state. The member reads it bit by bit, between commands.
    ///
    /// # Errors
    /// If storage fails.
    fn snapshot(&mut self) -> io::Result<SnapshotStream>;

    /// Replaces the whole state by a snapshot that was taken at `index`. If a crash interrupts
    /// this, it is repeated at startup, unless [`State::applied`] has reached `index`.
    ///
    /// # Errors
    /// If storage fails, or the snapshot cannot be decoded.
    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()>;
}
