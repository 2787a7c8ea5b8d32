//! The result of a benchmark, as text or JSON.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::builder::styling::AnsiColor;
use hdrhistogram::Histogram;
use serde_json::{Map, Value, json};

use super::generator::Measurements;
use crate::failure::Outcome;
use crate::output::{Format, Output};

const BAR_COLUMNS: u64 = 40;

pub(super) fn print(
    out: &mut Output,
    workload: &str,
    clients: usize,
    connections: usize,
    measured: &Measurements,
) -> Outcome {
    let Measurements { elapsed, latencies, errors } = measured;
    let (succeeded, failed, throughput) =
        (latencies.len(), measured.failed(), measured.throughput());
    let (statistics, buckets) = (statistics(latencies), buckets(latencies));
    if out.format == Format::Json {
        let statistics =
            statistics.iter().map(|(name, micros)| ((*name).to_owned(), json!(micros)));
        let bucket = |(bound, count): &(u64, u64)| json!({ "up_to_us": bound, "count": count });
        return out.json(&json!({
            "workload": workload,
            "clients": clients,
            "connections": connections,
            "seconds": elapsed.as_secs_f64(),
            "succeeded": succeeded,
            "failed": failed,
            "per_second": throughput,
            "latency_us": statistics.collect::<Map<_, _>>(),
            "histogram": buckets.iter().map(bucket).collect::<Value>(),
            "errors": errors,
        }));
    }
    out.line(format_args!(
        "Workload:    {workload}, clients: {clients}, connections: {connections}"
    ))?;
    out.line(format_args!("Requests:    {succeeded} succeeded, {failed} failed in {elapsed:.2?}"))?;
    out.line(format_args!("Throughput:  {throughput:.1} per second"))?;
    if succeeded > 0 {
        out.line("\nLatency:")?;
        for (name, micros) in statistics {
            out.line(format_args!("  {name:<6} {:>10.3} ms", micros as f64 / 1000.0))?;
        }
        print_histogram(out, &buckets)?;
    }
    if failed > 0 {
        out.line("\nErrors:")?;
    }
    errors.iter().try_for_each(|(cause, count)| out.line(format_args!("  {count:>8}  {cause}")))
}

fn print_histogram(out: &mut Output, buckets: &[(u64, u64)]) -> Outcome {
    out.line("\nHistogram:")?;
    let largest = buckets.iter().map(|(_, count)| *count).fold(1, u64::max);
    for (bound, count) in buckets {
        out.write(format!("  <= {:>5?} {count:>9}  ", Duration::from_micros(*bound)).as_bytes())?;
        let columns = (count * BAR_COLUMNS).div_ceil(largest) as usize;
        out.styled(AnsiColor::Cyan.on_default(), "█".repeat(columns))?;
        out.line("")?;
    }
    Ok(())
}

/// Empty if no request has succeeded.
fn statistics(latencies: &Histogram<u64>) -> Vec<(&'static str, u64)> {
    if latencies.is_empty() {
        return Vec::new();
    }
    vec![
        ("min", latencies.min()),
        ("mean", latencies.mean().round() as u64),
        ("p50", latencies.value_at_quantile(0.5)),
        ("p90", latencies.value_at_quantile(0.9)),
        ("p99", latencies.value_at_quantile(0.99)),
        ("p99.9", latencies.value_at_quantile(0.999)),
        ("max", latencies.max()),
    ]
}

/// The upper bound and the count of each bucket from the fastest request to the slowest. The bounds
/// are 1, 2, 5, 10, 20, 50, … microseconds.
fn buckets(latencies: &Histogram<u64>) -> Vec<(u64, u64)> {
    let bounds = (0..12).flat_map(|power| [1, 2, 5].map(|factor| factor * 10_u64.pow(power)));
    let mut counts: BTreeMap<u64, u64> = bounds.map(|bound| (bound, 0)).collect();
    for step in latencies.iter_recorded() {
        if let Some((_, count)) = counts.range_mut(step.value_iterated_to()..).next() {
            *count += step.count_at_value();
        }
    }
    let mut buckets: Vec<_> = counts.into_iter().skip_while(|(_, count)| *count == 0).collect();
    while buckets.pop_if(|(_, count)| *count == 0).is_some() {}
    buckets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_buckets_span_the_latencies_without_gaps() {
        let mut latencies = Measurements::new().latencies;
        assert_eq!(buckets(&latencies), []);
        [150, 200, 201, 1500].into_iter().for_each(|micros| latencies.record(micros).unwrap());
        assert_eq!(buckets(&latencies), [(200, 2), (500, 1), (1000, 0), (2000, 1)]);
    }
}
