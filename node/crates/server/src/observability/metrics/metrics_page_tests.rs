//! Generates `docs/reference/metrics.md` from the output of `/metrics`, and tests that the page in
//! the repository is current.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;

use revd_member::metric::{Buckets, Family, Value};
use revd_replica::Caller;

use crate::config::{ArchiveLocation, ArchiveSettings, Source, Spans, Urls};
use crate::observability::endpoints::tests::{FakeMember, content};
use crate::observability::health_results::{Check, Kind};
use crate::observability::member::PeerNumbers;
use crate::self_managed::MembershipStatus;
use crate::{Config, Server};

const UPDATE_COMMAND: &str = "UPDATE_DOCS=1 cargo test -p revd-server --lib metrics_page";

const INTRODUCTION: &str = "\
This page lists every metric at `/metrics`. [Monitoring](../operations/monitoring.md) explains which
ones to alert on. A histogram has the usual `_bucket`, `_sum` and `_count` series. Most series with
labels appear only after their first observation.";

/// The sections of the page: heading, metric name prefixes and introduction. A metric belongs to
/// the section with its longest prefix.
const SECTIONS: [(&str, &[&str], &str); 8] = [
    ("Server", &["etcd_server_", "etcd_cluster_"], ""),
    ("Storage", &["etcd_disk_", "etcd_mvcc_"], ""),
    ("Network", &["etcd_network_"], "`Local`, `Remote`, `From` and `To` are member IDs."),
    ("gRPC", &["grpc_"], "`grpc_server_handling_seconds` needs `--metrics=extensive`."),
    ("Debugging", &["etcd_debugging_"], ""),
    ("Process", &["process_", "os_"], "A metric is absent if the kernel does not report it."),
    (
        "Archive",
        &["revd_archive_"],
        "These need `--archive-url`. `revd_archive_restorable_*` is 0 except on the writer.",
    ),
    (
        "revd only",
        &["revd_"],
        "etcd does not have these metrics. `revd_traced_*` needs `--enable-distributed-tracing`.\n\
         `revd_migration_source_up` needs `--follow`; the other migration metrics appear until \
         cutover.\n`revd_membership_blocked` needs `--cluster-peers`.",
    ),
];

/// The labels of the histograms for which an idle single member has no series yet.
const IDLE_HISTOGRAMS: [(&str, &[&str]); 6] = [
    ("etcd_network_peer_round_trip_time_seconds", &["To"]),
    ("etcd_network_snapshot_receive_total_duration_seconds", &["From"]),
    ("etcd_network_snapshot_send_total_duration_seconds", &["To"]),
    ("etcd_server_apply_duration_seconds", &["version", "op", "success"]),
    ("etcd_server_range_duration_seconds", &["success"]),
    ("etcd_server_request_duration_seconds", &["type", "success"]),
];

#[derive(Default)]
struct Description {
    help: String,
    kind: String,
    /// `None` until a sample has been seen.
    labels: Option<Vec<String>>,
}

/// Reads the description of each metric from Prometheus text.
fn parse(text: &str) -> BTreeMap<String, Description> {
    let (mut metrics, mut current) = (BTreeMap::<String, Description>::new(), "");
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let help;
            (current, help) = rest.split_once(' ').unwrap();
            metrics.entry(current.to_owned()).or_default().help = help.to_owned();
        } else if let Some(metric) = metrics.get_mut(current) {
            match line.strip_prefix("# TYPE ") {
                Some(rest) => metric.kind = rest.split_once(' ').unwrap().1.to_owned(),
                None => drop(metric.labels.get_or_insert_with(|| label_names(line))),
            }
        }
    }
    metrics
}

fn label_names(sample: &str) -> Vec<String> {
    let Some((_, labels)) = sample.split_once('{') else { return Vec::new() };
    let names = labels.split("\",").map(|label| label.split_once('=').unwrap().0);
    names.filter(|name| *name != "le").map(str::to_owned).collect()
}

/// Scrapes a server that has every optional metric enabled. Also returns its metric families,
/// including those without series, which `/metrics` omits.
async fn scrape_server() -> (String, Vec<Family>) {
    let dir = tempfile::tempdir().unwrap();
    // The collector and the migration source are only named; they never respond.
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", silent.local_addr().unwrap());
    let mut config = Config::new("n1", dir.path().join("data"));
    let archive = format!("file://{}/archive", dir.path().display());
    config.archive = Some(ArchiveSettings::new(ArchiveLocation::new(&archive, None, [])));
    config.listen_client_urls = Urls::parse("http://127.0.0.1:0,https://127.0.0.1:0").unwrap();
    (config.extensive_metrics, config.client_tls.auto_tls) = (true, true);
    config.follow = Some(Source { endpoints: vec![url.clone()], ..Source::default() });
    let (service_name, instance_id) = Default::default();
    config.spans = Some(Spans { address: url, service_name, instance_id, sampling_rate: 0 });
    let server = Server::start(config).await.unwrap();

    let mut stream = TcpStream::connect(server.client_addresses()[0]).unwrap();
    let request = "GET /metrics HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.1 200"), "{response}");
    let families = server.member().families();
    server.stop().await;
    (response, families)
}

/// Renders the series that need a peer, an alarm, a health check, a user or `--cluster-peers`.
async fn scrape_busy_member(mut families: Vec<Family>) -> String {
    for family in families.iter_mut().filter(|family| family.rows.is_empty()) {
        let idle = IDLE_HISTOGRAMS.iter().find(|(name, _)| *name == family.name);
        let (_, labels) = idle.unwrap_or_else(|| panic!("add {} to IDLE_HISTOGRAMS", family.name));
        let labels: Vec<String> = labels.iter().map(|name| format!("{name}=\"\"")).collect();
        family.rows.push((labels.join(","), Value::Histogram(Buckets::default())));
    }
    let mut member = FakeMember::leading();
    (member.families, member.peers) = (families, vec![PeerNumbers::default()]);
    member.facts.alarms = vec![(1, 1)];
    member.metrics.push(MembershipStatus::default().metric());
    member.verdicts.of(Kind::Readyz, Check::NonLearner).count(true);
    member.traffic.requests.count(None, false);
    let user = Caller::User { name: "ada".to_owned(), auth_revision: 1 };
    member.traffic.budget.open(None).identify(&user);
    content(super::respond(&member)).await
}

fn section_of(name: &str) -> &'static str {
    let all = SECTIONS.iter().flat_map(|(heading, all, _)| all.iter().map(|it| (*it, *heading)));
    let matching = all.filter(|(prefix, _)| name.starts_with(prefix));
    let longest = matching.max_by_key(|(prefix, _)| prefix.len());
    longest.unwrap_or_else(|| panic!("add a prefix of {name} to SECTIONS")).1
}

fn row(name: &str, Description { help, kind, labels }: &Description) -> String {
    let labels = labels.as_ref().unwrap_or_else(|| panic!("{name} has no sample"));
    let labels: Vec<String> = labels.iter().map(|label| format!("`{label}`")).collect();
    format!("| `{name}` | {kind} | {} | {} |", labels.join(", "), help.replace('|', "\\|"))
}

async fn generate() -> String {
    let (server, families) = scrape_server().await;
    let metrics = parse(&(server + &scrape_busy_member(families).await));
    let mut blocks = vec![
        "# Metrics".to_owned(),
        format!(
            "> This page is generated from the metric definitions in the code; do not edit it.\n\
             > To update it, run `{UPDATE_COMMAND}`."
        ),
        INTRODUCTION.to_owned(),
    ];
    for (heading, _, introduction) in SECTIONS {
        let mut lines = vec!["| Metric | Type | Labels | Meaning |".to_owned()];
        lines.push("| --- | --- | --- | --- |".to_owned());
        let metrics = metrics.iter().filter(|(name, _)| section_of(name) == heading);
        lines.extend(metrics.map(|(name, description)| row(name, description)));
        blocks.extend([format!("## {heading}"), introduction.to_owned(), lines.join("\n")]);
    }
    blocks.retain(|block| !block.is_empty());
    blocks.join("\n\n") + "\n"
}

#[tokio::test]
#[cfg_attr(any(not(target_os = "linux"), revd_portable), ignore = "needs Linux: /proc")]
async fn the_page_is_current() {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/metrics.md");
    let expected = generate().await;
    if std::env::var_os("UPDATE_DOCS").is_some_and(|value| value == "1") {
        std::fs::write(&path, &expected).unwrap();
    }
    let found = std::fs::read_to_string(&path).unwrap_or_default();
    let line = 1 + found.lines().zip(expected.lines()).take_while(|(a, b)| a == b).count();
    assert!(
        found == expected,
        "docs/reference/metrics.md is outdated from line {line} on; to rewrite it, run \
         `{UPDATE_COMMAND}`"
    );
}
