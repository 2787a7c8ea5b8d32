//! Tests that applying or replaying an entry needs little memory, however much data it reads.

use bytes::Bytes;
use revd_disk::Sim;
use revd_mvcc::store::{Op, SortOrder};
use revd_mvcc::{DeleteRange, Interval, Put, Range, Txn};
use revd_replica::{Command, v2};

use crate::support::{Process, Response, config, settings};

const VALUE_BYTES: usize = 256 << 10;
const KEYS: usize = 32;

/// How a replica applies its entries.
#[derive(Clone, Copy)]
enum Caller {
    /// No call waits, as on a follower or during WAL replay.
    Absent,
    Waiting,
    /// With all responses built in full.
    Eager,
}

struct Replica {
    process: Process,
    /// The peak memory used to apply a batch since the last checkpoint.
    peak_bytes: u64,
    /// The responses that have deferred reads.
    reads: usize,
}

impl Replica {
    fn open(disk: &Sim) -> Self {
        let mut replica = Self {
            process: Process::open(disk, settings(1, 1), config()),
            peak_bytes: 0,
            reads: 0,
        };
        replica.run([], Caller::Absent);
        replica
    }

    /// A replica with 8 MiB of checkpointed values.
    fn filled(disk: &Sim) -> Self {
        let mut replica = Self::open(disk);
        let value = Bytes::from(vec![b'v'; VALUE_BYTES]);
        let puts = (0..KEYS).map(|n| Command::Put(Put::new(format!("k{n:02}"), value.clone())));
        replica.run(puts, Caller::Absent);
        replica.checkpoint();
        replica
    }

    fn checkpoint(&mut self) {
        self.process.checkpoint().unwrap();
        self.peak_bytes = 0;
    }

    /// Applies the commands as one batch.
    fn run(&mut self, commands: impl IntoIterator<Item = Command>, caller: Caller) {
        let process = &mut self.process;
        process.apply_memory = Some(Vec::new());
        for command in commands {
            let call = process.submit(&revd_replica::Caller::Anonymous, command);
            if matches!(caller, Caller::Absent) {
                process.host.calls.cancel(call);
            }
        }
        process.settle().unwrap();
        let mut memory = process.apply_memory.take().unwrap();
        for (_, response) in process.host.calls.take_responses() {
            let Response::Applied(Ok(mut applied), Some(reads)) = response else { continue };
            self.reads += 1;
            if matches!(caller, Caller::Eager) {
                memory.push(allocation_counter::measure(|| {
                    applied.response.complete(&reads).unwrap()
                }));
            }
        }
        self.peak_bytes = memory.iter().map(|it| it.bytes_max).fold(self.peak_bytes, u64::max);
    }

    fn assert_peak_below(&self, bytes: u64, what: &str) {
        println!("{what}: {} bytes", self.peak_bytes);
        assert!(self.peak_bytes < bytes, "{what} takes {} bytes", self.peak_bytes);
    }
}

/// Commands that read all values in every possible way, including `width` squared nested reads.
fn reading_commands(width: usize) -> Vec<Command> {
    let all = || Range::new(Interval::prefix("k"));
    let reads = [all(), Range { sort_order: SortOrder::Descend, ..all() }, Range::new("k00")];
    let reads = reads.into_iter().map(Op::Range).cycle().take(width).collect();
    let inner = Op::Txn(Txn { success: reads, ..Txn::new() });
    let replace = |n| Put { prev_kv: true, ..Put::new(format!("k{n:02}"), "") };
    let mut commands = vec![
        Command::Txn(Txn { success: vec![inner; width], ..Txn::new() }.then(Put::new("x", ""))),
        Command::Txn((0..8).map(replace).fold(Txn::new(), Txn::then).then(all())),
    ];
    commands.extend((8..16).map(replace).map(Command::Put));
    let delete = DeleteRange { prev_kv: true, ..DeleteRange::new(Interval::prefix("k")) };
    commands.push(Command::DeleteRange(delete));
    commands
}

#[test]
fn entries_that_read_gigabytes_are_applied_and_replayed_in_little_memory() {
    for (caller, reads) in [(Caller::Absent, 0), (Caller::Waiting, 11)] {
        let disk = Sim::new(1);
        let mut replica = Replica::filled(&disk);
        replica.run(reading_commands(24), caller);
        replica.assert_peak_below(1 << 20, "applying");
        assert_eq!(replica.reads, reads);
        let revision = replica.process.machine.store().revision();
        assert!(replica.process.machine.checkpointed() < replica.process.machine.applied().index);
        drop(replica);

        let replica = Replica::open(&disk);
        assert_eq!(replica.process.machine.store().revision(), revision);
        replica.assert_peak_below(1 << 20, "replaying");
    }
}

#[test]
fn the_state_hash_does_not_depend_on_the_responses_that_are_built() {
    let outcomes = [Caller::Absent, Caller::Waiting, Caller::Eager].map(|caller| {
        let mut replica = Replica::filled(&Sim::new(1));
        replica.run(reading_commands(1), caller);
        let is_built = replica.peak_bytes > (KEYS * VALUE_BYTES) as u64;
        assert_eq!(is_built, matches!(caller, Caller::Eager));
        (replica.process.machine.state_hash().unwrap(), replica.process.machine.store().revision())
    });
    assert_eq!(outcomes, [outcomes[0]; 3]);
}

fn v2_write(write: v2::Write) -> Command {
    let operation = v2::Operation::Write(write);
    Command::V2(Box::new(v2::Change { at: v2::Moment(1), operation }))
}

#[test]
fn a_deep_v2_path_in_the_log_takes_no_more_memory_than_its_rows() {
    let path = v2::Path::read("/directory".repeat(1_000).as_bytes());
    let stored = path.ancestor_bytes() as u64;
    assert!(stored > v2::ANCESTOR_BYTES_MAX as u64, "only an earlier release proposes this");
    let write = v2_write(v2::Write { path: path.clone(), ..v2::Write::default() });
    assert!(write.demand().cost > stored, "the quota counts the directories");

    let disk = Sim::new(1);
    let mut replica = Replica::open(&disk);
    replica.run([write], Caller::Absent);
    replica.assert_peak_below(2 * stored, "applying");
    replica.checkpoint();
    drop(replica);

    let state = Replica::open(&disk).process.machine.v2().view().read().state;
    let nodes: Vec<_> = state.list(&v2::Path::default(), true).collect();
    let shared = nodes[999].path.as_bytes();
    assert_eq!((nodes.len(), shared), (1_000, path.as_bytes()));
    for (above, node) in nodes.iter().enumerate() {
        assert!(std::ptr::eq(node.path.as_bytes(), &shared[..10 * (above + 1)]));
    }
}

#[test]
fn failed_v2_comparisons_do_not_copy_the_stored_value() {
    let mut replica = Replica::open(&Sim::new(1));
    let write = v2::Write { path: v2::Path::read(b"/k"), ..v2::Write::default() };
    let value = vec![b'v'; 1 << 20].into();
    replica.run([v2_write(v2::Write { value, ..write.clone() })], Caller::Absent);
    replica.checkpoint();
    let rule = v2::Rule::Same(v2::Expected { value: "other".into(), index: 0 });
    replica.run(vec![v2_write(v2::Write { rule, ..write }); 100], Caller::Waiting);
    replica.assert_peak_below(1 << 20, "comparing");
}
