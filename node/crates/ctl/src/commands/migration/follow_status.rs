//! Shows the progress of a live migration.

use std::io::{IsTerminal, Write};
use std::time::{Duration, Instant};

use revd_api::revdpb::migration_client::MigrationClient;
use revd_api::revdpb::{MigrationStatusRequest, MigrationStatusResponse};
use revd_client::Connection;
use revd_net::fields::redact;
use tonic::Code;

use super::not_revd;
use crate::connect::Target;
use crate::failure::{Failure, Outcome};
use crate::output::terminal::{escape, note};

const BAR_COLUMNS: i64 = 30;
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

/// How long `--wait` tolerates a problem, which is often a restart or an election.
const PROBLEM_TIMEOUT: Duration = Duration::from_secs(15);

/// Formats the status as one line, with a progress bar while the migration runs.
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
    target: &Target,
) -> Outcome<MigrationStatusResponse> {
    let connection = match connection {
        Some(connection) => connection,
        None => connection.insert(target.connect(&target.endpoints).await?),
    };
    let mut client = MigrationClient::new(connection.clone());
    match client.migration_status(MigrationStatusRequest::default()).await {
        Ok(response) => Ok(response.into_inner()),
        Err(status) if status.code() == Code::Unimplemented => {
            Err(Failure::error(not_revd(&redact::addresses(&target.endpoints.join(",")))))
        }
        Err(status) => Err(status.into()),
    }
}

/// Replaces the current line of the terminal.
fn redraw(line: &str) {
    // Progress that cannot be shown is no reason to stop waiting.
    let _ = write!(std::io::stderr(), "\r\x1b[K{}", escape(line.as_bytes()));
}

/// Returns the status line. Fails if the migration has a problem, so that scripts can detect it.
pub(super) async fn follow_status(target: &Target, wait: bool) -> Outcome<String> {
    let (is_terminal, mut healthy_at) = (std::io::stderr().is_terminal(), Instant::now());
    let (mut connection, mut shown, mut shown_problem) = (None, String::new(), String::new());
    let mut show_problem = |problem: String| {
        if problem != shown_problem && !problem.is_empty() {
            if is_terminal {
                redraw("");
            }
            note(format_args!("waiting: {}", redact::urls(&problem)));
        }
        shown_problem = problem;
    };
    loop {
        let response =
            tokio::time::timeout(STATUS_TIMEOUT, request_status(&mut connection, target));
        let status = match response
            .await
            .map_err(|_| Failure::error("the member has not responded; is it starting?"))?
        {
            Ok(status) => status,
            Err(error) if !wait || healthy_at.elapsed() > PROBLEM_TIMEOUT => return Err(error),
            Err(error) => {
                show_problem(error.to_string());
                tokio::time::sleep(2 * POLL_INTERVAL).await;
                continue;
            }
        };
        let (line, problem) = (describe_status(&status), &status.problem);
        let is_done = match status.phase.as_str() {
            "none" | "completed" | "diverged" => true,
            _ if !problem.is_empty() => healthy_at.elapsed() > PROBLEM_TIMEOUT,
            phase => phase == "in-sync" && status.lag_seconds <= 1,
        };
        if !wait || is_done {
            if is_terminal && !shown.is_empty() {
                redraw("");
            }
            return match problem.is_empty() && !(wait && status.phase == "none") {
                true => Ok(line + "\n"),
                false => Err(Failure::error(format!("{problem}\n{line}").trim_start())),
            };
        }
        show_problem(problem.clone());
        if problem.is_empty() {
            healthy_at = Instant::now();
        }
        match is_terminal {
            true => redraw(&line),
            false if line != shown => note(&line),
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
    fn the_bar_shows_the_fraction_of_revisions_copied() {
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
