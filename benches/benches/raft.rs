//! Benchmarks of revd-raft with three members in one process, without disk or network. Entries
//! count as durable and as applied immediately.

use std::hint::black_box;

use bytes::Bytes;
use criterion::{BatchSize, Criterion};
use revd_raft::{
    Config, Configuration, Entry, EntryKind, HardState, Index, InitialState, NodeId, Position,
    Raft, RaftInput, RaftMessage, RaftOutput, Role, Rpc, Term,
};

use crate::Bench;
use crate::harness::{Durability, WriteGroup, timed};

/// The benchmarks of write throughput.
pub(crate) const WRITES: &[Bench] = &[proposals, appends];

/// The other benchmarks of this module.
pub(crate) const BENCHES: &[Bench] = &[election];

const MEMBERS: usize = 3;
const ENTRY_BYTES: u64 = 256;
const PAYLOAD: Bytes = Bytes::from_static(&[0x5a; ENTRY_BYTES as usize]);
/// How many entries a member keeps in memory.
const KEPT: usize = 4096;

fn member(id: NodeId) -> Raft {
    let mut config = Config::new(id);
    config.tail_bytes = KEPT * (Entry::OVERHEAD + PAYLOAD.len());
    let members = Configuration::new((1..=MEMBERS as u64).map(NodeId), []).expect("three voters");
    let restart = InitialState::new(&config, HardState::default(), Position::default(), members);
    Raft::new(config, restart, id.0).expect("a member")
}

/// Three members. The memory of their outputs is reused.
struct Trio {
    rafts: Vec<Raft>,
    outputs: Vec<RaftOutput>,
}

impl Trio {
    fn new() -> Trio {
        let ids = (1..=MEMBERS as u64).map(NodeId);
        Trio { rafts: ids.map(member).collect(), outputs: vec![RaftOutput::default(); MEMBERS] }
    }

    /// Three members, of which the first is the leader.
    fn led() -> Trio {
        let mut trio = Trio::new();
        trio.rafts[0].handle(RaftInput::Campaign).expect("a campaign");
        trio.settle();
        assert_eq!(trio.rafts[0].status().role, Role::Leader);
        trio
    }

    fn turn(&mut self, at: usize) -> bool {
        let (raft, output) = (&mut self.rafts[at], &mut self.outputs[at]);
        raft.take_output_into(output);
        persist_and_apply(raft, output);
        for message in &mut output.messages {
            let to = message.to.0 as usize - 1;
            self.rafts[to].handle_message(message).expect("a message");
        }
        !output.is_empty()
    }

    fn settle(&mut self) {
        while (0..MEMBERS).fold(false, |busy, at| self.turn(at) | busy) {}
    }

    /// Ticks until all members know the same leader.
    fn elect(&mut self) -> u32 {
        for ticks in 1.. {
            for raft in &mut self.rafts {
                raft.handle(RaftInput::Tick).expect("a tick");
            }
            self.settle();
            let known = self.rafts[0].status().leader;
            if known.is_some() && self.rafts.iter().all(|raft| raft.status().leader == known) {
                return ticks;
            }
        }
        unreachable!("a range without an end")
    }
}

fn persist_and_apply(raft: &mut Raft, output: &RaftOutput) {
    if let Some(persist) = &output.persist {
        raft.handle(RaftInput::Persisted(persist.number)).expect("a valid input");
    }
    if let Some(last) = output.committed.last() {
        raft.handle(RaftInput::Applied(last.index)).expect("a valid input");
    }
}

fn proposals(c: &mut Criterion) {
    let description = "Raft: three members commit batches, without disk or network";
    let mut group = WriteGroup::new(c, "raft/proposals", Durability::Never, description);
    for entries in [1, 16, 256, 1024] {
        let case = format!("{entries} x {ENTRY_BYTES} B");
        group.bench(&case, entries, ENTRY_BYTES, Trio::led, |trio, batches| {
            timed(batches, || {
                for _ in 0..entries {
                    trio.rafts[0].propose(black_box(PAYLOAD)).expect("room");
                }
                trio.settle();
            })
        });
    }
}

fn election(c: &mut Criterion) {
    c.bench_function("raft/first election", |b| {
        b.iter_batched(Trio::new, |mut trio| black_box(trio.elect()), BatchSize::SmallInput);
    });
}

/// An append message from the leader of term 1, with entries that follow `last`.
fn append(last: Index, entries: u64) -> RaftMessage {
    let entry = |offset| Entry {
        term: Term(1),
        index: Index(last.0 + 1 + offset),
        kind: EntryKind::Normal,
        data: PAYLOAD,
    };
    let term = if last == Index(0) { Term(0) } else { Term(1) };
    let body = Rpc::Append {
        previous: Position::new(last, term),
        entries: (0..entries).map(entry).collect(),
        commit: last,
    };
    RaftMessage { from: NodeId(1), to: NodeId(2), term: Term(1), body }
}

/// The work of a follower for one append, including its response.
fn appends(c: &mut Criterion) {
    let description = "Raft: one follower receives batches, without disk or network";
    let mut group = WriteGroup::new(c, "raft/append at a follower", Durability::Never, description);
    for entries in [1, 16, 256, 1024] {
        let case = format!("{entries} x {ENTRY_BYTES} B");
        let (mut output, mut last, create) =
            (RaftOutput::default(), Index(0), || member(NodeId(2)));
        group.bench(&case, entries, ENTRY_BYTES, create, |follower, batches| {
            let receive = |_| {
                let mut message = append(last, entries);
                last.0 += entries;
                timed(1, || {
                    follower.handle_message(&mut message).expect("consecutive entries");
                    for _ in 0..2 {
                        follower.take_output_into(&mut output);
                        persist_and_apply(follower, &output);
                    }
                })
            };
            (0..batches).map(receive).sum()
        });
    }
}
