//! Tests that count memory allocations: in the steady state, `Raft` must not allocate per entry.

use bytes::Bytes;
use revd_raft::*;

fn leader() -> Raft {
    let config = Config::new(NodeId(1));
    let members = Configuration::single_voter(config.id);
    let restart = InitialState::new(&config, HardState::default(), Position::default(), members);
    let mut raft = Raft::new(config, restart, 1).unwrap();
    raft.handle(RaftInput::Campaign).unwrap();
    while turn(&mut raft) {}
    raft
}

/// Takes, persists and applies once. Returns whether there was any work.
fn turn(raft: &mut Raft) -> bool {
    let output = raft.take_output();
    let busy = !output.is_empty();
    if let Some(persist) = output.persist {
        raft.handle(RaftInput::Persisted(persist.number)).unwrap();
    }
    if let Some(last) = output.committed.last() {
        raft.handle(RaftInput::Applied(last.index)).unwrap();
    }
    busy
}

#[test]
fn steady_state_allocates_by_batch_and_not_by_entry() {
    const BATCH: usize = 1_000;
    let mut raft = leader();
    // The payloads are parts of a shared buffer, as in a server.
    let payload = Bytes::from(vec![7; 4_096]).slice(..256);
    let batch = |raft: &mut Raft| {
        for _ in 0..BATCH {
            raft.propose(payload.clone()).unwrap();
        }
        while turn(raft) {}
    };
    // Warm up, so that reused buffers reach their final size.
    for _ in 0..3 {
        batch(&mut raft);
    }
    assert_eq!(raft.status().memory_bytes, 0, "a single voter keeps no entry after handing it out");
    let seen = allocation_counter::measure(|| (0..10).for_each(|_| batch(&mut raft)));
    // One allocation for the entries to persist, and one for the entries to apply.
    assert_eq!(seen.count_total, 2 * 10, "for {} entries", 10 * BATCH);
    assert_eq!(seen.count_current, 0);
}

#[test]
fn a_call_without_work_allocates_nothing() {
    let mut raft = leader();
    let seen = allocation_counter::measure(|| {
        for _ in 0..100 {
            raft.handle(RaftInput::Tick).unwrap();
            assert!(raft.take_output().is_empty());
        }
    });
    assert_eq!(seen.count_total, 0);
}

/// Three members, of which the first leads. The driver reuses the memory of their outputs.
struct Trio {
    rafts: Vec<Raft>,
    outputs: Vec<RaftOutput>,
}

impl Trio {
    fn new() -> Trio {
        let member = |id| {
            let config = Config::new(NodeId(id));
            let members = Configuration::new([1, 2, 3].map(NodeId), []).unwrap();
            let restart =
                InitialState::new(&config, HardState::default(), Position::default(), members);
            Raft::new(config, restart, id).unwrap()
        };
        let mut trio = Trio { rafts: (1..=3).map(member).collect(), outputs: Vec::new() };
        trio.outputs.resize_with(3, RaftOutput::default);
        trio.rafts[0].handle(RaftInput::Campaign).unwrap();
        trio.settle();
        trio
    }

    fn settle(&mut self) {
        while (0..3).fold(false, |busy, at| self.turn(at) | busy) {}
    }

    fn turn(&mut self, at: usize) -> bool {
        let (raft, output) = (&mut self.rafts[at], &mut self.outputs[at]);
        raft.take_output_into(output);
        if let Some(persist) = &output.persist {
            raft.handle(RaftInput::Persisted(persist.number)).unwrap();
        }
        if let Some(last) = output.committed.last() {
            raft.handle(RaftInput::Applied(last.index)).unwrap();
        }
        for message in &mut output.messages {
            self.rafts[message.to.0 as usize - 1].handle_message(message).unwrap();
        }
        !output.is_empty()
    }
}

#[test]
fn three_members_in_the_steady_state_allocate_nothing() {
    let mut trio = Trio::new();
    let payload = Bytes::from(vec![7; 4_096]).slice(..256);
    let batch = |trio: &mut Trio, count: usize| {
        for _ in 0..count {
            trio.rafts[0].propose(payload.clone()).unwrap();
        }
        trio.settle();
    };
    // Warm up, so that the in-memory log tail reaches its final size.
    while trio.rafts[2].status().last.index < Index(300_000) {
        batch(&mut trio, 1_000);
    }
    for count in [1, 16, 256] {
        let seen = allocation_counter::measure(|| (0..100).for_each(|_| batch(&mut trio, count)));
        assert_eq!(seen.count_total, 0, "with {count} outstanding");
    }
    let applied = trio.rafts[2].status().applied;
    assert_eq!(applied, trio.rafts[0].status().last.index);
}
