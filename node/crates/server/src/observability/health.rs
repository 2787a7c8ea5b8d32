//! The `/health` endpoint, with etcd's checks and response format.

use http::StatusCode;

use super::Member;
use crate::transport::reply::{self, Reply};

/// Handles `/health`, with a query such as `exclude=NOSPACE&serializable=true`.
///
/// It checks, in order, that no alarm is active unless excluded, that there is a leader, and that a
/// read succeeds. The first failure is reported as the reason. A serializable check needs no
/// leader. A member that has not opened its files yet fails with its current startup step.
pub(crate) async fn answer(member: &impl Member, query: &str) -> Reply {
    let query = Query::parse(query);
    let outcome = check(member, &query).await;
    member.verdicts().health.count(outcome.is_ok());
    match outcome {
        Ok(()) => {
            tracing::debug!("status-code" = 200, "/health OK");
            // This is often a liveness probe, and a restart cures no damage.
            reply::text(body("true", &member.damage().unwrap_or_default()))
        }
        Err(reason) => {
            let output = body("false", &reason);
            if member.is_starting() {
                tracing::info!(output = %output, "status-code" = 503, "/health error");
            } else {
                tracing::warn!(output = %output, "status-code" = 503, "/health error");
            }
            reply::failure(StatusCode::SERVICE_UNAVAILABLE, &output)
        }
    }
}

async fn check(member: &impl Member, query: &Query) -> Result<(), String> {
    let facts = member.facts();
    if let Some(step) = facts.starting {
        return Err(format!("STARTING: {step}"));
    }
    let names = facts.alarms.iter().map(|(_, alarm)| match alarm {
        1 => "NOSPACE",
        2 => "CORRUPT",
        _ => "UNKNOWN",
    });
    if let Some(name) = names.into_iter().find(|name| !query.exclude.iter().any(|e| e == name)) {
        return Err(format!("ALARM {name}"));
    }
    if !query.serializable && facts.leader == 0 {
        return Err("RAFT NO LEADER".to_owned());
    }
    member.read(query.serializable).await.map_err(|error| format!("RANGE ERROR:{error}"))
}

fn body(health: &str, reason: &str) -> String {
    serde_json::json!({ "health": health, "reason": reason }).to_string()
}

/// The supported query parameters.
#[derive(Debug, Default, PartialEq, Eq)]
struct Query {
    exclude: Vec<String>,
    serializable: bool,
}

impl Query {
    fn parse(text: &str) -> Query {
        let mut query = Query::default();
        for pair in text.split('&') {
            match pair.split_once('=') {
                Some(("exclude", name)) if !name.is_empty() => {
                    query.exclude.push(name.to_owned());
                }
                Some(("serializable", "true")) => query.serializable = true,
                _ => {}
            }
        }
        query
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::endpoints::tests::{FakeMember, content};

    async fn health(member: &FakeMember, query: &str) -> (u16, String) {
        let reply = answer(member, query).await;
        (reply.status().as_u16(), content(reply).await)
    }

    fn failing(reason: &str) -> (u16, String) {
        (503, format!("{{\"health\":\"false\",\"reason\":\"{reason}\"}}\n"))
    }

    fn passing() -> (u16, String) {
        (200, "{\"health\":\"true\",\"reason\":\"\"}".to_owned())
    }

    #[tokio::test]
    async fn a_member_with_a_leader_is_healthy() {
        assert_eq!(health(&FakeMember::leading(), "").await, passing());
    }

    #[tokio::test]
    async fn alarms_come_first_and_can_be_excluded() {
        let mut member = FakeMember::leading();
        member.facts.alarms = vec![(11, 1)];
        assert_eq!(health(&member, "").await, failing("ALARM NOSPACE"));
        assert_eq!(health(&member, "exclude=CORRUPT").await, failing("ALARM NOSPACE"));
        assert_eq!(health(&member, "exclude=NOSPACE").await, passing());
        member.facts.alarms = vec![(11, 1), (11, 2)];
        assert_eq!(health(&member, "exclude=NOSPACE").await, failing("ALARM CORRUPT"));
        assert_eq!(health(&member, "exclude=NOSPACE&exclude=CORRUPT").await, passing());
        member.facts.alarms = vec![(11, 7)];
        assert_eq!(health(&member, "").await, failing("ALARM UNKNOWN"));
    }

    #[tokio::test]
    async fn without_a_leader_only_the_serializable_check_passes() {
        let mut member = FakeMember::leading();
        member.facts.leader = 0;
        assert_eq!(health(&member, "").await, failing("RAFT NO LEADER"));
        assert_eq!(health(&member, "serializable=true").await, passing());
        assert_eq!(health(&member, "serializable=1").await, failing("RAFT NO LEADER"));
    }

    #[tokio::test]
    async fn a_read_that_fails_is_the_reason() {
        let mut member = FakeMember::leading();
        member.linearizable = Err("etcdserver: request timed out".to_owned());
        let reason = "RANGE ERROR:etcdserver: request timed out";
        assert_eq!(health(&member, "").await, failing(reason));
        assert_eq!(health(&member, "serializable=true").await, passing());
    }
}
