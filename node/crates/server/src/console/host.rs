//! The member, as one request of the console sees it.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use revd_api::etcdserverpb::Member;
use revd_console::{Audited, Caller, Credentials, Host, Report, Reservation};
use revd_member::audit;
use revd_member::peer_rpc::report;
use serde_json::Value;
use tonic::Status;

use super::callers::{self, Callers};
use crate::limits::Account;
use crate::observability::Member as _;
use crate::router::backend::Backend;
use crate::router::gate::Gate;
use crate::services::{checks, cluster};

pub(super) struct RequestHost {
    pub(super) backend: Arc<Backend>,
    pub(super) gate: Gate,
    pub(super) account: Account,
    /// The common name of the verified client certificate.
    pub(super) certificate: Option<String>,
    /// Whether the request fails if the store has no users. It is fixed when the request arrives,
    /// so that [`Host::is_protected`] still holds if authentication is then disabled.
    pub(super) needs_user: bool,
}

impl RequestHost {
    /// Fails unless the member may serve this request.
    async fn admit(&self) -> Result<Callers<'_>, Status> {
        let attached = self.backend.services().zip(self.backend.service_set());
        // Until the gate opens, the member may lack the users of its cluster.
        let (services, all) =
            attached.filter(|_| self.gate.is_open()).ok_or_else(|| self.starting())?;
        let has_users = callers::has_users(all).await?;
        let config = &all.context.config;
        if !has_users && config.root_password_file.is_some() {
            return Err(Status::unavailable(checks::AUTH_REQUIRED));
        }
        if !has_users && self.needs_user {
            return Err(Status::unavailable(
                "this console URL needs authentication, which is off; run `revctl auth enable`, \
                 or use a console on 127.0.0.1",
            ));
        }
        let certificate =
            self.certificate.as_deref().filter(|_| config.client_tls.client_cert_auth);
        Ok(Callers { services, all, account: &self.account, certificate, has_users })
    }

    fn starting(&self) -> Status {
        let step = self.backend.start().facts().starting.unwrap_or_default();
        Status::unavailable(format!("the member is starting: {step}"))
    }
}

impl Host for RequestHost {
    fn is_protected(&self) -> bool {
        self.needs_user || self.certificate.is_some()
    }

    fn log_in(&self, name: String, password: String) -> BoxFuture<'_, Result<Credentials, Status>> {
        Box::pin(async { self.admit().await?.log_in(name, password).await })
    }

    fn identify(&self, login: Option<Credentials>) -> BoxFuture<'_, Result<Caller, Status>> {
        Box::pin(async { self.admit().await?.identify(login).await })
    }

    fn reserve(&self, bytes: usize) -> Result<Reservation, Status> {
        let charge = self.account.charge(bytes);
        Ok(Box::new(charge.map_err(|why| Status::resource_exhausted(why.to_string()))?))
    }

    fn members(&self) -> Vec<Member> {
        let Some(context) = self.backend.context() else { return Vec::new() };
        context.member.members().iter().map(cluster::to_message).collect()
    }

    fn report(&self, member: u64) -> BoxFuture<'_, Result<Option<Report>, String>> {
        Box::pin(async move {
            let context = self.backend.context().ok_or("the member is starting")?;
            let json = if member == context.member.status().member_id {
                Some(context.report())
            } else {
                report::request(&context.member, member).await.map_err(|why| why.to_string())?
            };
            let malformed = || "the peer's report is malformed".to_owned();
            json.map(|json| read_report(&json).ok_or_else(malformed)).transpose()
        })
    }

    fn audit(&self, user: &str, method: &'static str, subject: &str, outcome: Audited<'_>) {
        let log = |outcome, error| audit::log_change(user, method, subject, outcome, error);
        // A write runs in a task of its own.
        audit::REMOTE.sync_scope(self.account.address(), || match outcome {
            Audited::Done => log("done", ""),
            Audited::Failed(error) => log("failed", error),
            Audited::Refused(error) => _ = audit::deny(user, method, error),
            Audited::Unknown(error) => log("unknown", error),
        });
    }
}

fn read_report(json: &Value) -> Option<Report> {
    let text = |value: &Value| value.as_str().map(str::to_owned);
    Some(Report {
        metrics: text(&json["metrics"])?,
        version: text(&json["version"])?,
        unix_ms: json["unix_ms"].as_u64()?,
        compacts: json["compacts"].as_bool()?,
        open_urls: json["open_urls"].as_array()?.iter().filter_map(text).collect(),
    })
}
