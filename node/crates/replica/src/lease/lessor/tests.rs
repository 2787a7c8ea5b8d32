//! Tests the lessor against a clock that the test sets.

use super::*;

const OPTIONS: Options = Options {
    election_timeout: SECOND,
    longest_gap: SECOND,
    retry: 7 * SECOND,
    checkpoint_interval: None,
};

fn at(tenths: u64) -> Now {
    Now(tenths * SECOND / 10)
}

fn leader() -> Lessor {
    let mut lessor = Lessor::new(OPTIONS, []);
    lessor.lead(2, at(0));
    lessor
}

/// Advances the clock in steps shorter than `longest_gap`, and collects the leases that expire.
fn run(lessor: &mut Lessor, from: u64, to: u64) -> Vec<(u64, i64)> {
    let mut expired = Vec::new();
    for tenths in from..=to {
        if let Due::Propose { expired: ids, checkpoints, term } = lessor.due(at(tenths)) {
            assert_eq!(term, 2);
            checkpoints
                .into_iter()
                .for_each(|(id, left)| lessor.checkpointed(id, left, at(tenths)));
            expired.extend(ids.into_iter().map(|id| (tenths, id)));
        }
    }
    expired
}

#[test]
fn a_lease_expires_at_its_deadline_and_not_before() {
    let mut lessor = leader();
    lessor.granted(5, 2, at(0));
    assert_eq!(lessor.next_deadline(), Some(at(20)));
    assert_eq!(run(&mut lessor, 0, 30), [(20, 5)]);
    lessor.revoked(5);
    assert_eq!(lessor.next_deadline(), None);
}

#[test]
fn a_renewal_that_arrived_in_time_succeeds_until_the_expiry_is_proposed() {
    let mut lessor = leader();
    lessor.granted(5, 2, at(0));
    lessor.confirm(at(80));
    assert_eq!(lessor.renew_since(5, at(20), at(80)), Renewal::Expired);
    assert_eq!(lessor.renew_since(5, at(19), at(80)), Renewal::Renewed(2));
    assert_eq!(run(&mut lessor, 80, 100), [(100, 5)]);
    assert_eq!(lessor.renew_since(5, at(99), at(100)), Renewal::Expired);
}

#[test]
fn a_lease_that_runs_out_during_a_pause_gets_one_grace_period() {
    let mut lessor = leader();
    [5, 6].into_iter().for_each(|id| lessor.granted(id, 2, at(0)));
    lessor.granted(7, 1, at(0));
    lessor.paused(at(15), at(50));
    lessor.confirm(at(50));
    assert_eq!(run(&mut lessor, 50, 55), [(50, 7)]);
    assert_eq!(lessor.renew(5, at(55)), Renewal::Renewed(2));
    lessor.paused(at(56), at(60));
    assert_eq!(run(&mut lessor, 60, 80), [(60, 6), (75, 5)]);
}

#[test]
fn rule_6_10_renewal_restarts_the_countdown() {
    let mut lessor = leader();
    lessor.granted(5, 2, at(0));
    run(&mut lessor, 0, 15);
    assert_eq!(lessor.renew(5, at(15)), Renewal::Renewed(2));
    assert_eq!(lessor.remaining(5, at(20)), Some((1, 2)));
    assert_eq!(run(&mut lessor, 15, 40), [(35, 5)]);
}

#[test]
fn rule_6_11_renewal_of_an_expired_lease_waits() {
    let mut lessor = leader();
    lessor.granted(5, 1, at(0));
    run(&mut lessor, 0, 10);
    assert_eq!(lessor.renew(5, at(11)), Renewal::Expired);
    lessor.revoked(5);
    assert_eq!(lessor.renew(5, at(11)), Renewal::Unknown);
}

#[test]
fn rule_6_20_an_expiry_that_is_not_applied_is_retried() {
    let mut lessor = leader();
    lessor.granted(5, 1, at(0));
    assert_eq!(run(&mut lessor, 0, 100), [(10, 5), (80, 5)]);
}

#[test]
fn rule_6_22_a_new_leader_grants_the_full_ttl_plus_an_election_timeout() {
    let mut lessor = Lessor::new(OPTIONS, [(5, Lease::new(2))]);
    assert_eq!(lessor.due(at(500)), Due::Nothing);
    lessor.lead(2, at(1000));
    assert_eq!(run(&mut lessor, 1000, 1040), [(1030, 5)]);
}

/// The old leader may have renewed the lease after the new one was elected.
#[test]
fn rule_6_22_a_renewal_does_not_shorten_the_deadline_after_a_leader_change() {
    let mut lessor = Lessor::new(OPTIONS, [(5, Lease::new(2))]);
    lessor.lead(2, at(1000));
    assert_eq!(lessor.renew(5, at(1001)), Renewal::Renewed(2));
    assert_eq!(run(&mut lessor, 1001, 1040), [(1030, 5)]);
}

#[test]
fn rule_6_25_a_follower_expires_nothing() {
    let mut lessor = leader();
    lessor.granted(5, 1, at(0));
    lessor.follow();
    assert_eq!(run(&mut lessor, 0, 50), []);
    assert_eq!(lessor.renew(5, at(1)), Renewal::Following);
}

#[test]
fn no_lease_expires_during_live_migration() {
    let mut lessor = leader();
    lessor.granted(5, 2, at(0));
    lessor.stop();
    lessor.granted(6, 1, at(5));
    assert_eq!((run(&mut lessor, 0, 90), lessor.next_deadline()), (Vec::new(), None));
    assert_eq!(lessor.renew(5, at(90)), Renewal::Renewed(2));
    assert_eq!(lessor.remaining(5, at(90)), Some((2, 2)));
    lessor.lead(2, at(91));
    assert_eq!(run(&mut lessor, 91, 150), [], "expiry stays suspended in a new term");
    lessor.resume(at(150));
    assert_eq!(run(&mut lessor, 150, 180), [(170, 6), (180, 5)], "as after an election");
}

#[test]
fn rule_6_13_after_a_pause_leadership_is_confirmed_first() {
    let mut lessor = leader();
    lessor.granted(5, 1, at(0));
    assert_eq!(lessor.due(at(60)), Due::Confirm);
    assert_eq!(lessor.renew(5, at(60)), Renewal::Unconfirmed);
    lessor.confirm(at(60));
    assert_eq!(run(&mut lessor, 60, 61), [(60, 5)]);
}

#[test]
fn rule_6_13_without_a_quorum_leadership_is_confirmed_first() {
    let mut lessor = leader();
    lessor.granted(5, 2, at(0));
    lessor.doubt();
    assert_eq!(lessor.renew(5, at(1)), Renewal::Unconfirmed);
    lessor.confirm(at(1));
    assert_eq!(lessor.renew(5, at(1)), Renewal::Renewed(2));
}

/// Expires leases that have the same deadline, and returns the size of each batch.
fn batches(lessor: &mut Lessor, now: Now, keys: impl Fn(i64) -> usize) -> Vec<usize> {
    let mut sizes = Vec::new();
    while let Due::Propose { expired, .. } = lessor.due_by_keys(now, &keys) {
        assert_eq!(
            lessor.due_by_keys(now, &keys),
            Due::Nothing,
            "further leases wait for the removals"
        );
        assert!(lessor.next_deadline() > Some(now), "nothing is due meanwhile");
        sizes.push(expired.len());
        expired.into_iter().for_each(|id| lessor.revoked(id));
    }
    assert!(lessor.is_empty() && lessor.timers.is_empty() && lessor.in_flight == 0);
    sizes
}

#[test]
fn rule_6_19_a_burst_expires_immediately_in_bounded_batches() {
    let mut lessor = leader();
    (1..=1000).for_each(|id| lessor.granted(id, 1, at(0)));
    assert_eq!(run(&mut lessor, 0, 9), []);
    assert_eq!(batches(&mut lessor, at(10), |_| 0), [400, 400, 200]);
}

#[test]
fn a_batch_is_smaller_where_leases_have_many_keys() {
    let mut lessor = leader();
    (1..=7).for_each(|id| lessor.granted(id, 1, at(0)));
    let keys = |id| if id == 4 { 5000 } else { 199 };
    assert_eq!(batches(&mut lessor, at(10), keys), [2, 2, 2, 1]);
}

#[test]
fn a_lost_expiry_does_not_delay_others() {
    let mut lessor = leader();
    (1..=3).for_each(|id| lessor.granted(id, 1, at(0)));
    assert_eq!(run(&mut lessor, 0, 10), [(10, 1), (10, 2), (10, 3)]);
    lessor.revoked(2);
    lessor.granted(4, 1, at(10));
    assert_eq!(run(&mut lessor, 11, 80), [(20, 4), (80, 1), (80, 3)]);
}

#[test]
fn rule_6_23_a_new_leader_expires_many_leases_without_delay() {
    let mut lessor = Lessor::new(OPTIONS, (1..=1000).map(|id| (id, Lease::new(5))));
    lessor.lead(2, at(0));
    assert_eq!(run(&mut lessor, 0, 59), []);
    assert_eq!(batches(&mut lessor, at(60), |_| 0), [400, 400, 200]);
}

/// Three members, whose leader changes every `term` tenths of a second. A client renews lease 5, of
/// 10 s, at the times in `renewals`. Returns when the lease expires, and the number of entries.
fn under_changing_leaders(
    term: u64,
    restarts: bool,
    renewals: impl Fn(u64) -> bool,
) -> (Option<u64>, usize) {
    let (mut lease, mut entries) = (Lease::new(10), 0);
    let mut members = [0; 3].map(|_| Lessor::new(OPTIONS, [(5, lease)]));
    for tenths in 0..3_000 {
        let (now, leader) = (at(tenths), (tenths / term) as usize % 3);
        if tenths % term == 0 {
            if restarts {
                members[(leader + 2) % 3] = Lessor::new(OPTIONS, [(5, lease)]);
            }
            members.iter_mut().for_each(|member| member.role_changed(true, now));
            members.iter_mut().for_each(Lessor::follow);
            members[leader].lead(2, now);
        }
        let mut remaining = match members[leader].due(now) {
            Due::Propose { expired, .. } if !expired.is_empty() => return (Some(tenths), entries),
            Due::Propose { checkpoints, .. } => vec![checkpoints[0].1],
            _ => Vec::new(),
        };
        if renewals(tenths) && members[leader].renew(5, now) != Renewal::Renewed(10) {
            remaining.push(0);
        }
        for remaining in remaining {
            (lease.remaining, entries) = (remaining, entries + 1);
            members.iter_mut().for_each(|member| member.checkpointed(5, remaining, now));
        }
    }
    (None, entries)
}

#[test]
fn a_lease_that_is_not_renewed_ends_however_often_the_leader_changes() {
    // Checkpoints have whole seconds, so a process must lead or follow for longer than one.
    let restarting = [10, 45, 100, 200].map(|term| (term, true));
    for (term, restarts) in
        [3, 10, 45, 100, 200].map(|term| (term, false)).into_iter().chain(restarting)
    {
        let (end, _) = under_changing_leaders(term, restarts, |tenths| {
            tenths == 500 || tenths < 500 && tenths % 33 == 0
        });
        let limit = if restarts { 500 + 600 } else { 500 + 330 };
        assert!(end.is_some_and(|end| (600..limit).contains(&end)), "{term} {restarts}: {end:?}");
    }
}

#[test]
fn a_renewed_lease_stays_and_costs_no_entry_under_a_stable_leader() {
    for (term, interval) in [(3, 33), (10, 99), (45, 99), (60, 150), (700, 33)] {
        let (end, entries) = under_changing_leaders(term, false, |tenths| tenths % interval == 0);
        assert_eq!(end, None, "{term} {interval}");
        assert!(term < 700 || entries == 0, "{entries}");
    }
}

const CHECKPOINTS: Options = Options { checkpoint_interval: Some(CHECKPOINT_INTERVAL), ..OPTIONS };

/// Applies each checkpoint at once, and returns the time, lease and seconds of each.
fn checkpoints(lessor: &mut Lessor, seconds: std::ops::Range<u64>) -> Vec<(u64, i64, i64)> {
    let mut made = Vec::new();
    for second in seconds {
        if let Due::Propose { checkpoints, .. } = lessor.due(at(second * 10)) {
            for (id, remaining) in checkpoints {
                lessor.checkpointed(id, remaining, at(second * 10));
                made.push((second, id, remaining));
            }
        }
    }
    made
}

#[test]
fn rule_6_24_long_leases_are_checkpointed_every_5_minutes() {
    let mut lessor = Lessor::new(CHECKPOINTS, []);
    lessor.lead(2, at(0));
    lessor.granted(5, 1000, at(0));
    lessor.granted(6, 300, at(0));
    lessor.granted(7, 301, at(0));
    let made = checkpoints(&mut lessor, 0..1000);
    assert_eq!(made, [(300, 5, 700), (300, 7, 1), (600, 5, 400), (900, 5, 100)]);
}

#[test]
fn rule_6_24_a_renewal_waits_until_the_checkpoint_is_reset() {
    let mut lessor = Lessor::new(CHECKPOINTS, []);
    lessor.lead(2, at(0));
    lessor.granted(5, 1000, at(0));
    assert_eq!(checkpoints(&mut lessor, 0..400), [(300, 5, 700)]);
    assert_eq!(lessor.renew(5, at(4000)), Renewal::Checkpointed { term: 2 });
    lessor.checkpointed(5, 0, at(3000));
    assert_eq!(lessor.renew(5, at(4000)), Renewal::Renewed(1000));
    // The timer from before the renewal fires early and is rescheduled.
    assert_eq!(checkpoints(&mut lessor, 400..1000), [(700, 5, 700)]);
}

#[test]
fn rule_6_22_a_new_leader_starts_from_the_checkpoint() {
    let mut lease = Lease::new(1000);
    lease.remaining = 7;
    let mut lessor = Lessor::new(OPTIONS, [(5, lease)]);
    lessor.lead(2, at(0));
    assert_eq!(lessor.remaining(5, at(0)), Some((8, 1000)));
    assert_eq!(run(&mut lessor, 0, 100), [(80, 5)]);
}

#[test]
fn rule_6_24_a_checkpoint_has_at_most_1000_leases() {
    let mut lessor = Lessor::new(CHECKPOINTS, []);
    lessor.lead(2, at(0));
    (1..=2500).for_each(|id| lessor.granted(id, 5000, at(0)));
    checkpoints(&mut lessor, 0..300);
    let mut sizes = Vec::new();
    while let Due::Propose { expired, checkpoints, .. } = lessor.due(at(3000)) {
        assert!(expired.is_empty());
        sizes.push(checkpoints.len());
        assert_eq!(lessor.due(at(3000)), Due::Nothing, "one at a time");
        checkpoints.into_iter().for_each(|(id, left)| lessor.checkpointed(id, left, at(3000)));
    }
    assert_eq!(sizes, [1000, 1000, 500]);
}

#[test]
fn a_checkpoint_in_flight_does_not_undo_a_renewal() {
    let mut lessor = Lessor::new(CHECKPOINTS, []);
    lessor.lead(2, at(0));
    lessor.granted(5, 1000, at(0));
    checkpoints(&mut lessor, 0..300);
    assert!(matches!(lessor.due(at(3000)), Due::Propose { .. }));
    // In the log, the proposed checkpoint comes before any later proposal.
    assert_eq!(lessor.renew(5, at(3000)), Renewal::Checkpointed { term: 2 });
    lessor.checkpointed(5, 0, at(3000));
    assert_eq!(lessor.renew(5, at(3000)), Renewal::Checkpointed { term: 2 }, "still in flight");
    lessor.checkpointed(5, 700, at(3000));
    lessor.checkpointed(5, 0, at(3000));
    assert_eq!(lessor.renew(5, at(3000)), Renewal::Renewed(1000));
}

#[test]
fn no_renewal_waits_for_a_rejected_checkpoint() {
    let mut lessor = Lessor::new(CHECKPOINTS, []);
    lessor.lead(2, at(0));
    lessor.granted(5, 1000, at(0));
    checkpoints(&mut lessor, 0..300);
    assert!(matches!(lessor.due(at(3000)), Due::Propose { .. }));
    lessor.checkpoint_refused();
    assert_eq!(lessor.renew(5, at(3000)), Renewal::Renewed(1000));
}

#[test]
fn a_lost_checkpoint_times_out() {
    let mut lessor = Lessor::new(CHECKPOINTS, []);
    lessor.lead(2, at(0));
    (5..=6).for_each(|id| lessor.granted(id, 1000 * (id - 4), at(10 * (id as u64 - 5))));
    checkpoints(&mut lessor, 0..300);
    assert!(matches!(lessor.due(at(3000)), Due::Propose { .. }));
    assert_eq!(lessor.due(at(3010)), Due::Nothing, "the next checkpoint waits");
    assert_eq!(lessor.next_deadline(), Some(at(3070)));
    (3011..3070).for_each(|tenths| assert_eq!(lessor.due(at(tenths)), Due::Nothing));
    let Due::Propose { checkpoints, .. } = lessor.due(at(3070)) else { panic!("nothing due") };
    assert_eq!(checkpoints, [(6, 1694)]);
}

#[test]
fn renewals_leak_no_timers() {
    let mut lessor = leader();
    (1..=10).for_each(|id| lessor.granted(id, 20, at(0)));
    for tenths in 0..1000 {
        assert_eq!(lessor.due(at(tenths)), Due::Nothing);
        assert_eq!(lessor.renew(1 + tenths as i64 % 10, at(tenths)), Renewal::Renewed(20));
        assert_eq!(lessor.timers.len(), 10);
    }
    assert_eq!(lessor.ids()[..2], [1, 2], "sorted by remaining TTL");
    (1..=10).for_each(|id| lessor.revoked(id));
    assert!(lessor.timers.is_empty());
}
