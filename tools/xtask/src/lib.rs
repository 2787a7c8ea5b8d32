//! Ends `cargo test --workspace` with a summary of the skipped tests.
//!
//! Cargo runs documentation tests last, in the order of the package names, and hides their output.
//! But it does show what a macro prints while rustdoc collects the tests. So this crate, whose name
//! sorts last, prints the summary from a macro.

#[cfg(doctest)]
revd_requires::print_summary!();
