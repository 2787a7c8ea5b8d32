//! Compares a `Db` with a model after a power cut or a full disk in each operation of its disk, and
//! after any damage to its files.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use revd_disk::{Disk, Sim};
use revd_mvcc::db::{Error, Options, Retention, WriteBatch};
use revd_mvcc::{Db, LeaseId};
use revd_sim::Chance;
use revd_sim::files::{Failure, each_damage};
use revd_sim::runs::{self, Seeds};

/// The value and the lease of each key.
type Keys = BTreeMap<Vec<u8>, (Vec<u8>, i64)>;

#[derive(Clone, Debug, PartialEq)]
struct Model {
    /// The keys at each revision, from 1 on.
    history: Vec<Keys>,
    leases: Vec<LeaseId>,
    granted: i64,
    compacted: i64,
    /// Whether the store may have compacted more.
    is_automatic: bool,
}

fn manual() -> Options {
    Options::default().retention(Retention::Manual).background_maintenance(false).tests_images()
}

fn open(disk: impl Disk + 'static) -> Result<Db, Error> {
    Db::open_with("/db", manual().disk(disk))
}

/// Commits compact, and writers sweep beside the maintenance thread. The quota makes that frequent.
fn automatic() -> Options {
    Options::default().retention(Retention::Revisions(1)).quota(1_800_000).tests_images()
}

impl Model {
    fn new(is_automatic: bool) -> Self {
        let history = vec![Keys::new()];
        Self { history, leases: Vec::new(), granted: 0, compacted: 1, is_automatic }
    }

    fn revision(&self) -> i64 {
        self.history.len() as i64
    }

    /// `change` returns whether it has changed a key.
    fn change(&mut self, change: impl FnOnce(&mut Keys) -> bool) {
        let mut keys = self.history.last().unwrap().clone();
        let has_changed = change(&mut keys);
        self.history.extend(has_changed.then_some(keys));
    }

    fn delete(&mut self, is_deleted: impl Fn(&[u8], i64) -> bool) {
        self.change(|keys| {
            let count = keys.len();
            keys.retain(|key, it| !is_deleted(key, it.1));
            keys.len() < count
        });
    }

    /// Makes one call, and changes the model as if it had succeeded.
    fn step(&mut self, db: &Db, rng: &mut Chance) -> Result<(), Error> {
        let key = vec![rng.pick(b"abcdefg\xff")];
        let len = rng.pick(&[10, 3000, 9000, 150_000]);
        let (value, lease) = (vec![rng.next() as u8; len], self.leases.last().copied());
        let mut put = |keys: &[&[u8]], lease| {
            let written = keys.iter().map(|key| (key.to_vec(), (value.clone(), lease)));
            self.change(|keys| (keys.extend(written), true).1);
        };
        match (rng.below(14), lease) {
            (0, _) => {
                self.delete(|other, _| other >= &key[..]);
                db.delete_range(key..).map(drop)
            }
            (1, _) => {
                self.granted += 1;
                self.leases.push(LeaseId(self.granted));
                db.grant_lease(Duration::from_secs(3600)).map(|id| assert_eq!(id.0, self.granted))
            }
            (2, Some(lease)) => {
                self.leases.pop();
                self.delete(|_, other| other == lease.0);
                db.revoke_lease(lease)
            }
            (3, _) => {
                self.compacted = rng.between(self.compacted as u64, self.revision() as u64) as i64;
                db.compact(self.compacted)
            }
            (4 | 5, _) => db.maintain(),
            (6 | 7, Some(lease)) => {
                put(&[&key], lease.0);
                db.put_with_lease(key, value, lease).map(drop)
            }
            (8, _) => {
                self.change(|keys| {
                    keys.insert(key.clone(), (value.clone(), 0));
                    (keys.remove(&b"z"[..]), true).1
                });
                let mut batch = WriteBatch::new();
                batch.delete("z");
                batch.put(key, value);
                db.write(batch).map(drop)
            }
            (9, _) => {
                put(&[&key, b"z"], 0);
                db.transact(|txn| {
                    // No plain range sees or deletes it.
                    txn.table("t").put("k", "")?;
                    Ok(txn.put(&key, &value).and(txn.put("z", &value))?)
                })
            }
            _ => {
                put(&[&key], 0);
                db.put_async(key, value).wait().map(drop)
            }
        }
    }

    /// Whether the store has this history and these leases.
    fn matches(&self, db: &Db) -> Result<bool, Error> {
        let leases = (1..=self.granted + 1).map(LeaseId).filter(|id| db.keep_alive(*id).is_ok());
        let (oldest, by_retention) = (db.oldest_revision(), self.revision() - 1);
        let oldest_max = self.compacted.max(if self.is_automatic { by_retention } else { 0 });
        let mut is_same = (self.compacted..=oldest_max).contains(&oldest)
            && db.revision() == self.revision()
            && leases.eq(self.leases.iter().copied());
        for revision in oldest..=self.revision() {
            let read = |kv: revd_mvcc::KeyValue| (kv.key.to_vec(), (kv.value.to_vec(), kv.lease));
            is_same = is_same
                && db
                    .snapshot_at(revision)?
                    .range(..)
                    .map(|kv| kv.map(read))
                    .collect::<Result<Keys, _>>()?
                    == self.history[revision as usize - 1];
        }
        Ok(is_same)
    }
}

/// Runs the calls of a seed, with a restart, until one fails with an unknown outcome. Returns the
/// states that the store may have, and the number of calls that a full disk has rejected. With an
/// even seed, the store maintains itself.
fn run(disk: &(impl Disk + Clone + 'static), seed: u64, steps: usize) -> (Vec<Model>, u64) {
    let (mut model, mut rng, mut rejected) =
        (Model::new(seed.is_multiple_of(2)), Chance::new(seed), 0);
    let options = if model.is_automatic { automatic() } else { manual() };
    for _ in 0..2 {
        let Ok(db) = Db::open_with("/db", options.clone().disk(disk.clone())) else { break };
        for _ in 0..steps / 2 {
            let mut next = model.clone();
            match next.step(&db, &mut rng) {
                Ok(()) => model = next,
                Err(Error::DiskFull(_)) => rejected += 1,
                Err(Error::Io(_)) => return (vec![model, next], rejected),
                Err(error) => panic!("{error}"),
            }
        }
    }
    (vec![model], rejected)
}

revd_sim::totals! {
    moments: "operations that have failed",
    unknown: "calls with an unknown outcome",
    rejected: "calls rejected by a full disk",
}

fn fail_each_operation(failure: Failure, seed: u64) -> Totals {
    let (healthy, steps) = (Sim::new(seed), 80 / revd_sim::sample(2) as usize);
    run(&healthy, seed, steps);
    let mut totals = Totals { moments: healthy.operations(), ..Totals::default() };
    for moment in 0..totals.moments {
        let disk = Sim::new(seed);
        let (states, rejected) = run(&failure.at(&disk, moment), seed, steps);
        totals.unknown += states.len() as u64 - 1;
        totals.rejected += rejected;
        assert!(failure == Failure::PowerCut || states.len() == 1, "a full disk is no failure");
        disk.crash(moment);
        if states[0] == Model::new(states[0].is_automatic) {
            // The disk may have been too full to create the store.
            disk.heal();
        }
        // The power may fail again during the recovery.
        drop(open(Failure::PowerCut.at(&disk, disk.operations() + moment % 16)));
        disk.crash(moment);
        let db = open(disk.clone()).unwrap_or_else(|error| panic!("at {moment}: {error}"));
        let model = states.into_iter().find(|model| model.matches(&db).unwrap());
        let mut model = model.unwrap_or_else(|| panic!("at {moment}: {db:?} differs"));
        model.delete(|_, _| true);
        db.delete_range(..).unwrap_or_else(|error| panic!("at {moment}: {error}"));
        disk.crash(moment);
        assert!(model.matches(&open(disk).unwrap()).unwrap(), "at {moment}, after the deletion");
    }
    totals
}

fn check(failure: Failure) -> Totals {
    let seeds = Seeds::wanted(40 / revd_sim::sample(20));
    let totals = runs::each(seeds, |seed| fail_each_operation(failure, seed)).totals;
    println!("{totals}");
    totals
}

#[test]
fn a_power_cut_in_any_operation_loses_no_acknowledged_write() {
    assert!(check(Failure::PowerCut).unknown > 50);
}

#[test]
fn a_full_disk_from_any_operation_on_rejects_writes_cleanly_and_allows_deletions() {
    assert!(check(Failure::FullDisk).rejected > 50);
}

#[test]
fn any_damage_to_a_closed_store_is_harmless_or_an_error_that_names_the_file() {
    let disk = Sim::new(1);
    let (states, _) = run(&disk, 1, 30);
    let counts = each_damage(&disk, Path::new("/db"), |disk| {
        let is_same = open(disk).and_then(|db| states[0].matches(&db));
        is_same.map(|is_same| assert!(is_same)).map_err(|error| error.to_string())
    });
    println!("harmless, errors: {counts:?}");
    assert!(counts.0 > 100 && counts.1 > 100);
}

/// Puts numbered keys into a restored copy, with a sync after some. Returns how many were synced,
/// how many were tried, and the highest revision that has been returned.
fn write_to_copy(disk: impl Disk + 'static, syncs: bool) -> (usize, usize, i64) {
    let (mut synced, mut tried, mut revision) = (0, 0, 0);
    let Ok(db) = Db::open_with("/db", manual().sync_each_write(syncs).disk(disk)) else {
        return (0, 0, 0);
    };
    while tried < 30 {
        tried += 1;
        let Ok(written) = db.put([tried as u8], vec![0; 300_000]) else { break };
        revision = written;
        let is_durable = syncs || (tried % 7 == 0 && db.sync().is_ok());
        synced = if is_durable { tried } else { synced };
        if tried % 20 == 0 && db.maintain().is_err() {
            break;
        }
    }
    (synced, tried, revision)
}

#[test]
fn a_power_cut_leaves_a_prefix_of_the_writes_and_repeats_no_revision() {
    let (original, copy) = (open(Sim::new(1)).unwrap(), Sim::new(2));
    Db::restore_with(original.backup_stream().unwrap(), "/db", manual().disk(copy.clone()))
        .unwrap();
    for syncs in [false, true] {
        let healthy = copy.fork();
        let (first, mut lost) = (healthy.operations(), 0);
        write_to_copy(healthy.clone(), syncs);
        for moment in first..healthy.operations() {
            let disk = copy.fork();
            let (synced, tried, revision) =
                write_to_copy(Failure::PowerCut.at(&disk, moment), syncs);
            disk.crash(moment);
            let db = open(disk).unwrap_or_else(|error| panic!("at {moment}: {error}"));
            let keys = Vec::from_iter(db.iter().keys().map(|key| usize::from(key[0])));
            assert!((synced..=tried).contains(&keys.len()), "at {moment}: {keys:?}, {synced}");
            assert_eq!(keys, Vec::from_iter(1..=keys.len()), "at {moment}");
            assert!(db.put("next", "").unwrap() > revision.max(1 << 32), "at {moment}");
            lost += usize::from(keys.len() + 1 < tried);
        }
        assert_eq!(lost > 0, !syncs);
    }
}
