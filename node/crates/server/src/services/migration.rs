//! The `revdpb.Migration` service: status and cutover of a live migration.

use revd_api::revdpb as pb;

use super::checks::ServiceContext;
use crate::auth::CallerIdentity;
use crate::auth::audit;
use crate::grpc::call::Call;
use crate::migration::{CutoverOptions, Error, Migration, Outcome, Privilege};
use crate::status::{Code, Status};

/// The handlers of the Migration and Follow services.
pub(crate) struct MigrationService {
    context: ServiceContext,
    migration: Option<Migration>,
}

fn migration_status(error: Error) -> Status {
    let code = match error {
        Error::NotLeader => Code::Unavailable,
        Error::NotMigrating | Error::Precondition(_) | Error::Account(_) | Error::Mismatch(_) => {
            Code::FailedPrecondition
        }
        _ => Code::Aborted,
    };
    Status::new(code, error.to_string())
}

impl MigrationService {
    pub(super) const fn new(context: ServiceContext, migration: Option<Migration>) -> Self {
        Self { context, migration }
    }

    /// The live migration, if one is in progress.
    pub(crate) fn source(&self) -> Option<&Migration> {
        self.migration.as_ref().filter(|migration| migration.is_on())
    }

    /// Whether the v2 API may be served. It checks passwords against the local users, which are
    /// missing or stale until cutover.
    pub(crate) fn allows_v2(&self) -> bool {
        self.source().is_none_or(Migration::is_open_to_all)
    }

    pub(crate) async fn status(
        &self,
        call: Call<pb::MigrationStatusRequest>,
    ) -> Result<pb::MigrationStatusResponse, Status> {
        let mut response = pb::MigrationStatusResponse::default();
        response.revision = self.context.member.view().revision().0;
        if let Some(migration) = self.source() {
            migration.authorize(&self.context.authenticator, &call, Privilege::Admin).await?;
            let lag = migration.lag();
            (response.revision, response.source_revision) = (lag.revision, lag.source_revision);
            (response.source, response.lag_seconds) = (migration.endpoints(), lag.seconds);
        }
        let (phase, problem) = match &self.migration {
            Some(migration) => migration.describe().await,
            None => ("none", None),
        };
        (response.phase, response.problem) = (phase.to_owned(), problem.unwrap_or_default());
        Ok(response)
    }

    pub(crate) async fn cutover(
        &self,
        call: Call<pb::CutoverRequest>,
    ) -> Result<pb::CutoverResponse, Status> {
        let outcome = self.cut_over(&call).await?;
        let mut response = pb::CutoverResponse::default();
        response.revision = outcome.revision;
        response.microseconds = i64::try_from(outcome.blocked.as_micros()).unwrap_or(i64::MAX);
        (response.checks, response.warnings) = (outcome.checks, outcome.warnings);
        Ok(response)
    }

    async fn cut_over(&self, call: &Call<pb::CutoverRequest>) -> Result<Outcome, Status> {
        let migration =
            self.migration.as_ref().ok_or_else(|| migration_status(Error::NotMigrating))?;
        let pb::CutoverRequest { dry_run, force, source_gone, .. } = call.message;
        let options = CutoverOptions { dry_run, force, source_gone };
        if !migration.is_on() {
            // There is nothing to change, so the caller needs no permission.
            return migration.repeat_cutover().await.map_err(migration_status);
        }
        let caller = self.authorize(migration, call).await?;
        let cutover = async { migration.cut_over(options).await.map_err(migration_status) };
        let flags = [(dry_run, " dry-run"), (force, " force"), (source_gone, " source-gone")];
        let flags: String = flags.iter().filter(|(is_set, _)| *is_set).map(|flag| flag.1).collect();
        audit::recorded(&caller, call.method.name, &(migration.endpoints() + &flags), cutover).await
    }

    /// Requires the `root` role. If the source is gone, it cannot verify tokens, so the password in
    /// the request is checked against the replicated users.
    async fn authorize(
        &self,
        migration: &Migration,
        call: &Call<pb::CutoverRequest>,
    ) -> Result<CallerIdentity, Status> {
        let pb::CutoverRequest { source_gone, name, password, .. } = &call.message;
        if !source_gone || name.is_empty() || !self.context.member.permissions().is_enabled() {
            return migration.authorize(&self.context.authenticator, call, Privilege::Admin).await;
        }
        let user = self.context.authenticator.by_password(&call.account, name, password).await;
        let user = user.inspect_err(|why| audit::login_failed(name, call.method.name, why))?;
        let caller = CallerIdentity::from(Ok(user));
        self.context.check_admin(&caller, call.method.name)?;
        Ok(caller)
    }
}
