//! Checks that the top-level modules of `revd-server` and `revd-replica` form layers: a module may
//! import only the modules listed after it, so there are no import cycles.

use proc_macro2::{TokenStream, TokenTree};

use super::Finding;
use super::source::Source;

/// The modules of `revd-server`, from top to bottom.
const SERVER: [&str; 22] = [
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

/// What `lib.rs` exports that does not come from one of these modules.
const EXTERNAL: [&str; 1] = ["ETCD_VERSION"];

/// `revd-replica` lists its modules in this order in its `lib.rs`, as a table.
const REPLICA_ROOT: &str = include_str!("../../../../node/crates/replica/src/lib.rs");

fn replica_order() -> Vec<&'static str> {
    let table = REPLICA_ROOT.lines().skip_while(|line| *line != "//! # Layers");
    let rows = table.filter_map(|line| line.strip_prefix("//! | `")?.split('|').next());
    rows.flat_map(|names| names.split([',', '`', ' '])).filter(|it| !it.is_empty()).collect()
}

pub(crate) fn inspect(source: &Source) -> Vec<Finding> {
    let (order, list) = match source.crate_dir.as_str() {
        "node/crates/server" => (SERVER.to_vec(), "xtask's tidy/layers.rs"),
        "node/crates/replica" => (replica_order(), "the layers of lib.rs"),
        _ => return Vec::new(),
    };
    let Ok(path) = source.path.strip_prefix(format!("{}/src", source.crate_dir)) else {
        return Vec::new();
    };
    let module = path.with_extension("");
    let module: Vec<_> = module.iter().filter_map(|part| part.to_str()).collect();
    if module == ["lib"] {
        return Vec::new();
    }
    let Some(rank) = order.iter().position(|name| *name == module[0]) else {
        return vec![source.finding(1, format!("a new module: add it to {list}"))];
    };
    let depth = module.iter().filter(|part| **part != "mod").count();
    let mut imports = Vec::new();
    collect(source.text.parse().unwrap_or_default(), depth, &mut imports);
    // Whatever the crate's root exports is below the top module.
    let is_allowed =
        |name: &str| rank == 0 || order[rank..].contains(&name) || EXTERNAL.contains(&name);
    imports.retain(|(name, line)| !is_allowed(name) && !source.is_test(*line));
    let finding = |(name, line)| {
        let advice = format!(
            "`{}` must not import `{name}`, which is not below it in {list}; name the item's \
             module, move the item down, or let the lower module own a trait",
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
        let path = Path::new("node/crates/server/src").join(file);
        inspect(&Source::parse("node/crates/server", &path, text.to_owned()).unwrap()).len()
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
    fn the_layers_of_the_replica_come_from_its_front_page() {
        let findings = |file: &str, text: &str| {
            let path = Path::new("node/crates/replica/src").join(file);
            inspect(&Source::parse("node/crates/replica", &path, text.to_owned()).unwrap()).len()
        };
        assert_eq!(findings("state/mod.rs", "use crate::{command, consensus};"), 0);
        assert_eq!(findings("command/mod.rs", "use crate::{Machine, state, time};"), 2);
    }

    #[test]
    fn a_new_module_must_be_given_a_layer() {
        assert_eq!(findings("cache.rs", ""), 1);
    }
}
