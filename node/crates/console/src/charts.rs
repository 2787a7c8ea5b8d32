//! The last hour of this member's metrics. It is kept in memory, so a restart loses it.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use revd_admin::doctor::{Metrics, Sample};
use serde_json::Value;

/// The time between two points of a chart.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
const POINTS_MAX: usize = 3600 / SAMPLE_INTERVAL.as_secs() as usize;

const REQUESTS: &str = "etcd_server_request_duration_seconds";
const SYNCS: &str = "etcd_disk_wal_fsync_duration_seconds";
const READS: [&str; 2] = ["Range", "ReadonlyTxn"];

const COLUMNS: [&str; 9] = [
    "time",
    "reads",
    "writes",
    "latencyMs",
    "latencyP99Ms",
    "syncMs",
    "syncP99Ms",
    "bytes",
    "quota",
];

#[derive(Default)]
pub(crate) struct Charts {
    previous: Option<(Instant, Metrics)>,
    /// A missing value is NaN.
    points: VecDeque<[f64; COLUMNS.len()]>,
}

impl Charts {
    pub(crate) fn add(&mut self, page: String, now: Instant, unix_time: u64) {
        let (metrics, time) = (Metrics::new(page), unix_time as f64);
        if let Some((then, previous)) = &self.previous {
            let (step, seconds) = (Step(previous, &metrics), (now - *then).as_secs_f64());
            let is_read = |it: &Sample| it.label("type").is_some_and(|name| READS.contains(&name));
            let requests = step.increases(&format!("{REQUESTS}_count"), is_read);
            let [reads, writes] =
                [true, false].map(|it| requests.get(&it).unwrap_or(&0.0) / seconds);
            let ([mean, p99], [sync, sync_p99]) = (step.latency(REQUESTS), step.latency(SYNCS));
            let size =
                |name| metrics.integer(name).filter(|it| *it > 0).map_or(f64::NAN, |it| it as f64);
            let bytes = size("etcd_mvcc_db_total_size_in_use_in_bytes");
            let quota = size("etcd_server_quota_backend_bytes");
            // The clock may have been set back.
            self.points.retain(|point| point[0] < time);
            self.points.push_back([time, reads, writes, mean, p99, sync, sync_p99, bytes, quota]);
            self.points.drain(..self.points.len().saturating_sub(POINTS_MAX));
        }
        self.previous = Some((now, metrics));
    }

    pub(crate) fn after(&self, time: f64) -> Value {
        let points = || self.points.iter().filter(|point| point[0] > time);
        let column = |at: usize| points().map(|point| rounded(point[at])).collect::<Value>();
        COLUMNS.iter().enumerate().map(|(at, name)| (*name, column(at))).collect()
    }
}

/// Further digits would only lengthen the response. NaN becomes `null`.
fn rounded(number: f64) -> Value {
    match number >= 100.0 || number.fract() == 0.0 {
        true => (number.round() as u64).into(),
        false => ((number * 1000.0).round() / 1000.0).into(),
    }
}

/// An earlier and a later sample.
struct Step<'a>(&'a Metrics, &'a Metrics);

impl Step<'_> {
    fn increases<G: Ord>(&self, name: &str, group: impl Fn(&Sample) -> G) -> BTreeMap<G, f64> {
        let mut sums = BTreeMap::new();
        for (metrics, sign) in [(self.0, -1.0), (self.1, 1.0)] {
            for sample in metrics.samples(name) {
                *sums.entry(group(&sample)).or_default() += sign * sample.value;
            }
        }
        sums
    }

    /// The mean and the 99th percentile of a histogram, in milliseconds.
    fn latency(&self, name: &str) -> [f64; 2] {
        let total = |part| self.increases(&format!("{name}_{part}"), |_| ()).values().sum::<f64>();
        let (count, sum) = (total("count"), total("sum"));
        if count <= 0.0 {
            return [f64::NAN; 2];
        }
        let micros =
            |it: &Sample| Some((it.label("le")?.parse::<f64>().ok()? * 1e6).round() as u64);
        let mut buckets =
            self.increases(&format!("{name}_bucket"), |it| micros(it).unwrap_or(u64::MAX));
        buckets.remove(&u64::MAX);
        let p99 = buckets.iter().find(|(_, it)| **it >= 0.99 * count).or(buckets.last_key_value());
        [1e3 * sum / count, p99.map_or(f64::NAN, |(bound, _)| *bound as f64 / 1e3)]
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn page(steps: u64) -> String {
        let rows = [
            (r#"count{type="Put"}"#, 10),
            (r#"count{type="Range"}"#, 490),
            (r#"sum{type="Put"}"#, 1),
            (r#"bucket{type="Range",le="0.001"}"#, 490),
            (r#"bucket{type="Range",le="0.128"}"#, 490),
            (r#"bucket{type="Put",le="0.128"}"#, 10),
            (r#"bucket{type="Put",le="+Inf"}"#, 10),
        ];
        rows.map(|(row, value)| format!("{REQUESTS}_{row} {}\n", value * steps)).concat()
    }

    #[test]
    fn points_are_differences_and_cover_one_hour() {
        let (mut charts, start) = (Charts::default(), Instant::now());
        for step in 0..=800 {
            charts.add(page(step), start + SAMPLE_INTERVAL * step as u32, 5 * step);
        }
        assert_eq!(charts.after(0.0)["time"][0], 4005 - 3600);
        let expected = json!({
            "time": [4000], "reads": [98], "writes": [2], "latencyMs": [2], "latencyP99Ms": [128],
            "syncMs": [null], "syncP99Ms": [null], "bytes": [null], "quota": [null],
        });
        assert_eq!(charts.after(3995.0), expected);
    }
}
