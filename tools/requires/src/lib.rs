//! `#[requires(etcd, mounts)]` above `#[test]` names the tools and permissions that a test needs.
//!
//! `cargo test` ignores such a test on every machine. `cargo xtask full` checks the requirements
//! and runs it. `tools/xtask/src/tiers/requirements.rs` defines the names.

use proc_macro::TokenStream;

/// Moves a test to the full tier, unless its own `#[ignore]` puts it into the long tier.
#[proc_macro_attribute]
pub fn requires(names: TokenStream, test: TokenStream) -> TokenStream {
    if test.clone().into_iter().any(|token| token.to_string().starts_with("[ignore")) {
        return test;
    }
    let reason = format!("full tier: cargo xtask full (requires {names})").replace('\n', " ");
    let ignore = format!("#[ignore = {reason:?}]").parse().expect("the attribute is valid");
    TokenStream::from_iter([ignore, test])
}
