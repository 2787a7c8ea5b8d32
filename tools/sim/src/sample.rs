//! The size of large tests in the standard and the long tier.

/// The number by which a large test divides its seeds or cases, and the minima of its counts:
/// `one_in` in the standard tier, and 1 if `REVD_LONG` is set, as by `cargo xtask long`.
pub fn sample(one_in: u64) -> u64 {
    if std::env::var_os("REVD_LONG").is_some() { 1 } else { one_in }
}
