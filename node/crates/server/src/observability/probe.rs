//! The liveness and readiness probes, `/livez` and `/readyz`, with etcd's checks and response
//! format.
//!
//! Each probe runs a list of named checks, and a path such as `/readyz/non_learner` runs a single
//! one. If a check fails, the response lists all results; `?verbose` lists them on success too.
//! `?exclude=name` skips a check. An unknown name only causes a warning, so that a probe written
//! for another version keeps working. With self-managed membership, `/readyz` also has a line that
//! says what the member waits for.

use http::{Method, StatusCode};

use super::Member;
use super::health_results::{Check, Kind};
use crate::transport::reply::{self, Reply};

/// The checks of a probe, in the order of the response.
const fn checks(kind: Kind) -> &'static [Check] {
    match kind {
        Kind::Livez => &[Check::SerializableRead],
        Kind::Readyz => &Check::ALL,
    }
}

/// Handles a request for a probe or for one of its checks; `None` for other paths.
pub(super) async fn respond(
    member: &impl Member,
    method: &Method,
    path: &str,
    query: &str,
) -> Option<Reply> {
    let (kind, name) = split(path)?;
    let all = checks(kind);
    let chosen: Vec<Check> = match name {
        None => all.to_vec(),
        Some(name) => vec![*all.iter().find(|check| check.name() == name)?],
    };
    if method != Method::GET {
        return Some(reply::only_get());
    }
    let query = Query::parse(query);
    if let (Kind::Livez, Some(step)) = (kind, member.facts().starting) {
        // Report the member as live: a restart would only repeat the startup.
        let step = format!("the member is starting: {step}\n");
        let shown = if query.is_verbose { step.as_str() } else { "" };
        return Some(reply::unguessed(format!("{shown}ok\n")));
    }
    // `exclude` does not apply to the path of a single check.
    let chosen = if name.is_none() { query.without_excluded(&chosen) } else { chosen };
    let (mut lines, mut is_healthy) = run(member, kind, &chosen, name.is_some()).await;
    if let (Kind::Readyz, None, Some(reason)) = (kind, name, member.waits_for()) {
        is_healthy &= !(reason.is_outnumbered || reason.delays_readiness);
        let (sign, outcome) = if is_healthy { ('+', "ok") } else { ('-', "failed") };
        lines += &format!("[{sign}]membership {outcome}: {reason}\n");
    }
    // `revctl doctor` of any release reads this line. It needs no gRPC and no quorum.
    if let Some(why) = member.waits().filter(|_| name.is_none()) {
        lines += &format!("the member waits: {why}\n");
    }
    if !is_healthy {
        if member.is_starting() {
            tracing::info!(path, reason = lines, "status-code" = 503, "Health check error");
        } else {
            tracing::error!(path, reason = lines, "status-code" = 503, "Health check error");
        }
        return Some(reply::failure(StatusCode::SERVICE_UNAVAILABLE, &lines));
    }
    tracing::debug!(path, reason = lines, "status-code" = 200, "Health check OK");
    let shown = if query.is_verbose { lines.as_str() } else { "" };
    Some(reply::unguessed(format!("{shown}ok\n")))
}

/// Splits a path into the probe and the optional name of a single check.
fn split(path: &str) -> Option<(Kind, Option<&str>)> {
    let mut words = path.strip_prefix('/')?.splitn(2, '/');
    let probe = words.next()?;
    let kind = Kind::ALL.into_iter().find(|kind| kind.name() == probe)?;
    Some((kind, words.next()))
}

/// Runs the checks in order. Returns a line for each, and whether all passed.
async fn run(
    member: &impl Member,
    kind: Kind,
    checks: &[Check],
    is_own_path: bool,
) -> (String, bool) {
    let (mut lines, mut is_healthy) = (String::new(), true);
    for check in checks {
        let outcome = perform(member, *check).await;
        let damage = (*check == Check::DataCorruption).then(|| member.damage()).flatten();
        // A member that stays despite damage is needed, so only the check's own path fails.
        is_healthy &= outcome.is_ok() && !(is_own_path && damage.is_some());
        let (name, failure) = (check.name(), outcome.err().or(damage));
        member.verdicts().of(kind, *check).count(failure.is_none());
        lines += &match failure {
            None => format!("[+]{name} ok\n"),
            Some(reason) => format!("[-]{name} failed: {reason}\n"),
        };
    }
    (lines, is_healthy)
}

async fn perform(member: &impl Member, check: Check) -> Result<(), String> {
    let failed = |error| format!("range error: {error}");
    let facts = member.facts();
    if let Some(step) = facts.starting {
        return Err(format!("the member is starting: {step}"));
    }
    match check {
        Check::DataCorruption if facts.alarms.iter().any(|(_, alarm)| *alarm == 2) => {
            Err("alarm activated: CORRUPT".to_owned())
        }
        Check::NonLearner if facts.is_learner && !facts.is_read_replica => {
            Err("not supported for learner".to_owned())
        }
        Check::DataCorruption | Check::NonLearner => Ok(()),
        Check::SerializableRead => member.read(true).await.map_err(failed),
        // The read would wait for longer than a kubelet does, which would then not show the reason.
        Check::LinearizableRead if facts.leader == 0 && member.waits_for().is_some() => {
            Err("there is no leader".to_owned())
        }
        Check::LinearizableRead => member.read(false).await.map_err(failed),
    }
}

/// The supported query parameters.
#[derive(Debug, Default)]
struct Query {
    exclude: Vec<String>,
    is_verbose: bool,
}

impl Query {
    fn parse(text: &str) -> Self {
        let mut query = Self::default();
        for pair in text.split('&') {
            match pair.split_once('=').unwrap_or((pair, "")) {
                ("exclude", name) if !name.is_empty() => query.exclude.push(name.to_owned()),
                // The value is ignored.
                ("verbose", _) => query.is_verbose = true,
                _ => {}
            }
        }
        query
    }

    fn without_excluded(&self, checks: &[Check]) -> Vec<Check> {
        let is_known = |name: &String| checks.iter().any(|check| check.name() == name);
        let missing: Vec<&str> =
            self.exclude.iter().filter(|name| !is_known(name)).map(String::as_str).collect();
        if !missing.is_empty() {
            tracing::warn!(
                "missing-health-checks" = missing.join(","),
                "some health checks cannot be excluded"
            );
        }
        let is_included = |check: &&Check| !self.exclude.iter().any(|name| name == check.name());
        checks.iter().filter(is_included).copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::endpoints::tests::{FakeMember, content};

    async fn get(member: &FakeMember, path: &str, query: &str) -> (u16, String) {
        let reply = respond(member, &Method::GET, path, query).await.unwrap();
        assert_eq!(reply.headers()["x-content-type-options"], "nosniff");
        (reply.status().as_u16(), content(reply).await)
    }

    fn ok(lines: &str) -> (u16, String) {
        (200, format!("{lines}ok\n"))
    }

    #[tokio::test]
    async fn a_healthy_member_passes_all_checks() {
        let member = FakeMember::leading();
        assert_eq!(get(&member, "/livez", "").await, ok(""));
        assert_eq!(get(&member, "/readyz", "").await, ok(""));
        assert_eq!(get(&member, "/livez", "verbose").await, ok("[+]serializable_read ok\n"));
        let all = "[+]data_corruption ok\n[+]serializable_read ok\n[+]linearizable_read ok\n\
                   [+]non_learner ok\n";
        assert_eq!(get(&member, "/readyz", "verbose=").await, ok(all));
        let rest = "[+]data_corruption ok\n[+]linearizable_read ok\n[+]non_learner ok\n";
        let query = "verbose&exclude=serializable_read&exclude=bogus&exclude=";
        assert_eq!(get(&member, "/readyz", query).await, ok(rest));
    }

    #[tokio::test]
    async fn a_failure_lists_the_result_of_every_check() {
        let mut member = FakeMember::leading();
        member.linearizable = Err("etcdserver: request timed out".to_owned());
        member.facts.alarms = vec![(11, 1), (11, 2)];
        member.facts.is_learner = true;
        let lines = "[-]data_corruption failed: alarm activated: CORRUPT\n\
                     [+]serializable_read ok\n\
                     [-]linearizable_read failed: range error: etcdserver: request timed out\n\
                     [-]non_learner failed: not supported for learner\n\n";
        assert_eq!(get(&member, "/readyz", "").await, (503, lines.to_owned()));
        assert_eq!(get(&member, "/livez", "").await, ok(""));
        let query = "exclude=data_corruption&exclude=linearizable_read&exclude=non_learner";
        assert_eq!(get(&member, "/readyz", query).await, ok(""));
    }

    #[tokio::test]
    async fn a_full_disk_does_not_make_a_member_unready() {
        let mut member = FakeMember::leading();
        member.facts.alarms = vec![(11, 1)];
        assert_eq!(get(&member, "/readyz", "").await, ok(""));
    }

    #[tokio::test]
    async fn each_check_has_a_path_of_its_own() {
        let mut member = FakeMember::leading();
        member.facts.is_learner = true;
        assert_eq!(get(&member, "/readyz/data_corruption", "").await, ok(""));
        let verbose = get(&member, "/livez/serializable_read", "verbose").await;
        assert_eq!(verbose, ok("[+]serializable_read ok\n"));
        let failed = (503, "[-]non_learner failed: not supported for learner\n\n".to_owned());
        assert_eq!(get(&member, "/readyz/non_learner", "").await, failed);
        for path in ["/livez/", "/livez/non_learner", "/readyz/x", "/readyz/non_learner/", "/x"] {
            assert!(respond(&member, &Method::GET, path, "").await.is_none(), "{path}");
        }
        let post = respond(&member, &Method::POST, "/readyz", "").await.unwrap();
        assert_eq!(post.status(), 405);
    }

    #[tokio::test]
    async fn the_results_of_checks_are_counted() {
        let mut member = FakeMember::leading();
        get(&member, "/readyz", "").await;
        member.facts.is_learner = true;
        get(&member, "/readyz", "").await;
        get(&member, "/readyz/non_learner", "").await;
        let result = member.verdicts().of(Kind::Readyz, Check::NonLearner);
        assert_eq!((result.passed(), result.failed(), result.last()), (1, 2, Some(false)));
        let result = member.verdicts().of(Kind::Livez, Check::SerializableRead);
        assert_eq!((result.passed(), result.failed(), result.last()), (0, 0, None));
    }
}
