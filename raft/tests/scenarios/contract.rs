//! Tests of the contract between `Raft` and the application that drives it, in the order in which
//! the crate documentation states the rules.

use bytes::Bytes;
use revd_raft::*;

const ME: NodeId = NodeId(1);

/// A new member with an empty log.
fn new_member() -> Raft {
    restarted(config(), HardState::default(), Position::default(), Vec::new()).unwrap()
}

fn config() -> Config {
    Config::new(ME)
}

fn restarted(
    config: Config,
    hard_state: HardState,
    applied: Position,
    log: Vec<Entry>,
) -> Result<Raft, StartError> {
    let mut restart =
        InitialState::new(&config, hard_state, applied, Configuration::single_voter(ME));
    for entry in log {
        restart.push(entry)?;
    }
    Raft::new(config, restart, 1)
}

/// A leader in term 1, with its first entry applied and no pending work.
fn leader() -> Raft {
    leader_with(config())
}

fn leader_with(config: Config) -> Raft {
    let mut raft =
        restarted(config, HardState::default(), Position::default(), Vec::new()).unwrap();
    raft.handle(RaftInput::Campaign).unwrap();
    settle(&mut raft);
    assert_eq!(raft.status().role, Role::Leader);
    assert_eq!(raft.status().applied, Index(1));
    raft
}

/// Persists and applies until no work is left. Returns the applied entries.
fn settle(raft: &mut Raft) -> Vec<Entry> {
    let mut applied = Vec::new();
    loop {
        let output = raft.take_output();
        if output.is_empty() {
            return applied;
        }
        if let Some(persist) = output.persist {
            raft.handle(RaftInput::Persisted(persist.number)).unwrap();
        }
        for entry in output.committed {
            raft.handle(RaftInput::Applied(entry.index)).unwrap();
            applied.push(entry);
        }
    }
}

fn entry(index: u64, term: u64) -> Entry {
    let data = Bytes::from(format!("entry {index}"));
    Entry { term: Term(term), index: Index(index), kind: EntryKind::Normal, data }
}

fn change(index: u64, term: u64) -> Entry {
    Entry { kind: EntryKind::Configuration, ..entry(index, term) }
}

fn voted(term: u64) -> HardState {
    HardState { term: Term(term), vote: Some(ME) }
}

fn persist(output: RaftOutput) -> Persist {
    output.persist.expect("something to persist")
}

#[test]
fn a_member_leads_only_when_its_vote_is_durable() {
    let mut raft = new_member();
    raft.handle(RaftInput::Campaign).unwrap();
    let output = raft.take_output();
    let role = RoleChange { term: Term(1), role: Role::Candidate, leader: None };
    assert_eq!(output.role, Some(role));
    let vote = persist(output);
    assert_eq!(vote.hard_state, Some(voted(1)));
    assert!(vote.entries.is_empty());
    assert_eq!(raft.propose(Bytes::new()), Err(RaftError::NotLeader { leader: None }));

    raft.handle(RaftInput::Persisted(vote.number)).unwrap();
    let output = raft.take_output();
    let role = RoleChange { term: Term(1), role: Role::Leader, leader: Some(ME) };
    assert_eq!(output.role, Some(role));
    let first = persist(output);
    assert_eq!(first.hard_state, None);
    assert_eq!(first.entries[0].kind, EntryKind::Empty);
    assert_eq!(first.entries[0].position(), Position::new(Index(1), Term(1)));
}

#[test]
fn a_member_campaigns_when_its_election_timeout_expires() {
    let mut raft = new_member();
    let timeout = (0..).find(|_| {
        raft.handle(RaftInput::Tick).unwrap();
        raft.status().role == Role::Candidate
    });
    assert!((99..200).contains(&timeout.unwrap()), "{timeout:?}");
    let term = raft.status().term;
    for _ in 0..1_000 {
        raft.handle(RaftInput::Tick).unwrap();
    }
    assert_eq!(raft.status().term, term, "a slow disk does not raise the term");
}

#[test]
fn election_timeouts_differ_between_seeds() {
    let timeout = |seed| {
        let restart = InitialState::new(
            &config(),
            HardState::default(),
            Position::default(),
            Configuration::single_voter(ME),
        );
        let mut raft = Raft::new(config(), restart, seed).unwrap();
        let mut ticks = 0;
        while raft.status().role == Role::Follower {
            raft.handle(RaftInput::Tick).unwrap();
            ticks += 1;
        }
        ticks
    };
    let drawn: std::collections::BTreeSet<u32> = (0..400).map(timeout).collect();
    assert!(drawn.len() > 90, "only {} of 100 timeouts are different", drawn.len());
    assert!(drawn.iter().all(|ticks| (100..200).contains(ticks)));
}

#[test]
fn a_repeated_report_does_not_complete_the_next_persist() {
    let mut raft = leader();
    let durable = raft.propose(Bytes::from_static(b"a")).unwrap().index;
    let found = persist(raft.take_output()).number;
    raft.handle(RaftInput::Persisted(found)).unwrap();
    raft.propose(Bytes::from_static(b"b")).unwrap();
    let outstanding = Some(persist(raft.take_output()).number);
    let rejected = raft.handle(RaftInput::Persisted(found));
    assert_eq!(rejected, Err(RaftError::NotPersisting { outstanding, found }));
    assert_eq!(raft.status().persisted, durable);
}

#[test]
fn waiting_proposals_share_a_persist() {
    let mut raft = leader();
    raft.propose(Bytes::from_static(b"a")).unwrap();
    let first = persist(raft.take_output());
    assert_eq!(first.entries.len(), 1);
    for _ in 0..5 {
        raft.propose(Bytes::from_static(b"b")).unwrap();
    }
    assert!(raft.take_output().is_empty(), "one persist at a time");
    raft.handle(RaftInput::Persisted(first.number)).unwrap();
    let output = raft.take_output();
    assert_eq!(output.committed.len(), 1);
    let second = persist(output);
    assert_eq!(second.entries.len(), 5);
    assert_eq!(raft.status().commit, Index(2));
    raft.handle(RaftInput::Persisted(second.number)).unwrap();
    assert_eq!(raft.status().commit, Index(7));
    assert_eq!(raft.take_output().committed.len(), 5);
}

#[test]
fn entries_of_earlier_terms_are_committed_together_with_one_of_the_own_term() {
    // Section 5.4.2.
    let log = (1..=3).map(|index| entry(index, 1)).collect();
    let mut raft = restarted(config(), voted(1), Position::default(), log).unwrap();
    assert_eq!(raft.status().commit, Index(0));
    raft.handle(RaftInput::Campaign).unwrap();
    let vote = persist(raft.take_output());
    raft.handle(RaftInput::Persisted(vote.number)).unwrap();
    let first = raft.take_output();
    assert!(first.committed.is_empty(), "durable on a majority, but of an earlier term");
    raft.handle(RaftInput::Persisted(persist(first).number)).unwrap();
    let committed = raft.take_output().committed;
    let terms: Vec<u64> = committed.iter().map(|entry| entry.term.0).collect();
    assert_eq!(terms, [1, 1, 1, 2]);
}

#[test]
fn reads_wait_for_a_committed_entry_of_the_term() {
    // Section 8.
    let mut raft = new_member();
    assert_eq!(raft.handle(RaftInput::Read(ReadId(1))), Err(RaftError::NoLeader));
    raft.handle(RaftInput::Campaign).unwrap();
    assert_eq!(raft.handle(RaftInput::Read(ReadId(1))), Err(RaftError::NoLeader));
    let vote = persist(raft.take_output());
    raft.handle(RaftInput::Persisted(vote.number)).unwrap();
    raft.handle(RaftInput::Read(ReadId(1))).unwrap();
    raft.handle(RaftInput::Read(ReadId(2))).unwrap();
    let output = raft.take_output();
    assert!(output.reads.is_empty());
    assert_eq!(raft.status().reads_waiting, 2);
    raft.handle(RaftInput::Persisted(persist(output).number)).unwrap();
    let ready = |id| ReadReady { id: ReadId(id), index: Index(1) };
    assert_eq!(raft.take_output().reads, [ready(1), ready(2)]);
    raft.handle(RaftInput::Read(ReadId(3))).unwrap();
    assert_eq!(raft.take_output().reads, [ready(3)]);
}

#[test]
fn reads_are_bounded() {
    let mut raft = leader_with({
        let mut config = config();
        config.max_reads = 2;
        config
    });
    raft.handle(RaftInput::Read(ReadId(1))).unwrap();
    raft.handle(RaftInput::Read(ReadId(2))).unwrap();
    let rejected = raft.handle(RaftInput::Read(ReadId(3)));
    assert_eq!(rejected, Err(RaftError::TooManyReads { waiting: 2 }));
    assert_eq!(raft.take_output().reads.len(), 2);
    raft.handle(RaftInput::Read(ReadId(3))).unwrap();
}

#[test]
fn a_full_log_rejects_proposals_until_it_drains() {
    let mut raft = leader_with({
        let mut config = config();
        config.max_uncommitted_bytes = 1_000;
        config
    });
    let payload = Bytes::from(vec![0; 400 - Entry::OVERHEAD]);
    raft.propose(payload.clone()).unwrap();
    raft.propose(payload.clone()).unwrap();
    let full = RaftError::Full { uncommitted: 800, bytes: 400, limit: 1_000 };
    assert_eq!(raft.propose(payload.clone()), Err(full.clone()));
    assert_eq!(raft.handle(RaftInput::Propose(payload.clone())), Err(full));
    assert_eq!(raft.status().uncommitted_bytes, 800);
    settle(&mut raft);
    assert_eq!(raft.status().uncommitted_bytes, 0);
    raft.propose(Bytes::from(vec![0; 5_000])).expect("any size is accepted when none waits");
    assert!(matches!(raft.propose(Bytes::new()), Err(RaftError::Full { .. })));
}

#[test]
fn unapplied_entries_are_bounded() {
    let mut raft = leader_with({
        let mut config = config();
        config.max_committed_bytes = 1_000;
        config
    });
    for size in [336, 336, 336, 4_000, 0] {
        raft.propose(Bytes::from(vec![0; size])).unwrap();
    }
    let all = persist(raft.take_output());
    raft.handle(RaftInput::Persisted(all.number)).unwrap();
    let take = |raft: &mut Raft| -> Vec<u64> {
        raft.take_output().committed.iter().map(|entry| entry.index.0).collect()
    };
    assert_eq!(take(&mut raft), [2, 3]);
    assert_eq!(take(&mut raft), [0; 0], "no further entry before one is applied");
    raft.handle(RaftInput::Applied(Index(3))).unwrap();
    assert_eq!(take(&mut raft), [4]);
    assert_eq!(take(&mut raft), [0; 0]);
    raft.handle(RaftInput::Applied(Index(4))).unwrap();
    assert_eq!(take(&mut raft), [5], "one entry of any size if none is pending");
    raft.handle(RaftInput::Applied(Index(5))).unwrap();
    assert_eq!(take(&mut raft), [6]);
    raft.handle(RaftInput::Applied(Index(6))).unwrap();
    for _ in 0..3 {
        raft.propose(Bytes::from(vec![0; 336])).unwrap();
    }
    let all = persist(raft.take_output());
    raft.handle(RaftInput::Persisted(all.number)).unwrap();
    assert_eq!(take(&mut raft), [7, 8], "applied entries no longer count");
}

#[test]
fn no_entry_is_delivered_while_a_change_is_pending() {
    let mut raft = leader();
    raft.propose(Bytes::from_static(b"before")).unwrap();
    let keep = Bytes::from_static(b"keep");
    let place = raft.propose_conf_change(&ConfChange::Noop, keep.clone()).unwrap();
    raft.propose(Bytes::from_static(b"behind")).unwrap();
    let pending = RaftError::ConfigurationPending { index: place.index };
    assert_eq!(raft.propose_conf_change(&ConfChange::Noop, keep.clone()), Err(pending));
    let all = persist(raft.take_output());
    raft.handle(RaftInput::Persisted(all.number)).unwrap();
    let committed = raft.take_output().committed;
    assert_eq!(committed.last().map(Entry::position), Some(place));
    raft.handle(RaftInput::Applied(Index(2))).unwrap();
    let passed = raft.handle(RaftInput::Applied(Index(3)));
    let rejected = RaftError::NotHandedOut { found: Index(3), from: Index(2), to: Index(2) };
    assert_eq!(passed, Err(rejected));
    assert!(raft.take_output().is_empty());
    let configuration = Configuration::single_voter(ME);
    raft.handle(RaftInput::ConfigurationApplied { index: Index(3), configuration }).unwrap();
    assert_eq!(raft.status().applied, Index(3));
    assert_eq!(raft.take_output().committed[0].index, Index(4));

    let place = raft.propose_conf_change(&ConfChange::Noop, keep).unwrap();
    let next = persist(raft.take_output());
    raft.handle(RaftInput::Persisted(next.number)).unwrap();
    assert_eq!(raft.take_output().committed.len(), 1);
    raft.handle(RaftInput::ConfigurationRejected { index: place.index }).unwrap();
    assert_eq!(raft.status().applied, place.index);
}

#[test]
fn an_invalid_change_is_rejected() {
    let mut raft = leader();
    let data = Bytes::from_static(b"data");
    let rejected = raft.propose_conf_change(&ConfChange::Noop, Bytes::new());
    assert_eq!(rejected, Err(RaftError::ChangeWithoutData));
    let remove = ConfChange::Simple(ChangeStep::Remove(ME));
    let rejected = raft.propose_conf_change(&remove, data.clone());
    assert_eq!(rejected, Err(RaftError::Change(ChangeError::NoVoter)));
    let again = ConfChange::Simple(ChangeStep::AddVoter(ME));
    let rejected = raft.propose_conf_change(&again, data);
    assert_eq!(rejected, Err(RaftError::Change(ChangeError::Repeated { node: ME })));
    assert_eq!(raft.configuration(), &Configuration::single_voter(ME));
}

#[test]
fn a_restarted_member_fetches_entries_that_are_not_in_memory() {
    let mut config = config();
    config.tail_bytes = 500;
    config.max_committed_bytes = 700;
    let log: Vec<Entry> = (1..=100).map(|index| entry(index, 1)).collect();
    let mut raft = restarted(config, voted(1), Position::default(), log.clone()).unwrap();
    assert!(raft.status().memory_bytes <= 500);
    raft.handle(RaftInput::Campaign).unwrap();
    let mut applied = Vec::new();
    let mut fetches = 0;
    while applied.len() < 101 {
        let output = raft.take_output();
        if let Some(persist) = output.persist {
            raft.handle(RaftInput::Persisted(persist.number)).unwrap();
        }
        for entry in output.committed {
            raft.handle(RaftInput::Applied(entry.index)).unwrap();
            applied.push(entry);
        }
        for Fetch { number, first, last, max_bytes } in output.fetches {
            fetches += 1;
            let mut bytes = 0;
            let range = &log[first.0 as usize - 1..last.0 as usize];
            let fits = |entry: &&Entry| {
                bytes += entry.bytes();
                bytes <= max_bytes
            };
            let entries = range.iter().take_while(fits).cloned().collect();
            raft.handle(RaftInput::Fetched(Fetched { number, entries })).unwrap();
        }
    }
    assert_eq!(applied[..100], log[..]);
    assert_eq!(applied[100].kind, EntryKind::Empty);
    assert!(fetches > 5, "{fetches} fetches");
    assert_eq!(raft.stats().fetches, fetches);
}

#[test]
fn fetched_entries_are_checked() {
    let mut config = config();
    config.tail_bytes = Entry::OVERHEAD;
    let log: Vec<Entry> = (1..=9).map(|index| entry(index, 1)).collect();
    let mut raft = restarted(config, voted(1), Position::default(), log.clone()).unwrap();
    raft.handle(RaftInput::Campaign).unwrap();
    let fetch = loop {
        let output = raft.take_output();
        if let Some(fetch) = output.fetches.first() {
            break *fetch;
        }
        raft.handle(RaftInput::Persisted(persist(output).number)).unwrap();
    };
    assert_eq!((fetch.first, fetch.last), (Index(1), Index(9)));
    let number = fetch.number;
    let wrong = |entries: Vec<Entry>, expected: u64| {
        let found = entries.iter().find(|entry| {
            entry.index != Index(expected) || entry.term != Term(1) || entry.index > fetch.last
        });
        let found = if expected == 1 && entries.is_empty() { None } else { found.cloned() };
        RaftError::WrongEntries {
            number,
            expected: Index(expected),
            found: found.map(|entry| entry.position()),
        }
    };
    for (entries, expected) in [(vec![], 1), (vec![entry(2, 1)], 1), (vec![entry(1, 2)], 1)] {
        let rejected =
            raft.handle(RaftInput::Fetched(Fetched { number, entries: entries.clone() }));
        assert_eq!(rejected, Err(wrong(entries, expected)));
    }
    let beyond: Vec<Entry> = (1..=10).map(|index| entry(index, 1)).collect();
    let rejected = raft.handle(RaftInput::Fetched(Fetched { number, entries: beyond }));
    assert!(matches!(rejected, Err(RaftError::WrongEntries { expected: Index(10), .. })));
    raft.handle(RaftInput::Fetched(Fetched { number, entries: log.clone() })).unwrap();
    raft.handle(RaftInput::Fetched(Fetched { number, entries: log })).expect("late, dropped");
    assert_eq!(raft.take_output().committed.len(), 9);
    assert_eq!(raft.take_output().committed.len(), 1, "the rest comes from memory");
}

#[test]
fn two_changes_in_a_log_prove_that_the_first_is_committed() {
    // The leader proposed the second change only after applying the first. So this member must
    // apply the first change before it counts votes.
    let log = vec![entry(1, 1), change(2, 1), entry(3, 1), change(4, 1)];
    let mut raft = restarted(config(), voted(1), Position::default(), log).unwrap();
    assert_eq!(raft.status().commit, Index(2));
    raft.handle(RaftInput::Campaign).unwrap();
    assert_eq!(raft.status().role, Role::Follower, "the campaign is postponed");
    let output = raft.take_output();
    assert!(output.persist.is_none());
    assert_eq!(output.committed.len(), 2);
    raft.handle(RaftInput::ConfigurationRejected { index: Index(2) }).unwrap();
    assert_eq!(raft.status().role, Role::Candidate);
}

#[test]
fn a_single_change_in_the_log_does_not_prevent_a_campaign() {
    let log = vec![entry(1, 1), change(2, 1), entry(3, 1)];
    let mut raft = restarted(config(), voted(1), Position::default(), log).unwrap();
    raft.handle(RaftInput::Campaign).unwrap();
    assert_eq!(raft.status().role, Role::Candidate);
    settle_changes(&mut raft);
    assert_eq!(raft.status().applied, Index(4));
}

fn settle_changes(raft: &mut Raft) {
    loop {
        let output = raft.take_output();
        if output.is_empty() {
            return;
        }
        if let Some(persist) = output.persist {
            raft.handle(RaftInput::Persisted(persist.number)).unwrap();
        }
        for Entry { kind, index, .. } in output.committed {
            let report = match kind {
                EntryKind::Configuration => RaftInput::ConfigurationRejected { index },
                EntryKind::Normal | EntryKind::Empty => RaftInput::Applied(index),
            };
            raft.handle(report).unwrap();
        }
    }
}

#[test]
fn released_entries_are_no_longer_in_the_log() {
    let mut raft = leader();
    for _ in 0..9 {
        raft.propose(Bytes::new()).unwrap();
    }
    settle(&mut raft);
    assert_eq!(raft.status().first, Index(1));
    raft.handle(RaftInput::Checkpointed(Index(6))).unwrap();
    assert_eq!(raft.status().first, Index(7));
    raft.handle(RaftInput::Checkpointed(Index(3))).unwrap();
    assert_eq!(raft.status().first, Index(7), "releasing fewer entries changes nothing");
    assert_eq!(raft.term_at(Index(5)), None);
    assert_eq!(raft.term_at(Index(6)), Some(Term(1)), "the next append must name this position");
    let rejected = raft.handle(RaftInput::Checkpointed(Index(11)));
    let error = RaftError::ReleasedTooMuch { found: Index(11), applied: Index(10) };
    assert_eq!(rejected, Err(error));
}

#[test]
fn truncated_entries_that_return_are_not_durable_until_rewritten() {
    let mut raft = follower(config(), Position::default(), &[entry(1, 2)]);
    for (leader, term, entry, commit) in [(2, 3, entry(1, 1), 0), (3, 4, entry(1, 2), 1)] {
        let previous = Position::default();
        let body = Rpc::Append { previous, entries: vec![entry], commit: Index(commit) };
        let message = RaftMessage { from: NodeId(leader), to: ME, term: Term(term), body };
        raft.handle(RaftInput::Message(message)).unwrap();
    }
    let output = raft.take_output();
    assert_eq!(output.committed, [entry(1, 2)], "the disk has held this entry all the time");
    raft.handle(RaftInput::Applied(Index(1))).unwrap();
    let persist = persist(output);
    assert_eq!(persist.truncate_from, Some(Index(1)));
    assert_eq!(raft.status().persisted, Index(0), "a crash after the cut would lose the entry");
    raft.handle(RaftInput::Persisted(persist.number)).unwrap();
    assert_eq!(raft.status().persisted, Index(1));
}

#[test]
fn without_a_leader_nothing_is_forwarded() {
    let mut raft = new_member();
    assert_eq!(raft.handle(RaftInput::Propose(Bytes::new())), Err(RaftError::NoLeader));
    let change = RaftInput::ProposeConfiguration { change: ConfChange::Noop, data: "keep".into() };
    assert_eq!(raft.handle(change.clone()), Err(RaftError::NoLeader));
    let mut raft = leader();
    raft.handle(RaftInput::Propose(Bytes::new())).unwrap();
    raft.handle(change).unwrap();
    assert_eq!(raft.status().last.index, Index(3));
}

/// A driver uses a proposal's term to detect that it was lost. So the proposal must be forwarded to
/// that term's leader, or not at all.
#[test]
fn a_proposal_is_not_forwarded_in_a_later_term() {
    let voters = Configuration::new([ME, NodeId(2), NodeId(3)], []).unwrap();
    let restart = InitialState::new(&config(), HardState::default(), Position::default(), voters);
    let mut raft = Raft::new(config(), restart, 1).unwrap();
    let heartbeat = |from, term| {
        let body = Rpc::Heartbeat { commit: Index(0), round: 1 };
        RaftInput::Message(RaftMessage { from: NodeId(from), to: ME, term: Term(term), body })
    };
    let proposed_to = |raft: &mut Raft| {
        let messages = raft.take_output().messages;
        let is_proposal = |message: &&RaftMessage| matches!(message.body, Rpc::Propose { .. });
        messages.iter().find(is_proposal).map(|message| message.to)
    };
    raft.handle(heartbeat(2, 1)).unwrap();
    raft.handle(RaftInput::Propose("kept".into())).unwrap();
    assert_eq!(proposed_to(&mut raft), Some(NodeId(2)));
    raft.handle(RaftInput::Propose("lost".into())).unwrap();
    raft.handle(heartbeat(3, 2)).unwrap();
    assert_eq!(proposed_to(&mut raft), None);
}

#[test]
fn a_leader_without_a_possible_successor_stays() {
    let mut raft = leader();
    raft.handle(RaftInput::Transfer(ME)).unwrap();
    let rejected = raft.handle(RaftInput::Transfer(NodeId(2)));
    assert_eq!(rejected, Err(RaftError::NotVoter { node: NodeId(2) }));
    raft.handle(RaftInput::Campaign).unwrap();
    raft.handle(RaftInput::LeaderLost(ME)).unwrap();
    raft.handle(RaftInput::Unreachable(NodeId(2))).unwrap();
    assert!(raft.take_output().is_empty());
    assert_eq!(raft.status().role, Role::Leader);
}

#[test]
fn a_member_with_an_empty_configuration_does_not_campaign() {
    let restart = InitialState::new(
        &config(),
        HardState::default(),
        Position::default(),
        Configuration::default(),
    );
    let mut raft = Raft::new(config(), restart, 1).unwrap();
    assert_eq!(raft.handle(RaftInput::Campaign), Err(RaftError::NotVoter { node: ME }));
    for _ in 0..1_000 {
        raft.handle(RaftInput::Tick).unwrap();
    }
    assert!(raft.take_output().is_empty());
}

#[test]
fn a_start_checks_the_state_from_the_disk() {
    let applied = Position::new(Index(5), Term(2));
    let start = |hard_state, log| restarted(config(), hard_state, applied, log).map(drop);
    start(voted(2), vec![]).unwrap();
    start(voted(2), vec![entry(6, 2)]).unwrap();
    start(voted(2), vec![entry(4, 1), entry(5, 2), entry(6, 2)]).unwrap();
    let out_of_order =
        |expected, found| StartError::OutOfOrder { expected: Index(expected), found };
    let gap = entry(7, 2).position();
    assert_eq!(start(voted(2), vec![entry(7, 2)]), Err(out_of_order(6, gap)));
    let log = vec![entry(6, 2), entry(6, 2)];
    assert_eq!(start(voted(2), log), Err(out_of_order(7, entry(6, 2).position())));
    let fell = StartError::TermFell { previous: Term(2), found: entry(6, 1).position() };
    assert_eq!(start(voted(2), vec![entry(6, 1)]), Err(fell));
    let other = StartError::BehindApplied { applied, found: Some(Term(1)) };
    assert_eq!(start(voted(2), vec![entry(4, 1), entry(5, 1)]), Err(other));
    let short = StartError::BehindApplied { applied, found: None };
    assert_eq!(start(voted(2), vec![entry(3, 1), entry(4, 1)]), Err(short));
    let ahead = StartError::AheadOfTerm { found: entry(6, 3).position(), term: Term(2) };
    assert_eq!(start(voted(2), vec![entry(6, 3)]), Err(ahead));
    let ahead = StartError::AheadOfTerm { found: applied, term: Term(1) };
    assert_eq!(start(voted(1), vec![]), Err(ahead));
    let huge = StartError::OutOfRange(u64::MAX);
    assert_eq!(start(voted(2), vec![entry(u64::MAX, 2)]), Err(huge.clone()));
    assert_eq!(start(voted(u64::MAX), vec![]), Err(huge));
}

#[test]
fn settings_are_checked() {
    let wrong = |change: fn(&mut Config)| {
        let mut config = config();
        change(&mut config);
        config.validate().expect_err("these settings cannot work")
    };
    config().validate().unwrap();
    assert_eq!(wrong(|config| config.id = NodeId(0)), ConfigError::NoId);
    let zero = |setting| ConfigError::Zero { setting };
    assert_eq!(wrong(|config| config.heartbeat_ticks = 0), zero("heartbeat_ticks"));
    assert_eq!(wrong(|config| config.max_reads = 0), zero("max_reads"));
    let short = ConfigError::ElectionTooShort { election: 19, heartbeat: 10 };
    assert_eq!(wrong(|config| config.election_ticks = 19), short);
}

#[test]
fn the_highest_term_causes_no_panic() {
    let last = u64::MAX / 4;
    let mut raft = restarted(config(), voted(last), Position::default(), Vec::new()).unwrap();
    let rejected = raft.handle(RaftInput::Campaign);
    assert_eq!(rejected, Err(RaftError::TermsExhausted { term: Term(last) }));
    assert!(raft.take_output().is_empty());
}

#[test]
fn neither_a_recovery_nor_a_suspicion_goes_beyond_the_highest_term() {
    let last = u64::MAX / 4;
    let voters = Configuration::single_voter(ME);
    let mut restart = InitialState::new(&config(), voted(last), Position::default(), voters);
    restart.recovering();
    assert_eq!(Raft::new(config(), restart, 1).unwrap().status().term, Term(last));

    let mut raft = follower(config(), Position::default(), &[]);
    raft.handle(from_leader(last, Rpc::Heartbeat { commit: Index(0), round: 1 })).unwrap();
    raft.take_messages();
    raft.suspect_leader();
    assert_eq!(raft.take_messages(), []);
}

/// A member of a cluster of three, with this log and a part of it applied.
fn follower(config: Config, applied: Position, log: &[Entry]) -> Raft {
    let voters = Configuration::new([ME, NodeId(2), NodeId(3)], []).unwrap();
    let term = log.last().map_or(Term(0), |entry| entry.term);
    let mut restart = InitialState::new(&config, HardState { term, vote: None }, applied, voters);
    log.iter().for_each(|entry| restart.push(entry.clone()).unwrap());
    Raft::new(config, restart, 1).unwrap()
}

fn from_leader(term: u64, body: Rpc) -> RaftInput {
    RaftInput::Message(RaftMessage { from: NodeId(2), to: ME, term: Term(term), body })
}

#[test]
fn a_snapshot_is_installed_once_no_fetch_is_under_way() {
    let mut config = config();
    config.tail_bytes = 1;
    let log: Vec<Entry> = (1..=9).map(|index| entry(index, 1)).collect();
    let mut raft = follower(config, Position::default(), &log);
    let previous = log[8].position();
    let append = Rpc::Append { previous, entries: Vec::new(), commit: previous.index };
    raft.handle(from_leader(1, append)).unwrap();
    let fetch = raft.take_output().fetches[0];
    let position = Position::new(Index(20), Term(1));
    let configuration = raft.configuration().clone();
    raft.handle(from_leader(1, Rpc::Snapshot { position, configuration })).unwrap();
    assert_eq!(raft.take_output().install, None, "the fetch reads the log that would be replaced");
    let entries = log[..3].to_vec();
    raft.handle(RaftInput::Fetched(Fetched { number: fetch.number, entries })).unwrap();
    let output = raft.take_output();
    assert_eq!(output.install.map(|install| install.position), Some(position));
    assert!(output.committed.is_empty() && output.fetches.is_empty());
    raft.handle(RaftInput::Installed(position)).unwrap();
    assert_eq!(raft.status().applied, position.index);
}

#[test]
fn an_append_that_contradicts_a_committed_entry_is_rejected() {
    let log = [entry(1, 3), entry(2, 3)];
    let mut raft = follower(config(), log[1].position(), &log);
    let previous = Position::new(Index(2), Term(1));
    let append = Rpc::Append { previous, entries: vec![entry(3, 1)], commit: Index(0) };
    let rejected = raft.handle(from_leader(3, append));
    let what = "its entries conflict with committed entries";
    assert_eq!(rejected, Err(RaftError::Malformed { from: NodeId(2), what }));
    assert_eq!(raft.status().last, log[1].position());
}

#[test]
fn a_pre_vote_changes_the_term_only_with_a_new_commit_and_without_a_leader_lease() {
    let log = [entry(1, 1), entry(2, 1)];
    for (has_lease, committed, term, commit) in
        [(false, 1, 1, 1), (true, 2, 1, 1), (false, 2, 3, 2)]
    {
        let mut raft = follower(config(), log[0].position(), &log);
        if has_lease {
            raft.handle(from_leader(1, Rpc::Heartbeat { commit: Index(1), round: 1 })).unwrap();
        }
        let committed = entry(committed, 1).position();
        let body = Rpc::PreVote { campaign: Term(4), last: committed, committed };
        let message = RaftMessage { from: NodeId(3), to: ME, term: Term(3), body };
        raft.handle(RaftInput::Message(message)).unwrap();
        assert_eq!((raft.status().term, raft.status().commit), (Term(term), Index(commit)));
    }
}

/// A crash may lose the term in which a member has learned of a commit, and keep the checkpoint.
#[test]
fn a_leader_that_may_be_deposed_is_in_conflict_only_once_it_commits() {
    let applied = entry(2, 1).position();
    for (previous, entries) in [(entry(1, 1), vec![entry(2, 2)]), (entry(2, 2), Vec::new())] {
        let mut raft = follower(config(), applied, &[entry(1, 1), entry(2, 1)]);
        for (commit, is_conflict) in [(Index(1), false), (Index(2), true)] {
            let (previous, entries) = (previous.position(), entries.clone());
            let append = from_leader(2, Rpc::Append { previous, entries, commit });
            assert_eq!(raft.handle(append).unwrap_err().is_committed_conflict(), is_conflict);
            assert_eq!(raft.status().last, applied);
        }
    }
}

/// A removed member may hold the next change without knowing of its removal, and be elected.
#[test]
fn no_change_substitutes_for_the_seal() {
    let mut raft = leader();
    let add = ConfChange::Simple(ChangeStep::AddVoter(NodeId(2)));
    let index = raft.propose_conf_change(&add, Bytes::from_static(b"add")).unwrap().index;
    let persist = raft.take_output().persist.unwrap();
    raft.handle(RaftInput::Persisted(persist.number)).unwrap();
    assert_eq!(raft.take_output().committed.len(), 1);
    let configuration = raft.configuration().apply(&add).unwrap();
    raft.handle(RaftInput::ConfigurationApplied { index, configuration }).unwrap();
    let learn = ConfChange::Simple(ChangeStep::AddLearner(NodeId(3)));
    let rejected = raft.propose_conf_change(&learn, Bytes::from_static(b"learn"));
    assert_eq!(rejected, Err(RaftError::ConfigurationPending { index: index.next() }));
    assert!(raft.take_output().persist.unwrap().entries[0].is_leave());
}

#[test]
fn candidates_with_shorter_logs_do_not_delay_the_only_one_that_can_win() {
    let voters = Configuration::new([ME, NodeId(2)], []).unwrap();
    let mut restart = InitialState::new(&config(), voted(1), Position::default(), voters);
    restart.push(entry(1, 1)).unwrap();
    let mut raft = Raft::new(config(), restart, 1).unwrap();
    let empty = Position::default();
    let stands = (0..2 * u64::from(config().election_ticks)).any(|tick| {
        let body = Rpc::Vote { last: empty, committed: empty, ignore_lease: false };
        let message = RaftMessage { from: NodeId(2), to: ME, term: Term(tick + 2), body };
        raft.handle(RaftInput::Message(message)).unwrap();
        raft.handle(RaftInput::Tick).unwrap();
        raft.status().role != Role::Follower
    });
    assert!(stands, "two election timeouts have passed: {:?}", raft.status());
}

#[test]
fn no_member_can_have_the_id_0() {
    assert_eq!(Configuration::new([ME, NodeId(0)], []), Err(ChangeError::NoId));
    assert_eq!(Configuration::new([ME], [NodeId(0)]), Err(ChangeError::NoId));
    for step in [ChangeStep::AddVoter(NodeId(0)), ChangeStep::AddLearner(NodeId(0))] {
        let error = leader().propose_change(step).unwrap_err();
        assert!(error == ChangeError::NoId.into() && !error.is_fatal(), "{error}");
    }
    let nobody = Configuration::single_voter(NodeId(0));
    let state = InitialState::new(&config(), HardState::default(), Position::default(), nobody);
    let error = Raft::new(config(), state, 1).unwrap_err();
    assert_eq!(error, StartError::Configuration(ChangeError::NoId));
}
