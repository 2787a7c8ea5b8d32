//! Requests the cutover that completes a live migration.

use std::fmt::Write;
use std::time::Duration;

use revd_api::revdpb::migration_client::MigrationClient;
use revd_api::revdpb::{CutoverRequest, CutoverResponse};
use revd_client::StatusKind;
use revd_net::fields::redact;
use tonic::{Code, Status};

use super::not_revd;
use crate::connect::Target;
use crate::failure::{Failure, Outcome};

/// The flags of `take-over`.
#[derive(Clone, Copy, clap::Args)]
pub(crate) struct CutoverFlags {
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

/// Asks each endpoint in turn to cut over, until it reaches the leader.
pub(super) async fn take_over(mut target: Target, flags: CutoverFlags) -> Outcome<String> {
    let mut request = CutoverRequest::default();
    (request.dry_run, request.force) = (flags.dry_run, flags.force);
    request.source_gone = flags.source_gone;
    if flags.source_gone {
        // Send the credentials in the request: `Authenticate` would be forwarded to the lost source
        // cluster.
        (request.name, request.password) = target.user.take().unwrap_or_default();
    }
    let mut failures = Vec::new();
    for endpoint in &target.endpoints {
        let response = match target.connect(std::slice::from_ref(endpoint)).await {
            Ok(connection) => MigrationClient::new(connection).cutover(request.clone()).await,
            Err(failure) => match failure.kind {
                // Only wrong credentials are the same on all members.
                Some(StatusKind::AuthFailed | StatusKind::NoPasswordUser) => return Err(failure),
                _ => Err(Status::unavailable(failure.to_string())),
            },
        };
        let endpoint = redact::addresses(endpoint);
        match response {
            Ok(response) => return Ok(describe_cutover(flags, response.get_ref())),
            // Only the leader can cut over, so try the next endpoint.
            Err(status) if status.code() == Code::Unavailable => {
                failures.push(format!("\n- {endpoint}: {}", status.message()));
            }
            Err(status) if status.code() == Code::Unimplemented => {
                failures.push(format!("\n- {}", not_revd(&endpoint)));
            }
            Err(status) => return Err(status.into()),
        }
    }
    Err(Failure::error(format!(
        "none of the endpoints is the leader. List all members in --endpoints, make sure that a \
         quorum is running, and retry. After an interrupted cutover, the source cluster may \
         reject writes until this cluster has a leader:{}",
        failures.concat()
    )))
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
