//! Checks that the top-level modules of `revd-server` form layers: a module may import only the
//! modules listed after it in `ORDER`, so there are no import cycles.

use proc_macro2::{TokenStream, TokenTree};

use super::Finding;
use super::source::Source;

const SOURCES: &str = "server/src";

/// From top to bottom. A module may import only those after it, so there can be no cycle.
const ORDER: [&str; 22] = [
    "fuzzing",
    "server",
    "restore",
    "console",
    "router",
    "gateway",
    "v2",
    "services",
    "observability",
    "self_managed",
    "archive",
    "migration",
    "tls",
    "bootstrap",
    "transport",
    "grpc",
    "auth",
    "errors",
    "status",
    "config",
    "limits",
    "test_waker",
];

/// What `lib.rs` exports that does not come from one of these modules. `compat` has its own rule.
const EXTERNAL: [&str; 2] = ["ETCD_VERSION", "compat"];

pub(crate) fn inspect(source: &Source) -> Vec<Finding> {
    let Ok(path) = source.path.strip_prefix(SOURCES) else { return Vec::new() };
    let module = path.with_extension("");
    let module: Vec<_> = module.iter().filter_map(|part| part.to_str()).collect();
    if module == ["lib"] || module[0] == "compat" {
        return Vec::new();
    }
    let Some(rank) = ORDER.iter().position(|name| *name == module[0]) else {
        return vec![source.finding(1, "a new module: add it to xtask's tidy/layers.rs")];
    };
    let depth = module.iter().filter(|part| **part != "mod").count();
    let mut imports = Vec::new();
    collect(source.text.parse().unwrap_or_default(), depth, &mut imports);
    let is_allowed = |name: &str| ORDER[rank..].contains(&name) || EXTERNAL.contains(&name);
    imports.retain(|(name, line)| !is_allowed(name) && !source.is_test(*line));
    let finding = |(name, line)| {
        let advice = format!(
            "`{}` must not import `{name}`, which is not below it in xtask's tidy/layers.rs; move \
             the item down, or let the lower module own a trait",
            module[0]
        );
        source.finding(line, advice)
    };
    imports.into_iter().map(finding).collect()
}

/// Collects the first segment, and the line, of each path that starts at the crate root: through
/// `crate`, or through `depth` times `super`. Reading tokens covers macro arguments, too.
fn collect(tokens: TokenStream, depth: usize, imports: &mut Vec<(String, usize)>) {
    let (mut supers, mut is_at_root, mut has_colons) = (0, false, false);
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    for (index, token) in tokens.iter().enumerate() {
        match token {
            TokenTree::Punct(mark) if mark.as_char() == ':' => has_colons = true,
            TokenTree::Ident(word) if word == "crate" || word == "super" => {
                supers = if word == "crate" { depth } else { supers + 1 };
                (is_at_root, has_colons) = (supers == depth, false);
            }
            _ => {
                match token {
                    _ if is_at_root && has_colons => first_segments(token.clone(), imports),
                    TokenTree::Group(group) => {
                        let is_module = index >= 2 && tokens[index - 2].to_string() == "mod";
                        collect(group.stream(), depth + usize::from(is_module), imports);
                    }
                    _ => {}
                }
                (supers, is_at_root) = (0, false);
            }
        }
    }
}

/// Collects `a` from `a`, and `a` and `c` from `{a::b, c}`.
fn first_segments(token: TokenTree, imports: &mut Vec<(String, usize)>) {
    let TokenTree::Group(group) = token else {
        return imports.push((token.to_string(), token.span().start().line));
    };
    let mut is_first = true;
    for token in group.stream() {
        let is_comma = matches!(&token, TokenTree::Punct(mark) if mark.as_char() == ',');
        if std::mem::replace(&mut is_first, is_comma) {
            first_segments(token, imports);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;

    fn findings(file: &str, text: &str) -> usize {
        let path = Path::new(SOURCES).join(file);
        inspect(&Source::parse("server", &path, text.to_owned()).unwrap()).len()
    }

    #[test]
    fn upward_imports_are_found_in_every_form() {
        for text in [
            "use crate::services::All;",
            "use crate::{limits::{Account, Budget}, services::All};",
            "use super::super::services;",
            "use crate::*;",
            "use crate::Server;",
            "fn f() { println!(\"{}\", crate::router::NAME); }",
        ] {
            assert_eq!(findings("grpc/call.rs", text), 1, "{text}");
        }
        assert_eq!(findings("grpc/mod.rs", "use super::services;"), 1);
        assert_eq!(findings("grpc/mod.rs", "mod a { use super::super::services; }"), 1);
        assert_eq!(findings("grpc/mod.rs", "mod a { use super::services; }"), 0);
    }

    #[test]
    fn downward_imports_and_tests_are_allowed() {
        let text = "use crate::{ETCD_VERSION, auth::Level, grpc::wire}; use super::services;\n\
                    pub(crate) fn f() {}\n\
                    #[cfg(test)] mod tests { use crate::Server; }";
        assert_eq!(findings("grpc/call.rs", text), 0);
    }

    #[test]
    fn a_new_module_must_be_given_a_layer() {
        assert_eq!(findings("cache.rs", ""), 1);
    }
}
