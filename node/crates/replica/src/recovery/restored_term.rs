//! The Raft term of a restored cluster.

use revd_raft::{HardState, Term};

/// A restored member starts in a term that follows a multiple of this number.
const RESTORED_TERM_STEP: u64 = 1_000_000;

/// The term and vote of a restored member, whose revision may have been bumped to `bumped`.
///
/// Some clients reject a member whose term has fallen. A backup does not have the term, so the term
/// follows the revision. That grows with each bump, also over repeated restores.
pub fn restored_state(bumped: Option<i64>) -> HardState {
    let base = bumped.unwrap_or(0).unsigned_abs().next_multiple_of(RESTORED_TERM_STEP);
    HardState { term: Term(base + 1), vote: None }
}

/// Whether a member may still be in the term in which a restore has left it.
pub fn is_restored_term(term: Term) -> bool {
    term.0 % RESTORED_TERM_STEP == 1
}
