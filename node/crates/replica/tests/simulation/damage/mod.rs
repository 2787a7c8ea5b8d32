//! Flips bits in live and dead values while another member is down. The cluster must keep
//! committing, only reads of those values may fail, and all members must end with the right data.

mod cluster;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use revd_mvcc::{Compare, DeleteRange, Put, Txn};
use revd_raft::{Index, RaftMessage, Rpc, Term};
use revd_replica::health::Report;
use revd_replica::{Bug, Command, with_bug};
use revd_sim::files::files;
use revd_sim::runs::{Seeds, each};
use revd_sim::{Chance, Checked, ensure};

use self::cluster::Cluster;
use crate::member::id;
use crate::support::DIR;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// Such a value is not in a leaf, so that nothing corrects it.
const LARGE: usize = 66_000;

revd_sim::totals! {
    failed_reads: "reads of damaged values",
    repaired: "leaves repaired",
    stalls: "runs in which an entry needed a damaged value",
    cures: "runs in which overwriting and compacting removed all damage",
    recoveries: "recoveries from peers",
}

struct Run {
    rng: Chance,
    cluster: Cluster,
    model: BTreeMap<&'static str, Bytes>,
    values: Vec<Bytes>,
    damaged: BTreeSet<(usize, Bytes)>,
    totals: Totals,
}

impl Run {
    fn write(&mut self, key: &'static str) -> Checked {
        if self.rng.one_in(5) {
            self.model.remove(key);
            return self.cluster.execute(0, &Command::DeleteRange(DeleteRange::new(key)));
        }
        let len = self.rng.pick(&[100, 9_000, LARGE, LARGE]);
        let value = Bytes::from(self.rng.bytes(len));
        self.values.push(value.clone());
        self.model.insert(key, value.clone());
        self.cluster.execute(0, &Command::Put(Put::new(key, value)))
    }

    fn compact(&mut self) -> Checked {
        let revision = self.cluster.member(0).machine.store().revision().0;
        self.cluster.execute(0, &Command::Compact { revision, physical: false })
    }

    /// Flips a bit in each stored copy of some large values, and of one other value.
    fn flip_bits(&mut self, n: usize, dir: &str, suffix: &str) {
        let (disk, small) = (&self.cluster.disks[n], self.rng.place(self.values.len()));
        let all = files(disk, &Path::new(DIR).join(dir));
        let (path, bytes) = all.iter().find(|it| it.0.to_str().unwrap().ends_with(suffix)).unwrap();
        let values = self.values.iter().enumerate();
        let chosen =
            values.filter(|(nth, it)| *nth == small || (it.len() == LARGE && self.rng.one_in(3)));
        for (_, value) in Vec::from_iter(chosen) {
            let starts = bytes
                .array_windows::<8>()
                .enumerate()
                .filter(|it| Some(it.1) == value.first_chunk());
            for (at, _) in starts.filter(|(at, _)| bytes[*at..].starts_with(value)) {
                disk.damage(
                    path,
                    (at + self.rng.place(value.len())) as u64,
                    1 << self.rng.below(8),
                )
                .unwrap();
                self.damaged.extend((value.len() == LARGE).then(|| (n, value.clone())));
            }
        }
        disk.evict(path).unwrap();
    }

    fn check_reads(&mut self, n: usize) -> Checked {
        let index = self.cluster.member(0).machine.applied().index;
        self.cluster.until("catching up", |it| it.member(n).machine.applied().index >= index)?;
        for (key, expected) in KEYS.map(|key| (key, self.model.get(key).cloned())) {
            match self.cluster.member(n).machine.view().get(key) {
                Ok(found) => ensure!(found.map(|it| it.value) == expected, "{key} is wrong at {n}"),
                Err(error) => {
                    let is_damaged = expected.is_some_and(|it| self.damaged.contains(&(n, it)));
                    ensure!(is_damaged, "{key} is intact at {n}, but {error}");
                    self.totals.failed_reads += 1;
                    self.cluster.until("a report", |it| {
                        it.member(n)
                            .host
                            .damage
                            .as_ref()
                            .is_some_and(|it| it.keys.contains(&key.into()))
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Writes each key twice without member 2, and restarts the others on checkpoints with all.
    fn new(seed: u64) -> Checked<Self> {
        let (model, values, damaged, totals) = Default::default();
        let mut run = Self {
            rng: Chance::new(seed),
            cluster: Cluster::new(seed),
            model,
            values,
            damaged,
            totals,
        };
        run.cluster.members[2] = None;
        KEYS.into_iter().chain(KEYS).try_for_each(|key| run.write(key))?;
        for _ in 0..3 {
            run.cluster.execute(0, &Command::Noop)?;
            (0..2).for_each(|n| run.cluster.member(n).checkpoint().unwrap());
        }
        Ok(run)
    }

    fn run(mut self) -> Checked<Totals> {
        let are_both_damaged = self.rng.one_in(3);
        for n in usize::from(!are_both_damaged)..2 {
            self.flip_bits(n, "", "tree");
            self.cluster.start(n);
        }
        for _ in 0..8 {
            match (self.rng.below(5), self.rng.pick(&KEYS)) {
                (0, _) => self.compact()?,
                (1, key) => self.write(key)?,
                (2, _) => self.cluster.pass(Duration::from_secs(3))?,
                (n, _) => self.check_reads(n as usize % 2)?,
            }
        }
        if !are_both_damaged && self.rng.one_in(2) {
            let differs = |txn: Txn, key| txn.when(Compare::value(key, "").not_equal());
            let txn =
                self.model.keys().copied().fold(Txn::new(), differs).then(Put::new("txn", ""));
            self.cluster.execute(0, &Command::Txn(txn))?;
        }
        // The scrub finds the rest.
        self.cluster.pass(Duration::from_secs(20))?;
        self.write("a")?;
        self.totals.stalls += u64::from(self.cluster.member(1).machine.is_stalled());
        self.totals.repaired += self.cluster.member(1).machine.store().read_faults().repaired;
        if are_both_damaged {
            self.cure()?;
        }
        self.finish()
    }

    fn cure(&mut self) -> Checked {
        // A third member changes nothing while two are damaged.
        if (0..2).all(|n| self.cluster.member(n).host.damage.is_some()) {
            self.cluster.start(2);
            self.cluster.pass(Duration::from_secs(10))?;
            self.cluster.members[2] = None;
            self.cluster.pass(Duration::from_secs(5))?;
        }
        KEYS.into_iter().try_for_each(|key| self.write(key))?;
        self.compact()?;
        self.totals.cures += 1;
        self.cluster.until("a cure", |it| (0..2).all(|n| it.member(n).host.damage.is_none()))
    }

    fn finish(mut self) -> Checked<Totals> {
        self.cluster.start(2);
        self.cluster.until("a recovery", |it| it.member(1).host.damage.is_none())?;
        self.damaged.clear();
        for n in 0..3 {
            self.check_reads(n)?;
            self.cluster.pass(Duration::from_secs(1))?;
            self.cluster.member(n).checkpoint().unwrap();
            self.cluster.member(n).machine.store().verify().unwrap();
        }
        Ok(Totals { recoveries: self.cluster.recoveries, ..self.totals })
    }
}

#[test]
fn damage_fails_only_the_calls_that_need_it_while_a_member_is_down() {
    let seeds = Seeds::wanted(320 / revd_sim::sample(8));
    let totals = each(seeds, |seed| Run::new(seed).and_then(Run::run).unwrap()).totals;
    println!("{totals}");
    let Totals { failed_reads, repaired, stalls, cures, recoveries } = totals;
    assert!(
        !seeds.are_fixed()
            || [failed_reads, repaired, stalls, cures, recoveries].iter().all(|it| *it >= 3)
    );
}

#[test]
fn a_member_that_leaves_without_a_quorum_is_found() {
    let run = |seed| with_bug(Bug::LeaveWithoutQuorum, || Run::new(seed)?.run()).err();
    assert!((0..10).find_map(run).unwrap().0.contains("leaves without a quorum"));
}

#[test]
fn a_follower_that_needs_damaged_wal_entries_gets_a_snapshot() {
    let mut run = Run::new(1).unwrap();
    for n in 0..2 {
        run.cluster.start(n);
        run.flip_bits(n, "wal", ".wal");
    }
    assert_eq!(run.finish().unwrap().recoveries, 0);
}

/// A member that cannot apply an entry does not learn of the voters that were added after it.
#[test]
fn a_damaged_member_leaves_on_the_word_of_a_leader_that_it_does_not_know() {
    let mut run = Run::new(1).unwrap();
    run.flip_bits(1, "", "tree");
    run.cluster.start(1);
    run.cluster.until("damage", |it| it.member(1).host.damage.is_some()).unwrap();
    let mut member = run.cluster.members[1].take().unwrap();
    let (from, to, term) = (id(7), id(1), Term(member.consensus.status().term.0 + 1));
    let mut leaves_within = |seconds: u64, has_intact_quorum| {
        let report = Report { has_intact_quorum, ..Report::default() };
        (0..10 * seconds).any(|round| {
            member.host.now = member.host.now + Duration::from_millis(100);
            let body = Rpc::Heartbeat { commit: Index(0), round };
            member.receive(RaftMessage { from, to, term, body });
            member.host.monitor(|it, now| it.record(from, Some(report), now));
            member.settle().is_err_and(|fatal| fatal.lost().is_some())
        })
    };
    assert!(!leaves_within(5, true), "the leader's report may predate the damage");
    assert!(!leaves_within(20, false), "the leader needs it");
    assert!(leaves_within(1, true));
}
