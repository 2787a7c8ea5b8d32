//! Ends `cargo test --workspace` with a summary of the skipped tests.
//!
//! Cargo runs documentation tests last, in the order of the package names, and hides what they
//! print. It does show what a macro prints while rustdoc collects them.

#[cfg(doctest)]
revd_requires::print_summary!();
