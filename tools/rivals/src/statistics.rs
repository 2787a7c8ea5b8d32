//! Medians, percentiles, and the threshold below which two results count as equal.

/// Results whose relative difference is at most this count as equal.
pub(crate) const LEVEL: f64 = 0.07;

/// The middle value, or the mean of the two in the middle; `None` without values.
#[must_use]
pub(crate) fn median(values: &[f64]) -> Option<f64> {
    let mut sorted = values.to_vec();
    sorted.sort_by(f64::total_cmp);
    let middle = sorted.len() / 2;
    let upper = sorted.get(middle)?;
    Some(if sorted.len() % 2 == 1 { *upper } else { (sorted[middle - 1] + upper) / 2.0 })
}

/// The value at the quantile `share`, or `None` without values. Sorts the values.
pub(crate) fn percentile(values: &mut [f64], share: f64) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let rank = (values.len() as f64 * share).ceil() as usize;
    values.get(rank.max(1) - 1).copied()
}

/// Which figures are better.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Better {
    /// Higher ones, as for rates.
    Higher,
    /// Lower ones, as for times and bytes.
    Lower,
}

/// How one figure compares with another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    /// Better by more than [`LEVEL`].
    Ahead,
    /// Within [`LEVEL`].
    Level,
    /// Worse by more than [`LEVEL`].
    Behind,
}

impl Better {
    /// How `value` compares with `other`.
    #[must_use]
    pub(crate) fn standing(self, value: f64, other: f64) -> Standing {
        let (good, bad) = match self {
            Better::Higher => (value, other),
            Better::Lower => (other, value),
        };
        if good > bad * (1.0 + LEVEL) {
            Standing::Ahead
        } else if good < bad / (1.0 + LEVEL) {
            Standing::Behind
        } else {
            Standing::Level
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_middle_and_the_percentiles() {
        assert_eq!(median(&[]), None);
        assert_eq!(median(&[3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(&[4.0, 1.0]), Some(2.5));
        let mut values: Vec<f64> = (1..=200).map(f64::from).collect();
        assert_eq!(percentile(&mut values, 0.99), Some(198.0));
        assert_eq!(percentile(&mut values, 0.0), Some(1.0));
        assert_eq!(percentile(&mut [], 0.5), None);
    }

    #[test]
    fn seven_percent_count_as_level() {
        assert_eq!(Better::Higher.standing(1.06, 1.0), Standing::Level);
        assert_eq!(Better::Higher.standing(1.08, 1.0), Standing::Ahead);
        assert_eq!(Better::Lower.standing(1.08, 1.0), Standing::Behind);
        assert_eq!(Better::Lower.standing(0.9, 1.0), Standing::Ahead);
    }
}
