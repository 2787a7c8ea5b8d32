//! Takes, sends and installs snapshots, and shortens the log.

use std::io::{self, BufReader};

use super::apply::new_command;
use super::backlog::Backlog;
use super::run::Transport;
use super::{Member, start};
use crate::storage::files::OWN_SNAPSHOT;
use crate::storage::message::Notice;
use crate::storage::requests::Awaited;
use crate::storage::snapshot::{CHUNK_BYTES, Head, StoredState, next_chunk};
use crate::storage::transfer::{Outgoing, Step, TIMEOUTS_MAX};
use crate::storage::{Error, Outcome, State, addresses};
use crate::{
    Configuration, Index, ProgressState, RaftInput, RaftOutput, SnapshotOutcome, SnapshotRequest,
};

/// A snapshot is due after this many entries or bytes, but no fewer bytes than the last one has. On
/// a small disk, it is due after half of the spare space, but not before the minimum.
const UNSAVED_ENTRIES_MAX: u64 = 10_000;
const UNSAVED_BYTES_MAX: u64 = 64 << 20;
const UNSAVED_BYTES_MIN: u64 = 4 << 20;

/// The most of the log that is kept only for followers.
const RETAINED_BYTES_MAX: u64 = 1 << 30;

/// The election timeouts that a follower gets to restore its snapshot, and to catch up.
const CATCH_UP_TIMEOUTS: u64 = 600;

const TRANSFERS_MAX: usize = 2;

impl<S: State> Member<S> {
    /// Makes this member the only one of a new cluster, with all commands in its log. **Writes that
    /// only the others had are lost.** Their messages are rejected from then on, but if they still
    /// have a quorum, both clusters accept writes. So stop them for good, and choose the member
    /// with the highest term, and then index, in [`Status::last`](crate::Status::last).
    ///
    /// # Errors
    /// If the member has never received any state. After any error or a crash, open the member and
    /// call this again.
    pub fn force_new_cluster(&mut self) -> Result<(), Error> {
        let id = self.config.id;
        if self.raft.configuration().voters().is_empty() {
            let what = "has not received its cluster's state, and cannot continue it";
            return Err(Error::Corrupt { path: self.storage.dir.clone(), what });
        }
        // Uncommitted commands must never reach the former cluster through a durable state.
        self.storage.leave_cluster()?;
        for record in self.storage.wal.replay(self.applied.index.0 + 1)? {
            let entry =
                record.map_err(Error::from).and_then(|it| self.storage.decode(it.0, it.1))?;
            let command = new_command(&entry, self.state.applied());
            self.apply_commands(command.as_slice(), &mut Vec::new())?;
            self.addresses.extend(addresses::set_by(&entry));
            self.applied = entry.position();
        }
        self.addresses.retain(|member, _| *member == id);
        let head = Head { configuration: Configuration::single_voter(id), ..self.head() };
        self.save(head.clone(), true)?;
        self.storage.wal.reset(self.applied.index.0 + 1)?;
        self.unapplied.remove_through(self.applied.index);
        let initial = self.storage.recover(&self.config, &head, &mut |_| {})?;
        self.raft = start(&self.config, initial, &self.storage)?;
        (self.output, self.removed_at, self.failure) = (RaftOutput::default(), None, None);
        self.backlog = Backlog::default();
        self.requests.complete_all(|_| true, || Outcome::Unknown);
        Ok(())
    }

    fn head(&self) -> Head {
        let (position, configuration) = (self.applied, self.raft.configuration().clone());
        Head { position, configuration, addresses: self.addresses.clone(), has_state: true }
    }

    /// Whether the state is exactly that after the last applied entry.
    fn can_snapshot(&self) -> bool {
        self.state.applied() <= Some(self.applied.index) && self.output.install.is_none()
    }

    /// Brings the state up to the stored snapshot.
    pub(super) fn restore(&mut self, head: Head, stored: StoredState) -> Result<(), Error> {
        let (first, last) = (head.position.index, Index(self.storage.wal.bounds().1));
        let applied = self.state.applied().unwrap_or_default();
        if applied > last || (applied < first && !head.has_state) {
            return Err(Error::OtherState { path: self.storage.dir.clone(), applied, first, last });
        }
        if applied < first {
            let restored = self.state.restore(first, &mut BufReader::new(stored));
            restored.map_err(|error| match error.kind() {
                io::ErrorKind::StorageFull => Error::State(error),
                _ if error.get_ref().is_none() => Error::Restore(error.into()),
                _ => Error::Restore(error.into_inner().expect("it has a cause")),
            })?;
            self.check_applied("restore", first)?;
        }
        (self.applied, self.addresses, self.unsaved) =
            (head.position, head.addresses.clone(), (0, 0));
        self.unapplied.remove_through(first);
        // A durable state needs no second copy.
        let is_copy = head.has_state && first > Index(0) && self.state.applied() == Some(first);
        if is_copy { unless_full(self.save(head, true)) } else { Ok(()) }
    }

    /// It can be repeated after an error.
    pub(super) fn install(&mut self) -> Result<(), Error> {
        let file = self.received.as_mut().expect("the core installs what it has received");
        let position = file.head.position;
        if self.storage.snapshot_position() == position && self.ticks < self.make_room_at {
            // Each attempt reads the whole snapshot.
            return Err(Error::State(io::ErrorKind::StorageFull.into()));
        }
        (self.pace.was_busy, self.saving) = (true, None);
        self.storage.replace_snapshot(file)?;
        let (wal, Index(last)) = (&self.storage.wal, position.index);
        if wal.bounds() != (last + 1, last) {
            wal.reset(last + 1)?;
            // The state may need the space of the old files.
            unless_full(wal.release_segments_before(last).map_err(Error::from))?;
        }
        let (head, stored) = self.storage.read_snapshot()?;
        self.restore(head, stored)?;
        self.received = None;
        self.requests.complete_all(|it| matches!(it, Awaited::Entry(_)), || Outcome::Unknown);
        Ok(self.raft.handle(RaftInput::Installed(position))?)
    }

    /// Unless `is_urgent`, this only starts to write a large snapshot.
    fn save(&mut self, head: Head, is_urgent: bool) -> Result<(), Error> {
        (self.pace.was_busy, self.saving) = (true, None);
        if self.state.applied().is_none() {
            let stream = self.state.snapshot().map_err(Error::State)?;
            self.saving = Some((self.storage.begin_file(OWN_SNAPSHOT, head)?, stream));
            return self.continue_save(is_urgent);
        }
        self.state.save(head.position.index).map_err(Error::State)?;
        self.check_applied("save", head.position.index)?;
        self.storage.write_snapshot(Head { has_state: false, ..head }, &[])
    }

    /// Writes one chunk if no command waits, and as many as keep up with the growth of the log.
    /// Writes all if the log could otherwise take the space that the rest needs.
    fn continue_save(&mut self, is_urgent: bool) -> Result<(), Error> {
        let Some((mut file, mut stream)) = self.saving.take() else { return Ok(()) };
        let rest = self.storage.saved.1.saturating_sub(file.len);
        let is_urgent = is_urgent || self.storage.free_bytes() < rest + UNSAVED_BYTES_MAX;
        let len_min = self.unsaved.1.max(file.len + u64::from(self.backlog.is_empty()));
        while is_urgent || file.len < len_min {
            self.pace.was_busy = true;
            let chunk = next_chunk(&mut stream).map_err(Error::State)?;
            file.append(&chunk)?;
            if (chunk.len() as u64) < CHUNK_BYTES {
                return self.storage.replace_snapshot(&mut file);
            }
        }
        self.saving = Some((file, stream));
        Ok(())
    }

    pub(super) fn compact_if_due(&mut self) -> Result<(), Error> {
        let ((entries, bytes), size) = (self.unsaved, self.storage.saved.1);
        let entries_max = self.snapshot_entries.unwrap_or(UNSAVED_ENTRIES_MAX);
        let has_many = entries >= entries_max && (bytes >= size || self.snapshot_entries.is_some());
        let spare = || self.storage.free_bytes().saturating_sub(size);
        let is_long =
            bytes >= UNSAVED_BYTES_MIN && bytes >= UNSAVED_BYTES_MAX.max(size).min(spare() / 2);
        match self.saving {
            Some(_) => unless_full(self.continue_save(false))?,
            None if has_many || is_long => self.save_applied(false)?,
            None => return Ok(()),
        }
        if self.saving.is_some() {
            return Ok(());
        }
        let (peers, sent) = (self.raft.peers(), &self.catching_up);
        let needed = peers.filter_map(|it| Some(sent.get(&it.id)?.index.max(it.matched)));
        let retained = self.applied.index.0.saturating_sub(entries_max / 2);
        let wal = &self.storage.wal;
        let bytes_max = RETAINED_BYTES_MAX
            .min(self.storage.free_bytes().saturating_add(wal.capacity_bytes()) / 2);
        let first =
            needed.fold(retained + 1, |first, it| first.min(it.0)).max(wal.first_within(bytes_max));
        self.remove_before(first)
    }

    /// Gives up all that is kept for followers, and the log that a snapshot can replace.
    pub(super) fn make_room(&mut self) -> Result<(), Error> {
        (self.incoming, self.saving) = (None, None);
        if self.output.install.is_none() {
            self.remove_before(u64::MAX)?;
            self.save_applied(true)?;
            self.remove_before(u64::MAX)?;
        }
        Ok(self.storage.wal.trim_spares()?)
    }

    fn save_applied(&mut self, is_urgent: bool) -> Result<(), Error> {
        let unsaved = self.storage.snapshot_position().index.next()..=self.raft.status().persisted;
        if !(self.can_snapshot() && unsaved.contains(&self.applied.index)) {
            return Ok(());
        }
        self.unsaved = (0, 0);
        unless_full(self.save(self.head(), is_urgent))
    }

    /// Removes entries, as far as the stored snapshot covers them.
    fn remove_before(&mut self, first: u64) -> Result<(), Error> {
        let first = first.min(self.storage.snapshot_position().index.0 + 1);
        unless_full(self.storage.wal.remove_prefix(first).map_err(Error::from))?;
        Ok(self.raft.handle(RaftInput::Checkpointed(Index(self.storage.wal.bounds().0 - 1)))?)
    }

    pub(super) fn start_transfer(&mut self, request: &SnapshotRequest) -> Result<(), Error> {
        let (SnapshotRequest { to, term, .. }, head) = (*request, self.head());
        let is_due = self.catching_up.get(&to).is_none_or(|it| it.retry_at <= self.ticks);
        let can_start = is_due && self.outgoing.len() < TRANSFERS_MAX && self.can_snapshot();
        let stream = match can_start.then(|| self.state.snapshot().map_err(Error::State)) {
            Some(Ok(stream)) => stream,
            // The core asks again after the next heartbeat.
            failed => {
                self.handle(RaftInput::SnapshotReport { to, outcome: SnapshotOutcome::Failed });
                return unless_full(failed.transpose().map(drop));
            }
        };
        let id = (term, self.requests.next_id().0);
        self.outgoing.insert(to, Outgoing::new(id, &head, stream, self.ticks));
        Ok(())
    }

    pub(super) fn continue_transfers(&mut self, send: Transport<'_>) -> Result<(), Error> {
        let (now, timeout) = (self.ticks, self.election_ticks());
        self.incoming.take_if(|it| now > it.last_heard + 2 * TIMEOUTS_MAX * timeout);
        self.catching_up.retain(|_, it| now < it.until);
        self.pace.was_busy |= !self.outgoing.is_empty();
        for (to, mut transfer) in std::mem::take(&mut self.outgoing) {
            let is_needed =
                self.raft.peers().any(|it| it.id == to && it.state == ProgressState::Snapshot);
            let step = if is_needed { transfer.step(now, timeout) } else { Ok(Step::Failed) };
            let outcome = match step.map_err(Error::State) {
                Ok(Step::Wait) => None,
                Ok(Step::Send(chunk)) => {
                    self.send_notice(to, &Notice::Chunk(chunk), send);
                    None
                }
                Ok(Step::Delivered) => Some(SnapshotOutcome::Delivered(transfer.position)),
                failed => unless_full(failed.map(drop)).map(|()| Some(SnapshotOutcome::Failed))?,
            };
            let last = self.catching_up.entry(to).or_default();
            (last.index, last.until) = (transfer.position.index, now + CATCH_UP_TIMEOUTS * timeout);
            match outcome {
                Some(SnapshotOutcome::Failed) if is_needed => {
                    last.retry_at = now + (timeout << last.failures);
                    last.failures = (last.failures + 1).min(TIMEOUTS_MAX.ilog2());
                }
                Some(_) => last.failures = 0,
                None => {}
            }
            match outcome {
                Some(outcome) => self.handle(RaftInput::SnapshotReport { to, outcome }),
                None => drop(self.outgoing.insert(to, transfer)),
            }
        }
        Ok(())
    }
}

/// For work that only saves space.
fn unless_full(result: Result<(), Error>) -> Result<(), Error> {
    result.or_else(|error| if error.is_full() { Ok(()) } else { Err(error) })
}
