//! Runs each member's journal, archiver and jobs, as the server does.

use std::time::Duration;

use revd_archive::{Archiver, Cluster, Error, Event, Job, Now};
use revd_mvcc::store::ExportError;
use revd_replica::journal::Journal;
use revd_sim::{Checked, Time, ensure};

use super::Archiving;
use crate::event::{self, MS};
use crate::support::Request;
use crate::world::{World, by, note};

const STEP_INTERVAL: Time = 50 * MS;

/// Ends with the member's process.
pub(crate) struct MemberArchiver {
    journal: Journal,
    archiver: Archiver,
    /// A job, and when it runs.
    job: Option<(Time, Job)>,
}

/// What a member knows during one step.
struct MemberView {
    now: Now,
    is_leader: bool,
    rank: (u32, u32),
    is_current: bool,
}

impl MemberView {
    fn new(world: &World, idx: usize) -> Self {
        let (member, machine) = (&world.members[idx], &world.members[idx].process().machine);
        let rank = machine.members().iter().filter(|other| other.id < member.id().0).count();
        let reaches = |leader| leader == idx || world.network.reaches(idx, leader);
        Self {
            now: Now::new(Duration::from_nanos(member.clock(world.time).0), world.time / MS),
            is_leader: member.leads(),
            rank: (rank as u32, machine.members().iter().len() as u32),
            is_current: machine.applied().index.0 == world.oracle.committed()
                && world.leader().is_some_and(reaches),
        }
    }
}

impl Cluster for MemberView {
    fn id(&self) -> u64 {
        0xc1
    }

    fn now(&self) -> Now {
        self.now
    }

    fn is_leader(&self) -> bool {
        self.is_leader
    }

    fn rank(&self) -> (u32, u32) {
        self.rank
    }

    /// A step cannot wait, so this fails for a member that lags at all.
    fn catch_up(&self) -> bool {
        self.is_current
    }
}

impl Archiving {
    /// A member has opened its files.
    pub(crate) fn started(&mut self, world: &mut World, idx: usize) -> Checked {
        let journal = world.members[idx].process().journal.clone().unwrap();
        let progress = journal.progress();
        self.totals.resumed +=
            u64::from((progress.start.index..progress.end.index).contains(&self.store.archived()));
        let archiver = Archiver::new(self.archive.clone(), journal.clone(), self.options);
        world.members[idx].tasks.archiver = Some(MemberArchiver { journal, archiver, job: None });
        // Corruption and the restart can both fall between two steps.
        self.members[idx].had_disk_fault |= !world.members[idx].has_all_data();
        self.members[idx].started(&progress, world.time);
        Ok(())
    }

    /// A member may have applied entries, or installed a snapshot.
    pub(crate) fn applied(
        &mut self,
        world: &mut World,
        idx: usize,
        out: &crate::support::Outbox,
    ) -> Checked {
        let (member, history) = (&mut world.members[idx], &mut self.members[idx]);
        history.had_disk_fault |= member.is_faulty || !member.has_all_data();
        let process = member.process_mut();
        let was_compacting = process.machine.is_compacting();
        let exceeded = process.machine.limit_journal(self.quota, false);
        if process.machine.is_compacting() != was_compacting {
            // The event loop has not seen this, and an iteration that only delays writes would not.
            process.inbox.push(Request::Timer);
        }
        ensure!(exceeded.is_none() || self.quota.is_some(), "a journal exceeds {exceeded:?}");
        ensure!(!out.has_discarded_journal || history.had_disk_fault, "a journal is discarded");
        self.totals.discarded += u64::from(exceeded.is_some());
        let applied = process.machine.applied().index.0;
        history.applied_at.resize(applied as usize + 1, world.time);
        if out.is_replaced || out.has_discarded_journal || exceeded.is_some() {
            history.discarded = history.discarded.max(applied);
        }
        Ok(())
    }

    pub(crate) fn step(&mut self, world: &mut World) -> Checked {
        world.queue.push(world.time + STEP_INTERVAL, event::Event::Archive);
        self.store.advance(world.time, world.leader(), world.healing);
        for idx in 0..world.members.len() {
            let member = &world.members[idx];
            self.members[idx].had_disk_fault |= !member.has_all_data();
            let runs = member.is_up() && member.paused_until <= world.time;
            if runs && member.process().machine.applied().index.0 > 1 {
                self.step_member(world, idx).map_err(by(idx))?;
            } else {
                self.members[idx].able_since = world.time;
            }
        }
        Ok(())
    }

    fn step_member(&mut self, world: &mut World, idx: usize) -> Checked {
        let (view, archived) = (MemberView::new(world, idx), self.store.archived());
        let due = world.time + if world.healing { 0 } else { world.rng.below(self.job_delay) };
        let member = &mut world.members[idx];
        let compacted = member.process().machine.store().compacted();
        let MemberArchiver { journal, archiver, job } = member.tasks.archiver.as_mut().unwrap();
        let before = journal.progress();
        self.members[idx].check_journal(&before, archived, view.is_current, world.time)?;
        let (events, attempts) = self.store.serve(idx, || {
            let mut events = archiver.step(&view);
            if let Some((_, job)) = job.take_if(|(due, _)| *due <= world.time) {
                events.extend(archiver.finish(job.run(), &view));
            }
            events
        });
        *job = job.take().or_else(|| Some((due, archiver.take_job(&view)?)));
        for changes in attempts {
            note!(world, "{}: archives {changes:?} after {archived}", idx + 1);
            self.totals.segments += 1;
            self.totals.by_followers += u64::from(!view.is_leader);
            self.mark(idx, before.start.index, changes.index);
            if changes.starts_chain {
                self.check_new_chain(idx, &before, archived, world.time)?;
            }
        }
        for event in events {
            note!(world, "{}: {event:?}", idx + 1);
            self.check_event(idx, &event, compacted, world.time)?;
        }
        Ok(())
    }

    fn check_event(&mut self, idx: usize, event: &Event, compacted: i64, time: Time) -> Checked {
        match event {
            Event::Base(moment, _) => {
                self.totals.bases += 1;
                self.totals.overtaken += u64::from(moment.revision < compacted);
            }
            Event::Expired(files) => self.totals.expired += *files as u64,
            Event::Gap(..) | Event::Lost(_) => self.totals.gaps += 1,
            Event::Failed(error) => {
                let history = &mut self.members[idx];
                let has_reason = match error {
                    Error::Member(ExportError::Released) => {
                        self.quota.is_some() || history.discarded > 0
                    }
                    Error::Member(_) => history.had_disk_fault,
                    error => matches!(error, Error::Store { .. }),
                };
                ensure!(has_reason, "cannot archive: {error}");
                history.able_since = time;
                self.totals.failures += 1;
            }
            event => ensure!(!matches!(event, Event::Left(_)), "has diverged: {event:?}"),
        }
        Ok(())
    }
}
