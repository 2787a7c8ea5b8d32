//! Exercises early suspicion and deferral at random, and checks the conditions of early elections
//! and short reads. Breaking one of them loses data only together with several other faults, so the
//! general invariants alone would need too many seeds.

use revd_raft::*;
use revd_sim::{Checked, ensure};

use crate::oracle::has_quorum;
use crate::world::{World, by, note};

impl World {
    /// Lets a driver make arbitrary decisions at a tick.
    pub(crate) fn suspect_and_defer(&mut self, slot: usize) {
        let defers = self.plan.defers && !self.healing && self.chance.permille(700);
        self.totals.deferrals += u64::from(self.members[slot].core().has_deferred());
        self.members[slot].core_mut().defer(defers);
        let awaits_disk = self.plan.defers && !self.healing && !defers;
        self.members[slot].core_mut().apply_only_persisted(awaits_disk);
        if !self.healing && self.chance.permille(self.plan.suspicions) {
            note!(self, "{}: suspects its leader", slot + 1);
            self.members[slot].core_mut().suspect_leader();
        }
    }

    /// Passes a message to its receiver, and checks the immediate reaction.
    pub(crate) fn receive(&mut self, message: RaftMessage) -> Checked<Result<(), RaftError>> {
        let (from, to) = (message.from.0 as usize - 1, message.to.0 as usize - 1);
        note!(self, "{} <- {message:?}", to + 1);
        let member = &mut self.members[to];
        let (before, reads) = (member.status(), member.core().stats().reads);
        let is_pre_vote = matches!(message.body, Rpc::PreVoteResponse { .. });
        if let Rpc::PreVoteResponse { campaign, granted: true, .. } = message.body {
            member.pre_votes.insert((campaign, from));
        }
        let read =
            matches!(message.body, Rpc::ReadIndex { .. }).then(|| allows_short_read(&message));
        let result = member.core_mut().handle(RaftInput::Message(message));
        if let Some(is_allowed) = read.filter(|_| member.core().stats().reads > reads) {
            self.check_short_read(to, from, is_allowed).map_err(by(to))?;
        } else if is_pre_vote
            && (before.role, member.status().role) == (Role::Follower, Role::Candidate)
        {
            self.check_early_campaign(to).map_err(by(to))?;
        }
        self.after(to)?;
        Ok(result)
    }

    fn check_short_read(&mut self, leader: usize, follower: usize, is_allowed: bool) -> Checked {
        self.totals.short_reads += 1;
        // This bug must show as a stale read, or it would no longer test the check of reads.
        if self.bug == Some(Bug::ReadWithoutRound) {
            return Ok(());
        }
        ensure!(is_allowed, "skips the heartbeat round for a request that needs one");
        let configuration = self.members[leader].configuration();
        let is_quorum = has_quorum(configuration, |slot| slot == leader || slot == follower);
        ensure!(is_quorum, "grants a short read to {} in {configuration:?}", follower + 1);
        Ok(())
    }

    fn check_early_campaign(&mut self, slot: usize) -> Checked {
        self.totals.early_campaigns += 1;
        let member = &self.members[slot];
        let Status { term, recovering, .. } = member.status();
        ensure!(!recovering, "campaigns early before its log is recovered");
        let is_change = |entry: &Entry| entry.kind == EntryKind::Configuration;
        ensure!(!member.to_apply.iter().any(is_change), "campaigns early with an unapplied change");
        let agrees = |voter| voter == slot || member.pre_votes.contains(&(term, voter));
        ensure!(has_quorum(member.configuration(), agrees), "campaigns early without a majority");
        Ok(())
    }
}

/// Whether the message is a read request with the mark that FORMAT.md describes.
pub(crate) fn allows_short_read(message: &RaftMessage) -> bool {
    matches!(&message.body, Rpc::ReadIndex { confirms_leader: true, .. })
}
