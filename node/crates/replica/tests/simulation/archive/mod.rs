//! The cluster simulation with continuous backup. Each member runs an archiver (`archiver`) on a
//! store that fails (`store`). `continuity` checks that nothing is lost without a reason, and
//! `restore` compares restored members with the model.

mod archiver;
mod continuity;
mod restore;
mod store;

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use revd_archive::{Archive, Keys, Options, Store};
use revd_replica::Bug::*;
use revd_sim::runs::{self, Seeds, What, attempt, run_all};
use revd_sim::{Chance, Checked, Choices, Time, Trace};

pub(crate) use self::archiver::MemberArchiver;
use self::continuity::{MemberHistory, Promise};
use self::restore::State;
use self::store::FaultyStore;
use crate::event::{Event, MS, SECOND};
use crate::plan::{MEMBERS_MAX, Plan};
use crate::world::World;

/// The number of runs in the long tier.
const RUNS: u64 = 440;

const POLL_INTERVAL: Time = 500 * MS;

revd_sim::totals! {
    revisions: "revisions restored",
    times: "times restored",
    with_leases: "restores with leases",
    with_users: "restores with users",
    compacted: "restores of compacted revisions",
    segments: "segments of changes",
    by_followers: "segments written by followers",
    bases: "bases",
    overtaken: "bases written after their revision was compacted",
    compared_bases: "bases verified against the changes",
    expired: "files deleted by retention",
    failures: "failed rounds and jobs",
    outages: "outages of the store",
    full: "times that the store became full",
    store_crashes: "power failures of the store",
    late: "failed writes that took effect later",
    stale: "files missing from a listing",
    resumed: "journals resumed with changes that were not archived",
    discarded: "journals that exceeded a limit",
    gaps: "gaps",
    unbroken: "runs with one timeline and no gap",
    crashes: "kills and power failures of members",
}

/// The archive of a run, and what the checks know about it.
pub(crate) struct Archiving {
    store: Arc<FaultyStore>,
    /// The members' access, and one without faults for the checks.
    archive: Archive,
    reader: Archive,
    options: Options,
    /// Only the journals are subject to it.
    quota: Option<u64>,
    job_delay: Time,
    /// The model after each log index.
    states: Vec<State>,
    members: Vec<MemberHistory>,
    /// How often members have tried to start a chain, each time with a valid reason.
    chains: usize,
    promise: Option<Promise>,
    totals: Totals,
}

impl Archiving {
    fn new(rng: &mut Chance) -> Self {
        let options = Options {
            retention: Duration::from_secs(rng.pick(&[2, 6, 3_600, 3_600])),
            interval: Duration::from_millis(200),
            idle_interval: Duration::from_secs(2),
            poll_interval: Duration::from_nanos(POLL_INTERVAL),
            part_bytes: rng.pick(&[2 << 10, 16 << 10, 1 << 20]),
            segment_bytes: rng.pick(&[10 << 10, 300 << 10, 1 << 20]),
        };
        let (store, is_encrypted) = (Arc::new(FaultyStore::new(rng)), rng.permille(300));
        let open = |store: Arc<dyn Store>| match is_encrypted {
            true => Archive::new(store, Keys::parse(&"5a".repeat(32)).unwrap()),
            false => Archive::new(store, Keys::default()),
        };
        let salts = Mutex::new(Chance::new(rng.next()));
        let random = move |bytes: &mut [u8]| bytes.fill_with(|| salts.lock().next() as u8);
        Self {
            archive: open(store.clone()).with_random(random),
            reader: open(store.directory.clone()),
            store,
            options,
            quota: rng.permille(300).then_some(64 << 10),
            job_delay: rng.pick(&[50 * MS, SECOND, 3 * SECOND]),
            states: vec![State::initial(); 2],
            members: vec![MemberHistory::default(); MEMBERS_MAX],
            chains: 0,
            promise: None,
            totals: Totals::default(),
        }
    }
}

impl World {
    /// Does nothing in a run without an archive.
    pub(crate) fn with_archive(
        &mut self,
        act: impl FnOnce(&mut Archiving, &mut World) -> Checked,
    ) -> Checked {
        let Some(mut archiving) = self.archiving.take() else { return Ok(()) };
        let result = act(&mut archiving, self);
        self.archiving = Some(archiving);
        result
    }
}

struct ArchiveWorld(World);

impl runs::World for ArchiveWorld {
    type Bug = ();
    type Totals = Totals;
    const LENGTH: Time = 20 * SECOND;
    const TRACED: usize = World::TRACED;

    fn new(seed: u64, length: Time, _: Option<()>) -> Checked<Self> {
        let mut rng = Chance::new(seed);
        let mut plan = Plan::new(&mut rng, length);
        (plan.has_users, plan.has_v2) = (seed.is_multiple_of(3), seed % 4 == 1);
        (plan.config.journal, plan.config.limits.quota) = (true, None);
        // A restore to a time is only as exact as the members' clocks.
        plan.wall_clock_step = 0;
        (plan.compactions, plan.faults) = (rng.pick(&[10, 120]), plan.faults.min(2 * SECOND));
        if seed.is_multiple_of(2) {
            // Snapshots and disk faults can justify a gap, so half of the runs have neither.
            (plan.retention.entries, plan.retention.bytes) = (1_000_000, 1 << 30);
            let weights = &mut plan.weights;
            (weights.failed_writes, weights.full_disks, weights.corruption) = (0, 0, 0);
        }
        let archiving = Box::new(Archiving::new(&mut rng));
        let mut world = World::planned(plan, rng, None)?;
        world.archiving = Some(archiving);
        world.queue.push(world.time, Event::Archive);
        Ok(Self(world))
    }

    fn run(&mut self) -> Checked {
        let world = &mut self.0;
        // Retention deletes most states before the end of the run.
        for _ in 0..10 {
            world.pass(world.plan.length / 10)?;
            world.with_archive(|archiving, world| archiving.check(world, 3))?;
        }
        world.heal()?;
        continuity::wait_until_complete(world)?;
        world.with_archive(|archiving, world| archiving.check(world, 25))
    }

    fn trace(&mut self) -> &mut Trace {
        self.0.trace()
    }

    fn choices(&mut self) -> &mut Choices {
        self.0.choices()
    }

    fn age(&self) -> String {
        self.0.age()
    }

    fn into_totals(self) -> Totals {
        let Archiving { mut totals, store, .. } = *self.0.archiving.unwrap();
        totals += store.totals();
        totals.crashes = self.0.totals.crashes + self.0.totals.torn + self.0.totals.kills;
        totals
    }
}

#[test]
fn restores_match_the_model_under_every_fault() {
    let seeds = Seeds::wanted(RUNS / revd_sim::sample(10));
    let runs::All { runs, totals, work } = run_all::<ArchiveWorld>(seeds);
    println!("{runs} runs in {work:.1?} of work\n{totals}");
    if seeds.are_fixed() {
        revd_sim::check_minima(&[
            (totals.revisions, 1_000, "revisions restored"),
            (totals.times, 200, "times restored"),
            (totals.with_leases, 300, "restores with leases"),
            (totals.with_users, 100, "restores with users"),
            (totals.compacted, 300, "restores of compacted revisions"),
            (totals.by_followers, 20, "segments written by followers"),
            (totals.overtaken, 10, "bases written after their revision was compacted"),
            (totals.compared_bases, 20, "bases verified against the changes"),
            (totals.expired, 100, "files deleted by retention"),
            (totals.outages, 10, "outages of the store"),
            (totals.full, 5, "times that the store became full"),
            (totals.store_crashes, 10, "power failures of the store"),
            (totals.late, 10, "failed writes that took effect later"),
            (totals.stale, 10, "files missing from a listing"),
            (totals.resumed, 10, "journals resumed with changes that were not archived"),
            (totals.discarded, 1, "journals that exceeded a limit"),
            (totals.gaps, 1, "gaps"),
            (totals.unbroken, 8, "runs with one timeline and no gap"),
            (totals.crashes, 30, "kills and power failures of members"),
        ]);
    }
}

#[test]
fn planted_bugs_of_the_journal_are_found() {
    for bug in
        [JournalRevokeBeforeKeys, JournalSweepsBase, JournalSweepsChange, JournalForgetsNotes]
    {
        let run = |seed| revd_replica::with_bug(bug, || attempt::<ArchiveWorld>(seed, None, false));
        let failed = (0..RUNS).find_map(|seed| run(seed).err());
        let failed = failed.unwrap_or_else(|| panic!("{bug:?} is not found"));
        let is_sound = attempt::<ArchiveWorld>(failed.seed, None, false).is_ok();
        assert!(is_sound, "seed {} fails without {bug:?} too", failed.seed);
        assert!(matches!(failed.what, What::Violation(_)), "{bug:?}: {failed}");
        println!("{bug:?}: seed {} {:.200}", failed.seed, failed.to_string());
    }
}
