//! Detects clients that still use the source cluster directly.
//!
//! etcd's API does not list its clients, but its metrics count the calls of each method. Any calls
//! beyond those that this cluster has forwarded must come from direct clients.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, header};
use http_body_util::{BodyExt, Empty, Limited};
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;

use super::Migration;
use super::reports::{Reports, name};
use super::source::Source;

const SCRAPE_TIMEOUT: Duration = Duration::from_secs(3);
const METRICS_BYTES_MAX: usize = 16 << 20;

pub(super) const RANGE: (&str, &str) = ("etcdserverpb.KV", "Range");
pub(super) const ALARM: (&str, &str) = ("etcdserverpb.Maintenance", "Alarm");

/// Counts of the calls that keep a client at the source after cutover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Calls {
    /// Open watch streams, and calls that wait for a lock or an election.
    pub(super) watches: i64,
    /// Open keep-alive streams.
    pub(super) keep_alives: i64,
    /// All keep-alive streams so far. Some clients open one for each renewal.
    pub(super) keep_alives_started: i64,
    /// The calls so far that may only read, without those of `etcdctl endpoint health`.
    pub(super) reads_started: i64,
    pub(super) reads_ended: i64,
}

impl Calls {
    fn count(&mut self, (service, method): (&str, &str), started: i64, ended: i64) {
        match (service, method) {
            ("etcdserverpb.Watch", "Watch")
            | ("v3lockpb.Lock", "Lock")
            | ("v3electionpb.Election", "Campaign" | "Observe") => self.watches += started - ended,
            ("etcdserverpb.Lease", "LeaseKeepAlive") => {
                self.keep_alives += started - ended;
                self.keep_alives_started += started;
            }
            ("etcdserverpb.KV", "Range" | "RangeStream" | "Txn") => {
                self.reads_started += started;
                self.reads_ended += ended;
            }
            // A health check makes one range, and lists the alarms.
            ALARM => {
                self.reads_started -= started;
                self.reads_ended -= started;
            }
            _ => {}
        }
    }

    fn combine(self, other: Self, with: fn(i64, i64) -> i64) -> Self {
        Self {
            watches: with(self.watches, other.watches),
            keep_alives: with(self.keep_alives, other.keep_alives),
            keep_alives_started: with(self.keep_alives_started, other.keep_alives_started),
            reads_started: with(self.reads_started, other.reads_started),
            reads_ended: with(self.reads_ended, other.reads_ended),
        }
    }

    fn sum(all: impl Iterator<Item = Self>) -> Self {
        all.fold(Self::default(), |sum, calls| sum.combine(calls, i64::saturating_add))
    }
}

/// The calls that this member has made at the source.
#[derive(Clone, Default)]
pub(super) struct ForwardedCalls(Arc<Mutex<Calls>>);

/// Counts a call as open until it is dropped.
pub(crate) struct ForwardedCall(ForwardedCalls, (&'static str, &'static str));

impl ForwardedCalls {
    pub(super) fn now(&self) -> Calls {
        *self.0.lock()
    }

    pub(super) fn count(&self, method: (&'static str, &'static str)) -> ForwardedCall {
        self.0.lock().count(method, 1, 0);
        ForwardedCall(self.clone(), method)
    }
}

impl Drop for ForwardedCall {
    fn drop(&mut self) {
        self.0.0.lock().count(self.1, 0, 1);
    }
}

/// The values scraped from `/metrics` of one source member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct SourceMetrics {
    calls: Calls,
    pub(super) auth_revision: Option<u64>,
}

/// The member id and the metrics in a page of Prometheus text; `None` if it is not etcd's.
fn parse(page: &str) -> Option<(u64, SourceMetrics)> {
    let (mut id, mut metrics) = (None, SourceMetrics::default());
    for (series, value) in page.lines().filter_map(|line| line.rsplit_once(' ')) {
        let (name, labels) = series.split_once('{').unwrap_or((series, ""));
        let label = |name: &str| {
            let mut all = labels.split(',').filter_map(|label| label.split_once('='));
            all.find(|(key, _)| *key == name)
                .map_or("", |(_, value)| value.trim_matches(['"', '}']))
        };
        let method = || (label("grpc_service"), label("grpc_method"));
        let Ok(value) = value.parse::<f64>() else { continue };
        // Prevents overflow in the sums, whatever the page contains.
        let count = value.clamp(0.0, 1e12) as i64;
        match name {
            "etcd_server_id" => id = u64::from_str_radix(label("server_id"), 16).ok(),
            "etcd_debugging_auth_revision" => metrics.auth_revision = Some(value as u64),
            "grpc_server_started_total" => metrics.calls.count(method(), count, 0),
            "grpc_server_handled_total" => metrics.calls.count(method(), 0, count),
            _ => {}
        }
    }
    Some((id?, metrics))
}

impl Source {
    async fn scrape(&self, url: &str) -> Option<(u64, SourceMetrics)> {
        parse(std::str::from_utf8(&self.get(url, "/metrics").await?).ok()?)
    }

    /// Whether the source serves keys by the v2 API.
    pub(super) async fn has_v2_keys(&self) -> bool {
        let list = |url| tokio::time::timeout(SCRAPE_TIMEOUT, self.get(url, "/v2/keys/"));
        let all = futures_util::future::join_all(self.urls().iter().map(|url| list(url))).await;
        all.into_iter().flatten().flatten().any(|body| {
            let listing: serde_json::Value = serde_json::from_slice(&body).unwrap_or_default();
            listing["node"]["nodes"][0].is_object()
        })
    }

    async fn get(&self, url: &str, path: &str) -> Option<Bytes> {
        let stream = self.tls().dialler().dial_offering(url, &["http/1.1"]).await.ok()?;
        let handshake = hyper::client::conn::http1::handshake(TokioIo::new(stream));
        let (mut sender, connection) = handshake.await.ok()?;
        let host = url.split_once("://").map_or(url, |(_, host)| host);
        let request = Request::get(path).header(header::HOST, host).body(Empty::<Bytes>::new());
        let exchange = async move {
            let body = sender.send_request(request.ok()?).await.ok()?.into_body();
            let body = Limited::new(body, METRICS_BYTES_MAX).collect().await.ok()?;
            Some(body.to_bytes())
        };
        // The connection closes when the sender is dropped.
        tokio::join!(exchange, connection).0
    }

    /// Scrapes each started member. An advertised URL may reach a different server from here, so
    /// pages are matched to members by their `etcd_server_id`.
    pub(super) async fn metrics(&self) -> Result<Vec<SourceMetrics>, String> {
        let mut members = self.members().await.map_err(|error| error.to_string())?;
        members.retain(|member| !member.client_urls.is_empty());
        let advertised = members.iter().flat_map(|member| &member.client_urls);
        let mut pages = BTreeMap::new();
        let others: BTreeSet<&String> =
            advertised.filter(|url| !self.urls().contains(url)).collect();
        for urls in [self.urls().iter().collect(), others] {
            if members.iter().all(|member| pages.contains_key(&member.id)) {
                break;
            }
            let mut scrapes = Vec::new();
            for url in urls {
                scrapes.push(tokio::time::timeout(SCRAPE_TIMEOUT, self.scrape(url)));
            }
            pages.extend(
                futures_util::future::join_all(scrapes).await.into_iter().flatten().flatten(),
            );
        }
        let page = |member: &revd_api::etcdserverpb::Member| {
            pages.get(&member.id).copied().ok_or_else(|| {
                format!("/metrics of the source's member {:?} cannot be read", member.name)
            })
        };
        members.iter().map(page).collect()
    }
}

/// Counts of the calls that other clients make at the source. The two clusters are not sampled at
/// the same instant, so the counts are a lower and an upper bound.
#[derive(Clone, Copy, Debug)]
pub(super) struct OtherClients {
    pub(super) at_least: Calls,
    at_most: Calls,
    forwarded: Calls,
    /// The bounds for the reads, unless a member of an earlier release does not count its own.
    reads: Option<(i64, i64)>,
}

impl OtherClients {
    /// How many reads other clients have at least made since an earlier count.
    pub(super) fn reads_since(&self, earlier: &Self) -> i64 {
        let is_comparable = self.forwarded.reads_started >= earlier.forwarded.reads_started;
        let bounds = self.reads.zip(earlier.reads).filter(|_| is_comparable);
        bounds.map_or(0, |((at_least, _), (_, at_most))| at_least - at_most)
    }

    /// Whether another client has opened a keep-alive stream since an earlier count. A restart of a
    /// member resets its counts, and makes them incomparable.
    pub(super) fn have_renewed_since(&self, earlier: &Self) -> bool {
        self.forwarded.keep_alives_started >= earlier.forwarded.keep_alives_started
            && self.at_least.keep_alives_started > earlier.at_most.keep_alives_started
    }
}

/// Also returns whether all members count their reads.
fn forwarded(reports: Reports) -> Result<(Calls, bool), String> {
    let (mut all, mut has_reads) = (Vec::new(), true);
    for (member, report) in reports {
        let report = report.map_err(|_| format!("{} does not respond", name(&member)))?;
        has_reads &= report.counts_reads;
        all.push(report.calls);
    }
    Ok((Calls::sum(all.into_iter()), has_reads))
}

impl Migration {
    /// Counts a call at the source as this cluster's.
    pub(crate) fn count_call(&self, service: &'static str, method: &'static str) -> ForwardedCall {
        self.0.forwarded.count((service, method))
    }

    pub(super) async fn other_clients(&self, source: &Source) -> Result<OtherClients, String> {
        let (before, has_reads) = forwarded(self.reports().await)?;
        let all = Calls::sum(source.metrics().await?.into_iter().map(|metrics| metrics.calls));
        let (after, _) = forwarded(self.reports().await)?;
        Ok(OtherClients {
            at_least: all.combine(before.combine(after, i64::max), i64::saturating_sub),
            at_most: all.combine(before.combine(after, i64::min), i64::saturating_sub),
            forwarded: after,
            reads: has_reads.then_some((
                all.reads_started - after.reads_started,
                all.reads_started - before.reads_ended,
            )),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn open_calls_are_those_started_and_not_handled() {
        let page = r#"# HELP etcd_server_id Server or member ID
etcd_server_id{server_id="8e9e05c52164694d"} 1
etcd_debugging_auth_revision 7
grpc_server_started_total{grpc_method="Watch",grpc_service="etcdserverpb.Watch"} 1.000003e+06
grpc_server_handled_total{c="0",grpc_method="Watch",grpc_service="etcdserverpb.Watch"} 1e+06
grpc_server_handled_total{c="1",grpc_method="Watch",grpc_service="etcdserverpb.Watch"} 1
grpc_server_started_total{grpc_method="Watch",grpc_service="grpc.health.v1.Health"} 50
grpc_server_started_total{grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease"} 5
grpc_server_handled_total{grpc_method="LeaseKeepAlive",grpc_service="etcdserverpb.Lease"} 4
"#;
        let calls =
            Calls { watches: 2, keep_alives: 1, keep_alives_started: 5, ..Calls::default() };
        let metrics = SourceMetrics { calls, auth_revision: Some(7) };
        assert_eq!(parse(page), Some((0x8e9e_05c5_2164_694d, metrics)));
        assert_eq!(parse("404 page not found\n"), None);
    }
}
