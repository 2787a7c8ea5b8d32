//! `#[requires(etcd, mounts)]` above a test names the tools and permissions that it needs.
//!
//! Rust's test harness cannot skip a test that has started: one that returns early counts as
//! passed. So the build script looks for the tools, and if one is missing, the attribute marks the
//! test as ignored, with a reason that says how to get the tool. With `CI=true`, or with
//! `--include-ignored`, such a test fails instead.

mod summary;
#[allow(dead_code, reason = "the build script uses the probes")]
mod table;

use std::path::Path;

use proc_macro::{Delimiter, Group, TokenStream, TokenTree};

use table::{REQUIREMENTS, Requirement};

/// Ignores a test if this machine lacks one of the named requirements. It goes above `#[test]`.
#[proc_macro_attribute]
pub fn requires(names: TokenStream, test: TokenStream) -> TokenStream {
    let mut missing = Vec::new();
    for name in names.to_string().split(',').map(str::trim) {
        let Some(requirement) = REQUIREMENTS.iter().find(|known| known.name == name) else {
            let message = format!("`{name}` is not in tools/requires/src/table.rs");
            return tokens(&format!("compile_error!({message:?});"));
        };
        missing.extend(is_missing(requirement).then_some(requirement));
    }
    if missing.is_empty() {
        return test;
    }
    let reasons: Vec<_> =
        missing.iter().map(|one| format!("{} ({})", one.name, one.remedy)).collect();
    let reason = format!("requires {}", reasons.join(" and "));

    let mut test: Vec<TokenTree> = test.into_iter().collect();
    let body = test.pop().expect("a function ends with its body");
    let mut failing = tokens(&format!("if true {{ panic!({reason:?}) }}"));
    failing.extend([body]);
    let must_run = env!("REVD_IN_CI") == "true" && missing.iter().any(|one| one.is_mandatory_in_ci);
    let is_ignored = test.iter().any(|token| token.to_string().starts_with("[ignore"));
    let mut result = match must_run || is_ignored {
        true => TokenStream::new(),
        false => tokens(&format!("#[ignore = {reason:?}] #[allow(unused_braces)]")),
    };
    result.extend(test);
    result.extend([TokenTree::Group(Group::new(Delimiter::Brace, failing))]);
    result
}

/// Prints, while it is expanded, which tests of the workspace are ignored and why.
#[proc_macro]
pub fn print_summary(_: TokenStream) -> TokenStream {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let missing: Vec<_> = REQUIREMENTS.iter().filter(|one| is_missing(one)).collect();
    match summary::scan(&root) {
        Ok(tests) => eprintln!("\n{}", summary::render(&tests, &missing)),
        Err(error) => eprintln!("cannot list the skipped tests in {}: {error}", root.display()),
    }
    TokenStream::new()
}

fn is_missing(requirement: &Requirement) -> bool {
    env!("REVD_MISSING").split(',').any(|name| name == requirement.name)
}

fn tokens(code: &str) -> TokenStream {
    code.parse().expect("generated code is valid")
}
