//! A single-threaded test member. The random seed determines when its disk jobs finish.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use prost::Message;
use revd_api::etcdserverpb::RangeResponse;
use revd_disk::{Disk, Sim};
use revd_mvcc::Range;
use revd_raft::NodeId;
use revd_replica::{
    Caller, Command, Fatal, Identity, Job, Now, OpenError, Retention, Settings, recover,
};
use revd_sim::Chance;

use super::load::{self, THIS_TERM};
use super::model::{Keys, Model, Record, Snapshot};
use crate::support::{DIR, Process, Response, config_with};

pub(super) const ID: u64 = 0x8e9e;

/// What the member was doing when the power failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Bootstrap,
    Recovery,
    Persist,
    Checkpoint,
    Sweep,
    LogUpkeep,
    Release,
    Fetch,
    /// The load ended before the operation at which the power was to fail.
    Idle,
}

pub(super) struct Member {
    process: Process,
    disk: Sim,
    /// The number of sweeps. They only read the disk, so the power never fails during one. The next
    /// checkpoint makes their result durable.
    pub sweeps: usize,
}

impl Member {
    /// Opens the member and applies its whole log. The error has the stage, and whether the power
    /// had failed.
    pub(super) fn open(disk: &Sim, rng: &mut Chance) -> Result<Self, (Stage, bool)> {
        let is_new = !disk.exists(&Path::new(DIR).join("vote")).unwrap_or(false);
        let stage = if is_new { Stage::Bootstrap } else { Stage::Recovery };
        let settings = settings(rng);
        let opened = recover::open(Arc::new(disk.clone()), Path::new(DIR), settings);
        let opened = opened.map_err(|error| (stage, report(disk, &error)))?;
        let config = config_with(|it| it.options.checkpoint_entries = 12);
        let started = Process::new(opened, config, Now(0)).and_then(|mut process| {
            process.iterate(false)?;
            while process.prefetch() {
                process.iterate(false)?;
            }
            Ok(process)
        });
        let process = started.map_err(|fatal| (stage, report_fatal(disk, &fatal)))?;
        assert!(process.leads());
        Ok(Self { process, disk: disk.clone(), sweeps: 0 })
    }

    /// Runs the workload until the power fails.
    pub(super) fn work(&mut self, model: &mut Model, rng: &mut Chance) -> Stage {
        for _ in 0..400 {
            for _ in 0..1 + rng.below(5) {
                let command = load::command(rng, model.newest().revision);
                self.propose(command, model);
            }
            let mut stage = Stage::Persist;
            loop {
                self.process.prefetch();
                let done = self.process.iterate(false);
                let responses = self.process.host.calls.take_responses();
                assert!(responses.iter().all(|(_, it)| matches!(it, Response::Applied(..))));
                model.acknowledge(responses.len());
                if let Err(fatal) = done {
                    assert!(report_fatal(&self.disk, &fatal), "{fatal}");
                    return stage;
                }
                let jobs = &self.process.host.jobs;
                if jobs.is_empty() || rng.below(3) == 0 {
                    break;
                }
                let at = rng.place(jobs.len());
                stage = stage_of(&jobs[at]);
                self.sweeps += usize::from(stage == Stage::Sweep);
                self.process.work(at);
            }
        }
        self.disk.cut_power();
        Stage::Idle
    }

    fn propose(&mut self, mut command: Command, model: &mut Model) {
        model.propose(&command);
        if let Command::LeaseExpire { term, .. } | Command::LeaseCheckpoint { term, .. } =
            &mut command
            && *term == THIS_TERM
        {
            *term = self.process.consensus.status().term.0;
        }
        self.process.submit(&Caller::Anonymous, command);
    }

    /// Everything that a client can read.
    pub(super) fn snapshot(&self) -> Snapshot {
        let view = self.process.machine.view();
        let leases = self
            .process
            .machine
            .store()
            .leases()
            .map(|(id, lease)| (id.0, (lease.ttl, lease.remaining)));
        let leases = leases.collect();
        let member = self.process.machine.members().get(ID).expect("the initial member");
        Snapshot {
            revision: view.revision().0,
            compacted: view.compacted(),
            keys: self.keys(0),
            leases,
            name: member.name.clone(),
        }
    }

    /// All keys at a revision; 0 means the newest.
    pub(super) fn keys(&self, revision: i64) -> Keys {
        let all = Range {
            key: b"\0"[..].into(),
            range_end: b"\0"[..].into(),
            revision,
            ..Range::default()
        };
        let ranged = self.process.machine.view().range(&all).expect("the revision is readable");
        // The records are encoded as part of a response, so they decode as one.
        let response = RangeResponse::decode(ranged.kvs).expect("records decode");
        let kvs = response.kvs.decode().expect("records decode");
        let keys: BTreeMap<_, _> = kvs
            .into_iter()
            .map(|kv| {
                let record = Record {
                    create: kv.create_revision,
                    modified: kv.mod_revision,
                    version: kv.version,
                    lease: kv.lease,
                    value: kv.value.to_vec(),
                };
                (kv.key.to_vec(), record)
            })
            .collect();
        assert_eq!(keys.len() as i64, ranged.count);
        keys
    }

    /// Checks the whole tree and the whole log.
    pub(super) fn verify(&self) {
        self.process.machine.store().verify().expect("the tree is intact");
        self.process.consensus.log().wal().verify().expect("the log is intact");
    }
}

fn settings(rng: &mut Chance) -> Settings {
    let identity = Identity { cluster: 0xc1, member: ID };
    let mut log = revd_wal::Options::default();
    log.segment_bytes = 64 << 10;
    log.salt_seed = rng.next();
    let mut store = revd_mvcc::store::StoreOptions::new(identity.owner());
    (store.reserve_bytes, store.tests_images) = (1 << 20, true);
    Settings {
        identity,
        founders: vec![revd_replica::Member { id: ID, ..Default::default() }],
        raft: revd_raft::Config::new(NodeId(ID)),
        log,
        store,
        retention: Retention {
            entries: 20,
            upkeep_bytes: 16 << 10,
            decode_again: rng.below(2) == 0,
            ..Retention::default()
        },
        seed: rng.next(),
        unix_ms: None,
    }
}

fn stage_of(job: &Job) -> Stage {
    match job {
        Job::Persist(_) => Stage::Persist,
        Job::Fetch(_) => Stage::Fetch,
        Job::Release(_) | Job::Purge(_) => Stage::Release,
        Job::LogUpkeep(_) => Stage::LogUpkeep,
        Job::Checkpoint(_) => Stage::Checkpoint,
        Job::Sweep(_) | Job::Scrub(_) => Stage::Sweep,
        Job::Install(_) | Job::EndRefill(_) => {
            unreachable!("a single member receives no snapshots")
        }
    }
}

/// Whether the cause was the power failure. Prints any other error.
fn report(disk: &Sim, error: &OpenError) -> bool {
    is_down(disk) || {
        println!("the member cannot be opened: {error}");
        false
    }
}

fn report_fatal(disk: &Sim, fatal: &Fatal) -> bool {
    is_down(disk) || {
        println!("the member stopped: {fatal}");
        false
    }
}

fn is_down(disk: &Sim) -> bool {
    disk.exists(Path::new(DIR)).is_err_and(|error| error.is_crashed())
}
