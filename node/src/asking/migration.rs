//! `revd take-over` and `revd follow-status`.

use std::fmt::Write;
use std::io::IsTerminal;
use std::time::{Duration, Instant};

use revd_api::revdpb::follow_client::FollowClient;
use revd_api::revdpb::migration_client::MigrationClient;
use revd_api::revdpb::{
    CutoverRequest, CutoverResponse, MigrationStatusRequest, MigrationStatusResponse,
    TakeOverRequest,
};
use revd_client::Connection;
use revd_server::fields::redact;
use tonic::{Code, Status};

use super::{Cluster, Failure, told};

const BAR_COLUMNS: i64 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// How long `--wait` tolerates a problem, which is often a restart or an election.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Clone, Copy, clap::Args)]
pub(super) struct CutoverFlags {
    /// Run the preflight checks and compare the data, but change nothing
    #[arg(long)]
    dry_run: bool,
    /// Cut over even if clients may still use the source cluster; overrides no other check
    #[arg(long)]
    force: bool,
    /// Promote the cluster without a source that is lost for good; its last writes may be missing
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
                .push("the leader runs an earlier release, which checks nothing".into());
            Ok(response)
        }
        result => Ok(result?.into_inner()),
    }
}

pub(super) async fn take_over(flags: CutoverFlags, cluster: &Cluster) -> Result<String, Failure> {
    let mut request = CutoverRequest::default();
    (request.dry_run, request.force) = (flags.dry_run, flags.force);
    request.source_gone = flags.source_gone;
    let mut user = cluster.user()?;
    if flags.source_gone {
        // A login would be forwarded to the source.
        (request.name, request.password) = user.take().unwrap_or_default();
    }
    let mut failures = Vec::new();
    for endpoint in &cluster.endpoints {
        let response = match cluster.connect_as(vec![endpoint.clone()], user.clone()).await {
            Ok(connection) => request_cutover(connection, request.clone()).await,
            Err(error) => match error.downcast_ref() {
                Some(revd_client::ConnectError::LogIn { status, .. })
                    if status.code() == Code::Unavailable =>
                {
                    Err(status.clone())
                }
                _ => return Err(error),
            },
        };
        let endpoint = redact::addresses(endpoint);
        match response {
            Ok(response) => return Ok(describe_cutover(flags, &response)),
            // Only the leader can do it.
            Err(status) if status.code() == Code::Unavailable => {
                failures.push(format!("\n- {endpoint}: {}", status.message()));
            }
            Err(status) if status.code() == Code::Unimplemented => {
                failures.push(format!("\n- {}", not_revd(&endpoint)));
            }
            Err(status) => return Err(told(status)),
        }
    }
    Err(format!(
        "no endpoint leads the cluster. Name all members with --endpoints, make sure that a \
         majority runs, and run the command again. After an interrupted cutover, the source may \
         reject writes until this cluster has a leader:{}",
        failures.concat()
    )
    .into())
}

fn not_revd(endpoint: &str) -> Failure {
    let remedy = "name the members of the new cluster with --endpoints";
    format!("{endpoint} is etcd or an earlier release of revd: {remedy}").into()
}

fn describe_cutover(flags: CutoverFlags, response: &CutoverResponse) -> String {
    let CutoverResponse { revision, microseconds, checks, warnings, .. } = response;
    let took = Duration::from_micros(microseconds.unsigned_abs());
    let alone = format!("The cluster goes on alone from revision {revision}.");
    let mut text = match revision {
        0 if checks.is_empty() && warnings.is_empty() => {
            "The cluster goes on alone already.\n".into()
        }
        0 => "Ready for cutover. Nothing was changed.\n".to_owned(),
        _ if flags.source_gone => format!("{alone}\nNever start the source cluster again.\n"),
        _ => format!(
            "{alone} Nobody could write for {took:?}.\nNow stop the source cluster: it gives stale \
             data to clients that still use it.\n"
        ),
    };
    let checks = checks.iter().map(|check| ("ok", check));
    for (label, line) in checks.chain(warnings.iter().map(|warning| ("warning", warning))) {
        // Writing to a string cannot fail.
        let _ = writeln!(text, "{label}: {line}");
    }
    text
}

/// The status in one line.
fn describe_status(status: &MigrationStatusResponse) -> String {
    let MigrationStatusResponse { phase, revision, source_revision, lag_seconds, .. } = status;
    match phase.as_str() {
        "none" => return "This cluster is not in a live migration.".to_owned(),
        "completed" => return format!("Cutover is complete. The revision is {revision}."),
        _ if *source_revision == 0 => return format!("{phase}: revision {revision}"),
        _ => {}
    }
    let (last, lag) = (*source_revision.max(revision), (source_revision - revision).max(0));
    let filled = (i128::from(*revision) * i128::from(BAR_COLUMNS) / i128::from(last)) as usize;
    format!(
        "[{:-<width$}] {phase}: revision {revision} of {last}, \
         lag {lag} revisions, {lag_seconds} s",
        "#".repeat(filled),
        width = BAR_COLUMNS as usize
    )
}

async fn request_status(
    connection: &mut Option<Connection>,
    cluster: &Cluster,
) -> Result<MigrationStatusResponse, Failure> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(cluster.connect(cluster.endpoints.clone()).await?),
    };
    let mut client = MigrationClient::new(connection.clone());
    client.migration_status(MigrationStatusRequest::default()).await.map_or_else(
        |status| match status.code() {
            Code::Unimplemented => Err(not_revd(&redact::addresses(&cluster.endpoints.join(",")))),
            _ => Err(told(status)),
        },
        |response| Ok(response.into_inner()),
    )
}

/// Fails if the migration has a problem, so that scripts notice.
pub(super) async fn status(wait: bool, cluster: &Cluster) -> Result<String, Failure> {
    let (is_terminal, mut well_at) = (std::io::stderr().is_terminal(), Instant::now());
    let (mut connection, mut shown, mut shown_problem) = (None, String::new(), String::new());
    let mut show_problem = |problem: String| {
        if problem != shown_problem && !problem.is_empty() {
            eprintln!(
                "{}waiting: {}",
                if is_terminal { "\r\x1b[K" } else { "" },
                redact::urls(&problem)
            );
        }
        shown_problem = problem;
    };
    loop {
        let response =
            tokio::time::timeout(STATUS_TIMEOUT, request_status(&mut connection, cluster));
        let status =
            match response.await.map_err(|_| "the member has not responded; is it starting?")? {
                Ok(status) => status,
                Err(error) if !wait || well_at.elapsed() > PROBLEM_TIMEOUT => return Err(error),
                Err(error) => {
                    show_problem(error.to_string());
                    tokio::time::sleep(2 * POLL_INTERVAL).await;
                    continue;
                }
            };
        let (line, problem) = (describe_status(&status), &status.problem);
        let is_done = match status.phase.as_str() {
            "none" | "completed" | "diverged" => true,
            _ if !problem.is_empty() => well_at.elapsed() > PROBLEM_TIMEOUT,
            phase => phase == "in-sync" && status.lag_seconds <= 1,
        };
        if !wait || is_done {
            if is_terminal && !shown.is_empty() {
                eprint!("\r\x1b[K");
            }
            return match problem.is_empty() && !(wait && status.phase == "none") {
                true => Ok(line + "\n"),
                false => Err(format!("{problem}\n{line}").trim_start().into()),
            };
        }
        show_problem(problem.clone());
        if problem.is_empty() {
            well_at = Instant::now();
        }
        match is_terminal {
            true => eprint!("\r\x1b[K{line}"),
            false if line != shown => eprintln!("{line}"),
            false => {}
        }
        shown = line;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_bar_shows_the_share_of_the_sources_revisions() {
        let mut status = MigrationStatusResponse::default();
        (status.phase, status.lag_seconds) = ("copying".to_owned(), 4);
        (status.revision, status.source_revision) = (100, 300);
        let bar = "[##########--------------------]";
        let expected = format!("{bar} copying: revision 100 of 300, lag 200 revisions, 4 s");
        assert_eq!(describe_status(&status), expected);
        // The last probe of the source may be older than the last replicated change.
        status.revision = 301;
        assert!(describe_status(&status).contains("#] copying: revision 301 of 301, lag 0 "));
    }
}
