//! Runs a cluster of `storage::Member`s in which one member's disk loses its power, or becomes
//! full, in each of its operations; and opens a member after any damage to its files.
//!
//! `service` simulates the network, the membership changes and the slow states of a real service.

mod registers;
mod service;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Read};
use std::path::Path;
use std::sync::{Arc, LazyLock};

use revd_disk::{Disk, Open, Sim};
use revd_raft::storage::{self, Error, Outcome, Recipient, RequestId, SnapshotStream, State};
use revd_raft::{ChangeStep, Config, Configuration, HardState, Index, NodeId, Role};
use revd_sim::Chance;
use revd_sim::files::{Failure, each_damage};
use revd_sim::runs::{self, Seeds};

/// The first 8 bytes of each command, in the order in which they were applied.
#[derive(Debug)]
struct List {
    commands: Vec<u64>,
    applied: Index,
    /// Set if the list is durable.
    disk: Option<Arc<dyn Disk>>,
    /// The zeros that follow the commands in a snapshot.
    padding_bytes: u64,
}

type Driver = storage::Member<List>;

fn encode(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

fn decode(bytes: &[u8]) -> Vec<u64> {
    bytes.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect()
}

impl List {
    fn open(disk: Option<Arc<dyn Disk>>) -> Result<Self, revd_disk::Error> {
        let mut bytes = Vec::new();
        if let Some(disk) = &disk
            && disk.exists(Path::new("/list"))?
        {
            let file = disk.open(Path::new("/list"), Open::read())?;
            bytes.resize(file.len()? as usize, 0);
            file.read_exact_at(&mut bytes, 0)?;
        }
        let mut commands = decode(&bytes);
        Ok(Self { applied: Index(commands.pop().unwrap_or(0)), commands, disk, padding_bytes: 0 })
    }
}

impl State for List {
    /// The command's place in the list.
    type Response = usize;

    fn apply(&mut self, index: Index, command: &[u8]) -> io::Result<usize> {
        if index.0.is_multiple_of(5) {
            self.save(self.applied)?;
        }
        self.applied = index;
        self.commands.push(u64::from_le_bytes(*command.first_chunk().unwrap()));
        Ok(self.commands.len() - 1)
    }

    fn applied(&self) -> Option<Index> {
        self.disk.as_ref().map(|_| self.applied)
    }

    fn save(&mut self, index: Index) -> io::Result<()> {
        let Some(disk) = &self.disk else { return Ok(()) };
        let bytes = [encode(&self.commands), encode(&[index.0])].concat();
        self.applied = index;
        revd_disk::replace_file(&**disk, Path::new("/list"), &bytes).map_err(|error| {
            match error.is_full() {
                true => io::ErrorKind::StorageFull.into(),
                false => io::Error::other(error),
            }
        })
    }

    fn snapshot(&mut self) -> io::Result<SnapshotStream> {
        let padding = io::repeat(0).take(self.padding_bytes);
        Ok(Box::new(io::Cursor::new(encode(&self.commands)).chain(padding)))
    }

    fn restore(&mut self, index: Index, snapshot: &mut dyn Read) -> io::Result<()> {
        let mut bytes = Vec::new();
        snapshot.read_to_end(&mut bytes)?;
        (self.commands, self.applied) = (decode(&bytes), index);
        self.commands.retain(|command| *command != 0);
        Ok(())
    }
}

/// Members 1 to 3 found the cluster, and member 4 joins it. Members 2 and 4 have a durable state.
fn open(disk: impl Disk + 'static, id: u64) -> Result<Driver, Error> {
    let (mut config, disk) = (Config::new(NodeId(id)), Arc::new(disk) as Arc<dyn Disk>);
    (config.election_ticks, config.heartbeat_ticks, config.tail_bytes) = (6, 1, 1);
    let founders = (1..=3).filter(|_| id < 4).map(NodeId);
    let initial = Configuration::new(founders.clone(), []).unwrap();
    let list = List::open(id.is_multiple_of(2).then(|| Arc::clone(&disk)))?;
    let addresses = founders.map(|id| (id, id.to_string()));
    let mut driver = Driver::open_with(disk, "/raft", config, initial, addresses, list)?;
    driver.set_snapshot_entries(8);
    Ok(driver)
}

/// What each founder sends to the others if it starts with an empty directory, by their IDs.
static EMPTIED: LazyLock<BTreeMap<(NodeId, NodeId), Vec<u8>>> = LazyLock::new(|| {
    let mut messages = BTreeMap::new();
    for id in 1..=3 {
        let mut driver = open(Sim::new(id), id).unwrap();
        for _ in 0..12 {
            driver.tick();
            driver.run(|to, it| drop(messages.insert((NodeId(id), to.id), it))).unwrap();
        }
    }
    assert_eq!(messages.len(), 6);
    messages
});

struct Member {
    disk: Sim,
    driver: Option<Driver>,
    /// What its peers may rely on.
    promised: HardState,
    /// The leaders whose messages it has accepted.
    leaders: BTreeSet<NodeId>,
    /// The command of each write. A read has the number of writes that it must see.
    requests: BTreeMap<RequestId, u64>,
}

struct Cluster {
    members: Vec<Member>,
    rng: Chance,
    wires: VecDeque<(NodeId, Vec<u8>)>,
    isolated: Option<usize>,
    /// The one order of all commands.
    model: Vec<u64>,
    acknowledged: usize,
    failed: Vec<u64>,
    commands: u64,
    totals: Totals,
}

revd_sim::totals! {
    moments: "operations that have failed",
    restarts: "restarts after a failure",
    stalls: "runs that waited for disk space",
    reads: "linearizable reads",
    rejected: "messages of emptied members that were rejected after a restart",
}

impl Cluster {
    /// `failure` has the member, and the operation of its disk.
    fn new(seed: u64, failure: Option<(Failure, usize, u64)>) -> Self {
        let member = |at: usize| {
            let disk = Sim::new(seed + at as u64);
            let driver = match failure.filter(|it| it.1 == at) {
                Some((failure, _, moment)) => open(failure.at(&disk, moment), at as u64 + 1),
                None => open(disk.clone(), at as u64 + 1),
            };
            Member {
                disk,
                driver: driver.ok(),
                promised: HardState::default(),
                leaders: BTreeSet::new(),
                requests: BTreeMap::new(),
            }
        };
        let (members, rng) = ((0..4).map(member).collect(), Chance::new(seed));
        let (wires, isolated, model, failed, totals) = Default::default();
        Self { members, rng, wires, isolated, model, acknowledged: 0, failed, commands: 0, totals }
    }

    fn drivers(&mut self) -> impl Iterator<Item = &mut Driver> {
        self.members.iter_mut().filter_map(|member| member.driver.as_mut())
    }

    fn restart(&mut self, at: usize) {
        let member = &mut self.members[at];
        member.disk.crash(self.rng.next());
        member.leaders.extend(member.driver.as_ref().and_then(|it| it.raft().status().leader));
        member.requests.clear();
        let reopened = open(member.disk.clone(), at as u64 + 1).or_else(|error| {
            assert!(error.is_full(), "{error}");
            member.disk.heal();
            open(member.disk.clone(), at as u64 + 1)
        });
        let found = member.driver.insert(reopened.unwrap()).raft().hard_state();
        let (term, vote) = (member.promised.term, member.promised.vote);
        assert!(
            found.term > term || (found.term == term && vote.is_none_or(|_| found.vote == vote))
        );
        for leader in &member.leaders {
            let Some(message) = EMPTIED.get(&(*leader, NodeId(at as u64 + 1))) else { continue };
            let received = member.driver.as_mut().unwrap().receive(message.clone());
            assert!(matches!(received, Err(Error::LostDirectory(id)) if id == *leader));
            self.totals.rejected += 1;
        }
    }

    fn run_member(&mut self, at: usize) {
        let member = &mut self.members[at];
        let send = |to: Recipient<'_>, message: Vec<u8>| {
            let copies =
                if self.isolated == Some(at) { 0 } else { 1 + usize::from(self.rng.permille(30)) };
            self.wires.extend(vec![(NodeId(to.address.parse().unwrap()), message); copies]);
        };
        let completions = match member.driver.as_mut().map(|driver| driver.run(send)) {
            Some(Ok(completions)) => completions,
            Some(Err(error)) if error.is_full() => return self.totals.stalls += 1,
            failed => {
                let is_cut = failed.is_none() || member.disk.crashed_in().is_some();
                assert!(is_cut, "{failed:?}");
                self.totals.restarts += 1;
                return self.restart(at);
            }
        };
        let driver = member.driver.as_ref().unwrap();
        // A run that returns completions may still wait for disk space.
        if completions.is_empty() {
            member.promised = driver.raft().hard_state();
        }
        let list = &driver.state().commands;
        self.model.extend(list.iter().skip(self.model.len()));
        assert!(self.model.starts_with(list), "member {} has diverged", at + 1);
        for (id, outcome) in completions {
            match (outcome, member.requests.remove(&id)) {
                (Outcome::Applied(place), Some(command)) => {
                    assert_eq!(self.model[place], command);
                    self.acknowledged = self.acknowledged.max(place + 1);
                }
                (Outcome::Readable, Some(needed)) => {
                    assert!(list.len() as u64 >= needed, "a stale read");
                    self.totals.reads += 1;
                }
                (Outcome::Failed, Some(command @ 1000..)) => self.failed.push(command),
                _ => {}
            }
        }
    }

    /// One tick, with a write and a read on a random member if `has_requests`.
    fn tick(&mut self, has_requests: bool) {
        self.drivers().for_each(Driver::tick);
        let Member { driver, requests, .. } = &mut self.members[self.rng.place(4)];
        if let Some(driver) = driver.as_mut().filter(|_| has_requests) {
            self.commands += 1;
            let command = 1000 + self.commands;
            let proposed = driver.propose(command.to_le_bytes().repeat(self.rng.pick(&[1, 4000])));
            requests.extend(proposed.map(|id| (id, command)));
            requests.extend(driver.read().map(|id| (id, self.acknowledged as u64)));
        }
        (0..4).for_each(|at| self.run_member(at));
        while let Some((to, message)) = self.wires.pop_front() {
            let at = to.0 as usize - 1;
            if self.isolated != Some(at) && !(has_requests && self.rng.permille(20)) {
                self.members[at].driver.as_mut().unwrap().receive(message).unwrap();
                self.run_member(at);
            }
        }
    }

    /// Isolates each founder in turn, so that it needs a truncation or a snapshot, while member 4
    /// joins. Then restarts all members, heals everything, and checks that they agree.
    fn run(mut self) -> Self {
        for tick in 0..130 {
            self.isolated =
                [None, Some(0), Some(1), Some(2), None].get(tick / 26).copied().flatten();
            for driver in self.drivers().filter(|_| tick > 30) {
                let _only_the_leader_accepts_it =
                    match driver.raft().configuration().contains(NodeId(4)) {
                        true => driver.change(ChangeStep::AddVoter(NodeId(4))),
                        false => driver.add_learner(NodeId(4), "4"),
                    };
            }
            self.tick(true);
        }
        for at in 0..4 {
            self.restart(at);
            // Afterwards, because the disk may fail while the restart drops the old driver.
            self.members[at].disk.heal();
        }
        let is_settled = (0..200).any(|_| {
            self.tick(false);
            let (len, listed) =
                (self.model.len(), self.drivers().next().unwrap().raft().configuration().clone());
            self.drivers().any(|driver| driver.raft().status().role == Role::Leader)
                && self.drivers().all(|it| {
                    it.state().commands.len() == len || !listed.contains(it.raft().status().id)
                })
        });
        assert!(is_settled && self.acknowledged > 10, "{} writes", self.acknowledged);
        assert_eq!(
            BTreeSet::from_iter(&self.model).len(),
            self.model.len(),
            "a command has been applied twice"
        );
        assert!(self.failed.iter().all(|command| !self.model.contains(command)));
        self
    }
}

fn check(failure: Failure) -> Totals {
    let fail_each_operation = |seed| {
        let (healthy, at) = (Cluster::new(seed, None).run(), seed as usize % 4);
        let voters = healthy.members[3].driver.as_ref().unwrap().raft().configuration().voters();
        assert_eq!(voters.len(), 4, "member 4 has joined");
        let mut totals =
            Totals { moments: healthy.members[at].disk.operations(), ..Totals::default() };
        for moment in 0..totals.moments {
            totals += Cluster::new(seed, Some((failure, at, moment))).run().totals;
        }
        totals
    };
    let totals = runs::each(Seeds::wanted(40 / revd_sim::sample(20)), fail_each_operation).totals;
    println!("{totals}");
    totals
}

#[test]
fn a_power_cut_in_any_operation_loses_no_acknowledged_write_and_no_vote() {
    let totals = check(Failure::PowerCut);
    assert!(totals.restarts > totals.moments / 2 && totals.reads > 0 && totals.rejected > 0);
}

#[test]
fn a_member_waits_out_a_full_disk_from_any_operation_on() {
    assert!(check(Failure::FullDisk).stalls > 0);
}

/// A single voter writes `commands`, while each snapshot takes three runs. Returns the last one
/// that was acknowledged, and the state.
fn write_while_saving(disk: impl Disk + 'static, commands: u64) -> (u64, Option<Vec<u64>>) {
    let (config, initial) = (Config::new(NodeId(1)), Configuration::single_voter(NodeId(1)));
    let list = List { padding_bytes: 2 << 20, ..List::open(None).unwrap() };
    let Ok(mut driver) = Driver::open_with(Arc::new(disk), "/raft", config, initial, [], list)
    else {
        return (0, None);
    };
    driver.set_snapshot_entries(4);
    let mut acknowledged = 0;
    for command in 0..=commands {
        let request = (command > 0).then(|| driver.propose(command.to_le_bytes()).unwrap());
        let expected = request.map(|id| (id, Outcome::Applied(command as usize - 1)));
        if !driver.run(|_, _| {}).is_ok_and(|ended| ended == expected.as_slice()) {
            return (acknowledged, None);
        }
        acknowledged = command;
    }
    (acknowledged, Some(driver.state().commands.clone()))
}

#[test]
fn a_failure_in_any_operation_of_a_save_over_several_runs_loses_no_write() {
    let healthy = Sim::new(1);
    assert_eq!(write_while_saving(healthy.clone(), 10).0, 10);
    for failure in [Failure::PowerCut, Failure::FullDisk] {
        for moment in 0..healthy.operations() {
            let disk = Sim::new(moment);
            let (acknowledged, _) = write_while_saving(failure.at(&disk, moment), 10);
            disk.crash(moment);
            disk.heal();
            let found = write_while_saving(disk, 0).1.unwrap();
            assert!(found.iter().copied().eq(1..=found.len() as u64), "{moment}: {found:?}");
            assert!(found.len() as u64 >= acknowledged, "{moment}: {found:?}");
        }
    }
}

#[test]
fn any_damage_to_a_stopped_member_is_harmless_or_an_error_that_names_the_file() {
    let Member { disk, driver, .. } = Cluster::new(1, None).run().members.remove(0);
    drop(driver);
    let read = |driver: Driver| {
        (driver.raft().hard_state(), driver.raft().status().last, driver.state().commands.clone())
    };
    let expected = read(open(disk.fork(), 1).unwrap());
    let counts = each_damage(&disk, Path::new("/raft"), |disk| {
        open(disk, 1).map(|it| assert_eq!(read(it), expected)).map_err(|error| error.to_string())
    });
    println!("harmless, errors: {counts:?}");
    assert!(counts.0 > 10 && counts.1 > 10);
    assert!(matches!(open(disk, 2), Err(Error::OtherMember { .. })));
}
