//! Paths that some crates must not import. A sans-I/O crate takes time, files and randomness as
//! arguments, so it must not use the parts of the standard library that provide them.

use syn::visit::Visit;
use syn::{Ident, ItemUse, Macro, Path, UseTree};

use super::Finding;
use super::source::{Source, arguments};

/// A forbidden path, the crates that must not use it, and the alternative.
struct Forbidden {
    path: &'static str,
    crates: &'static [&'static str],
    instead: &'static str,
}

const FORBIDDEN: [Forbidden; 12] = [
    Forbidden {
        path: "std::thread",
        crates: &SANS_IO,
        instead: "return the work as a job and let the driver run it",
    },
    Forbidden {
        path: "std::time::Instant",
        crates: &SANS_IO,
        instead: "take the time as an argument",
    },
    Forbidden {
        path: "std::time::SystemTime",
        crates: &SANS_IO,
        instead: "take the time as an argument",
    },
    Forbidden {
        path: "std::time::UNIX_EPOCH",
        crates: &SANS_IO,
        instead: "take the time as an argument",
    },
    Forbidden {
        path: "std::net",
        crates: &SANS_IO,
        instead: "return the messages and let the driver send them",
    },
    Forbidden { path: "std::env", crates: &EMBEDDED, instead: "take it as an option" },
    Forbidden { path: "tonic", crates: &[SERVICES], instead: "use the types of the grpc module" },
    Forbidden {
        path: "hyper",
        crates: &[SERVICES],
        instead: "use the types of the transport module",
    },
    Forbidden { path: "std::fs", crates: &ABOVE_DISK, instead: "go through revd_disk::Disk" },
    Forbidden {
        path: "std::collections::HashMap",
        crates: &DETERMINISTIC,
        instead: "its order differs from run to run: use BTreeMap",
    },
    Forbidden {
        path: "std::collections::HashSet",
        crates: &DETERMINISTIC,
        instead: "its order differs from run to run: use BTreeSet",
    },
    Forbidden {
        path: "std::hash::RandomState",
        crates: &SANS_IO,
        instead: "take a seed as an argument",
    },
];

const SANS_IO: [&str; 9] =
    ["disk", "wal", "btree", "raft", "mvcc", "replica", "api", "bolt", "http2"];

/// Crates that other programs embed. Only the binary reads environment variables.
const EMBEDDED: [&str; 18] = [
    "disk", "wal", "btree", "raft", "mvcc", "replica", "api", "bolt", "client", "net", "member",
    "server", "proxy", "archive", "admin", "console", SERVICES, DB,
];

/// The part of the server that must not use the libraries for gRPC and HTTP, so that they can be
/// replaced.
const SERVICES: &str = "node/crates/server/src/services";

/// The part of `mvcc` that has threads and a clock.
const DB: &str = "mvcc/src/db";

/// The one service module that is a gRPC client: it forwards calls during a live migration.
const FORWARDING: &str = "node/crates/server/src/services/forward.rs";

/// It shows the command line at `/debug/vars`, as Go programs do, and takes no setting from it.
const SHOWS_ARGUMENTS: &str = "node/crates/server/src/observability/vars.rs";

/// The crates below the server, except the one that reaches the file system for all others.
const ABOVE_DISK: [&str; 8] = ["wal", "btree", "raft", "mvcc", "replica", "api", "bolt", DB];

/// Crates in which the same inputs must give the same outputs.
const DETERMINISTIC: [&str; 3] = ["raft", "mvcc", "replica"];

pub(crate) fn inspect(source: &Source) -> Vec<Finding> {
    let is_service = source.path.starts_with(SERVICES) && !source.path.ends_with(FORWARDING);
    let crate_dir = match is_service {
        true => SERVICES,
        false if source.path.starts_with(DB) => DB,
        false => super::workspace::short_name(&source.crate_dir),
    };
    let mut visitor = Visitor { source, crate_dir, findings: Vec::new() };
    if source.is_production() && FORBIDDEN.iter().any(|rule| rule.crates.contains(&crate_dir)) {
        visitor.visit_file(&source.syntax);
    }
    visitor.findings
}

struct Visitor<'a> {
    source: &'a Source,
    crate_dir: &'a str,
    findings: Vec<Finding>,
}

impl Visitor<'_> {
    /// Checks one path: `names` are its parts, as written or as a `use` brings them in.
    fn inspect(&mut self, names: &[String], place: &Ident) {
        let line = place.span().start().line;
        let path = names.join("::");
        let applies = |rule: &&Forbidden| rule.crates.contains(&self.crate_dir);
        let hit = FORBIDDEN.iter().filter(applies).find(|rule| reaches(&path, rule.path));
        if let Some(rule) = hit
            && !(path == "std::env::args_os" && self.source.path.ends_with(SHOWS_ARGUMENTS))
            && !self.source.is_test(line)
        {
            let advice = format!("{} must not use {}: {}", self.crate_dir, rule.path, rule.instead);
            self.findings.push(self.source.finding(line, advice));
        }
    }

    fn inspect_use(&mut self, tree: &UseTree, before: &mut Vec<String>) {
        match tree {
            UseTree::Path(path) => {
                before.push(path.ident.to_string());
                self.inspect_use(&path.tree, before);
                before.pop();
            }
            UseTree::Name(name) => self.inspect_last(&name.ident, before),
            UseTree::Rename(rename) => self.inspect_last(&rename.ident, before),
            UseTree::Group(group) => {
                group.items.iter().for_each(|tree| self.inspect_use(tree, before));
            }
            _ => {}
        }
    }

    fn inspect_last(&mut self, name: &Ident, before: &mut Vec<String>) {
        // `use std::thread::{self}` brings in the module before the braces.
        let is_itself = name == "self";
        if !is_itself {
            before.push(name.to_string());
        }
        self.inspect(before, name);
        if !is_itself {
            before.pop();
        }
    }
}

/// Whether a path reaches the forbidden one: it names it, something inside of it, or a module
/// through which it can be used unseen. For example, `use std::time;` makes `time::Instant`
/// possible.
fn reaches(path: &str, forbidden: &str) -> bool {
    let is_within = |inner: &str, outer: &str| {
        inner.strip_prefix(outer).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    is_within(path, forbidden) || path == "std::time" && forbidden.starts_with("std::time::")
}

impl<'ast> Visit<'ast> for Visitor<'_> {
    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        self.inspect_use(&item.tree, &mut Vec::new());
    }

    fn visit_path(&mut self, path: &'ast Path) {
        let names: Vec<String> = path.segments.iter().map(|part| part.ident.to_string()).collect();
        if let Some(first) = path.segments.first() {
            self.inspect(&names, &first.ident);
        }
        syn::visit::visit_path(self, path);
    }

    fn visit_macro(&mut self, call: &'ast Macro) {
        for argument in arguments(call).iter().flatten() {
            Visit::visit_expr(self, argument);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(crate_dir: &str, text: &str) -> usize {
        inspect(&Source::of(crate_dir, text)).len()
    }

    #[test]
    fn threads_and_clocks_are_found_however_they_are_named() {
        for text in [
            "use std::thread;",
            "use std::{io, thread::{self, JoinHandle as J}};",
            "use std::time::{Duration, Instant};",
            "use std::time;",
            "fn f() { std::thread::spawn(g); }",
            "fn f() -> std::time::SystemTime { g() }",
            "fn f() { assert!(std::time::Instant::now() > g); }",
        ] {
            assert_ne!(found("raft", text), 0, "{text}");
            assert_eq!(found("node", text), 0, "{text}");
        }
        assert_eq!(found("raft", "use std::time::Duration;"), 0);
    }

    #[test]
    fn services_may_use_tonic_only_to_forward() {
        let found_in = |path: &str| {
            let text = "use tonic::Status;".to_owned();
            inspect(&Source::parse("server", path.as_ref(), text).unwrap()).len()
        };
        assert_eq!(found_in("node/crates/server/src/services/kv.rs"), 1);
        assert_eq!(found_in(FORWARDING), 0);
        assert!(crate::root().join(FORWARDING).is_file());
    }

    #[test]
    fn tests_may_use_them() {
        assert_eq!(found("mvcc", "#[cfg(test)]\nmod tests {\n    use std::thread;\n}\n"), 0);
    }

    #[test]
    fn only_disk_may_use_the_file_system() {
        assert_eq!(found("disk", "use std::fs::File;"), 0);
        assert_eq!(found("wal", "use std::fs::File;"), 1);
    }

    #[test]
    fn unordered_maps_are_forbidden_in_deterministic_crates() {
        assert_eq!(found("replica", "use std::collections::{BTreeMap, HashMap};"), 1);
        assert_eq!(found("disk", "use std::collections::HashMap;"), 0);
    }
}
