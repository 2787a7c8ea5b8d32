//! Room: which requests are let in, and what happens when the disk is full.
//!
//! A request that makes the data grow is let in only if the tree and the log have room for it, and
//! for all growth that was let in before and is not applied yet. The tree takes this room from the
//! file system at once, so it is still there when the entry is applied. A refusal raises this
//! member's NOSPACE alarm. The alarm is cleared when there has been ample room for a minute.
//!
//! The disk can be full all the same, because another program fills it, or because a follower has a
//! smaller disk than its leader. Then nothing is lost, and no entry is refused any more. Entries
//! wait for room in the log, committed entries wait for room in the tree, and both are tried again
//! every tenth of a second. Reads go on meanwhile.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use revd_disk::Disk;
use revd_raft::Role;
use revd_replica::job::PersistJob;
use revd_replica::{Alarm, AlarmAction, AlarmType, Command, Demand, Fatal, SpaceAlarm, Verdict};

use super::core::Core;
use super::jobs::{self, Persisted};
use super::report;

/// How long work that found the disk full waits before it is tried again.
const RETRY: Duration = Duration::from_millis(100);

/// Why there is no space. Clients get the same error for each, but the remedies differ.
#[derive(Debug, Default)]
pub(super) enum Shortage {
    #[default]
    Quota,
    /// The file system of this directory is full.
    Disk(PathBuf),
    /// The tree's file cannot be mapped any further.
    AddressSpace,
}

/// What the core knows about room.
#[derive(Debug, Default)]
pub(super) struct Room {
    tree_dir: PathBuf,
    wal_dir: PathBuf,
    /// The cause of the last rejection.
    shortage: Shortage,
    /// The room for the proposals that were let in and are not applied yet. The same proposals are
    /// among the calls that wait.
    let_in: Demand,
    alarm: SpaceAlarm,
    /// Entries that are not in the log yet, because it has no room or is being written.
    unwritten: VecDeque<PersistJob>,
    /// Whether the log's thread is writing.
    is_writing: bool,
    /// When to try again what found the disk full; `None` if nothing did.
    retry_at: Option<Instant>,
}

impl Room {
    /// For the member whose files are in `dir`.
    pub(super) fn new(disk: &dyn Disk, dir: &Path) -> Self {
        let wal = dir.join(revd_replica::log_store::FOLDER);
        // The path is only for log lines, in which the link will do, too.
        let wal_dir = disk.link_target(&wal).ok().flatten().unwrap_or(wal);
        Self { tree_dir: dir.to_owned(), wal_dir, ..Self::default() }
    }
}

impl Core {
    /// Whether a proposal with this demand may be let in. If not, the NOSPACE alarm of this member
    /// is due.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(super) fn let_in(&mut self, demand: Demand) -> Result<bool, Fatal> {
        if demand.cost == 0 {
            return Ok(true);
        }
        let mut sum = self.room.let_in;
        sum.add(demand);
        let quota = self.shared.options.quota();
        let used = self.machine.store().bytes_in_use().saturating_add(sum.cost);
        let shortage = if self.room.retry_at.is_some() {
            None
        } else if quota.is_some_and(|quota| used >= quota) {
            Some(Shortage::Quota)
        } else if !self.consensus.has_room(sum.cost) {
            Some(Shortage::Disk(self.room.wal_dir.clone()))
        } else if !self.machine.has_room(sum, None)? {
            Some(self.tree_shortage())
        } else {
            self.room.let_in = sum;
            return Ok(true);
        };
        self.refused_room(shortage);
        Ok(false)
    }

    fn tree_shortage(&self) -> Shortage {
        match self.machine.store().stats().tree.is_at_size_limit {
            true => Shortage::AddressSpace,
            false => Shortage::Disk(self.room.tree_dir.clone()),
        }
    }

    /// Notes that a proposal that was let in is applied or given up.
    pub(super) fn let_out(&mut self, demand: Demand) {
        self.room.let_in.subtract(demand);
    }

    /// Notes that a request was refused for want of room, here or before it came to the core.
    /// `None` means that earlier writes still wait, so the cause is the same as theirs.
    pub(super) fn refused_room(&mut self, shortage: Option<Shortage>) {
        if let Some(shortage) = shortage {
            self.room.shortage = shortage;
        }
        if !self.has_space_alarm() {
            self.room.alarm.refused();
        }
    }

    /// Writes the waiting entries to the log in order, until the disk is full. A member that is
    /// alone writes them on this thread, others on the log's own thread.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(super) fn persist(&mut self, next: Option<PersistJob>) -> Result<(), Fatal> {
        self.room.unwritten.extend(next);
        while !self.room.is_writing
            && let Some(job) = self.room.unwritten.pop_front()
        {
            if !self.consensus.is_lone() {
                self.room.is_writing = true;
                self.jobs.persist(job);
            } else if !self.written(jobs::write(job))? {
                break;
            }
        }
        Ok(())
    }

    /// Takes the result of a write from the log's thread.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(super) fn persisted(&mut self, written: Persisted) -> Result<(), Fatal> {
        self.room.is_writing = false;
        if self.written(written)? { self.persist(None) } else { Ok(()) }
    }

    /// Takes the result of a write. Returns false if the disk was full; then the write is tried
    /// again.
    fn written(&mut self, written: Persisted) -> Result<bool, Fatal> {
        let Persisted { job, outcome, took } = written;
        match outcome {
            Ok(done) => {
                self.shared.meters.wal_bytes.add(job.bytes() as u64);
                self.shared.meters.wal_sync.record(took);
                report::synced(took);
                self.consensus.done(done)?;
                self.trails.written(|| self.consensus.status().persisted, took);
                Ok(true)
            }
            Err(fatal) if fatal.is_full() => {
                self.room.unwritten.push_front(job);
                self.found_full(Instant::now(), &fatal);
                Ok(false)
            }
            Err(fatal) => Err(fatal),
        }
    }

    /// Notes that work that cannot be refused found the disk full.
    pub(super) fn found_full(&mut self, now: Instant, fatal: &Fatal) {
        let shortage = match fatal {
            Fatal::Log(_) => Shortage::Disk(self.room.wal_dir.clone()),
            _ => self.tree_shortage(),
        };
        if !self.shared.is_full.swap(true, Relaxed) {
            report::writes_wait(&shortage, fatal);
        }
        self.room.retry_at = Some(now + RETRY);
        self.refused_room(Some(shortage));
    }

    /// When the core must look at room again.
    pub(super) fn room_deadline(&self) -> Option<Instant> {
        let alarm = self.room.alarm.deadline(self.has_space_alarm());
        [self.room.retry_at, alarm.map(|at| self.clock.instant(at))].into_iter().flatten().min()
    }

    /// Tries again what found the disk full, and raises or clears this member's alarm.
    ///
    /// # Errors
    /// [`Fatal`]: the member must stop.
    pub(super) fn look_after_room(&mut self, now: Instant) -> Result<(), Fatal> {
        if self.room.retry_at.is_some_and(|at| at <= now) {
            self.try_again(now)?;
        }
        let (at, stands) = (self.clock.at(now), self.has_space_alarm());
        if !self.room.alarm.is_due(at, stands) {
            return Ok(());
        }
        let is_ample = stands && self.has_ample_room()?;
        let options = &self.shared.options;
        let action = match self.room.alarm.look(at, stands, is_ample) {
            Verdict::Nothing => return Ok(()),
            Verdict::Raise => {
                let in_use = self.machine.store().bytes_in_use();
                report::raising_space_alarm(&self.room.shortage, options, in_use);
                AlarmAction::Activate
            }
            Verdict::Clear => {
                report::clearing_space_alarm(options);
                AlarmAction::Deactivate
            }
        };
        let Alarm { member, alarm } = self.space_alarm();
        self.propose_unasked(Command::Alarm { action, member, alarm });
        self.turn(now)
    }

    fn try_again(&mut self, now: Instant) -> Result<(), Fatal> {
        self.room.retry_at = None;
        self.forget_given_up(now);
        self.machine.look_for_room();
        self.consensus.prepare();
        if !self.room.unwritten.is_empty() {
            // The log gets room when no checkpoint needs its older segments any more.
            self.consensus.give_up_spare()?;
            match self.machine.renew_checkpoint() {
                Err(fatal) if fatal.is_full() => self.found_full(now, &fatal),
                done => done?,
            }
            self.persist(None)?;
        }
        if self.machine.is_stalled() {
            self.apply(Vec::new(), now)?;
        }
        // The next checkpoint shows whether there is room.
        self.checkpoint_at = Some(now);
        Ok(())
    }

    /// Notes that a checkpoint had room. The disk is no longer full if nothing else waits for room.
    pub(super) fn found_room(&mut self) {
        if self.room.retry_at.is_none() && self.shared.is_full.swap(false, Relaxed) {
            report::disk_not_full();
        }
    }

    /// Clears the alarms of members that are gone. Each member clears its own, so else an operator
    /// would have to.
    pub(super) fn clear_alarms_of_removed(&mut self) {
        if self.role.role != Role::Leader {
            return;
        }
        let members = self.machine.members();
        let is_left =
            |alarm: &Alarm| alarm.alarm == AlarmType::NoSpace && members.was_removed(alarm.member);
        for Alarm { member, alarm } in self.machine.alarms().filter(is_left).collect::<Vec<_>>() {
            let action = AlarmAction::Deactivate;
            self.propose_unasked(Command::Alarm { action, member, alarm });
        }
    }

    fn has_ample_room(&mut self) -> Result<bool, Fatal> {
        self.consensus.prepare();
        let is_served = self.room.retry_at.is_none() && self.consensus.has_room(0);
        Ok(is_served && self.machine.has_ample_room(self.shared.options.quota())?)
    }

    fn space_alarm(&self) -> Alarm {
        Alarm { member: self.consensus.status().id.0, alarm: AlarmType::NoSpace }
    }

    fn has_space_alarm(&self) -> bool {
        let own = self.space_alarm();
        self.machine.alarms().any(|standing| standing == own)
    }
}
