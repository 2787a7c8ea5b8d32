//! *Choices*: the inputs of a simulation run, which are client calls, faults and operator actions.
//!
//! All other events of the run are consequences of the choices. When a run violates an invariant,
//! it is shrunk: repeated with fewer and fewer choices, until only the necessary ones are left
//! ([`crate::runs::run`]). The rest of the run must not change when a choice is omitted. So the
//! random numbers for a choice depend only on the actor that makes the choice, such as a client,
//! and on how many choices that actor has made. The random numbers for other events depend only on
//! the virtual time. Neither depends on numbers that were drawn before.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use crate::{Chance, Time};

/// One action of an actor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Choice {
    /// The actor.
    pub actor: u64,
    /// How many choices the actor has had before.
    pub number: u64,
}

/// The choices of a run.
#[derive(Clone, Debug, Default)]
pub struct Choices {
    seed: u64,
    /// The choices to execute; `None` means all.
    only: Option<BTreeSet<Choice>>,
    /// How many choices each actor has had.
    counts: BTreeMap<u64, u64>,
    /// The choices that were executed.
    made: Vec<Choice>,
    /// The time of the last event, and the number of earlier events at that time.
    moment: (Time, u64),
}

impl Choices {
    /// The choices of a seed.
    pub fn new(seed: u64) -> Choices {
        Choices { seed, ..Choices::default() }
    }

    /// Executes only these choices.
    pub fn limit(&mut self, only: impl IntoIterator<Item = Choice>) {
        self.only = Some(only.into_iter().collect());
    }

    /// The RNG for the actor's next choice, or `None` if the choice is omitted.
    pub fn next(&mut self, actor: u64) -> Option<Chance> {
        let count = self.counts.entry(actor).or_default();
        let choice = Choice { actor, number: *count };
        *count += 1;
        if self.only.as_ref().is_some_and(|only| !only.contains(&choice)) {
            return None;
        }
        self.made.push(choice);
        Some(self.chance(1 + choice.actor, choice.number))
    }

    /// The RNG for the next event at this time that is not a choice.
    pub fn at(&mut self, time: Time) -> Chance {
        let (last, count) = self.moment;
        self.moment = (time, if last == time { count + 1 } else { 0 });
        self.chance(self.moment.1 << 32, time)
    }

    /// The choices that were executed, in order.
    pub fn made(&self) -> &[Choice] {
        &self.made
    }

    /// A generator for each pair of numbers.
    fn chance(&self, one: u64, other: u64) -> Chance {
        let first = Chance::new(self.seed ^ one.rotate_left(32)).next();
        Chance::new(first ^ other)
    }
}

impl fmt::Display for Choice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.actor, self.number)
    }
}

impl FromStr for Choice {
    type Err = String;

    fn from_str(text: &str) -> Result<Choice, String> {
        let numbers = text.split_once('.').and_then(|(actor, number)| {
            Some(Choice { actor: actor.parse().ok()?, number: number.parse().ok()? })
        });
        numbers.ok_or_else(|| format!("{text:?} is not a choice such as 0.17"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leaving_out_a_choice_changes_no_other() {
        let drawn = |only: Option<&[Choice]>| {
            let mut choices = Choices::new(7);
            if let Some(only) = only {
                choices.limit(only.iter().copied());
            }
            let mut drawn = Vec::new();
            for time in [5, 5, 9] {
                drawn.push(Some(choices.at(time).next()));
                drawn.extend([0, 3].map(|actor| choices.next(actor).map(|mut own| own.next())));
            }
            (drawn, choices.made().to_vec())
        };
        let (all, made) = drawn(None);
        assert_eq!(made.len(), 6);
        let numbers: BTreeSet<_> = all.iter().flatten().collect();
        assert_eq!(numbers.len(), 9, "all choices have different random numbers");
        let kept = [made[0], made[5]];
        let (some, made) = drawn(Some(&kept));
        assert_eq!(made, kept);
        for (one, other) in all.iter().zip(&some).filter(|(_, other)| other.is_some()) {
            assert_eq!(one, other);
        }
        assert_eq!(some.iter().flatten().count(), 3 + 2);
    }

    #[test]
    fn a_choice_can_be_read_back_from_its_text() {
        let choice = Choice { actor: 3, number: 17 };
        assert_eq!(choice.to_string().parse(), Ok(choice));
        assert!("3".parse::<Choice>().is_err() && "a.b".parse::<Choice>().is_err());
    }
}
