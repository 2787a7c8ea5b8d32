//! Requests the cutover that completes a live migration.

use std::fmt::Write;
use std::time::Duration;

use revd_api::revdpb::follow_client::FollowClient;
use revd_api::revdpb::migration_client::MigrationClient;
use revd_api::revdpb::{CutoverRequest, CutoverResponse, TakeOverRequest};
use revd_client::Connection;
use revd_net::fields::redact;
use tonic::{Code, Status};

use super::{AnyError, Cluster, not_revd};

/// The flags of `take-over`.
#[derive(Clone, Copy, clap::Args)]
pub struct CutoverFlags {
    /// Run the preflight checks and compare the data, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Cut over even if clients may still be connected to the source cluster. No other check is
    /// skipped
    #[arg(long)]
    force: bool,
    /// Cut over without the source cluster, because it is permanently lost. Its last writes may be
    /// missing
    #[arg(long, conflicts_with = "force")]
    source_gone: bool,
}

async fn request_cutover(
    connection: Connection,
    request: CutoverRequest,
) -> Result<CutoverResponse, Status> {
    let is_plain = !(request.dry_run || request.source_gone);
    match MigrationClient::new(connection.clone()).cutover(request).await {
        Err(status) if status.code() == Code::Unimplemented && is_plain => {
            let old =
                FollowClient::new(connection).take_over(TakeOverRequest {}).await?.into_inner();
            let mut response = CutoverResponse::default();
            (response.revision, response.microseconds) = (old.revision, old.microseconds);
            response
                .warnings
                .push("the leader runs an earlier release, which has no preflight checks".into());
            Ok(response)
        }
        result => Ok(result?.into_inner()),
    }
}

/// Asks each endpoint in turn to cut over, until it reaches the leader.
pub async fn take_over<C: Cluster>(cluster: &C, flags: CutoverFlags) -> Result<String, AnyError> {
    let mut request = CutoverRequest::default();
    (request.dry_run, request.force) = (flags.dry_run, flags.force);
    request.source_gone = flags.source_gone;
    let mut user = cluster.user()?;
    if flags.source_gone {
        // Send the credentials in the request: `Authenticate` would be forwarded to the lost source
        // cluster.
        (request.name, request.password) = user.take().unwrap_or_default();
    }
    let mut failures = Vec::new();
    for endpoint in cluster.endpoints() {
        let response = match cluster.open(std::slice::from_ref(endpoint), user.clone()).await {
            Ok(connection) => request_cutover(connection, request.clone()).await,
            Err(error) => Err(Status::unavailable(C::unavailability(&error).ok_or(error)?)),
        };
        let endpoint = redact::addresses(endpoint);
        match response {
            Ok(response) => return Ok(describe_cutover(flags, &response)),
            // Only the leader can cut over, so try the next endpoint.
            Err(status) if status.code() == Code::Unavailable => {
                failures.push(format!("\n- {endpoint}: {}", status.message()));
            }
            Err(status) if status.code() == Code::Unimplemented => {
                failures.push(format!("\n- {}", not_revd(&endpoint)));
            }
            Err(status) => return Err(C::describe(status)),
        }
    }
    Err(format!(
        "none of the endpoints is the leader. List all members in --endpoints, make sure that a \
         quorum is running, and retry. After an interrupted cutover, the source cluster may \
         reject writes until this cluster has a leader:{}",
        failures.concat()
    )
    .into())
}

fn describe_cutover(flags: CutoverFlags, response: &CutoverResponse) -> String {
    let CutoverResponse { revision, microseconds, checks, warnings, .. } = response;
    let pause = Duration::from_micros(microseconds.unsigned_abs());
    let summary = format!("Cutover completed at revision {revision}.");
    let mut text = match revision {
        0 if checks.is_empty() && warnings.is_empty() => "Cutover is already complete.\n".into(),
        0 => "Ready for cutover. Nothing was changed.\n".to_owned(),
        _ if flags.source_gone => format!("{summary}\nNever start the source cluster again.\n"),
        _ => format!(
            "{summary} Writes were paused for {pause:?}.\nNow stop the source cluster: it serves \
             stale data to clients that still use it.\n"
        ),
    };
    let checks = checks.iter().map(|check| ("ok", check));
    for (label, line) in checks.chain(warnings.iter().map(|warning| ("warning", warning))) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{label}: {line}");
    }
    text
}
