//! Keeps terms and revisions from being used twice after a step back in time.
//!
//! A member cannot know what its cluster did after its data was copied, but the clock is ahead of
//! all that. So both numbers follow it:
//!
//! * A restarted member campaigns in a term that is at least the time of its start, in Unix
//!   milliseconds. An index and a term then name one entry even across a rollback of volumes, and
//!   Raft's own checks find a member that has another history.
//! * The first leader of a restored or forced cluster raises the revision to a number that follows
//!   from its term. Every member does so when it applies that leader's first entry.
//!
//! With a clock that is wrong, both take a random step instead, and so still differ.

use revd_raft::Term;

use crate::planted::{Bug, planted};

/// The start of 2026, in Unix milliseconds.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// A cluster that writes less on average stays below the revision of a later restore.
const REVISIONS_PER_MS: u64 = 100;

/// Lua prints numbers below 10^14 exactly. The clock reaches this revision in 2054.
const CLOCK_REVISION_MAX: u64 = 90_000_000_000_000;

/// Without the clock: the smallest step of the revision, and the number of possible steps.
const REVISION_STEP: u64 = 1_000_000_000;
const RANDOM_STEPS: u64 = 1_000;

/// The lowest term in which a member campaigns, if it starts at `unix_ms` in the term `stored`.
pub(crate) fn first_term(stored: Term, unix_ms: u64, random: u64) -> Term {
    match unix_ms > stored.0.max(EPOCH_MS) {
        _ if planted(Bug::RepeatTerms) => stored,
        true => Term(unix_ms),
        false => Term(stored.0 + 1 + random % RANDOM_STEPS),
    }
}

/// The revision at which a cluster continues, if its first leader after a restore has this term.
pub(crate) fn first_revision(restored: i64, term: Term) -> i64 {
    let by_clock = term.0.saturating_sub(EPOCH_MS).saturating_mul(REVISIONS_PER_MS);
    match (restored.unsigned_abs() + 1..CLOCK_REVISION_MAX).contains(&by_clock) {
        _ if planted(Bug::JumpByConstant) => restored + REVISION_STEP as i64,
        true => by_clock as i64,
        false => restored + (REVISION_STEP * (1 + term.0 % RANDOM_STEPS)) as i64,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = EPOCH_MS + 365 * 86_400_000;

    #[test]
    fn a_later_restore_continues_above_all_that_an_earlier_one_can_have_written() {
        let revision = |unix_ms| first_revision(5, first_term(Term(1), unix_ms, 7));
        assert_eq!(revision(NOW), 3_153_600_000_000);
        assert_eq!(revision(NOW + 1_000) - revision(NOW), 100_000);
    }

    #[test]
    fn with_a_wrong_clock_restores_differ_and_stay_below_10_to_the_14() {
        for unix_ms in [5_000, 100 * NOW] {
            let revision = |n| first_revision(5, first_term(Term(1), unix_ms + n, n));
            assert_ne!(revision(1), revision(2));
            assert!(
                (0..2_000).map(revision).all(|it| (1_000_000_000..10_i64.pow(14)).contains(&it))
            );
        }
        assert!(first_term(Term(NOW + 5), NOW, 0) > Term(NOW + 5));
        assert!(first_revision(1 << 55, Term(NOW)) > 1 << 55);
    }
}
