//! The restrictions that apply to a directory or a file. Clippy's configuration applies to a whole
//! crate, and any module can allow a lint.

use proc_macro2::{Ident, TokenStream, TokenTree};

use super::Finding;
use super::source::Source;

const MAY_BE_UNSAFE: [&str; 4] =
    ["disk", "btree/src/pages.rs", "wal/src/sealed.rs", "node/crates/net/src/static_libc.rs"];

/// It must not use the libraries for gRPC and HTTP, so that they can be replaced.
const SERVICES: &str = "node/crates/server/src/services";

/// The one service module that is a gRPC client: it forwards calls during a live migration.
const FORWARDING: &str = "node/crates/server/src/services/forward.rs";

/// It has threads and a clock, so it allows the lints that would also find files and variables.
const DB: &str = "mvcc/src/db";

pub(crate) fn inspect(source: &Source) -> Vec<Finding> {
    let is_in = |place: &str| source.path.starts_with(place);
    let finding = |identifier: Ident| {
        let (name, line) = (identifier.to_string(), identifier.span().start().line);
        let instead = match name.as_str() {
            "unsafe" if !MAY_BE_UNSAFE.into_iter().any(is_in) => "use a safe alternative",
            "tonic" | "hyper" if is_in(SERVICES) && !is_in(FORWARDING) => {
                "use the types of the modules grpc and transport"
            }
            "fs" if is_in(DB) => "go through revd_disk::Disk",
            "env" if is_in(DB) => "take it as an option",
            _ => return None,
        };
        let applies = name == "unsafe" || !source.is_test(line);
        applies.then(|| source.finding(line, format!("`{name}` is not allowed here: {instead}")))
    };
    let tokens = source.text.parse().expect("the file has been parsed before");
    identifiers(tokens).into_iter().filter_map(finding).collect()
}

fn identifiers(tokens: TokenStream) -> Vec<Ident> {
    let of_token = |token| match token {
        TokenTree::Ident(identifier) => vec![identifier],
        TokenTree::Group(group) => identifiers(group.stream()),
        _ => Vec::new(),
    };
    tokens.into_iter().flat_map(of_token).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identifier_is_found_only_where_it_is_forbidden() {
        let (service, db) = (&*format!("{SERVICES}/kv.rs"), &*format!("{DB}/mod.rs"));
        for (path, text, count) in [
            ("btree/src/lib.rs", "unsafe impl Send for A {}", 1),
            ("btree/src/pages.rs", "unsafe impl Send for A {}", 0),
            ("wal/src/lib.rs", "// unsafe\nconst A: &str = \"unsafe {\";", 0),
            (service, "use {hyper::Request, tonic::Status};", 2),
            (service, "#[cfg(test)]\nuse tonic::Status;", 0),
            (FORWARDING, "use tonic::Status;", 0),
            (db, "use std::{env, fs::File, thread};", 2),
        ] {
            let source = Source::parse("crate", path.as_ref(), text.to_owned()).unwrap();
            assert_eq!(inspect(&source).len(), count, "{path}: {text}");
        }
        assert!([FORWARDING, DB].iter().all(|path| crate::root().join(path).exists()));
    }
}
