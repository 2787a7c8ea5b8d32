//! Formats messages, entries and member states for script transcripts.

use revd_raft::*;

use crate::support::{Cluster, change_of};

/// The name of a message type in commands, assertions and transcripts.
pub(crate) fn kind(body: &Rpc) -> &'static str {
    match body {
        Rpc::PreVote { .. } => "pre-vote",
        Rpc::PreVoteResponse { .. } => "pre-vote-answer",
        Rpc::Vote { .. } => "vote",
        Rpc::VoteResponse { .. } => "vote-answer",
        Rpc::Append { .. } => "append",
        Rpc::AppendResponse { .. } => "appended",
        Rpc::AppendRejected { .. } => "append-refused",
        Rpc::Heartbeat { .. } => "heartbeat",
        Rpc::HeartbeatResponse { .. } => "heartbeat-answer",
        Rpc::ReadIndex { .. } => "read",
        Rpc::ReadIndexResponse { .. } => "read-answer",
        Rpc::Propose { .. } => "propose",
        Rpc::TimeoutNow => "timeout-now",
        Rpc::Snapshot { .. } => "snapshot",
        other => panic!("the scripts have no syntax for {other:?}"),
    }
}

pub(crate) const KINDS: [&str; 14] = [
    "pre-vote",
    "pre-vote-answer",
    "vote",
    "vote-answer",
    "append",
    "appended",
    "append-refused",
    "heartbeat",
    "heartbeat-answer",
    "read",
    "read-answer",
    "propose",
    "timeout-now",
    "snapshot",
];

pub(crate) fn message(cluster: &Cluster, message: &RaftMessage) -> String {
    let RaftMessage { from, to, term, body } = message;
    format!("{from} → {to}, term {term}: {} {}", kind(body), fields(cluster, body))
        .trim()
        .to_owned()
}

fn fields(cluster: &Cluster, body: &Rpc) -> String {
    let yes = |granted: &bool| if *granted { "yes" } else { "no" };
    match body {
        Rpc::PreVote { campaign, last, committed } => {
            format!("for term {campaign}? log to {last}, committed {committed}")
        }
        Rpc::PreVoteResponse { campaign, granted, committed } => {
            format!("{} for term {campaign}, committed {committed}", yes(granted))
        }
        Rpc::Vote { last, committed, ignore_lease } => {
            let wanted = if *ignore_lease { ", wanted by the leader" } else { "" };
            format!("for me? log to {last}, committed {committed}{wanted}")
        }
        Rpc::VoteResponse { granted, committed } => {
            format!("{}, committed {committed}", yes(granted))
        }
        Rpc::Append { previous, entries: list, commit } => {
            format!("{} behind {previous}, commit {commit}", entries(cluster, list))
        }
        Rpc::AppendResponse { matched, counts_for_quorum: true } => format!("up to {matched}"),
        Rpc::AppendResponse { matched, counts_for_quorum: false } => {
            format!("up to {matched}, do not count it")
        }
        Rpc::AppendRejected { previous, hint } => {
            format!("behind {previous}, may agree at {hint}")
        }
        Rpc::Heartbeat { commit, round } => format!("round {round}, commit {commit}"),
        Rpc::HeartbeatResponse { round } => format!("round {round}"),
        // Forwarded reads have internal ids, which would only clutter the transcript.
        Rpc::ReadIndex { ids, .. } if ids.len() == 1 => String::new(),
        Rpc::ReadIndex { ids, .. } => format!("index for {}", ids.len()),
        Rpc::ReadIndexResponse { reads } => {
            listed(reads.iter().map(|ready| format!("at {}", ready.index)))
        }
        Rpc::Propose { proposals } => listed(proposals.iter().map(|proposal| match proposal {
            ForwardedProposal::Configuration { change, .. } => self::change(change),
            _ => word(proposal.data()),
        })),
        Rpc::TimeoutNow => String::new(),
        Rpc::Snapshot { position, configuration } => {
            format!("of {position}, {}", self::configuration(configuration))
        }
        other => panic!("the scripts have no syntax for {other:?}"),
    }
}

pub(crate) fn listed(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(" ")
}

/// Entries by position and payload.
pub(crate) fn entries(cluster: &Cluster, list: &[Entry]) -> String {
    let parts: Vec<String> = list.iter().map(|one| entry(cluster, one)).collect();
    format!("[{}]", parts.join(", "))
}

pub(crate) fn entry(cluster: &Cluster, entry: &Entry) -> String {
    let position = entry.position();
    match entry.kind {
        EntryKind::Empty => format!("{position} empty"),
        EntryKind::Normal => format!("{position} {}", word(&entry.data)),
        EntryKind::Configuration if entry.is_leave() => format!("{position} leave or seal"),
        EntryKind::Configuration => {
            format!("{position} {}", change(&change_of(&cluster.changes, entry)))
        }
    }
}

/// A payload, without its padding.
pub(crate) fn word(data: &[u8]) -> String {
    let text = String::from_utf8_lossy(data);
    let stem = text.trim_end_matches('.');
    if stem == text { text.into_owned() } else { format!("{stem}:{}", data.len()) }
}

pub(crate) fn change(change: &ConfChange) -> String {
    let step = |step: &ChangeStep| match step {
        ChangeStep::AddVoter(node) => format!("add {node}"),
        ChangeStep::AddLearner(node) => format!("learn {node}"),
        ChangeStep::Remove(node) => format!("remove {node}"),
    };
    match change {
        ConfChange::Noop => "keep".to_owned(),
        ConfChange::Leave => "leave".to_owned(),
        ConfChange::Simple(one) => step(one),
        ConfChange::Joint { steps, auto_leave } => {
            let stay = if *auto_leave { "" } else { " stay" };
            format!("joint {}{stay}", listed(steps.iter().map(step)))
        }
        other => panic!("the scripts have no syntax for {other:?}"),
    }
}

/// `voters 1 2, outgoing 2 3, learners 4, demoted 3`, without the empty lists.
pub(crate) fn configuration(configuration: &Configuration) -> String {
    let lists = [
        ("voters", configuration.voters()),
        ("outgoing", configuration.outgoing()),
        ("learners", configuration.learners()),
        ("demoted", configuration.demoted()),
    ];
    let parts: Vec<String> = lists
        .into_iter()
        .filter(|(_, list)| !list.is_empty())
        .map(|(name, list)| format!("{name} {}", listed(list.iter().map(NodeId::to_string))))
        .collect();
    if parts.is_empty() { "nobody".to_owned() } else { parts.join(", ") }
}

pub(crate) fn role(node: NodeId, change: RoleChange) -> String {
    let RoleChange { term, role, leader } = change;
    match (role, leader) {
        (Role::Leader, _) => format!("{node} LEADS term {term}"),
        (Role::Candidate, _) => format!("{node} is a candidate in term {term}"),
        (Role::PreCandidate, _) => {
            format!("{node} asks whether it could win term {}", term.0 + 1)
        }
        (Role::Follower, Some(leader)) => format!("{node} follows {leader} in term {term}"),
        (Role::Follower, None) => format!("{node} is in term {term} and knows no leader"),
    }
}

pub(crate) fn persist(cluster: &Cluster, persist: &Persist) -> String {
    let mut parts = Vec::new();
    if let Some(HardState { term, vote }) = persist.hard_state {
        let vote = vote.map_or("no vote".to_owned(), |vote| format!("vote for {vote}"));
        parts.push(format!("term {term}, {vote}"));
    }
    let written = entries(cluster, &persist.entries);
    match persist.truncate_from {
        Some(from) => parts.push(format!("{written} in place of {from} and all behind it")),
        None if persist.entries.is_empty() => {}
        None => parts.push(written),
    }
    parts.join("; ")
}

/// The terms of a log from its first entry on, with a bar after the last durable entry.
pub(crate) fn terms(raft: &Raft) -> String {
    let Status { first, last, persisted, .. } = raft.status();
    let mut parts = Vec::new();
    for index in first.0..=last.index.0 {
        let term = raft.term_at(Index(index));
        parts.push(term.map_or("?".to_owned(), |term| term.to_string()));
        if index == persisted.0 && index != last.index.0 {
            parts.push("|".to_owned());
        }
    }
    parts.join(" ")
}

pub(crate) fn status(raft: &Raft) -> String {
    let status = raft.status();
    let Status { id, term, role, leader, .. } = status;
    let mut text = self::role(id, RoleChange { term, role, leader });
    text += &format!(
        ": log {} to {}, durable {}, committed {}, applied {}; {}",
        status.first,
        status.last,
        status.persisted,
        status.commit,
        status.applied,
        configuration(raft.configuration())
    );
    if status.recovering {
        text += "; recovering";
    }
    text
}

pub(crate) fn peer(peer: &PeerStatus) -> String {
    let PeerStatus { id, matched, next, state, active, .. } = *peer;
    let silent = if active { "" } else { ", silent" };
    format!("{id}: holds {matched}, next {next}, {}{silent}", self::feed(state))
}

pub(crate) fn feed(feed: ProgressState) -> &'static str {
    match feed {
        ProgressState::Probe => "probe",
        ProgressState::Replicate => "replicate",
        ProgressState::Snapshot => "snapshot",
    }
}
