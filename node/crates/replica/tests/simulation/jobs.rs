//! The job queues of a simulated member, and how long its disk takes for each job.

use revd_replica::event_loop::Volumes;
use revd_replica::{Job, JobQueue};
use revd_sim::Time;

use crate::event::Event;
use crate::lasting::Lasting;
use crate::plan::HEALED_JOB_TIME;
use crate::world::World;

impl World {
    /// Schedules the next WAL write, and the next job of each queue.
    pub(crate) fn schedule(&mut self, idx: usize) {
        let member = &self.members[idx];
        let (life, process) = (member.life, member.process());
        let writes = process.host.wal_write.is_some();
        let is_due = |queue: &JobQueue| {
            !member.tasks.working[*queue as usize]
                && process.host.jobs.iter().any(|job| job.queue() == *queue)
        };
        let queues = [JobQueue::Fetch, JobQueue::Maintenance].map(|it| Some(it).filter(is_due));
        if writes
            && !member.tasks.writing
            && let Some(time) = self.job_time(idx, None)
        {
            self.members[idx].tasks.writing = true;
            self.queue.push(self.time + time, Event::Persist(life));
        }
        for queue in queues.into_iter().flatten() {
            if let Some(time) = self.job_time(idx, Some(queue)) {
                self.members[idx].tasks.working[queue as usize] = true;
                self.queue.push(self.time + time, Event::Work(life, queue));
            }
        }
    }

    /// How long a job of this queue takes, or else a WAL write. `None` while the disk hangs.
    fn job_time(&mut self, idx: usize, queue: Option<JobQueue>) -> Option<Time> {
        let (member, is_read) = (&self.members[idx], queue == Some(JobQueue::Fetch));
        match member.lasting {
            Some(Lasting::HungDisk) => return None,
            Some(Lasting::HungWrites) if !is_read => return None,
            Some(Lasting::SlowDisk(time)) if !is_read => {
                return Some(self.rng.between(time - time / 4, time + time / 4));
            }
            _ => {}
        }
        let usual = if queue.is_some() { self.plan.work } else { self.plan.write };
        let most = if self.healing { HEALED_JOB_TIME } else { usual };
        // The tree may be on another disk than the log.
        let is_slow = member.slow_until > self.time && (queue.is_none() || self.rng.permille(500));
        Some(1 + self.rng.below(most) * if is_slow { 41 } else { 1 })
    }

    /// Runs a job from a queue.
    pub(crate) fn work(&mut self, idx: usize, queue: JobQueue) {
        self.members[idx].tasks.working[queue as usize] = false;
        let process = self.members[idx].process.as_mut().expect("the member is up");
        let places = process.host.jobs.iter().enumerate().filter(|(_, job)| job.queue() == queue);
        let places: Vec<usize> = places.map(|(at, _)| at).collect();
        let at = if self.plan.keeps_job_order { places[0] } else { self.rng.pick(&places) };
        let job = &process.host.jobs[at];
        let changes_space = Volumes::are_changed_by(job);
        match job {
            Job::Checkpoint(_) => self.totals.checkpoints += 1,
            Job::Sweep(_) => self.totals.sweeps += 1,
            Job::Scrub(_) => self.totals.scrubs += 1,
            Job::Fetch(_) => self.totals.fetches += 1,
            Job::Install(_) => {
                self.totals.snapshots += 1;
                self.totals.snapshots_with_users += u64::from(self.plan.has_users);
                self.totals.snapshots_with_v2 += u64::from(self.plan.has_v2);
            }
            _ => {}
        }
        process.work(at);
        if changes_space {
            self.members[idx].measure_volumes();
        }
    }
}
