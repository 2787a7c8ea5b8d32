//! Event counters for randomized tests. A test uses them to assert that each kind of event occurred
//! a minimum number of times.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::AddAssign;

/// Declares `Totals`, a struct of labelled counters. The macro generates the sum and the output, so
/// no counter is forgotten in either.
#[macro_export]
macro_rules! totals {
    ($($name:ident: $words:literal,)+) => {
        /// How often each kind of event has happened.
        #[derive(Clone, Debug, Default)]
        pub(crate) struct Totals {
            $(pub(crate) $name: u64,)+
        }

        impl std::ops::AddAssign for Totals {
            fn add_assign(&mut self, other: Totals) {
                $(self.$name += other.$name;)+
            }
        }

        impl std::fmt::Display for Totals {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                $(writeln!(f, "  {:>12} {}", self.$name, $words)?;)+
                Ok(())
            }
        }
    };
}

/// Counters by name, for names that are known only at run time.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(BTreeMap<String, u64>);

impl Counts {
    /// Adds `count` events of a kind.
    pub fn add(&mut self, kind: impl Into<String>, count: u64) {
        *self.0.entry(kind.into()).or_default() += count;
    }

    /// The number of events of a kind.
    pub fn of(&self, kind: &str) -> u64 {
        self.0.get(kind).copied().unwrap_or(0)
    }

    /// The number of all events.
    pub fn sum(&self) -> u64 {
        self.0.values().sum()
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Counts) {
        other.0.into_iter().for_each(|(kind, count)| self.add(kind, count));
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(kind, count)| writeln!(f, "  {count:>12} {kind}"))
    }
}

/// Checks that each kind of event has happened often enough for its checks to mean something. Each
/// element is a count, its minimum, and the name of the kind.
///
/// # Panics
///
/// If a count is too small. The message names all such counts.
pub fn check_minima(minima: &[(u64, u64, &str)]) {
    let short = minima.iter().filter(|(count, minimum, _)| count < minimum);
    let short: Vec<_> = short
        .map(|(count, minimum, what)| format!("{count} {what}, at least {minimum} are needed"))
        .collect();
    assert!(short.is_empty(), "{}", short.join("\n"));
}

#[cfg(test)]
mod tests {
    totals! {
        lost: "messages lost",
        sent: "messages sent",
    }

    #[test]
    fn totals_add_up_and_are_printed_with_their_words() {
        let mut totals = Totals { lost: 1, sent: 2 };
        totals += Totals { lost: 10, sent: 20 };
        assert_eq!(
            totals.to_string(),
            "            11 messages lost\n            22 messages sent\n"
        );
    }

    #[test]
    fn counts_add_up_by_name() {
        let (mut counts, mut more) = (super::Counts::default(), super::Counts::default());
        counts.add("cuts", 2);
        more.add("cuts", 3);
        more.add("losses", 1);
        counts += more;
        assert_eq!((counts.of("cuts"), counts.of("pauses"), counts.sum()), (5, 0, 6));
        assert_eq!(counts.to_string(), "             5 cuts\n             1 losses\n");
    }

    #[test]
    #[should_panic(expected = "2 cuts, at least 3 are needed")]
    fn kinds_that_happened_too_seldom_are_named() {
        super::check_minima(&[(5, 5, "losses"), (2, 3, "cuts")]);
    }
}
