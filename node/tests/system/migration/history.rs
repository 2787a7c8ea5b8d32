//! Puts an etcd cluster through restarts, restores and membership changes before it is migrated.

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::cluster_client::ClusterClient;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_sim::{Chance, Counts};

use super::group::{Group, eventually, step};
use super::state::{State, members};
use super::workload::{Workload, idempotent, put};
use crate::support::etcds::Minor;
use crate::support::{free_port, scratch};

/// Makes etcd take snapshots often.
const FEW_ENTRIES: &str = "--snapshot-count=30";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// One member is stopped or killed, misses some writes, and comes back.
    Restart,
    /// All members are killed, and started again.
    Outage,
    /// A member gets a snapshot from the leader.
    CatchUp,
    Defragment,
    /// A new cluster is restored from a snapshot.
    Restore,
    /// One member continues with `--force-new-cluster`.
    ForceNewCluster,
    AddVoter,
    RemoveMember,
    /// A second learner, and a peer URL that is taken: etcd logs and then rejects both.
    RejectedChanges,
}

impl Event {
    pub const ALL: [Self; 9] = [
        Self::Restart,
        Self::Outage,
        Self::CatchUp,
        Self::Defragment,
        Self::Restore,
        Self::ForceNewCluster,
        Self::AddVoter,
        Self::RemoveMember,
        Self::RejectedChanges,
    ];

    /// The smallest cluster to which it can happen.
    pub const fn voters(self) -> usize {
        match self {
            Self::CatchUp => 3,
            Self::ForceNewCluster | Self::RemoveMember => 2,
            _ => 1,
        }
    }
}

/// A running etcd cluster with its clients.
pub struct Source {
    pub release: Minor,
    pub group: Group,
    pub workload: Workload,
    pub rng: Chance,
    /// What has happened, for the report.
    pub counts: Counts,
    /// `--bump-revision` leaves a permanent record without a key. No client can read it and revd
    /// does not copy it, but etcd's HashKV includes it.
    has_bump_record: bool,
}

impl Source {
    pub async fn start(release: Minor, size: usize, mut rng: Chance) -> Self {
        let mut group = Group::new(release.etcd(), size);
        // With the long interval, a killed member has most of its last writes only in the WAL.
        let interval = format!("--backend-batch-interval={}", rng.pick(&["100ms", "1h"]));
        let snapshots = rng.pick(&[FEW_ENTRIES, "--snapshot-count=10000"]);
        group.flags = vec![snapshots.to_owned(), interval];
        group.serve().await;
        Workload::prepare(&group).await;
        let workload = Workload::new(Chance::new(rng.next()));
        step(format!("etcd 3.{} with {size} members and {:?}", release.0, group.flags));
        let counts = Counts::default();
        let mut source = Self { release, group, workload, rng, counts, has_bump_record: false };
        source.write(40).await;
        source
    }

    pub async fn write(&mut self, count: usize) {
        self.workload.write(&self.group, count).await;
    }

    /// The state of the leader.
    pub async fn state(&self) -> State {
        let mut state = State::read(&self.group.members[self.group.leader().await], None).await;
        state.hash.take_if(|_| self.has_bump_record);
        state
    }

    /// Adds voters until there are that many.
    pub async fn grow_to(&mut self, voters: usize) {
        while self.group.voters().len() < voters {
            self.happen(Event::AddVoter).await;
        }
    }

    /// A voter other than the leader.
    pub async fn follower(&mut self) -> usize {
        let (leader, mut voters) = (self.group.leader().await, self.group.voters());
        voters.retain(|n| *n != leader);
        self.rng.pick(&voters)
    }

    /// Carries out an event. All voters are serving afterwards.
    pub async fn happen(&mut self, event: Event) {
        Box::pin(self.grow_to(event.voters())).await;
        step(format!("{event:?}"));
        self.counts.add(format!("etcd: {event:?}"), 1);
        match event {
            Event::Restart => self.restart_one().await,
            Event::Outage => self.group.kill_all(),
            Event::CatchUp => self.catch_up().await,
            Event::Defragment => self.defragment().await,
            Event::Restore => self.restore().await,
            Event::ForceNewCluster => self.force_new_cluster().await,
            Event::AddVoter => self.add_voter().await,
            Event::RemoveMember => self.remove_member().await,
            Event::RejectedChanges => self.rejected_changes().await,
        }
        self.group.serve().await;
    }

    async fn restart_one(&mut self) {
        let n = self.rng.pick(&self.group.voters());
        match self.rng.permille(500) {
            true => self.group.members[n].kill(),
            false => self.group.members[n].stop().await,
        }
        if self.group.voters().len() > 2 {
            self.write(10).await;
        }
    }

    /// Up to 3.5, a member saves that a membership change is committed only with the next entry.
    /// Without that, it needs a quorum of the previous members after a restart.
    async fn kill_all_when_settled(&mut self) {
        self.workload.fence(&self.group).await;
        self.group.wait_for_running().await;
        self.group.kill_all();
    }

    async fn catch_up(&mut self) {
        let n = self.follower().await;
        let snapshots =
            |group: &Group| group.members[n].read_log().matches("applied snapshot").count();
        let before = snapshots(&self.group);
        self.kill_all_when_settled().await;
        for other in (0..self.group.members.len()).filter(|other| *other != n) {
            self.group.start(other, &[FEW_ENTRIES]);
        }
        self.write(10).await;
        let connection = self.group.connect_to_leader().await;
        for _ in 0..70 {
            eventually("a put", async || put(&connection, "missed").await).await;
        }
        // A running etcd keeps 5,000 entries for slow followers. A restart drops them.
        self.group.kill_all();
        self.group.serve().await;
        eventually("the snapshot from the leader", async || {
            (snapshots(&self.group) > before).then_some(()).ok_or("the member has logged none")
        })
        .await;
    }

    async fn defragment(&mut self) {
        let member = &self.group.members[self.rng.pick(&self.group.voters())];
        eventually("the defragmentation", async || {
            let mut client = MaintenanceClient::new(member.connect().await?);
            client.defragment(pb::DefragmentRequest {}).await
        })
        .await;
    }

    async fn restore(&mut self) {
        let dir = scratch();
        let snapshot = dir.path().join("snapshot.db");
        self.group.save_snapshot(&snapshot).await;
        let mut group = Group::new(self.release.etcd(), self.rng.pick(&[1, 3]));
        group.flags.clone_from(&self.group.flags);
        self.group = group;
        let bumps = self.rng.permille(300) && self.release.0 > 4;
        self.has_bump_record |= bumps;
        let flags: &[&str] =
            if bumps { &["--bump-revision=1000", "--mark-compacted"] } else { &[] };
        step(format!("  to {} members with {flags:?}", self.group.members.len()));
        self.group.restore_all(&self.release.etcdutl(), &snapshot, flags).await;
    }

    async fn force_new_cluster(&mut self) {
        // etcd 3.4 does not remove the learners that are in its snapshot.
        self.remove_learner().await;
        let survivor = self.rng.pick(&self.group.voters());
        self.kill_all_when_settled().await;
        self.group.members = vec![self.group.members.swap_remove(survivor)];
        self.group.start(0, &["--force-new-cluster"]);
    }

    async fn cluster_client(&self) -> ClusterClient<revd_client::Connection> {
        ClusterClient::new(self.group.connect_to_leader().await)
    }

    /// The ID of the member with this peer URL.
    async fn id_of(&self, peer_url: &str) -> u64 {
        let members = members(&self.group).await;
        members.iter().find(|member| member.peer_urls == [peer_url]).unwrap().id
    }

    async fn add_learner(&mut self) -> usize {
        if let Some(n) = self.group.members.iter().position(|member| member.is_learner) {
            return n;
        }
        let n = self.group.push();
        self.group.members[n].is_learner = true;
        let peer_urls = vec![self.group.members[n].peer_url()];
        let request = pb::MemberAddRequest { peer_urls, is_learner: true };
        eventually("adding a learner", async || {
            let added = self.cluster_client().await.member_add(request.clone()).await;
            idempotent(added, "already exists")
        })
        .await;
        // The learner compares its flags with the list of any member.
        self.group.wait_for_running().await;
        self.group.start(n, &["--initial-cluster-state=existing"]);
        let name = &self.group.members[n].name;
        eventually("the start of the learner", async || {
            let has_started = members(&self.group).await.iter().any(|one| one.name == *name);
            has_started.then_some(()).ok_or("it has not published its name")
        })
        .await;
        n
    }

    async fn add_voter(&mut self) {
        let n = self.add_learner().await;
        let id = self.id_of(&self.group.members[n].peer_url()).await;
        eventually("the promotion", async || {
            let request = pb::MemberPromoteRequest { id };
            let promoted = self.cluster_client().await.member_promote(request).await;
            // The error for a lagging learner starts with the same text, so match exactly.
            promoted.map(drop).or_else(|status| match status.message() {
                "etcdserver: can only promote a learner member" => Ok(()),
                _ => Err(status),
            })
        })
        .await;
        self.group.members[n].is_learner = false;
    }

    async fn remove(&mut self, n: usize) {
        let id = self.id_of(&self.group.members[n].peer_url()).await;
        eventually("the removal", async || {
            let request = pb::MemberRemoveRequest { id };
            idempotent(self.cluster_client().await.member_remove(request).await, "not found")
        })
        .await;
        self.group.members.remove(n).kill();
    }

    async fn remove_member(&mut self) {
        let n = self.follower().await;
        self.remove(n).await;
    }

    async fn remove_learner(&mut self) {
        if let Some(n) = self.group.members.iter().position(|member| member.is_learner) {
            self.remove(n).await;
        }
    }

    async fn rejected_changes(&mut self) {
        let learner = self.add_learner().await;
        let id = self.id_of(&self.group.members[0].peer_url()).await;
        let taken = vec![self.group.members[learner].peer_url()];
        let unused = vec![format!("http://127.0.0.1:{}", free_port())];
        eventually("the rejection of two changes", async || {
            let mut client = self.cluster_client().await;
            let add = pb::MemberAddRequest { peer_urls: unused.clone(), is_learner: true };
            let added = client.member_add(add).await.expect_err("one learner is the limit");
            idempotent::<()>(Err(added), "too many learner members")?;
            let update = pb::MemberUpdateRequest { id, peer_urls: taken.clone() };
            let updated = client.member_update(update).await.expect_err("the URL is taken");
            idempotent::<()>(Err(updated), "already exists")
        })
        .await;
    }
}
