//! Tests the single-member read fast path, which skips the read index. The fast path is correct
//! only if no other member can have acknowledged a write that this member's readers cannot see yet.
//! In the test, a second member joins and leaves while both members accept writes, and each step
//! happens at a random time.

use revd_disk::Sim;
use revd_mvcc::Put;
use revd_raft::RaftMessage;
use revd_replica::event_loop::TICK;
use revd_replica::{Caller, Command, Member, Membership};
use revd_sim::Chance;

use crate::support::{Process, config, settings};

fn open(id: u64, founders: u64, seed: u64) -> Process {
    let mut settings = settings(id, founders);
    (settings.log.segment_bytes, settings.seed) = (64 << 10, seed);
    Process::open(&Sim::new(id), settings, config())
}

/// A second member joins, as a learner or a voter, and is removed. Returns how often the fast path
/// was enabled before and after.
fn join_and_leave(seed: u64) -> [u32; 2] {
    let mut rng = Chance::new(seed);
    let mut members = [open(1, 1, seed), open(2, 0, seed)];
    let second = Member { id: 2, is_learner: rng.below(2) == 0, ..Member::default() };
    let (mut sent, mut found) = (Vec::<RaftMessage>::new(), [0; 2]);
    for step in 0..600 {
        let member = &mut members[rng.place(2)];
        match rng.below(16) {
            0..5 => {
                // Applying waits, because the other member may learn earlier what is committed.
                member.iterate(!member.is_blocked()).unwrap();
                sent.append(&mut member.host.out.messages);
                (0..member.host.jobs.len()).for_each(|_| member.work(0));
            }
            5..8 => member.write(),
            8..13 if !sent.is_empty() => {
                let message = sent.remove(rng.place(sent.len()));
                members[message.to.0 as usize - 1].receive(message);
            }
            13 => _ = member.submit(&Caller::Anonymous, Command::Put(Put::new("key", ""))),
            14 => member.host.now = member.host.now + TICK,
            _ if step < 100 => {}
            _ => {
                let change = if step < 300 {
                    Membership::Add(second.clone())
                } else {
                    Membership::Remove(2)
                };
                member.submit(&Caller::Anonymous, Command::Membership(change));
            }
        }
        let [first, second] = members.each_ref().map(|member| member.machine.applied().index);
        if members[0].shared.is_single_member() {
            assert!(second <= first, "seed {seed}, step {step}: {second} of {first} is published");
            found[usize::from(second.0 > 0)] += 1;
        }
    }
    found
}

#[test]
fn no_member_is_ahead_of_one_that_uses_the_fast_path() {
    let mut found = [0; 2];
    for seed in 0..400 {
        let [before, after] = join_and_leave(seed);
        found = [found[0] + before, found[1] + after];
    }
    assert!(found.iter().all(|count| *count > 1000), "the fast path is rarely enabled: {found:?}");
}
