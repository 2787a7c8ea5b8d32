//! The `/metrics` endpoint, in Prometheus text format 0.0.4 and with etcd's metric names.
//!
//! There is no registry: the response is rendered from plain counters on each scrape, so updating a
//! counter costs one atomic addition.
//!
//! `docs/reference/metrics.md` is generated from the endpoint's output. After changing a metric,
//! run `UPDATE_DOCS=1 cargo test -p revd-server --lib metrics_page`.

#[cfg(test)]
mod metrics_page_tests;
mod peers;
mod process;
mod tenancy;
mod traffic;

pub(super) use process::memory;

use std::fmt::{Display, Write as _};

use http::header::HeaderValue;
use revd_member::metric::{Buckets, Family, Metric, Value};

use super::Member;
use super::health_results::{Check, HealthResults, Kind};
use super::member::MemberFacts;
use crate::ETCD_VERSION;
use crate::limits::{Budget, turn};
use crate::transport::reply::{self, Reply};
use revd_member::peer_rpc::version::REVD_VERSION;

/// Handles `/metrics`.
pub(crate) fn respond(member: &impl Member) -> Reply {
    let content_type = HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8");
    reply::with_type(content_type, render(member, true))
}

/// The page. The metrics of gRPC traffic are its largest part.
pub(crate) fn render(member: &impl Member, has_traffic: bool) -> String {
    let mut page = Page::default();
    server(&mut page, &member.facts());
    member.metrics().iter().for_each(|metric| page.metric(metric));
    if let Some(threshold) = member.failover_threshold() {
        let help =
            "Silence after which this member suspects a leader; at most the election timeout.";
        page.gauge("revd_failover_threshold_seconds", help, threshold.as_secs_f64());
    }
    member.families().iter().for_each(|family| page.family(family));
    health(&mut page, member.verdicts());
    peers::render(&mut page, member.facts().member_id, &member.peers());
    if has_traffic {
        traffic::render(&mut page, member.traffic());
    }
    clients(&mut page, &member.traffic().budget);
    tenancy::render(&mut page, member.traffic().budget.clients(), member.tenancy());
    work(&mut page);
    process::render(&mut page);
    page.0
}

fn server(page: &mut Page, facts: &MemberFacts) {
    if let Some(version) = &facts.cluster_version {
        let minor: Vec<&str> = version.split('.').take(2).collect();
        page.label("etcd_cluster_version", "The cluster version.", &minor.join("."));
    }
    page.label(
        "etcd_server_version",
        "The etcd version that this server implements.",
        ETCD_VERSION,
    );
    page.head("revd_build_info", "Version of revd, and of etcd that it implements.", "gauge");
    page.line(format_args!(
        "revd_build_info{{version=\"{REVD_VERSION}\",etcd_version=\"{ETCD_VERSION}\"}} 1"
    ));
    if facts.starting.is_none() {
        page.label("etcd_server_id", "ID of this member.", &format!("{:x}", facts.member_id));
    }
    let has_leader = facts.leader != 0;
    let is_leader = has_leader && facts.leader == facts.member_id;
    page.gauge("etcd_server_has_leader", "Whether a leader is known.", u8::from(has_leader));
    page.gauge("etcd_server_is_leader", "Whether this member is the leader.", u8::from(is_leader));
    let is_learner = u8::from(facts.is_learner);
    page.gauge("etcd_server_is_learner", "Whether this member is a learner.", is_learner);
    let name = "etcd_debugging_auth_revision";
    page.gauge(
        name,
        "Auth revision: starts at 1, and increases with each change of users or roles.",
        facts.auth_revision,
    );
    alarms(page, facts);
}

fn clients(page: &mut Page, budget: &Budget) {
    let usage = budget.usage();
    page.gauge("revd_client_connections", "Open connections of clients.", usage.connections);
    let help = "Connections that were closed to reclaim client memory.";
    page.counter("revd_client_evictions_total", help, usage.evictions);
    page.gauge("revd_client_memory_bytes", "Memory that is held for clients.", usage.held);
    let help = "The client memory budget, or 0 if it is unlimited.";
    page.gauge("revd_client_memory_limit_bytes", help, usage.limit);
    let help = "Calls that wait for client memory.";
    page.gauge("revd_client_memory_waiting_calls", help, usage.waiting_calls);
}

fn work(page: &mut Page) {
    let help = "Work of this process: keys, records, events, watchers and permissions visited, and \
                KiB copied.";
    page.counter("revd_work_units_total", help, revd_mvcc::internal::work::total());
    let help =
        "Most work that one turn of a connection has taken; other connections wait meanwhile.";
    page.gauge("revd_longest_turn_work_units", help, turn::longest());
}

fn alarms(page: &mut Page, facts: &MemberFacts) {
    let name = "etcd_debugging_server_alarms";
    page.head(name, "Active alarms, by member and type.", "gauge");
    for (member, alarm) in &facts.alarms {
        let alarm_type = match alarm {
            1 => "NOSPACE",
            2 => "CORRUPT",
            _ => "UNKNOWN",
        };
        page.line(format_args!("{name}{{server_id=\"{member:x}\",alarm_type=\"{alarm_type}\"}} 1"));
    }
}

/// Renders health check results. Checks that have never run are omitted.
fn health(page: &mut Page, verdicts: &HealthResults) {
    let health = &verdicts.health;
    page.counter("etcd_server_health_success", "Health checks that passed.", health.passed());
    page.counter("etcd_server_health_failures", "Health checks that failed.", health.failed());
    let every = Kind::ALL.into_iter().flat_map(|kind| Check::ALL.map(|check| (kind, check)));
    let performed: Vec<_> = every
        .map(|(kind, check)| (kind.name(), check.name(), verdicts.of(kind, check)))
        .filter_map(|(kind, check, result)| Some((kind, check, result, result.last()?)))
        .collect();
    let name = "etcd_server_healthcheck";
    page.head(name, "Result of the last run of each health check: 1 if it passed.", "gauge");
    for (kind, check, _, last) in &performed {
        let last = u8::from(*last);
        page.line(format_args!("{name}{{name=\"{check}\",type=\"{kind}\"}} {last}"));
    }
    let name = "etcd_server_healthchecks_total";
    page.head(name, "Health checks, by result.", "counter");
    for (kind, check, result, _) in &performed {
        for (status, count) in [("error", result.failed()), ("success", result.passed())] {
            page.line(format_args!(
                "{name}{{name=\"{check}\",status=\"{status}\",type=\"{kind}\"}} {count}"
            ));
        }
    }
}

/// A page of Prometheus text under construction.
#[derive(Debug, Default)]
struct Page(String);

impl Page {
    fn head(&mut self, name: &str, help: &str, kind: &str) {
        self.line(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}"));
    }

    fn line(&mut self, line: impl Display) {
        // Writing to a string cannot fail.
        let _ = writeln!(self.0, "{line}");
    }

    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, help, "gauge");
        self.line(format_args!("{name} {value}"));
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, help, "counter");
        self.line(format_args!("{name} {value}"));
    }

    /// Renders an info gauge, which is always 1. `value` goes into a label that has the metric's
    /// name without `etcd_`.
    fn label(&mut self, name: &str, help: &str, value: &str) {
        let label = name.strip_prefix("etcd_").unwrap_or(name);
        self.head(name, help, "gauge");
        self.line(format_args!("{name}{{{label}=\"{value}\"}} 1"));
    }

    fn metric(&mut self, metric: &Metric) {
        let Metric { name, help, value } = metric;
        self.head(name, help, type_of(value));
        self.value(name, "", value);
    }

    fn family(&mut self, family: &Family) {
        let Family { name, help, rows } = family;
        let Some((_, first)) = rows.first() else { return };
        self.head(name, help, type_of(first));
        for (labels, value) in rows {
            self.value(name, labels, value);
        }
    }

    /// Renders the samples of one series. `labels` may be empty.
    fn value(&mut self, name: &str, labels: &str, value: &Value) {
        let braced = if labels.is_empty() { String::new() } else { format!("{{{labels}}}") };
        let buckets = match value {
            Value::Counter(value) => return self.line(format_args!("{name}{braced} {value}")),
            Value::Gauge(value) => return self.line(format_args!("{name}{braced} {value}")),
            Value::Histogram(buckets) => buckets,
        };
        let Buckets { bounds, counts, sum } = buckets;
        let comma = if labels.is_empty() { "" } else { "," };
        let bounds = bounds.iter().map(ToString::to_string);
        let mut total = 0;
        for (bound, count) in bounds.chain(["+Inf".to_owned()]).zip(counts) {
            total += count;
            self.line(format_args!("{name}_bucket{{{labels}{comma}le=\"{bound}\"}} {total}"));
        }
        self.line(format_args!("{name}_sum{braced} {sum}"));
        self.line(format_args!("{name}_count{braced} {total}"));
    }
}

const fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Counter(_) => "counter",
        Value::Gauge(_) => "gauge",
        Value::Histogram(_) => "histogram",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observability::endpoints::tests::{FakeMember, content};

    #[tokio::test]
    #[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: /proc")]
    async fn the_page_uses_etcds_metric_names() {
        let mut member = FakeMember::leading();
        let metric = |name, value| Metric { name, help: "Help.", value };
        let sync = Buckets { bounds: vec![0.001, 0.002], counts: vec![2, 0, 1], sum: 1.5 };
        member.metrics = vec![
            metric("etcd_mvcc_put_total", Value::Counter(7)),
            metric("etcd_disk_wal_fsync_duration_seconds", Value::Histogram(sync)),
        ];
        let took = Buckets { bounds: vec![0.1], counts: vec![3, 1], sum: 2.5 };
        let rows = vec![("type=\"Put\"".to_owned(), Value::Histogram(took))];
        let named = |name, rows| Family { name, help: "Help.", rows };
        member.families =
            vec![named("etcd_server_request_duration_seconds", rows), named("unused", Vec::new())];
        let reply = respond(&member);
        assert_eq!(reply.headers()["content-type"], "text/plain; version=0.0.4; charset=utf-8");
        let page = content(reply).await;
        for line in [
            "# TYPE etcd_mvcc_put_total counter",
            "etcd_mvcc_put_total 7",
            "etcd_cluster_version{cluster_version=\"3.7\"} 1",
            "etcd_server_version{server_version=\"3.7.0\"} 1",
            "etcd_server_id{server_id=\"b\"} 1",
            "etcd_server_has_leader 1",
            "etcd_server_is_leader 1",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.001\"} 2",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"0.002\"} 2",
            "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"+Inf\"} 3",
            "etcd_disk_wal_fsync_duration_seconds_sum 1.5",
            "etcd_disk_wal_fsync_duration_seconds_count 3",
            "# TYPE etcd_server_request_duration_seconds histogram",
            "etcd_server_request_duration_seconds_bucket{type=\"Put\",le=\"0.1\"} 3",
            "etcd_server_request_duration_seconds_bucket{type=\"Put\",le=\"+Inf\"} 4",
            "etcd_server_request_duration_seconds_sum{type=\"Put\"} 2.5",
            "etcd_server_request_duration_seconds_count{type=\"Put\"} 4",
        ] {
            assert!(page.lines().any(|l| l == line), "{line} is missing in\n{page}");
        }
        assert!(!page.contains("unused"));
        assert!(page.contains("process_resident_memory_bytes "));
    }

    #[tokio::test]
    async fn only_health_checks_that_have_run_are_listed() {
        let member = FakeMember::leading();
        let result = member.verdicts().of(Kind::Readyz, Check::LinearizableRead);
        result.count(true);
        result.count(false);
        let page = content(respond(&member)).await;
        let labels = "name=\"linearizable_read\"";
        for line in [
            format!("etcd_server_healthcheck{{{labels},type=\"readyz\"}} 0"),
            format!(
                "etcd_server_healthchecks_total{{{labels},status=\"error\",type=\"readyz\"}} 1"
            ),
            "etcd_server_health_success 0".to_owned(),
        ] {
            assert!(page.lines().any(|l| l == line), "{line} is missing in\n{page}");
        }
        assert!(!page.contains("data_corruption"));
    }

    #[tokio::test]
    async fn every_metric_is_described_once() {
        let page = content(respond(&FakeMember::leading())).await;
        let mut names: Vec<&str> =
            page.lines().filter_map(|line| line.strip_prefix("# TYPE ")).collect();
        let all = names.len();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), all);
    }
}
