//! Tests when the state machine returns a job (blocking disk work for its caller to run), and what
//! happens if a job is dropped.

use std::path::Path;
use std::sync::Arc;

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::{Config, Index, NodeId, RaftInput};
use revd_replica::{
    Author, DecodedEntry, Identity, Job, JobDone, Machine, Member, Opened, RaftCommand, RequestId,
    Retention, Settings, recover,
};

/// A single member that has put a key twice, and has compacted the first revision.
fn open() -> Opened {
    let identity = Identity { cluster: 7, member: 1 };
    let settings = Settings {
        identity,
        founders: vec![Member { id: 1, ..Member::default() }],
        raft: Config::new(NodeId(1)),
        log: revd_wal::Options::default(),
        store: revd_mvcc::Options::new(identity.owner()),
        retention: Retention::default(),
        seed: 1,
    };
    let mut member = recover::open(Arc::new(Sim::new(1)), Path::new("data"), settings).unwrap();
    member.consensus.handle(RaftInput::Campaign).unwrap();
    let put = || RaftCommand::Put(Put { key: "key".into(), ..Put::default() });
    drive(&mut member);
    for command in [put(), put(), RaftCommand::Compact { revision: 3, physical: true }] {
        let (author, request) = (Author::default(), RequestId(1));
        let bytes = command.encode(request, &author);
        member.consensus.submit(bytes, DecodedEntry { request, author, command }).unwrap();
        drive(&mut member);
    }
    member
}

/// Makes the proposals durable and applies them.
fn drive(Opened { consensus, machine, .. }: &mut Opened) {
    loop {
        let output = consensus.take_output();
        if output.persist.is_none() && output.committed.is_empty() {
            break;
        }
        if let Some(persist) = output.persist {
            consensus.done(persist.run().unwrap()).unwrap();
        }
        let application = machine
            .apply_entries(output.committed, &|_| true)
            .and_then(revd_replica::ApplyResult::complete)
            .unwrap();
        consensus.applied(machine.applied().index, application.reconfigured).unwrap();
    }
}

fn complete(machine: &mut Machine, job: Job) {
    let JobDone::Tree(done) = job.run().unwrap() else { panic!("a job on the tree") };
    machine.done(done).unwrap();
}

#[test]
fn no_checkpoint_is_ahead_of_the_log() {
    let machine = &mut open().machine;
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
    let machine = &mut open().machine;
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
        let scrub = machine.scrub(1).expect("none is in flight");
        assert!(machine.scrub(1).is_none());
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
