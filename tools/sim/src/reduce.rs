//! Shrinks a failed simulation run to the fewest choices (inputs) with which it still fails.

use std::cell::Cell;
use std::panic;
use std::sync::Once;
use std::time::{Duration, Instant};

use crate::choices::Choice;
use crate::runs::{Failed, What};

/// The time limit for shrinking. Most choices are gone after 50 attempts.
const LIMIT: Duration = Duration::from_secs(60);

/// Omits smaller and smaller chunks of the choices, as long as the run still fails for the same
/// reason. `attempt` repeats the run with the given choices.
pub(crate) fn reduce(
    failed: Box<Failed>,
    mut attempt: impl FnMut(&[Choice]) -> Option<Box<Failed>>,
) -> Box<Failed> {
    let mut least = failed;
    let begun = Instant::now();
    let mut share = least.choices.len().div_ceil(2);
    while share > 0 {
        let mut from = 0;
        while from < least.choices.len() {
            if begun.elapsed() >= LIMIT {
                return least;
            }
            let (before, rest) = least.choices.split_at(from);
            let kept = [before, rest.get(share..).unwrap_or_default()].concat();
            let same = attempt(&kept).filter(|failed| reason(&failed.what) == reason(&least.what));
            match same {
                // This also drops the choices that came after the failure.
                Some(failed) => least = failed,
                None => from += share,
            }
        }
        share = if share == 1 { 0 } else { share.div_ceil(2) };
    }
    least
}

/// The reason for a failure, without its numbers and its tail, since these differ between runs.
fn reason(what: &What) -> String {
    let (What::Violation(crate::Violation(words)) | What::Panic(words)) = what;
    words.chars().filter(|letter| !letter.is_ascii_digit()).take(40).collect()
}

thread_local! {
    static QUIET: Cell<bool> = const { Cell::new(false) };
}

/// Runs code whose panics on this thread are expected, and does not print them.
pub(crate) fn quietly<T>(run: impl FnOnce() -> T) -> T {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if !QUIET.get() {
                usual(info);
            }
        }));
    });
    QUIET.set(true);
    let done = run();
    QUIET.set(false);
    done
}
