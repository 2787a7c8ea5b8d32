//! Rolls volumes back, restores backups repeatedly, and forgets `--force-new-cluster`. Checks that:
//!
//! 1. no member serves a history that its cluster does not have;
//! 2. no member discards the only copy of an acknowledged write;
//! 3. after a restore or a forced cluster, revisions are above all earlier ones, and a client that
//!    has seen a lost one is told so.

mod cluster;

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use revd_mvcc::{Interval, Put, Range, Watch};
use revd_raft::{HardState, Index, Position, Term};
use revd_replica::recovery::stopped;
use revd_replica::{Beginning, Bug, Command, Machine, Member, Membership, NewMember, with_bug};
use revd_sim::runs::{Seeds, each};
use revd_sim::{Checked, Violation, ensure};

use self::cluster::Cluster;
use crate::support::{DIR, settings};

/// Each write has its own key.
type Keys = BTreeSet<Bytes>;

revd_sim::totals! {
    conflicts: "members that exit after a rollback",
    conflicts_by_snapshot: "of these, before they install a snapshot",
    repeated_restores: "restores of a backup that was restored before",
    forgotten_flags: "restarts with a forgotten flag",
}

struct Backup {
    chunks: Vec<Vec<u8>>,
    keys: Keys,
    is_used: bool,
}

struct Run {
    cluster: Cluster,
    /// The acknowledged writes that the cluster must have.
    keys: Keys,
    /// The highest revision that any client has seen.
    highest: i64,
    next_number: u64,
    backups: Vec<Backup>,
    totals: Totals,
}

fn keys_of(machine: &Machine) -> Keys {
    machine
        .view()
        .range(&Range::new(Interval::prefix("k")))
        .unwrap()
        .records()
        .map(|it| it.key)
        .collect()
}

impl Run {
    fn number(&mut self) -> u64 {
        self.next_number += 1;
        self.next_number
    }

    /// Returns the revision of the first write.
    fn write(&mut self, id: u64, count: u64) -> Result<i64, Violation> {
        let mut first = i64::MAX;
        for _ in 0..count {
            let key = Bytes::from(format!("k{}", self.number()));
            let put = Command::Put(Put::new(key.clone(), vec![0; 2_000]));
            let revision = self.cluster.execute(id, &put)?.revision;
            (first, self.highest) = (first.min(revision), self.highest.max(revision));
            self.keys.insert(key);
        }
        Ok(first)
    }

    /// Returns false if the member has exited.
    fn check_read(&mut self, id: u64) -> Result<bool, Violation> {
        let Some(process) = self.cluster.barrier(id)? else { return Ok(false) };
        let found = keys_of(&process.machine);
        let wrong = Vec::from_iter(found.symmetric_difference(&self.keys).take(3));
        ensure!(wrong.is_empty(), "member {id} serves another history, with or without {wrong:?}");
        Ok(true)
    }

    fn check_all(&mut self) -> Checked {
        for id in self.cluster.ids() {
            ensure!(self.check_read(id)?, "member {id} has exited without a reason");
        }
        Ok(())
    }

    /// Checks the first write after a step back in time. Clients have seen the revision `seen`.
    fn check_jump(&mut self, id: u64, seen: i64) -> Checked {
        let (highest, first) = (self.highest, self.write(id, 1)?);
        ensure!(
            first > highest,
            "revision {first} is not above {highest}, which clients have seen"
        );
        let machine = &self.cluster.barrier(id)?.unwrap().machine;
        if machine.view().is_skipped(seen) {
            let mut watch = Watch::new(Interval::prefix("k"));
            watch.start_revision = seen + 1;
            let stream = machine.hub().watch(watch);
            let mut responses =
                std::iter::from_fn(|| stream.next_blocking(Duration::ZERO).unwrap());
            ensure!(responses.any(|it| it.compact_revision > seen), "a watcher is not told");
        }
        Ok(())
    }

    fn back_up(&mut self, id: u64) -> Checked {
        let machine = &mut self.cluster.barrier(id)?.unwrap().machine;
        let mut stream = machine.backup().unwrap().unwrap().stream();
        let chunks = std::iter::from_fn(|| stream.next_chunk(1 << 20).unwrap()).collect();
        self.backups.push(Backup { chunks, keys: self.keys.clone(), is_used: false });
        Ok(())
    }

    fn restore(&mut self) -> Checked {
        let (seen, at) = (self.highest, self.cluster.rng.place(self.backups.len().min(2)));
        let backup = &mut self.backups[at];
        self.totals.repeated_restores += u64::from(std::mem::replace(&mut backup.is_used, true));
        self.keys = backup.keys.clone();
        self.cluster.nodes.clear();
        for id in 1..=3 {
            let (disk, settings) = (Arc::new(self.cluster.create(id)), settings(id, 3));
            let mut chunks = backup.chunks.iter().cloned();
            let next = &mut || Ok(chunks.next());
            let (member, compactions) =
                NewMember::begin_with(disk, Path::new(DIR), settings.identity, next).unwrap();
            let beginning = Beginning {
                applied: Position::new(Index(1), Term(1)),
                members: settings.founders,
                compactions,
                steps_back: true,
                ..Beginning::default()
            };
            member.log(beginning).unwrap().finish(HardState::default()).unwrap();
            self.cluster.start(id);
        }
        self.check_jump(1, seen)
    }

    /// Rolls back all volumes but one, whose member starts last. The operator then restores.
    fn roll_back(&mut self) -> Checked {
        let mut others = self.cluster.ids();
        let left_out = others.remove(self.cluster.rng.place(others.len()));
        let copies = Vec::from_iter(others.iter().map(|id| self.cluster.node(*id).disk.fork()));
        let copied_keys = self.keys.clone();
        if self.cluster.rng.one_in(2) {
            self.cluster.ids().into_iter().for_each(|id| self.cluster.start(id));
        }
        let count = self.cluster.rng.between(1, 20);
        self.write(left_out, count)?;
        self.cluster.ids().into_iter().for_each(|id| self.cluster.stop(id));
        let only_there = std::mem::replace(&mut self.keys, copied_keys);
        for (id, copy) in others.iter().zip(copies) {
            copy.kill();
            self.cluster.node(*id).disk = copy;
            self.cluster.start(*id);
        }
        for _ in 0..self.cluster.rng.between(1, 3) {
            let count = self.cluster.rng.pick(&[1, 5, 60]);
            self.write(others[0], count)?;
            for id in &others {
                self.cluster.node(*id).process.as_mut().unwrap().checkpoint().unwrap();
            }
        }
        let snapshots = self.cluster.snapshots;
        self.cluster.start(left_out);
        self.check_read(left_out)?;
        self.cluster.stop(left_out);
        let disk = Arc::new(self.cluster.node(left_out).disk.fork());
        let kept = keys_of(&stopped::replay(disk, Path::new(DIR)).unwrap().machine);
        ensure!(kept.is_superset(&only_there), "member {left_out} has discarded the only copy");
        self.totals.conflicts += u64::from(self.cluster.node(left_out).has_conflict);
        self.totals.conflicts_by_snapshot += u64::from(self.cluster.snapshots > snapshots);
        self.write(others[1], 1)?;
        self.restore()
    }

    /// Forces a member that lags, adds two others, and restarts it with the flag still set.
    fn force(&mut self) -> Checked {
        let ids = self.cluster.ids();
        let (survivor, other) = (ids[0], ids[1]);
        if self.cluster.node(survivor).has_force_flag {
            // An operator who forces a second cluster has restarted without the flag.
            self.cluster.node(survivor).has_force_flag = false;
            self.cluster.start(survivor);
            self.check_all()?;
        }
        self.cluster.stop(survivor);
        let keys = self.keys.clone();
        self.write(other, 3)?;
        self.keys = keys;
        self.cluster.nodes.retain(|id, _| *id == survivor);
        self.cluster.node(survivor).has_force_flag = true;
        self.cluster.start(survivor);
        self.check_jump(survivor, self.highest)?;
        let added = [self.number() + 3, self.number() + 3];
        for id in added {
            self.cluster.create(id);
            self.cluster.start(id);
            let member = Member { id, peer_urls: vec![id.to_string()], ..Member::default() };
            self.cluster.execute(survivor, &Command::Membership(Membership::Add(member)))?;
            self.check_all()?;
        }
        self.cluster.pass(Duration::from_secs(1))?;
        self.cluster.stop(survivor);
        self.write(added[0], 2)?;
        self.cluster.start(survivor);
        self.totals.forgotten_flags += 1;
        Ok(())
    }
}

fn simulate(seed: u64) -> Result<Totals, Violation> {
    let mut cluster = Cluster::new(seed);
    for id in 1..=3 {
        cluster.create(id);
        cluster.start(id);
    }
    let (keys, backups, totals) = Default::default();
    let mut run = Run { cluster, keys, highest: 0, next_number: 0, backups, totals };
    for _ in 0..4 {
        let first = run.cluster.ids()[0];
        run.write(first, 3)?;
        run.back_up(first)?;
        run.write(first, 3)?;
        run.check_all()?;
        match run.cluster.rng.below(3) {
            0 => run.roll_back()?,
            1 => run.restore()?,
            _ => run.force()?,
        }
        run.check_all()?;
    }
    Ok(run.totals)
}

#[test]
fn no_disaster_mixes_histories_or_repeats_revisions() {
    let seeds = Seeds::wanted(240 / revd_sim::sample(8));
    let all =
        each(seeds, |seed| simulate(seed).unwrap_or_else(|it| panic!("seed {seed}: {}", it.0)));
    let totals = all.totals;
    println!("{totals}");
    if seeds.are_fixed() {
        revd_sim::check_minima(&[
            (totals.conflicts, 15, "members that exit after a rollback"),
            (totals.conflicts_by_snapshot, 3, "conflicts that a snapshot shows"),
            (totals.repeated_restores, 10, "repeated restores"),
            (totals.forgotten_flags, 15, "forgotten flags"),
        ]);
    }
}

#[test]
fn planted_bugs_are_found() {
    for (bug, symptom) in [
        (Bug::RepeatTerms, "serves another history"),
        (Bug::TakeAnyForPrefix, "has discarded the only copy"),
        (Bug::JumpByConstant, "which clients have seen"),
        (Bug::ForceAtEachStart, "serves another history"),
    ] {
        let mut failures = (0..40).filter_map(|seed| with_bug(bug, || simulate(seed)).err());
        assert!(failures.any(|it| it.0.contains(symptom)), "{bug:?} was missed");
    }
}
