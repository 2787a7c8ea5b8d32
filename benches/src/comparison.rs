//! Collects the figures of two servers over several rounds, and formats their medians and ratios.

use std::fmt;

use crate::statistics::median;

/// One result of one round.
#[derive(Clone, Copy, Debug)]
pub struct Figure {
    name: &'static str,
    value: f64,
    is_summed: bool,
}

impl Figure {
    /// A figure that is reported as the median of all rounds.
    pub fn median(name: &'static str, value: f64) -> Self {
        Self { name, value, is_summed: false }
    }

    /// A count that is reported as the sum of all rounds, because a median would hide a failure.
    pub fn sum(name: &'static str, count: u64) -> Self {
        Self { name, value: count as f64, is_summed: true }
    }
}

/// The figures of revd (side 0) and etcd (side 1). Displays as a Markdown table.
#[derive(Debug, Default)]
pub struct Comparison {
    rows: Vec<(Figure, [Vec<f64>; 2])>,
}

impl Comparison {
    /// Adds the results of one round.
    pub fn add(&mut self, side: usize, figures: &[Figure]) {
        for figure in figures {
            let known = self.rows.iter().position(|(first, _)| first.name == figure.name);
            let row = known.unwrap_or_else(|| {
                self.rows.push((*figure, Default::default()));
                self.rows.len() - 1
            });
            self.rows[row].1[side].push(figure.value);
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "| figure | revd | etcd | ratio | range, revd | range, etcd |")?;
        writeln!(f, "|---|---:|---:|---:|---:|---:|")?;
        for (Figure { name, is_summed, .. }, sides) in &self.rows {
            let [revd, etcd] = sides.each_ref().map(|values| match values.as_slice() {
                [] => f64::NAN,
                values if *is_summed => values.iter().sum(),
                values => median(values),
            });
            let summary = [revd, etcd, revd / etcd].map(number).join(" | ");
            writeln!(f, "| {name} | {summary} | {} | {} |", range(&sides[0]), range(&sides[1]))?;
        }
        Ok(())
    }
}

fn range(values: &[f64]) -> String {
    if values.len() < 2 {
        return "-".to_owned();
    }
    let bounds = [f64::min, f64::max].map(|bound| values.iter().copied().fold(f64::NAN, bound));
    bounds.map(number).join(" to ")
}

/// A number with about three significant digits, or `-` if it is not finite.
pub fn number(value: f64) -> String {
    if !value.is_finite() {
        return "-".to_owned();
    }
    let decimals = if value.fract() == 0.0 { 0.0 } else { 2.0 - value.log10().floor() };
    format!("{value:.*}", decimals.clamp(0.0, 4.0) as usize)
}

/// The side of each run. The side that runs first alternates, so that drift affects both equally.
pub fn alternating(rounds: u32, sides: usize) -> impl Iterator<Item = usize> {
    (0..rounds as usize).flat_map(move |round| (0..sides).map(move |n| (round + n) % sides))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_in_one_round_is_not_hidden_by_the_median() {
        let mut comparison = Comparison::default();
        for (cpu, failed) in [(1.5, 0), (9.0, 7), (2.0, 0)] {
            comparison.add(0, &[Figure::median("CPU", cpu), Figure::sum("failed", failed)]);
        }
        comparison.add(1, &[Figure::median("CPU", 8.0)]);
        let table = comparison.to_string();
        assert!(table.contains("| CPU | 2 | 8 | 0.250 | 1.50 to 9 | - |"), "{table}");
        assert!(table.contains("| failed | 7 | - | - | 0 to 7 | - |"), "{table}");
    }

    #[test]
    fn the_first_side_alternates() {
        assert!(alternating(3, 2).eq([0, 1, 1, 0, 0, 1]));
        assert!(alternating(2, 1).eq([0, 0]));
    }
}
