//! Builds the summary of skipped tests that is printed at the end of a test run.

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use crate::table::Requirement;

const ALL: &str = "On Debian, .ci/install sets up all tools.";

/// A test that has requirements or belongs to the long tier.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Test {
    /// The top-level module that contains it, which is also a filter for `cargo test`.
    module: String,
    requires: Vec<String>,
    is_long: bool,
}

/// Finds such tests in all sources below `root`.
pub(crate) fn scan(root: &Path) -> io::Result<Vec<Test>> {
    let (mut tests, mut directories) = (Vec::new(), vec![root.to_owned()]);
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory)? {
            let entry = entry?;
            let path = entry.path();
            // Cargo marks its target directory, whatever its name, with this file.
            let is_source = entry.file_name() != ".git" && !path.join("CACHEDIR.TAG").exists();
            if entry.file_type()?.is_dir() && is_source && entry.file_name() != "target" {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let module = module_of(path.strip_prefix(root).unwrap_or(&path));
                tests.extend(parse(&module, &fs::read_to_string(&path)?));
            }
        }
    }
    Ok(tests)
}

/// The module for the system tests, and the crate for all others.
fn module_of(path: &Path) -> String {
    let path = path.strip_prefix("node/tests/system").unwrap_or(path);
    let first = path.iter().next().unwrap_or_default().to_string_lossy();
    first.trim_end_matches(".rs").to_owned()
}

/// Reads attributes line by line, as rustfmt writes them.
fn parse(module: &str, source: &str) -> Vec<Test> {
    let (mut tests, mut next) = (Vec::new(), Test::default());
    for line in source.lines().map(str::trim) {
        if let Some(names) = line.strip_prefix("#[requires(") {
            next.requires = names.trim_end_matches(")]").split(", ").map(str::to_owned).collect();
        } else if line.starts_with("#[ignore = \"long tier") {
            next.is_long = true;
        } else if !line.starts_with("#[") && next != Test::default() {
            tests.push(Test { module: module.to_owned(), ..std::mem::take(&mut next) });
        }
    }
    tests
}

pub(crate) fn render(tests: &[Test], missing: &[&Requirement]) -> String {
    let (long, standard): (Vec<_>, Vec<_>) = tests.iter().partition(|test| test.is_long);
    let needs = |test: &Test, one: &Requirement| test.requires.iter().any(|name| name == one.name);
    let skipped = standard.iter().filter(|test| missing.iter().any(|one| needs(test, one)));
    let mut text = match skipped.count() {
        0 => "No test was skipped for lack of a tool or permission.\n".to_owned(),
        count => format!("SKIPPED for lack of a tool or permission: {count} tests. {ALL}\n"),
    };
    for one in missing {
        let affected: Vec<_> = standard.iter().filter(|test| needs(test, one)).collect();
        let modules: BTreeSet<&str> = affected.iter().map(|test| test.module.as_str()).collect();
        if !affected.is_empty() {
            let (count, modules) = (affected.len(), Vec::from_iter(modules).join(", "));
            text += &format!("  {}: {count} in {modules}\n      {}\n", one.name, one.remedy);
        }
    }
    text + &format!("{} tests run only in the long tier: cargo xtask long", long.len())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::REQUIREMENTS;

    fn summary(missing: &[&str]) -> String {
        let source = "#[requires(etcd, curl)]\n#[test]\nfn a() {}\n\n#[test]\nfn b() {}\n\
            #[requires(curl)]\n#[test]\nfn c() {}\n\
            #[requires(java)]\n#[test]\n#[ignore = \"long tier: clients\"]\nfn d() {}\n";
        let tests = parse(&module_of(Path::new("node/tests/system/tls/ports.rs")), source);
        let missing: Vec<_> =
            REQUIREMENTS.iter().filter(|one| missing.contains(&one.name)).collect();
        render(&tests, &missing)
    }

    #[test]
    fn the_summary_counts_each_skipped_test_once_and_gives_the_remedies() {
        assert_eq!(
            summary(&["etcd", "curl", "java", "strace"]),
            "SKIPPED for lack of a tool or permission: 2 tests. \
             On Debian, .ci/install sets up all tools.\n  \
             etcd: 1 in tls\n      apt-get install etcd-server etcd-client\n  \
             curl: 2 in tls\n      apt-get install curl\n\
             1 tests run only in the long tier: cargo xtask long"
        );
    }

    #[test]
    fn a_tool_that_only_the_long_tier_needs_skips_nothing() {
        assert!(summary(&["java"]).starts_with("No test was skipped"));
    }
}
