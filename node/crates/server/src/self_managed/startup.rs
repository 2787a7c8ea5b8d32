//! The rounds of a process that has no running member: it is empty, its member was removed, or its
//! data must wait.

use std::path::Path;

use revd_disk::Disk;
use revd_member::Bootstrap;
use revd_member::peer::Origin;
use revd_net::tls::Dialler;
use revd_replica::identity::Record;
use revd_replica::raft_log::vote::VoteFile;
use revd_replica::self_managed::{
    Action, Candidate, CandidateStep, MemberView, Reason, RemovedStep, after_removal,
    before_opening,
};

use super::force::HAS_LEADER;
use super::{Participant, ROUND_INTERVAL, Restart, RestoreSource, Stage, random};

/// How an empty process creates its member.
pub(crate) struct NewMember {
    pub(crate) bootstrap: Bootstrap,
    /// What a founder restores.
    pub(crate) snapshot: Option<RestoreSource>,
}

impl Participant {
    /// Checks that the files that the settings name can be used.
    pub(crate) async fn check_files(&self) -> Result<(), String> {
        self.refresh().await.map(drop)
    }

    /// Waits until this process founds a cluster, or a cluster has added it.
    pub(crate) async fn find_cluster(&self, dialler: &Dialler) -> NewMember {
        let mut candidate = Candidate::new(random());
        self.0.deployment.admission().open(0, Record::default(), None);
        self.set_stage(Stage::Empty(candidate.clone()));
        loop {
            self.reject_force("this member has no data");
            match self.candidate_round(dialler, &mut candidate).await {
                Ok(new) => return new,
                Err(reason) => self.status().set(Some(reason)),
            }
            self.set_stage(Stage::Empty(candidate.clone()));
            tokio::time::sleep(ROUND_INTERVAL / 2).await;
        }
    }

    async fn candidate_round(
        &self,
        dialler: &Dialler,
        candidate: &mut Candidate,
    ) -> Result<NewMember, Reason> {
        let choice = self.snapshot().await;
        let rank = choice.as_ref().ok().and_then(|choice| choice.rank);
        let snapshot = choice.map(|choice| choice.backup);
        {
            let process = &mut self.0.state.lock().process;
            // A snapshot that cannot be read equals that of no peer. It does not prevent joining.
            let fingerprint = snapshot.as_ref().map(|it| it.as_ref().map(|it| it.fingerprint));
            process.snapshot = fingerprint.unwrap_or(Some(process.nonce));
            process.snapshot_rank = rank;
        }
        let process = self.refresh().await.map_err(Reason::blocked)?;
        let round = self.survey(dialler, process.size, &[], true).await;
        let (view, snapshot, is_founder) =
            match (candidate.step(&process, &round.responses, random()), snapshot) {
                (CandidateStep::Join(view), _) => (view, None, false),
                (CandidateStep::Found(view), Ok(file)) => (view, file.map(|it| it.source), true),
                (CandidateStep::Wait(reason), snapshot) if snapshot.is_ok() || round.has_data() => {
                    return Err(round.explain(reason));
                }
                (_, Err(why)) => return Err(Reason::blocked(why)),
                (other, _) => unreachable!("{other:?} is not a step of this release"),
            };
        self.set_stage(Stage::Member(view.clone()));
        self.status().set(None);
        // The listing of an archive is large.
        *self.0.archive.lock().await = Default::default();
        Ok(NewMember { bootstrap: bootstrap(view, is_founder), snapshot })
    }

    /// The view of the member in `dir`, if its data is new to this deployment. Opening the member
    /// reports any file that cannot be read.
    pub(crate) fn view_if_new(&self, disk: &dyn Disk, dir: &Path) -> Option<MemberView> {
        let (vote, stored) = (VoteFile::open(disk, dir).ok()?, Record::load(disk, dir).ok()?);
        let is_restored = Origin::has_data(Origin::load(disk, dir).ok()?);
        let (placement, term) = (self.0.config.placement(), vote.state().term.0);
        Record::is_new_in(stored.as_ref(), &placement, term, is_restored)
            .then(|| MemberView::of_new(vote.identity(), random()))
    }

    /// Waits until a member may open its data. Returns false if it must restart instead.
    pub(crate) async fn wait_before_opening(&self, dialler: &Dialler, view: MemberView) -> bool {
        self.set_stage(Stage::Member(view.clone()));
        let restart = loop {
            let is_forced = self.take_force_request();
            let reason = match self.refresh().await {
                Err(why) => Reason::blocked(why),
                Ok(process) => {
                    let round = self.survey(dialler, process.size, &view.members, true).await;
                    match before_opening(&process, &view, &round.responses) {
                        Action::Leave if !is_forced => break Restart::Removed(view),
                        Action::Hold(reason) if !is_forced || reason.needs_operator => {
                            round.explain(reason)
                        }
                        _ if !is_forced => return true,
                        _ if round.has_leader() => Reason::waiting(HAS_LEADER.to_owned()),
                        _ => break Restart::Forced,
                    }
                }
            };
            if is_forced {
                self.respond_to_force(Err(&reason.text));
            }
            self.status().set(Some(reason));
            tokio::time::sleep(ROUND_INTERVAL).await;
        };
        self.0.state.lock().restart = Some(restart);
        false
    }

    /// Waits until a removed member can take part again. Returns whether it must first set its data
    /// aside.
    pub(crate) async fn wait_after_removal(&self, dialler: &Dialler, view: &MemberView) -> bool {
        self.set_stage(Stage::Removed(view.clone()));
        loop {
            tokio::time::sleep(ROUND_INTERVAL).await;
            self.reject_force("this member was removed from its cluster; choose another one");
            let reason = match self.refresh().await {
                Err(why) => Reason::blocked(why),
                Ok(process) => {
                    let round = self.survey(dialler, process.size, &view.members, true).await;
                    match after_removal(&process, view, &round.responses) {
                        RemovedStep::Wait(reason) => round.explain(reason),
                        step => return step == RemovedStep::SetAside,
                    }
                }
            };
            self.status().set(Some(reason));
        }
    }
}

fn bootstrap(view: MemberView, is_founder: bool) -> Bootstrap {
    let MemberView { identity, generation, mut members, .. } = view;
    let names: Vec<&str> = members.iter().map(|member| member.name.as_str()).collect();
    tracing::info!(
        "cluster-id" = %format_args!("{:x}", identity.cluster),
        "local-member-id" = %format_args!("{:x}", identity.member),
        members = names.join(","),
        "{}",
        if is_founder { "founding a cluster" } else { "joining the cluster as a learner" }
    );
    if is_founder {
        return Bootstrap { identity, founders: members, ..Bootstrap::default() };
    }
    members.retain(|member| member.id != identity.member);
    Bootstrap { identity, founders: Vec::new(), met: members, generation }
}
