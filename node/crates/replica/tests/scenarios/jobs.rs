//! Tests when the state machine returns a job (blocking disk work for its caller to run), and what
//! happens if a job is dropped.

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_mvcc::internal::KnownDamage;
use revd_raft::Index;
use revd_replica::{Caller, Command, Job, JobDone, Machine};

use crate::support::{Process, config, settings};

/// A state machine that has put a key twice, and has compacted the first revision.
fn open() -> Machine {
    let mut member = Process::start(&Sim::new(1), settings(1, 1), config());
    let put = || Command::Put(Put::new("key", ""));
    for command in [put(), put(), Command::Compact { revision: 3, physical: true }] {
        member.submit(&Caller::Anonymous, command);
    }
    member.iterate(false).unwrap();
    member.event_loop.cx.machine
}

fn complete(machine: &mut Machine, job: Job) {
    let JobDone::Tree(done) = job.run().unwrap() else { panic!("a job on the tree") };
    machine.done(done).unwrap();
}

#[test]
fn no_checkpoint_is_ahead_of_the_log() {
    let machine = &mut open();
    let applied = machine.applied().index;
    assert!(!machine.can_checkpoint(applied.previous()));
    assert!(machine.checkpoint(applied.previous()).unwrap().is_none());
    assert!(machine.can_checkpoint(applied));
    let checkpoint = machine.checkpoint(applied).unwrap().expect("there are changes");
    assert!(!machine.can_checkpoint(applied), "one is in flight");
    complete(machine, checkpoint);
    assert!(machine.can_checkpoint(applied));
    assert!(machine.checkpoint(applied).unwrap().is_none(), "nothing is left to write");
    assert_eq!(machine.checkpointed(), applied);
}

#[test]
fn a_dropped_job_does_not_block_the_next() {
    let machine = &mut open();
    let durable = Index(u64::MAX);
    for is_run in [false, true, false] {
        // A dropped result is treated like a dropped job.
        let dispose = |job: Job| if is_run { drop(job.run().unwrap()) } else { drop(job) };
        machine.renew_checkpoint().unwrap();
        let checkpoint = machine.checkpoint(durable).unwrap().expect("there are changes");
        assert!(machine.is_checkpointing() && machine.checkpoint(durable).unwrap().is_none());
        dispose(checkpoint);
        assert!(!machine.is_checkpointing());
        let sweep = machine.sweep().unwrap().expect("there is a compaction");
        assert!(machine.is_sweeping() && machine.sweep().unwrap().is_none());
        dispose(sweep);
        assert!(!machine.is_sweeping());
        let scrub = machine.scrub_job(KnownDamage::default(), None).expect("none is in flight");
        assert!(machine.scrub_job(KnownDamage::default(), None).is_none());
        dispose(scrub);
    }
    while machine.is_compacting() {
        let sweep = machine.sweep().unwrap().expect("there is a compaction");
        complete(machine, sweep);
    }
    let checkpoint = machine.checkpoint(durable).unwrap().expect("there are changes");
    complete(machine, checkpoint);
    machine.store().verify().unwrap();
}
