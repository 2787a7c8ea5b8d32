//! Statistics for benchmark results: a latency histogram that reports percentiles, and the median
//! of several runs.

use std::time::Duration;

use hdrhistogram::Histogram;

/// Latencies, with three significant digits.
#[derive(Clone, Debug)]
pub struct Latencies(Histogram<u64>);

impl Default for Latencies {
    fn default() -> Self {
        Self(Histogram::new(3).expect("up to five digits are supported"))
    }
}

impl Latencies {
    /// Adds a latency.
    pub fn add(&mut self, latency: Duration) {
        self.0.record(latency.as_nanos() as u64).expect("the histogram grows as needed");
    }

    /// The number of latencies.
    pub fn count(&self) -> u64 {
        self.0.len()
    }

    /// The latency at the given quantile; 0.5 gives the median. Infinite if there is none, because
    /// zero would look like the best result.
    pub fn milliseconds(&self, quantile: f64) -> f64 {
        match self.0.is_empty() {
            true => f64::INFINITY,
            false => self.0.value_at_quantile(quantile) as f64 / 1e6,
        }
    }
}

/// The median: the middle value, or the mean of the two middle values.
///
/// # Panics
/// If `values` is empty.
pub fn median(values: &[f64]) -> f64 {
    assert!(!values.is_empty(), "a median needs values");
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    if sorted.len() % 2 == 1 { sorted[middle] } else { (sorted[middle - 1] + sorted[middle]) / 2.0 }
}

/// A number with at least three significant digits and with thousands separators, or `-` if it is
/// not finite.
pub fn number(value: f64) -> String {
    if !value.is_finite() {
        return "-".to_owned();
    }
    let decimals = if value.fract() == 0.0 { 0.0 } else { 2.0 - value.abs().log10().floor() };
    let mut text = format!("{:.*}", decimals.clamp(0.0, 4.0) as usize, value.abs());
    for at in (1..=text.find('.').unwrap_or(text.len())).rev().step_by(3).skip(1) {
        text.insert(at, ',');
    }
    if value < 0.0 { format!("-{text}") } else { text }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_and_medians() {
        let mut latencies = Latencies::default();
        assert_eq!(latencies.milliseconds(0.5), f64::INFINITY);
        (1..=101).for_each(|n| latencies.add(Duration::from_millis(n)));
        assert_eq!([0.5, 1.0].map(|at| latencies.milliseconds(at).round()), [51.0, 101.0]);
        assert_eq!(median(&[3.0, 1.0, 2.0]), 2.0);
        assert_eq!(median(&[4.0, 1.0]), 2.5);
    }

    #[test]
    fn numbers_are_rounded_and_grouped() {
        let values = [0.0, 0.012_34, 12.34, -123.4, 999.9, 1_234_567.8, f64::NAN];
        assert_eq!(values.map(number), ["0", "0.0123", "12.3", "-123", "1,000", "1,234,568", "-"]);
    }
}
