//! An archive over months of simulated time: what it restores despite faults, and what it costs.
//! The tiers before the long one run a thirtieth of the time.

mod cluster;
mod store;

use std::time::Duration;

use revd_archive::{Target, Time, Timeline};
use revd_sim::runs::{self, Seeds};
use revd_sim::{Chance, sample};

use self::cluster::{Cluster, KEYS, STEP_SECONDS};
use self::store::Requests;
use crate::member::timeline;

const HOUR: u64 = 3_600;
const DAY: u64 = 24 * HOUR;
const MONTH: u64 = 30 * DAY;
const YEAR_MS: i64 = 365 * DAY as i64 * 1_000;

/// Restores a target, compares it with the model, and returns its revision.
fn restore(timeline: &mut Timeline, target: Target) -> i64 {
    let (revision, values) = timeline
        .avoiding_damage(|timeline| {
            let (position, mut values) = (timeline.resolve(target)?, Vec::new());
            timeline.read_state(&position, &|_| true, &mut |it| {
                values.push(str::from_utf8(&it.kv.value).unwrap().parse::<i64>().unwrap());
                Ok(())
            })?;
            Ok((position.moment().revision, values))
        })
        .unwrap();
    assert_eq!(values, Vec::from_iter(2.max(revision - KEYS + 1)..=revision), "{target}");
    revision
}

revd_sim::totals! {
    revisions: "revisions written",
    restores: "restores",
    leaders: "changes of the leader",
    outages: "outages of the store",
    jumps: "jumps of the clock",
}

struct Run {
    cluster: Cluster,
    rng: Chance,
    retention: u64,
    /// The seconds since the start, the wall clock and the revision, at two moments of each hour.
    samples: Vec<(u64, Time, i64)>,
    /// The listing of the previous check, most of whose newest files have been deleted since.
    listed: Option<Timeline>,
    totals: Totals,
}

impl Run {
    fn pass(&mut self, seconds: u64, put_permille: u64) {
        for _ in 0..seconds / STEP_SECONDS {
            if self.rng.permille(put_permille) {
                self.cluster.put();
            }
            self.cluster.step(|| self.rng.permille(100));
        }
    }

    fn sample(&mut self) {
        let Cluster { seconds, revision, .. } = self.cluster;
        self.samples.push((seconds, Time::from_unix_ms(self.cluster.unix_ms()), revision));
    }

    fn pass_hour(&mut self) {
        let load = self.rng.pick(&[0, 0, 0, 5, 5, 50, 600]);
        self.cluster.bucket.0.lock().rate = self.rng.pick(&[0, 0, 2, 20]);
        match self.rng.below(8) {
            // No time occurs twice, so each has one right state.
            0 if self.cluster.offset_ms == 0 => {
                let days = self.rng.pick(&[-1, 1]) * self.cluster.seconds as i64 * 1_000;
                self.cluster.offset_ms = days.signum() * YEAR_MS + 3 * days;
                self.totals.jumps += 1;
            }
            0..3 => {
                self.totals.jumps += u64::from(std::mem::take(&mut self.cluster.offset_ms) != 0)
            }
            _ => {}
        }
        for _ in 0..2 {
            self.pass(HOUR / 6, load);
            self.sample();
            let (member, seconds) = (self.rng.place(3), 2 * self.rng.below(HOUR / 12));
            match self.rng.below(6) {
                0 => self.cluster.restart_archiver(member),
                1 | 2 => {
                    self.totals.leaders += u64::from(self.cluster.leader != member);
                    self.cluster.leader = member;
                }
                3 => {
                    self.cluster.bucket.0.lock().is_down = true;
                    self.totals.outages += 1;
                }
                _ => {}
            }
            self.pass(seconds, load);
            self.cluster.bucket.0.lock().is_down = false;
            self.pass(HOUR / 3 - seconds, load);
        }
    }

    fn check(&mut self) {
        self.cluster.bucket.0.lock().rate = 0;
        self.pass(80, 0);
        let mut current = timeline(&self.cluster.archive);
        let [span] = current.spans()[..] else { panic!("a gap: {:?}", current.spans()) };
        assert_eq!(restore(&mut current, Target::Latest), self.cluster.revision);
        assert_eq!(
            restore(&mut current, Target::Revision(span.first.revision)),
            span.first.revision
        );
        let mut next = span.first.revision + 1;
        let mut visit = |_, change: revd_archive::Change| {
            assert_eq!((change.kv.mod_revision, change.kv.value), (next, next.to_string().into()));
            next += 1;
            Ok(())
        };
        current.read_changes(span.first.revision, span.last.revision, &mut visit).unwrap();
        assert_eq!(next - 1, span.last.revision);

        let start = self.cluster.seconds.saturating_sub(self.retention);
        let (older, kept) = self.samples.split_at(self.samples.partition_point(|it| it.0 < start));
        // Bases are a day apart, and outages do not count.
        let expired = older.iter().rfind(|it| it.0 + DAY + self.retention / 8 + 3 * HOUR < start);
        assert!(expired.is_none_or(|it| it.2 <= span.first.revision), "{expired:?} is in {span:?}");
        for (_, time, revision) in [kept[0], self.rng.pick(kept), self.rng.pick(kept)] {
            assert_eq!(restore(&mut current, Target::Time(time)), revision, "at {time}");
            let any =
                self.rng.between(span.first.revision as u64, span.last.revision as u64) as i64;
            assert_eq!(restore(&mut current, Target::Revision(any)), any);
            self.totals.restores += 2;
        }
        if let Some(mut listed) = self.listed.replace(current) {
            let result = listed.verify().unwrap();
            assert!(result.is_complete && result.problems.is_empty(), "{:?}", result.problems);
        }
    }
}

#[test]
fn every_offered_point_is_restored_after_60_days_of_faults() {
    let (length, retention) = (2 * MONTH / sample(30), MONTH / sample(60));
    let run = |seed| {
        let cluster = Cluster::start(seed, Duration::from_secs(retention));
        let (rng, (samples, listed, totals)) = (Chance::new(seed), Default::default());
        let mut run = Run { cluster, rng, retention, samples, listed, totals };
        run.pass(60, 500);
        while run.cluster.seconds < length {
            (0..length / HOUR / 12).for_each(|_| run.pass_hour());
            run.check();
        }
        Totals { revisions: run.cluster.revision as u64, ..run.totals }
    };
    let totals = runs::each(Seeds::wanted(1), run).totals;
    println!("{totals}");
    assert!(totals.jumps > 1 && totals.outages > 5 && totals.leaders > 5);
}

/// Returns the dollars per month for writes and listings, at $0.005 per 1,000.
fn cost(is_busy: bool) -> f64 {
    let (retention, measured) = (MONTH / sample(240), 2 * DAY / sample(16));
    let mut cluster = Cluster::start(1, Duration::from_secs(retention));
    let (mut objects, mut restore_requests, mut total) = (0, 0, Requests::default());
    while cluster.seconds < retention + measured {
        if is_busy && cluster.seconds.is_multiple_of(4) {
            cluster.put();
        }
        cluster.step(|| true);
        let used = std::mem::take(&mut cluster.bucket.0.lock().requests);
        if cluster.seconds <= retention {
            continue;
        }
        total.writes += used.writes;
        total.listings += used.listings;
        total.reads += used.reads;
        objects = objects.max(cluster.bucket.0.lock().files.len());
        if cluster.seconds.is_multiple_of(1_234) {
            restore(&mut timeline(&cluster.archive), Target::Latest);
            let used = std::mem::take(&mut cluster.bucket.0.lock().requests);
            restore_requests = restore_requests.max(used.listings + used.reads);
        }
    }
    let [writes, listings, reads] =
        [total.writes, total.listings, total.reads].map(|count| count * MONTH / measured);
    let dollars = (writes + listings) as f64 * 0.000_005;
    println!(
        "busy: {is_busy}; per month: {writes} writes, {listings} listings, {reads} reads, \
         ${dollars:.2}; at most: {objects} objects, {restore_requests} requests per restore, {} \
         bytes per job",
        cluster.job_bytes_max
    );
    assert!(objects <= 10_000 && restore_requests <= 100 && cluster.job_bytes_max < 16 << 20);
    dollars
}

#[test]
fn a_busy_cluster_costs_at_most_5_dollars_per_month() {
    assert!(cost(true) <= 5.0);
}

#[test]
fn an_idle_cluster_costs_at_most_1_dollar_per_month() {
    assert!(cost(false) <= 1.0);
}
