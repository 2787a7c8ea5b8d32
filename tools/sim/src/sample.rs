//! Lets a large test run only a fraction of its seeds or cases in an ordinary `cargo test`. `cargo
//! xtask long` runs all of them.

/// The divisor for a large test's seeds or cases, and for its minimum event counts: `one_in` in the
/// standard tier, and 1 if `REVD_LONG` is set, as by `cargo xtask long`.
pub fn sample(one_in: u64) -> u64 {
    if std::env::var_os("REVD_LONG").is_some() { 1 } else { one_in }
}
