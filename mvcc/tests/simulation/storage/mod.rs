//! The whole store on a simulated disk: power cuts, damage, and a full disk. The tree has similar
//! tests of its own. These tests cover the key space: index, history, leases and rows.

mod crash;
mod damage;
mod full;
mod load;
mod watched;

/// A number from the environment.
fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}
