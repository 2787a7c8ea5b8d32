//! Checks that each crate has its required documents, and enables the lint that requires
//! documentation on every public item.

use std::fs;
use std::path::{Path, PathBuf};

use syn::spanned::Spanned;
use syn::visit::Visit;
use syn::{Attribute, ItemMod};

use super::Finding;
use super::source::Source;
use super::workspace::{Crate, Workspace, short_name};

/// Crates that are useful without the others. Each must have an example.
const REUSABLE: [&str; 7] = ["disk", "wal", "btree", "raft", "mvcc", "client", "server"];

/// The crates below `node/crates` whose API is for users. The others have no README.
const PUBLIC: [&str; 3] = ["api", "client", "server"];

/// Crates that write files or messages, and must describe their format.
const WITH_FORMAT: [&str; 5] = ["wal", "btree", "mvcc", "raft", "replica"];

/// The one file that may exempt a module from `missing_docs`: `event_loop`, which no user sees.
const EXEMPTING: &str = "node/crates/replica/src/lib.rs";

const EXAMPLE_LINES_MAX: usize = 100;

pub(crate) fn inspect(workspace: &Workspace) -> Vec<Finding> {
    let mut findings = Vec::new();
    if setting(&workspace.manifest, "[workspace.lints.rust]", "missing_docs") != Some("\"deny\"") {
        findings.push(Finding {
            path: "Cargo.toml".into(),
            line: 1,
            advice: "[workspace.lints.rust] needs missing_docs = \"deny\"".to_owned(),
        });
    }
    for member in &workspace.crates {
        let exists = |name: &str| workspace.root.join(&member.crate_dir).join(name).exists();
        findings.extend(missing_files(member, exists));
        findings.extend(inspect_lint(member));
        findings.extend(inspect_examples(member));
        if member.is_published {
            for name in ["README.md", "FORMAT.md"] {
                let path = Path::new(&member.crate_dir).join(name);
                let text = fs::read_to_string(workspace.root.join(&path)).unwrap_or_default();
                findings.extend(inspect_links(&path, &text));
            }
        }
    }
    findings
}

/// Finds links out of the crate's directory. A package has only that folder, so they lead nowhere
/// for those who read the page in a registry or beside an unpacked crate.
fn inspect_links(path: &Path, text: &str) -> Vec<Finding> {
    let lines = (1..).zip(text.lines()).filter(|(_, text)| {
        text.contains("](../") || text.trim_start().starts_with('[') && text.contains("]: ../")
    });
    let advice = "this link leaves the package: name the page or the crate in words";
    lines
        .map(|(line, _)| Finding { path: path.to_owned(), line, advice: advice.to_owned() })
        .collect()
}

fn missing_files(member: &Crate, exists: impl Fn(&str) -> bool) -> Vec<Finding> {
    // The crate that most people see first may show the README of the workspace.
    let readme = setting(&member.manifest, "[package]", "readme").unwrap_or("README.md");
    let name = short_name(&member.crate_dir);
    let is_private = name != member.crate_dir && !PUBLIC.contains(&name);
    let required = [
        (
            readme.trim_matches('"'),
            member.is_published && !is_private,
            "what it is, how to use it, guarantees and limits",
        ),
        ("FORMAT.md", WITH_FORMAT.contains(&name), "the bytes that it writes"),
    ];
    required
        .into_iter()
        .filter(|(name, is_required, _)| *is_required && !exists(name))
        .map(|(name, _, contents)| Finding {
            path: Path::new(&member.crate_dir).join(name),
            line: 1,
            advice: format!("missing: {contents}"),
        })
        .collect()
}

fn inspect_lint(member: &Crate) -> Vec<Finding> {
    let mut findings = Vec::new();
    if member.has_library && setting(&member.manifest, "[lints]", "workspace") != Some("true") {
        let advice = "add [lints] with workspace = true, so that missing_docs is denied here too";
        findings.push(member.finding_in_manifest("[lints]", advice.to_owned()));
    }
    let sources = member.sources.iter().filter(|source| source.is_production());
    let sources = sources.filter(|source| source.path != Path::new(EXEMPTING));
    findings.extend(sources.flat_map(inspect_exceptions));
    findings
}

/// The value of `key` in a table of a manifest.
fn setting<'a>(manifest: &'a str, table: &str, key: &str) -> Option<&'a str> {
    let lines = manifest.lines().skip_while(|line| line.trim() != table).skip(1);
    let mut lines = lines.take_while(|line| !line.starts_with('['));
    lines.find_map(|line| Some(line.strip_prefix(key)?.trim().strip_prefix('=')?.trim()))
}

/// Finds places that allow missing documentation. Only generated code may do that.
fn inspect_exceptions(source: &Source) -> Vec<Finding> {
    let mut exceptions = Exceptions { source, findings: Vec::new() };
    exceptions.visit_file(&source.syntax);
    exceptions.findings
}

struct Exceptions<'a> {
    source: &'a Source,
    findings: Vec<Finding>,
}

impl<'ast> Visit<'ast> for Exceptions<'_> {
    fn visit_item_mod(&mut self, module: &'ast ItemMod) {
        let items = module.content.iter().flat_map(|(_, items)| items);
        let is_generated = items.into_iter().any(
            |item| matches!(item, syn::Item::Macro(item) if item.mac.path.is_ident("include")),
        );
        if !is_generated {
            syn::visit::visit_item_mod(self, module);
        }
    }

    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        let line = attribute.span().start().line;
        let relaxes = attribute.path().is_ident("allow") || attribute.path().is_ident("expect");
        let names_lint = attribute.meta.require_list().is_ok_and(|list| {
            list.tokens.clone().into_iter().any(|token| token.to_string() == "missing_docs")
        });
        if relaxes && names_lint && !self.source.is_test(line) {
            let advice = "write the missing documentation; only generated code goes without";
            self.findings.push(self.source.finding(line, advice));
        }
    }
}

fn inspect_examples(member: &Crate) -> Vec<Finding> {
    let directory: PathBuf = Path::new(&member.crate_dir).join("examples");
    let examples = || member.sources.iter().filter(|source| source.path.starts_with(&directory));
    let mut findings = Vec::new();
    if REUSABLE.contains(&short_name(&member.crate_dir)) && examples().next().is_none() {
        let advice = "missing: a runnable example that shows one idea".to_owned();
        findings.push(Finding { path: directory.clone(), line: 1, advice });
    }
    for example in examples() {
        let lines = example.text.lines().count();
        if lines > EXAMPLE_LINES_MAX {
            let advice = format!(
                "an example of {lines} lines: show one idea in at most {EXAMPLE_LINES_MAX}"
            );
            findings.push(example.finding(EXAMPLE_LINES_MAX + 1, advice));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_documents_are_found() {
        let member = |crate_dir: &str, is_published| Crate {
            crate_dir: crate_dir.to_owned(),
            is_published,
            ..Crate::default()
        };
        let missing = |member: &Crate| missing_files(member, |_| false).len();
        assert_eq!(missing(&member("wal", true)), 2);
        assert_eq!(missing(&member("disk", true)), 1);
        assert_eq!(missing(&member("xtask", false)), 0);
        assert_eq!(missing(&member("node/crates/client", true)), 1);
        assert_eq!(missing(&member("node/crates/net", true)), 0);
        assert_eq!(missing_files(&member("wal", true), |_| true), []);

        let manifest = "[package]\nreadme = \"../README.md\"\n".to_owned();
        let front = Crate { manifest, ..member("node", true) };
        assert_eq!(missing_files(&front, |name| name == "../README.md"), []);
    }

    #[test]
    fn links_out_of_a_package_are_found() {
        let found = |text| inspect_links(Path::new("wal/README.md"), text).len();
        assert_eq!(found("See [tests](../docs/tests.md).\n\n[disk]: ../disk/README.md\n"), 2);
        assert_eq!(found("See [the format](FORMAT.md) and `cd ../docs`.\n"), 0);
    }

    #[test]
    fn a_library_without_the_lint_is_found() {
        let member = |manifest: &str| Crate {
            has_library: true,
            manifest: manifest.to_owned(),
            ..Crate::default()
        };
        assert_eq!(inspect_lint(&member("[package]\n")).len(), 1);
        assert_eq!(inspect_lint(&member("[lints]\nworkspace = true\n")), []);
    }

    #[test]
    fn only_generated_modules_go_without_documentation() {
        let by_hand = "#[allow(missing_docs)]\nmod a {\n    pub struct B;\n}\n";
        let generated = "#[allow(missing_docs)]\nmod a {\n    include!(\"a.rs\");\n}\n";
        let whole_file = "#![allow(missing_docs)]\n";
        assert_eq!(inspect_exceptions(&Source::of("wal", by_hand)).len(), 1);
        assert_eq!(inspect_exceptions(&Source::of("wal", generated)), []);
        assert_eq!(inspect_exceptions(&Source::of("wal", whole_file)).len(), 1);
    }

    #[test]
    fn a_reusable_crate_without_an_example_is_found() {
        let member = Crate { crate_dir: "raft".to_owned(), ..Crate::default() };
        assert_eq!(inspect_examples(&member).len(), 1);
        let member = Crate { crate_dir: "node".to_owned(), ..Crate::default() };
        assert_eq!(inspect_examples(&member), []);
    }
}
