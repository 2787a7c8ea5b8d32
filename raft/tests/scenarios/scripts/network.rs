//! The network of a script: selects, delivers, drops and duplicates messages in flight.

use std::collections::VecDeque;

use revd_raft::*;

use crate::scripts::runner::Runner;
use crate::scripts::tokens::Tokens;
use crate::scripts::transcript;
use crate::support::Member;

/// Stops a script whose members never stop sending. No correct script comes close to this limit.
const DELIVERIES_MAX: usize = 5_000;

/// Selects messages by sender, receiver and type. An unset field matches anything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Filter {
    from: Option<NodeId>,
    to: Option<NodeId>,
    kind: Option<String>,
}

/// Which of the matching messages a command applies to, in the order in which they were sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Selection {
    All,
    First,
    Newest,
}

impl Filter {
    /// `[FROM TO [KIND]]`, where `*` stands for any member.
    pub(crate) fn parse(tokens: &mut Tokens) -> Result<Filter, String> {
        let mut one = || match tokens.peek() {
            None | Some("first" | "newest" | "*") => {
                tokens.accept("*");
                Ok(None)
            }
            Some(_) => tokens.node().map(Some),
        };
        let (from, to) = (one()?, one()?);
        let named = tokens.peek().filter(|word| !["first", "newest"].contains(word));
        let kind = named.map(str::to_owned);
        if let Some(kind) = &kind {
            tokens.skip(kind)?;
            if !transcript::KINDS.contains(&kind.as_str()) {
                return Err(format!("{kind} is not a message type"));
            }
        }
        Ok(Filter { from, to, kind })
    }

    pub(crate) fn fits(&self, message: &RaftMessage) -> bool {
        self.from.is_none_or(|from| from == message.from)
            && self.to.is_none_or(|to| to == message.to)
            && self.kind.as_deref().is_none_or(|kind| kind == transcript::kind(&message.body))
    }

    fn is_all(&self) -> bool {
        *self == Filter { from: None, to: None, kind: None }
    }
}

impl Selection {
    pub(crate) fn parse(tokens: &mut Tokens) -> Selection {
        if tokens.accept("first") {
            Selection::First
        } else if tokens.accept("newest") {
            Selection::Newest
        } else {
            Selection::All
        }
    }
}

impl Runner {
    /// Removes and returns the selected messages. Held messages stay unless the filter names them.
    fn pick(
        &mut self,
        filter: &Filter,
        selection: Selection,
    ) -> Result<VecDeque<RaftMessage>, String> {
        let held = |message: &RaftMessage| self.held.iter().any(|held| held.fits(message));
        let meant =
            |message: &RaftMessage| filter.fits(message) && !(filter.is_all() && held(message));
        let (mut picked, left): (VecDeque<_>, VecDeque<_>) =
            self.cluster.in_flight.iter().cloned().partition(meant);
        if picked.is_empty() {
            return Err("no such message is in flight".to_owned());
        }
        let mut back = VecDeque::new();
        match selection {
            Selection::All => {}
            Selection::First => back = picked.split_off(1),
            Selection::Newest => {
                back = picked.split_off(picked.len() - 1);
                std::mem::swap(&mut back, &mut picked);
            }
        }
        // The other messages keep their order, except for those next to the chosen one.
        self.cluster.in_flight = back.into_iter().chain(left).collect();
        Ok(picked)
    }

    pub(crate) fn deliver(&mut self, filter: &Filter, selection: Selection) -> Result<(), String> {
        for message in self.pick(filter, selection)? {
            self.arrive(message);
        }
        Ok(())
    }

    pub(crate) fn lose(&mut self, filter: &Filter, selection: Selection) -> Result<(), String> {
        for message in self.pick(filter, selection)? {
            self.is_lost(message);
        }
        Ok(())
    }

    /// Duplicates the chosen messages.
    pub(crate) fn repeat(&mut self, filter: &Filter, selection: Selection) -> Result<(), String> {
        let picked = self.pick(filter, selection)?;
        self.cluster.in_flight.extend(picked.iter().cloned());
        self.cluster.in_flight.extend(picked);
        Ok(())
    }

    /// Delivers messages, including those sent in response, until only held ones are left.
    pub(crate) fn run(&mut self) -> Result<(), String> {
        for _ in 0..DELIVERIES_MAX {
            let held = |message: &RaftMessage| self.held.iter().any(|held| held.fits(message));
            let Some(place) = self.cluster.in_flight.iter().position(|message| !held(message))
            else {
                return Ok(());
            };
            if let Some(message) = self.cluster.in_flight.remove(place) {
                self.arrive(message);
            }
        }
        Err(format!("messages do not end after {DELIVERIES_MAX}"))
    }

    fn arrive(&mut self, message: RaftMessage) {
        let (from, to) = (message.from, message.to);
        let up = self.cluster.members.get(&to).is_some_and(Member::is_up);
        if !up || self.cluster.cut.contains(&(from, to)) {
            return self.is_lost(message);
        }
        let kind = transcript::kind(&message.body);
        let delivered = snapshot(&message);
        let begun = self.recorded.len();
        if !(self.quiet && kind.starts_with("heartbeat")) {
            self.record(&format!("{to} gets {kind} from {from}"));
        }
        self.depth += 1;
        self.input(to, RaftInput::Message(message));
        if self.quiet && self.recorded.len() > begun && kind.starts_with("heartbeat") {
            self.recorded.insert(begun, format!("{to} gets {kind} from {from}"));
        }
        if let Some(position) = delivered {
            self.report(from, to, SnapshotOutcome::Delivered(position));
        }
        self.depth -= 1;
    }

    fn is_lost(&mut self, message: RaftMessage) {
        if !(self.quiet && transcript::kind(&message.body).starts_with("heartbeat")) {
            self.record(&format!("lost: {}", transcript::message(&self.cluster, &message)));
        }
        if snapshot(&message).is_some() {
            self.depth += 1;
            self.report(message.from, message.to, SnapshotOutcome::Failed);
            self.depth -= 1;
        }
    }

    /// Reports the outcome of a snapshot to its sender.
    fn report(&mut self, from: NodeId, to: NodeId, outcome: SnapshotOutcome) {
        if self.cluster.members.get(&from).is_some_and(Member::is_up) {
            let what = if outcome == SnapshotOutcome::Failed { "failed" } else { "delivered" };
            self.record(&format!("{from} is told that the snapshot for {to} is {what}"));
            self.input(from, RaftInput::SnapshotReport { to, outcome });
        }
    }
}

fn snapshot(message: &RaftMessage) -> Option<Position> {
    match &message.body {
        Rpc::Snapshot { position, .. } => Some(*position),
        _ => None,
    }
}
