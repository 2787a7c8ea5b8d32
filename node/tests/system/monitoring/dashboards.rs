//! Tests the alert rules and the Grafana dashboard in `deploy/monitoring`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use revd_api::etcdserverpb as pb;
use revd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use revd_requires::requires;
use serde_json::{Value, json};

use super::{WAIT_TIMEOUT, get};
use crate::support::certificates::Authority;
use crate::support::cluster::{Cluster, put_with_retry};
use crate::support::scratch;

/// The labels that Prometheus adds to every series that it scrapes.
const TARGET_LABELS: [&str; 2] = ["job", "instance"];

/// Exported only during a live migration, with self-managed membership or with an archive. They are
/// looked up in the metrics reference instead, which is generated from the code.
const OPTIONAL_METRICS: [&str; 6] = [
    "revd_migration_lag_seconds",
    "revd_membership_blocked",
    "revd_archive_lag_seconds",
    "revd_archive_failing",
    "revd_archive_gaps_total",
    "revd_archive_restorable_last_timestamp_seconds",
];

/// The PromQL keywords that precede a list of labels.
const GROUPINGS: [&str; 6] = ["by", "without", "on", "ignoring", "group_left", "group_right"];

/// The other PromQL keywords. Functions are recognized by the parenthesis after their name.
const OPERATORS: [&str; 5] = ["and", "or", "unless", "bool", "offset"];

/// The label names and values of each metric.
type Metrics = BTreeMap<String, BTreeSet<(String, String)>>;

fn path(in_repository: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(in_repository)
}

fn read(in_repository: &str) -> String {
    std::fs::read_to_string(path(in_repository)).unwrap()
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// The alerting rules and the recording rules.
fn rules() -> Vec<Value> {
    let file: Value = serde_saphyr::from_str(&read("deploy/monitoring/alerts.yaml")).unwrap();
    items(&file["groups"]).flat_map(|group| items(&group["rules"])).cloned().collect()
}

/// The queries of the dashboard's panels and variables, with a fixed range for Grafana's.
fn dashboard_queries() -> Vec<String> {
    let file: Value = serde_json::from_str(&read("deploy/monitoring/dashboard.json")).unwrap();
    // A collapsed row contains its panels.
    let nested = items(&file["panels"]).flat_map(|row| items(&row["panels"]));
    let targets = items(&file["panels"]).chain(nested).flat_map(|panel| items(&panel["targets"]));
    let mut queries: Vec<String> = targets
        .map(|target| target["expr"].as_str().unwrap().replace("$__rate_interval", "5m"))
        .collect();
    assert!(!queries.is_empty());
    for variable in items(&file["templating"]["list"]).filter(|it| it["type"] == "query") {
        let call = variable["query"].as_str().unwrap();
        let arguments = call.strip_prefix("label_values(").unwrap().strip_suffix(')').unwrap();
        let (selector, label) = arguments.rsplit_once(", ").unwrap();
        queries.push(format!("count by ({label}) ({selector})"));
    }
    queries
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || c == '_' || c == ':'
}

/// Splits `a="b",c=~"d"` into names, operators and values. No value may contain a quote.
fn matchers(text: &str) -> Vec<[&str; 3]> {
    let parts: Vec<&str> = text.split('"').collect();
    let mut matchers = Vec::new();
    for at in (1..parts.len()).step_by(2) {
        let head = parts[at - 1].trim_matches([',', ' ', '\n']);
        let (name, operator) = head.split_at(head.find(['=', '!']).unwrap());
        matchers.push([name.trim(), operator, parts[at]]);
    }
    matchers
}

/// The names in a PromQL query.
#[derive(Default)]
struct Names<'a> {
    /// Each metric, with the text between the braces of its selector.
    selectors: Vec<(&'a str, &'a str)>,
    /// The labels in `by (…)`, `on (…)` and the like.
    grouping_labels: Vec<&'a str>,
}

impl<'a> Names<'a> {
    fn of(query: &'a str) -> Self {
        let (mut names, mut rest) = (Self::default(), query);
        while let Some(start) = rest.find(|c| is_name_character(c) || c == '"') {
            rest = &rest[start..];
            if let Some(string) = rest.strip_prefix('"') {
                rest = string.split_once('"').unwrap().1;
                continue;
            }
            let end = rest.find(|c| !is_name_character(c)).unwrap_or(rest.len());
            let word = &rest[..end];
            rest = rest[end..].trim_start();
            let is_number = word.starts_with(|c: char| c.is_ascii_digit());
            let is_call = rest.starts_with('(') || rest.starts_with("by ");
            if let Some(inside) = rest.strip_prefix('(').filter(|_| GROUPINGS.contains(&word)) {
                let (list, after) = inside.split_once(')').unwrap();
                let labels = list.split(',').map(str::trim).filter(|label| !label.is_empty());
                names.grouping_labels.extend(labels);
                rest = after;
            } else if let Some(inside) = rest.strip_prefix('{') {
                let (selector, after) = inside.split_once('}').unwrap();
                names.selectors.push((word, selector));
                rest = after;
            } else if !is_number && !is_call && !OPERATORS.contains(&word) {
                names.selectors.push((word, ""));
            }
        }
        names
    }
}

/// The metrics, labels and required label values that a query names and `metrics` lacks.
fn unknown_names(query: &str, metrics: &Metrics) -> Vec<String> {
    let Names { selectors, grouping_labels } = Names::of(query);
    assert!(!selectors.is_empty(), "no metric in {query}");
    let mut unknown = Vec::new();
    let mut available = BTreeSet::from(TARGET_LABELS);
    for (metric, selector) in selectors {
        let Some(labels) = metrics.get(metric) else {
            unknown.push(metric.to_owned());
            continue;
        };
        available.extend(labels.iter().map(|(name, _)| name.as_str()));
        for [name, operator, value] in matchers(selector) {
            let exists = labels.iter().any(|it| it.0 == name && (operator != "=" || it.1 == value));
            if !exists && !TARGET_LABELS.contains(&name) {
                unknown.push(format!("{metric}{{{name}{operator}{value}}}"));
            }
        }
    }
    let absent = grouping_labels.into_iter().filter(|label| !available.contains(*label));
    unknown.extend(absent.map(str::to_owned));
    unknown
}

fn add_samples(metrics: &mut Metrics, page: &str) {
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let (metric, rest) = line.split_once(['{', ' ']).unwrap();
        let labels = matchers(rest).into_iter();
        let labels = labels.map(|[name, _, value]| (name.to_owned(), value.to_owned()));
        metrics.entry(metric.to_owned()).or_default().extend(labels);
    }
}

#[test]
fn unknown_metrics_labels_and_values_are_found() {
    let mut metrics = Metrics::new();
    add_samples(&mut metrics, "a{x=\"1\"} 1\nb 2\n");
    let query = r#"sum by (job, x, y) (rate(a{x="1", x="2", x!="3"}[5m])) > 0.5 or b{x=~"1"} / c"#;
    assert_eq!(unknown_names(query, &metrics), ["a{x=2}", "b{x=~1}", "c", "y"]);
}

#[tokio::test]
#[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: /proc")]
async fn every_query_names_series_that_a_member_exports() {
    // Some series need a certificate, a peer, a write or an alarm.
    let dir = scratch();
    let pair = Authority::new(dir.path(), "ca").issue("member");
    let mut cluster =
        Cluster::start_with(2, &["--peer-cert-file", &pair.cert, "--peer-key-file", &pair.key]);
    put_with_retry(&mut cluster.kv(0).await, "k", "v").await;
    let member_id = cluster.id(0).await;
    let mut maintenance = MaintenanceClient::new(cluster.connect(0).await);
    for alarm in [pb::AlarmType::Nospace, pb::AlarmType::Corrupt] {
        let action = pb::alarm_request::AlarmAction::Activate as i32;
        let request = pb::AlarmRequest { action, member_id, alarm: alarm as i32 };
        maintenance.alarm(request).await.unwrap();
    }

    let rules = rules();
    let mut queries = dashboard_queries();
    queries.extend(rules.iter().map(|rule| rule["expr"].as_str().unwrap().to_owned()));
    let reference = read("docs/reference/metrics.md");
    assert!(OPTIONAL_METRICS.iter().all(|name| reference.contains(&format!("| `{name}` |"))));
    let recorded = rules.iter().filter_map(|rule| rule["record"].as_str());
    let not_scraped = recorded.chain(["up"]).chain(OPTIONAL_METRICS);
    let mut metrics: Metrics = not_scraped.map(|name| (name.to_owned(), BTreeSet::new())).collect();

    // The round-trip time appears only after the first successful probe of a peer.
    let start = Instant::now();
    loop {
        for n in 0..2 {
            cluster.connect(n).await;
            add_samples(&mut metrics, &get(cluster.members[n].ports.0, "/metrics").1);
        }
        let unknown: BTreeSet<String> =
            queries.iter().flat_map(|query| unknown_names(query, &metrics)).collect();
        if unknown.is_empty() {
            return;
        }
        assert!(start.elapsed() < WAIT_TIMEOUT, "no member exports {unknown:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[test]
fn every_alert_has_a_troubleshooting_section_and_a_test_case() {
    const PAGE: &str = "docs/operations/troubleshooting.md";
    let (page, cases) = (read(PAGE), read("deploy/monitoring/alerts-test.yaml"));
    let mut sections = BTreeMap::new();
    for section in page.split("\n## ").skip(1) {
        let anchor = section.lines().next().unwrap().to_lowercase().replace(' ', "-");
        sections.insert(format!("{PAGE}#{anchor}"), section);
    }
    let alerts: Vec<Value> = rules().into_iter().filter(|rule| rule["alert"].is_string()).collect();
    assert!(!alerts.is_empty());
    for alert in &alerts {
        let (name, annotations) = (alert["alert"].as_str().unwrap(), &alert["annotations"]);
        let severity = alert["labels"]["severity"].as_str();
        assert!(matches!(severity, Some("warning" | "critical")), "{name}: {severity:?}");
        for key in ["summary", "description", "runbook"] {
            assert!(annotations[key].is_string(), "{name} has no {key}");
        }
        let runbook = annotations["runbook"].as_str().unwrap();
        let Some(section) = sections.get(runbook) else { panic!("{name}: no section {runbook}") };
        assert!(section.contains(&format!("`{name}`")), "{runbook} does not name {name}");
        assert!(cases.contains(&format!("'{{alertname=\"{name}\"}}'")), "no case fires {name}");
    }
}

/// Runs `promtool VERB rules FILE`, which must succeed.
fn promtool(verb: &str, file: &Path) {
    let output = Command::new("promtool").args([verb, "rules"]).arg(file).output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&printed));
}

#[requires(promtool)]
#[test]
fn the_alert_rules_pass_their_test_cases() {
    promtool("check", &path("deploy/monitoring/alerts.yaml"));
    promtool("test", &path("deploy/monitoring/alerts-test.yaml"));
}

#[requires(promtool)]
#[test]
fn the_queries_of_the_dashboard_parse() {
    let mut rules = Vec::new();
    for (n, query) in dashboard_queries().iter().enumerate() {
        let name = format!("query_{n}");
        rules.push(json!({"record": name, "expr": query}));
    }
    let dir = scratch();
    let file = dir.path().join("rules.yaml");
    // JSON is a subset of YAML.
    let groups = json!({"groups": [{"name": "dashboard", "rules": rules}]});
    std::fs::write(&file, groups.to_string()).unwrap();
    promtool("check", &file);
}
