//! The error type for a violated invariant in a simulation, and the `ensure!` macro that returns
//! it.

/// A description of a violated invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

/// The result of a check: a value, or a violation.
pub type Checked<T = ()> = Result<T, Violation>;

/// Returns a [`Violation`] with this message, unless the condition holds.
#[macro_export]
macro_rules! ensure {
    ($holds:expr, $($words:tt)+) => {
        if !$holds {
            return Err($crate::Violation(format!($($words)+)));
        }
    };
}
