//! Tells operators why a member without a leader takes no part in its cluster.

use revd_replica::FORCE_AS_LAST_RESORT;
use revd_replica::identity::Placement;

use crate::Handle;

pub(crate) fn recovering() -> String {
    format!(
        "this member is recovering from its peers; until it has caught up, it does not vote, \
         acknowledge entries or serve clients. Start the peers that are down. \
         {FORCE_AS_LAST_RESORT}"
    )
}

impl Handle {
    /// If the member has no leader, and knows of a cause other than the network, that cause and
    /// what to do. Anyone may see the text.
    #[must_use]
    pub fn waits(&self) -> Option<String> {
        let cluster = self.shared.cluster.read();
        if cluster.status.leader != 0 {
            return None;
        }
        let (id, members) = (cluster.status.member_id, cluster.members.clone());
        let is_recovering = cluster.is_recovering;
        drop(cluster);
        let routes = &self.shared.routes;
        if let Some((peer, why)) = routes.rejection() {
            return Some(format!("this member and member {peer:x} reject each other: {why}"));
        }
        let admission = routes.deployment.admission();
        if admission.awaits_moved_majority() {
            let is_only_voter = members.iter().all(|it| it.id == id || it.is_learner);
            return Some(after_move(id, admission.placement(), is_only_voter));
        }
        is_recovering.then(recovering)
    }
}

pub(crate) fn after_move(member: u64, placement: &Placement, is_only_voter: bool) -> String {
    let remedy = match placement.is_self_managed {
        true => "keep one of the former addresses in --cluster-peers".to_owned(),
        // It elects itself at once, so it cannot return to its former incarnation.
        false if is_only_voter => {
            "remove each learner, and add it again with an empty data directory".to_owned()
        }
        false => format!(
            "run `revctl member update {member:x} --peer-urls={}` against the others. If they \
             have no quorum, restart it with their current URLs in --initial-cluster",
            placement.own_urls.join(",")
        ),
    };
    format!(
        "the data directory was moved or copied from other addresses; this member waits for \
         members that have the new ones too. If only this member has moved, {remedy}"
    )
}
