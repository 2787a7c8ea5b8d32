//! Aggregates the denied requests of one time window for the audit log. Memory use is bounded, but
//! every denied request is still counted.

use std::collections::BTreeMap;
use std::net::IpAddr;

/// How many distinct denials a window tracks. Further ones are counted by method only.
const DISTINCT_MAX: usize = 100;

/// The user and the error of denials that are counted by method only.
const VARIOUS: &str = "(various)";

/// The key by which denials are aggregated.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Denial {
    pub(super) user: String,
    /// Without the port, which a client may change for each request.
    pub(super) host: Option<IpAddr>,
    pub(super) method: &'static str,
    pub(super) error: String,
}

/// The denials of the current window.
#[derive(Debug, Default)]
pub(super) struct Denials {
    /// How often each denial was repeated after it was logged.
    repeats: BTreeMap<Denial, u64>,
    /// Bounded, because method names are constants.
    overflow: BTreeMap<&'static str, u64>,
}

impl Denials {
    pub(super) fn is_empty(&self) -> bool {
        self.repeats.is_empty()
    }

    /// Returns true if the caller must log this denial now. Otherwise [`Denials::drain`] counts it.
    pub(super) fn record(&mut self, denial: &Denial) -> bool {
        if let Some(repeats) = self.repeats.get_mut(denial) {
            *repeats += 1;
        } else if self.repeats.len() < DISTINCT_MAX {
            self.repeats.insert(denial.clone(), 0);
            return true;
        } else {
            *self.overflow.entry(denial.method).or_default() += 1;
        }
        false
    }

    /// Ends the window, and returns the denials that were not logged yet, with their counts.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = (Denial, u64)> + use<> {
        let Self { repeats, overflow } = std::mem::take(self);
        let overflow = overflow.into_iter().map(|(method, count)| {
            (
                Denial { user: VARIOUS.to_owned(), host: None, method, error: VARIOUS.to_owned() },
                count,
            )
        });
        repeats.into_iter().filter(|(_, count)| *count > 0).chain(overflow)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(user: impl ToString) -> Denial {
        Denial { user: user.to_string(), host: None, method: "Put", error: "denied".to_owned() }
    }

    #[test]
    fn the_first_denial_is_logged_and_repeats_are_counted() {
        let mut denials = Denials::default();
        assert_eq!((0..1000).filter(|_| denials.record(&denial("ada"))).count(), 1);
        assert!(denials.record(&denial("bob")));
        assert_eq!(denials.drain().collect::<Vec<_>>(), [(denial("ada"), 999)]);
        assert!(denials.is_empty() && denials.record(&denial("ada")));
    }

    #[test]
    fn a_flood_of_distinct_users_is_counted_exactly_in_bounded_memory() {
        let mut denials = Denials::default();
        let logged = (0..10_000).filter(|user| denials.record(&denial(user))).count();
        assert_eq!((logged, denials.repeats.len(), denials.overflow.len()), (100, 100, 1));
        let rest: Vec<_> = denials.drain().map(|(denial, count)| (denial.user, count)).collect();
        assert_eq!(rest, [(VARIOUS.to_owned(), 9_900)]);
    }
}
