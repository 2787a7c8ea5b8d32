//! The Cluster service: membership.

use revd_api::etcdserverpb as pb;

use crate::READ_REPLICA;
use crate::call::Mode;
use crate::channel::Channel;
use crate::error::Error;
use crate::kv::Client;

impl<C: Channel> Client<C> {
    /// Lists the members. Unless `linearizable` is set, this works without a quorum.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn member_list(&self, linearizable: bool) -> Result<pb::MemberListResponse, Error> {
        let attempt = "list the members".to_owned();
        let request = pb::MemberListRequest { linearizable };
        let response =
            self.call(Mode::read(linearizable), request, "/etcdserverpb.Cluster/MemberList").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Adds a voting member or a learner.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn member_add(
        &self,
        peer_urls: impl IntoIterator<Item = impl Into<String>>,
        is_learner: bool,
    ) -> Result<pb::MemberAddResponse, Error> {
        self.add(peer_urls.into_iter().map(Into::into).collect(), is_learner, None).await
    }

    /// Adds a read replica: a learner that serves clients. etcd, and revd before 0.1.6, add a plain
    /// learner, which the response shows.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn member_add_read_replica(
        &self,
        peer_urls: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<pb::MemberAddResponse, Error> {
        self.add(peer_urls.into_iter().map(Into::into).collect(), true, Some(READ_REPLICA)).await
    }

    async fn add(
        &self,
        peer_urls: Vec<String>,
        is_learner: bool,
        flag: Option<&'static str>,
    ) -> Result<pb::MemberAddResponse, Error> {
        let request = pb::MemberAddRequest { peer_urls, is_learner };
        let response =
            self.call_with(flag, Mode::Write, request, "/etcdserverpb.Cluster/MemberAdd");
        response.await.map_err(Error::of_call("add a member".to_owned()))
    }

    /// Removes a member.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn member_remove(&self, id: u64) -> Result<pb::MemberRemoveResponse, Error> {
        let attempt = format!("remove member {id:x}");
        let request = pb::MemberRemoveRequest { id };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Cluster/MemberRemove").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Changes the peer URLs of a member.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn member_update(
        &self,
        id: u64,
        peer_urls: impl IntoIterator<Item = impl Into<String>>,
    ) -> Result<pb::MemberUpdateResponse, Error> {
        let peer_urls = peer_urls.into_iter().map(Into::into).collect();
        let attempt = format!("update member {id:x}");
        let request = pb::MemberUpdateRequest { id, peer_urls };
        let response = self.call(Mode::Write, request, "/etcdserverpb.Cluster/MemberUpdate").await;
        response.map_err(Error::of_call(attempt))
    }

    /// Makes a learner a voting member.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn member_promote(&self, id: u64) -> Result<pb::MemberPromoteResponse, Error> {
        self.promote(id, None).await
    }

    /// As [`Client::member_promote`], which rejects a read replica.
    ///
    /// # Errors
    /// [`Error::Call`].
    pub async fn member_promote_read_replica(
        &self,
        id: u64,
    ) -> Result<pb::MemberPromoteResponse, Error> {
        self.promote(id, Some(READ_REPLICA)).await
    }

    async fn promote(
        &self,
        id: u64,
        flag: Option<&'static str>,
    ) -> Result<pb::MemberPromoteResponse, Error> {
        let (request, path) =
            (pb::MemberPromoteRequest { id }, "/etcdserverpb.Cluster/MemberPromote");
        let response = self.call_with(flag, Mode::Write, request, path).await;
        response.map_err(Error::of_call(format!("promote member {id:x}")))
    }
}
