use super::*;

const DISK: Shortage = Shortage::TreeDisk;
const TIMEOUT: Duration = Duration::from_secs(7);

/// A policy whose proposals take effect when the test says so.
struct Member {
    policy: Policy,
    cluster: Cluster,
    now: Now,
}

impl Member {
    fn new(is_needed: bool) -> Self {
        let cluster =
            Cluster { has_alarm: false, is_voter: true, is_needed, leader_term: Some(Term(1)) };
        Self { policy: Policy::new(TIMEOUT), cluster, now: Now(0) }
    }

    fn step(&mut self, input: Input) -> Option<AlarmAction> {
        self.policy.step(input, self.cluster, self.now);
        self.policy.take_proposal(self.cluster.has_alarm, self.now)
    }

    fn set_alarm(&mut self, has_alarm: bool) -> Option<AlarmAction> {
        self.cluster.has_alarm = has_alarm;
        self.step(Input::Observed)
    }

    /// Repeats a measurement until there is a proposal. Returns that, and the time until then.
    fn measure(&mut self, lacks: Option<Shortage>, is_busy: bool) -> Option<(AlarmAction, u128)> {
        let start = self.now;
        while self.now - start < Duration::from_secs(120) {
            self.now = self.policy.measurement_at()?;
            let proposal = self.step(Input::Measured { lacks, has_ample_quota: true, is_busy });
            if let Some(action) = proposal {
                return Some((action, (self.now - start).as_millis()));
            }
        }
        None
    }
}

#[test]
fn the_alarm_waits_until_nothing_is_left_to_reclaim_or_half_the_timeout_has_passed() {
    for (is_busy, millis) in [(false, 200), (true, 3_500)] {
        let mut member = Member::new(true);
        assert_eq!(member.step(Input::Lacks(DISK)), None);
        assert!(member.policy.gives_up(Reclaimable::Unused) && !member.policy.rejects_writes());
        assert!(!member.policy.gives_up(Reclaimable::Readers));
        assert_eq!(member.measure(Some(DISK), is_busy), Some((AlarmAction::Activate, millis)));
        assert!(member.policy.gives_up(Reclaimable::Readers) && member.policy.rejects_writes());
    }
}

#[test]
fn space_that_returns_in_time_prevents_the_alarm() {
    let mut member = Member::new(true);
    member.step(Input::Lacks(DISK));
    assert_eq!(member.measure(None, true), None);
    assert!(member.policy.is_normal());
}

#[test]
fn an_alarm_for_the_disk_is_cleared_at_once_also_if_it_arrives_late() {
    let mut member = Member::new(true);
    assert_eq!(member.step(Input::Overrun(DISK)), Some(AlarmAction::Activate));
    assert_eq!(member.measure(None, false), None);
    assert_eq!(member.set_alarm(true), Some(AlarmAction::Deactivate));
    assert_eq!(member.set_alarm(false), None);
    assert!(member.policy.is_normal());
}

#[test]
fn an_alarm_for_the_quota_or_from_before_a_restart_ends_with_its_cause() {
    for input in [Input::Lacks(Shortage::Quota), Input::Observed] {
        let mut member = Member::new(false);
        member.step(input);
        member.set_alarm(true);
        let full = Input::Measured { lacks: None, has_ample_quota: false, is_busy: false };
        assert_eq!(member.step(full), None);
        assert_eq!(member.measure(None, false), Some((AlarmAction::Deactivate, 250)));
    }
}

#[test]
fn a_learner_raises_no_alarm_for_its_quota_and_clears_an_old_one() {
    let mut member = Member::new(false);
    member.cluster.is_voter = false;
    assert_eq!(member.step(Input::Overrun(Shortage::Quota)), None);
    assert!(member.policy.is_normal());
    member.set_alarm(true);
    let full = Input::Measured { lacks: None, has_ample_quota: false, is_busy: false };
    assert_eq!(member.step(full), Some(AlarmAction::Deactivate));
}

#[test]
fn an_alarm_from_before_a_restart_is_attributed_to_a_full_disk_at_once() {
    let mut member = Member::new(true);
    member.set_alarm(true);
    assert!(member.policy.is_due(member.now));
    member.step(Input::Measured { lacks: Some(DISK), has_ample_quota: true, is_busy: false });
    assert_eq!(member.measure(None, false), Some((AlarmAction::Deactivate, 250)));
}

#[test]
fn a_lost_proposal_is_repeated() {
    let mut member = Member::new(true);
    member.step(Input::Overrun(DISK));
    assert_eq!(member.measure(Some(DISK), false), Some((AlarmAction::Activate, 5_000)));
}

#[test]
fn a_proposal_is_repeated_at_once_under_a_new_leader() {
    let mut member = Member::new(true);
    member.step(Input::Overrun(DISK));
    let proposals = [Some(1), None, Some(2), Some(2), Some(3)].map(|term| {
        member.cluster.leader_term = term.map(Term);
        member.step(Input::Observed).is_some()
    });
    assert_eq!(proposals, [false, false, true, false, true]);
}

#[test]
fn a_disarmed_alarm_returns_only_with_another_shortage() {
    let mut member = Member::new(true);
    member.step(Input::Overrun(DISK));
    member.set_alarm(true);
    assert_eq!(member.set_alarm(false), None);
    assert_eq!(member.measure(Some(DISK), false), None);
    assert_eq!(member.step(Input::Overrun(DISK)), Some(AlarmAction::Activate));
}

#[test]
fn a_member_raises_the_alarm_only_once_it_is_needed_and_never_for_a_snapshot() {
    let snapshot = Shortage::Snapshot { applied: Index(1) };
    for (shortage, proposal) in [(DISK, Some(AlarmAction::Activate)), (snapshot, None)] {
        let mut member = Member::new(false);
        member.step(Input::Lacks(shortage));
        assert_eq!(member.measure(Some(shortage), false), None);
        member.cluster.is_needed = true;
        assert_eq!(member.step(Input::Observed), proposal);
    }
}

#[test]
fn a_member_without_room_for_a_snapshot_reports_that_instead_of_its_outdated_quota() {
    let snapshot = Shortage::Snapshot { applied: Index(1) };
    for has_alarm in [false, true] {
        let mut member = Member::new(false);
        member.step(Input::Lacks(Shortage::Quota));
        member.set_alarm(has_alarm);
        member.step(Input::Lacks(snapshot));
        assert_eq!(member.step(Input::Lacks(Shortage::Quota)), None);
        assert_eq!(member.measure(Some(snapshot), false), None);
        assert_eq!(member.policy.shortage(), Some(snapshot));
    }
}

#[test]
fn a_stall_ends_when_a_retry_has_not_failed() {
    let measured = Input::Measured { lacks: None, has_ample_quota: true, is_busy: false };
    let (mut member, failed) = (Member::new(false), Input::Failed(Shortage::WalDisk));
    let is_stalled = [failed, measured, failed, measured, measured].map(|input| {
        member.step(input);
        member.policy.is_stalled()
    });
    assert_eq!(is_stalled, [true, true, true, true, false]);
}
