//! Drives a script's cluster: processes the outputs after each input, and records them in the
//! transcript.

use std::collections::{BTreeMap, BTreeSet};

use revd_raft::*;

use crate::scripts::network::Filter;
use crate::scripts::transcript;
use crate::support::*;

/// Work that can be made to wait for an explicit command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Slow {
    Disk,
    Apply,
    Fetch,
    Install,
}

/// The outcome of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadOutcome {
    At(Index),
    Failed,
}

#[derive(Default)]
pub(crate) struct Runner {
    pub(crate) cluster: Cluster,
    /// The transcript of the current command.
    pub(crate) recorded: Vec<String>,
    pub(crate) depth: usize,
    /// Whether the transcript omits heartbeats and their responses.
    pub(crate) quiet: bool,
    pub(crate) held: Vec<Filter>,
    pub(crate) slow: BTreeSet<(NodeId, Slow)>,
    pub(crate) founders: Configuration,
    /// Settings of every member, by name.
    pub(crate) settings: Vec<(String, u64)>,
    /// The last commit index of each member in the transcript.
    commits: BTreeMap<NodeId, Index>,

    // State for the assertions.
    pub(crate) leaderships: BTreeSet<(NodeId, Term)>,
    pub(crate) reads: BTreeMap<ReadId, ReadOutcome>,
    /// The `RaftError` variant of each rejected input.
    pub(crate) rejections: Vec<String>,
    /// Every message so far, without its entries.
    pub(crate) sent: Vec<RaftMessage>,
    pub(crate) installed: BTreeMap<NodeId, Index>,
}

impl Runner {
    pub(crate) fn record(&mut self, line: &str) {
        self.recorded.push(format!("{}{line}", "  ".repeat(self.depth)));
    }

    pub(crate) fn raft(&self, node: NodeId) -> Result<&Raft, String> {
        let member = self.cluster.members.get(&node).ok_or(format!("there is no member {node}"))?;
        member.raft.as_ref().ok_or(format!("{node} is down"))
    }

    pub(crate) fn member(&mut self, node: NodeId) -> Result<&mut Member, String> {
        self.cluster.members.get_mut(&node).ok_or(format!("there is no member {node}"))
    }

    fn is_fast(&self, node: NodeId, what: Slow) -> bool {
        !self.slow.contains(&(node, what))
    }

    /// Gives a member an input, and does all work that follows at this member.
    pub(crate) fn input(&mut self, node: NodeId, input: RaftInput) {
        let taken = self.cluster.raft(node.0).handle(input);
        self.record_rejection(taken.map(drop));
        self.process(node);
    }

    pub(crate) fn record_rejection(&mut self, taken: Result<(), RaftError>) {
        if let Err(refused) = taken {
            let name: String =
                format!("{refused:?}").chars().take_while(char::is_ascii_alphabetic).collect();
            self.record(&format!("refused ({name}): {refused}"));
            self.rejections.push(name);
        }
    }

    /// Does all work that is due at a member, except for slow work.
    pub(crate) fn process(&mut self, node: NodeId) {
        loop {
            self.notice_commit(node);
            let Some(output) = self.cluster.output(node) else { return };
            self.notice_commit(node);
            let mut busy = !output.is_empty();
            self.record_output(node, &output);
            let snapshots = output.snapshots.len();
            self.cluster.process_output(node, output);
            self.sent.extend(self.cluster.in_flight.iter().rev().take(snapshots).cloned());
            if self.is_fast(node, Slow::Disk) {
                busy |= self.finish_persist(node);
            }
            if self.is_fast(node, Slow::Fetch) {
                while self.finish_fetch(node) {
                    busy = true;
                }
            }
            if self.is_fast(node, Slow::Apply) {
                busy |= self.apply(node);
            }
            if self.is_fast(node, Slow::Install) {
                busy |= self.install(node, true);
            }
            if !busy {
                return;
            }
        }
    }

    fn notice_commit(&mut self, node: NodeId) {
        let Ok(commit) = self.raft(node).map(|raft| raft.status().commit) else { return };
        let known = self.commits.insert(node, commit);
        if known.is_some_and(|known| known < commit) {
            self.record(&format!("{node} knows {commit} to be committed"));
        }
    }

    fn record_output(&mut self, node: NodeId, output: &RaftOutput) {
        if let Some(role) = output.role {
            self.record(&transcript::role(node, role));
            if role.role == Role::Leader {
                self.leaderships.insert((node, role.term));
            }
        }
        if let Some(persist) = &output.persist {
            let verb = if self.is_fast(node, Slow::Disk) { "writes" } else { "begins to write" };
            self.record(&format!("{node} {verb} {}", transcript::persist(&self.cluster, persist)));
        }
        for message in &output.messages {
            self.sent.push(message.clone());
            if !(self.quiet && transcript::kind(&message.body).starts_with("heartbeat")) {
                self.record(&transcript::message(&self.cluster, message));
            }
        }
        for request in &output.snapshots {
            let SnapshotRequest { to, term, after } = request;
            self.record(&format!("{node} → {to}, term {term}: a snapshot, of {after} or later"));
        }
        for ready in &output.reads {
            self.record(&format!("{node} may serve read {} at {}", ready.id, ready.index));
            self.reads.insert(ready.id, ReadOutcome::At(ready.index));
        }
        for read in &output.reads_failed {
            self.record(&format!("{node} gives up read {read}"));
            self.reads.insert(*read, ReadOutcome::Failed);
        }
        for fetch in &output.fetches {
            self.record(&format!("{node} fetches {} to {}", fetch.first, fetch.last));
        }
        if let Some(install) = &output.install {
            self.record(&format!("{node} is to install the snapshot of {}", install.position));
        }
    }

    pub(crate) fn finish_persist(&mut self, node: NodeId) -> bool {
        let Some(persist) = self.cluster.member(node.0).persist.clone() else { return false };
        if !self.is_fast(node, Slow::Disk) {
            let what = transcript::persist(&self.cluster, &persist);
            self.record(&format!("{node} has written {what}"));
        }
        self.cluster.member(node.0).finish_persist()
    }

    pub(crate) fn finish_fetch(&mut self, node: NodeId) -> bool {
        let member = self.cluster.member(node.0);
        if !member.is_up() || !member.finish_fetch() {
            return false;
        }
        self.record(&format!("{node} has fetched"));
        true
    }

    /// Applies the committed entries, up to and including the next configuration change.
    pub(crate) fn apply(&mut self, node: NodeId) -> bool {
        let mut applied = Vec::new();
        let mut now = String::new();
        while let Some(entry) = self.cluster.member(node.0).committed.front().cloned() {
            applied.push(entry.clone());
            let before = self.cluster.member(node.0).state.configuration.clone();
            self.cluster.apply(node);
            if entry.kind == EntryKind::Configuration {
                let after = &self.cluster.member(node.0).state.configuration;
                now = match *after == before {
                    true => ", which changes nothing".to_owned(),
                    false => format!(": {}", transcript::configuration(after)),
                };
                break;
            }
        }
        if !applied.is_empty() {
            let entries = transcript::entries(&self.cluster, &applied);
            self.record(&format!("{node} applies {entries}{now}"));
        }
        !applied.is_empty()
    }

    /// Installs the pending snapshot, or reports that the installation failed.
    pub(crate) fn install(&mut self, node: NodeId, works: bool) -> bool {
        let member = self.cluster.member(node.0);
        let Some(position) = member.install.as_ref().map(|install| install.position) else {
            return false;
        };
        if works {
            self.cluster.finish_install(node);
            self.installed.insert(node, position.index);
            let members =
                transcript::configuration(&self.cluster.member(node.0).state.configuration);
            self.record(&format!("{node} has installed the snapshot of {position}: {members}"));
        } else {
            member.install = None;
            self.record(&format!("{node} cannot use the snapshot of {position}"));
            let taken = self.cluster.raft(node.0).handle(RaftInput::InstallFailed(position));
            self.record_rejection(taken);
        }
        true
    }

    /// Records a member's initial state in the transcript.
    pub(crate) fn started(&mut self, node: NodeId) -> Result<(), String> {
        let raft = self.raft(node)?;
        let Status { term, commit, recovering, .. } = raft.status();
        let line = format!(
            "{node} starts in term {term}, log [{}], committed {commit}; {}{}",
            transcript::terms(raft),
            transcript::configuration(raft.configuration()),
            if recovering { "; recovering" } else { "" }
        );
        self.commits.insert(node, commit);
        self.record(&line);
        self.process(node);
        Ok(())
    }
}
