//! Lets a large test run only a fraction of its seeds or cases in the standard and full tiers.
//! `cargo xtask long` runs all of them.

/// The divisor for a large test's seeds or cases, and for its minimum event counts: `one_in` in the
/// standard and full tiers, and 1 if `REVD_LONG` is set, as by `cargo xtask long`.
pub fn sample(one_in: u64) -> u64 {
    if std::env::var_os("REVD_LONG").is_some() { 1 } else { one_in }
}

/// Whether `cargo xtask full` or `cargo xtask long` runs the tests, so that they may use etcd.
/// CI repeats only the tests of `revctl` for that purpose.
pub fn is_full_tier() -> bool {
    ["REVD_FULL", "REVD_LONG"].iter().any(|name| std::env::var_os(name).is_some())
}
