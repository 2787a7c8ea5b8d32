//! Collects the figures of one or two programs over several rounds, and formats their medians and
//! ratios.

use std::fmt;

use crate::statistics::{median, number};

/// One result of one round.
#[derive(Clone, Debug)]
pub struct Figure {
    name: String,
    value: f64,
    is_summed: bool,
}

impl Figure {
    /// A figure that is reported as the median of all rounds.
    pub fn median(name: impl Into<String>, value: f64) -> Self {
        Self { name: name.into(), value, is_summed: false }
    }

    /// A count that is reported as the sum of all rounds, because a median would hide a failure.
    pub fn sum(name: impl Into<String>, count: u64) -> Self {
        Self { name: name.into(), value: count as f64, is_summed: true }
    }

    /// Puts the name of a load or phase in front of the figure's name.
    #[must_use]
    pub fn of(self, label: &str) -> Self {
        Self { name: format!("{label}: {}", self.name), ..self }
    }
}

/// The figures of one or two programs, called sides. Displays as a Markdown table.
#[derive(Debug)]
pub struct Comparison {
    titles: [&'static str; 2],
    rows: Vec<(Figure, [Vec<f64>; 2])>,
}

impl Default for Comparison {
    fn default() -> Self {
        Self::new(["revd", "etcd"])
    }
}

impl Comparison {
    /// An empty table with these names for the sides 0 and 1.
    pub fn new(titles: [&'static str; 2]) -> Self {
        Self { titles, rows: Vec::new() }
    }

    /// Adds the results of one round.
    pub fn add(&mut self, side: usize, figures: &[Figure]) {
        for figure in figures {
            let known = self.rows.iter().position(|(first, _)| first.name == figure.name);
            let row = known.unwrap_or_else(|| {
                self.rows.push((figure.clone(), Default::default()));
                self.rows.len() - 1
            });
            self.rows[row].1[side].push(figure.value);
        }
    }
}

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let [a, b] = self.titles;
        let has_both = self.rows.iter().any(|(_, sides)| !sides[1].is_empty());
        if has_both {
            writeln!(f, "| figure | {a} | {b} | ratio | range, {a} | range, {b} |")?;
            writeln!(f, "|---|---:|---:|---:|---:|---:|")?;
        } else {
            writeln!(f, "| figure | result | range |\n|---|---:|---:|")?;
        }
        for (Figure { name, is_summed, .. }, sides) in &self.rows {
            let [a, b] = sides.each_ref().map(|values| match values.as_slice() {
                [] => f64::NAN,
                values if *is_summed => values.iter().sum(),
                values => median(values),
            });
            let (a_range, b_range) = (range(&sides[0]), range(&sides[1]));
            let [a, b, ratio] = [a, b, a / b].map(number);
            match has_both {
                true => writeln!(f, "| {name} | {a} | {b} | {ratio} | {a_range} | {b_range} |")?,
                false => writeln!(f, "| {name} | {a} | {a_range} |")?,
            }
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
        assert!(comparison.to_string().contains("| CPU | 2 | 1.50 to 9 |\n"));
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
