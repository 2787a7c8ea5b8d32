//! A bounded log of the most recent events of a simulation run, printed when it fails.

use std::collections::VecDeque;

/// The most recent trace lines. Records nothing if its capacity is zero.
#[derive(Clone, Debug, Default)]
pub struct Trace {
    lines: VecDeque<String>,
    most: usize,
}

impl Trace {
    /// A trace that keeps the last `most` lines.
    pub fn of(most: usize) -> Trace {
        Trace { lines: VecDeque::new(), most }
    }

    /// Whether lines are recorded.
    pub fn is_on(&self) -> bool {
        self.most > 0
    }

    /// Records a line.
    pub fn push(&mut self, line: String) {
        if self.lines.len() == self.most {
            self.lines.pop_front();
        }
        if self.is_on() {
            self.lines.push_back(line);
        }
    }

    /// The recorded lines, the oldest first.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.lines.iter().map(String::as_str)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_lines_are_kept_if_they_are_wanted() {
        for (most, kept) in [(0, &[][..]), (2, &["b", "c"])] {
            let mut trace = Trace::of(most);
            for line in ["a", "b", "c"] {
                trace.push(line.to_owned());
            }
            assert_eq!(trace.lines().collect::<Vec<_>>(), kept);
        }
    }
}
