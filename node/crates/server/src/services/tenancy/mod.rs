//! The `revdpb.Tenancy` service, with which an administrator finds and limits clients.

mod clients;
mod enforce;
mod request;

use revd_api::revdpb as pb;
use revd_member::peer_rpc::entries;
use revd_replica::Command;
use revd_replica::entry::Tag;
use tokio::sync::Semaphore;

use super::checks::ServiceContext;
use crate::auth::audit;
use crate::errors::{self, EtcdError};
use crate::grpc::call::Call;
use crate::limits::{Budget, QUOTED_BYTES_MAX, truncate};
use crate::status::{Code, Status};
pub(super) use enforce::Enforcer;

/// Further calls wait, because each visits all connections of all members.
const CONCURRENT_SURVEYS_MAX: usize = 8;

const LEASES_PER_RESPONSE: usize = 1_000;

/// The handlers of the Tenancy service.
pub(crate) struct TenancyService {
    context: ServiceContext,
    budget: Budget,
    surveys: Semaphore,
}

impl TenancyService {
    pub(super) fn new(context: ServiceContext, budget: Budget) -> Self {
        clients::serve_peers(&context.member, budget.clone());
        Self { context, budget, surveys: Semaphore::new(CONCURRENT_SURVEYS_MAX) }
    }

    pub(crate) async fn list_clients(
        &self,
        call: Call<pb::ListClientsRequest>,
    ) -> Result<pb::ListClientsResponse, Status> {
        self.context.admit_to_learner(&call)?;
        let _permit = self.surveys.acquire().await;
        Ok(clients::list(&self.context.member, &self.budget, call.message).await)
    }

    pub(crate) async fn disconnect(
        &self,
        call: Call<pb::DisconnectRequest>,
    ) -> Result<pb::DisconnectResponse, Status> {
        let (caller, request) = (self.context.admit_to_learner(&call)?, &call.message);
        let _permit = self.surveys.acquire().await;
        let done =
            clients::disconnect(&self.context.member, &self.budget, request, call.account.id());
        let subject = if request.user.is_empty() { &request.address } else { &request.user };
        audit::recorded(&caller, call.method.name, subject, done).await
    }

    pub(crate) async fn get_limits(
        &self,
        call: Call<pb::GetLimitsRequest>,
    ) -> Result<pb::GetLimitsResponse, Status> {
        let member = &self.context.member;
        self.context.admit(&call)?;
        member.ensure_linearizable().await.map_err(errors::call_failed)?;
        let current = member.tenancy().current().unwrap_or_default();
        let usage =
            current.usage().map(|(_, it)| pb::PrefixUsage { bytes: it.bytes, keys: it.keys });
        Ok(pb::GetLimitsResponse {
            usage: usage.collect(),
            limits: Some(current.limits.clone()),
            cluster_bytes_in_use: member.sizes().db_in_use.unsigned_abs(),
        })
    }

    pub(crate) async fn set_limits(
        &self,
        call: Call<pb::SetLimitsRequest>,
    ) -> Result<pb::SetLimitsResponse, Status> {
        let (caller, member) = (self.context.admit(&call)?, &self.context.member);
        let subject = describe(&call.message);
        let change = async {
            member.ensure_linearizable().await.map_err(errors::call_failed)?;
            self.check(&call.message)?;
            // A member that has stored limits knows them, so one that is down delays no change.
            if member.tenancy().current().is_none() {
                entries::check_tag(member, Tag::Limits).await.map_err(|unready| {
                    let text = format!("{}: {unready}", EtcdError::NotCapable.text());
                    Status::new(Code::FailedPrecondition, text)
                })?;
            }
            let command = Command::Limits(Box::new(call.message.clone()));
            member.write(&caller, command).await.map_err(errors::write_failed)
        };
        audit::recorded(&caller, call.method.name, &subject, change).await?;
        Ok(pb::SetLimitsResponse {})
    }

    /// Rejects what is almost certainly a mistake.
    fn check(&self, change: &pb::SetLimitsRequest) -> Result<(), Status> {
        let Some(limits) = &change.limits else { return Ok(()) };
        let (member, invalid) = (&self.context.member, |code, text| Err(Status::new(code, text)));
        if limits.quotas.iter().any(|it| it.prefix.is_empty()) {
            let text = "revd: the prefix is empty; for all keys, set the quota of the cluster";
            return invalid(Code::InvalidArgument, text.to_owned());
        }
        let auth = member.permissions().auth();
        let mut limited = limits.users.iter().filter(|it| revd_replica::tenancy::has_limit(it));
        if let Some(unknown) = limited.find(|it| auth.user(&it.user).is_none()) {
            let user = truncate(&unknown.user, QUOTED_BYTES_MAX);
            let text = format!("revd: there is no user {user:?}; `revctl user list` shows them");
            return invalid(Code::FailedPrecondition, text);
        }
        let (bytes, in_use) = (limits.cluster_bytes, member.sizes().db_in_use.unsigned_abs());
        if change.sets_cluster_bytes && (1..=in_use).contains(&bytes) {
            let text = format!(
                "revd: a quota of {bytes} bytes would stop all writes, because {in_use} are in \
                 use; choose a larger one, or delete keys and compact first"
            );
            return invalid(Code::FailedPrecondition, text);
        }
        Ok(())
    }

    pub(crate) async fn user_leases(
        &self,
        call: Call<pb::UserLeasesRequest>,
    ) -> Result<pb::UserLeasesResponse, Status> {
        self.context.admit(&call)?;
        self.context.member.ensure_linearizable().await.map_err(errors::call_failed)?;
        let pb::UserLeasesRequest { user, after } = &call.message;
        let owners = self.context.member.tenancy().owners();
        let ids = owners.leases(user, Some(*after).filter(|id| *id != 0));
        Ok(pb::UserLeasesResponse { ids: ids.take(LEASES_PER_RESPONSE).collect() })
    }
}

/// The subject of a change in the audit log, which has room for only a few items.
fn describe(change: &pb::SetLimitsRequest) -> String {
    const ITEMS_MAX: usize = 8;
    let none = pb::Limits::default();
    let pb::Limits { quotas, users, cluster_bytes } = change.limits.as_ref().unwrap_or(&none);
    let quotas = quotas.iter().map(|pb::PrefixQuota { prefix, bytes, keys, write_rate }| {
        let prefix = prefix[..prefix.len().min(QUOTED_BYTES_MAX)].escape_ascii();
        format!("prefix={prefix} bytes={bytes} keys={keys} write-rate={write_rate}")
    });
    let users = users.iter().map(|it| {
        let pb::UserLimits { user, work_rate, leases, watchers, connections, report_only } = it;
        format!(
            "user={} work-rate={work_rate} leases={leases} watchers={watchers} \
             connections={connections} report-only={report_only}",
            truncate(user, QUOTED_BYTES_MAX)
        )
    });
    let cleared = change.replaces_all.then(|| "clear".to_owned());
    let cluster = change.sets_cluster_bytes.then(|| format!("cluster={cluster_bytes}"));
    let items = cleared.into_iter().chain(cluster).chain(quotas).chain(users);
    Vec::from_iter(items.take(ITEMS_MAX)).join("; ")
}
