//! The project rules that neither the compiler nor clippy checks.
//!
//! Each rule has a file with a function that returns its findings. All rules read the same
//! [`Workspace`], which is loaded once. A finding says where the problem is, what it is, and what
//! to do about it.

mod dependencies;
mod documents;
mod features;
mod forbidden_identifiers;
mod forbidden_packages;
mod layers;
mod lengths;
mod links;
mod names;
pub(crate) mod source;
mod text;
pub(crate) mod workspace;

use std::error::Error;
use std::fmt;
use std::path::{Path, PathBuf};

use crate::Outcome;
use workspace::Workspace;

/// A rule violation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Finding {
    /// The file, relative to the workspace.
    pub(crate) path: PathBuf,
    /// The line, counted from 1.
    pub(crate) line: usize,
    /// What is wrong, and what to do about it.
    pub(crate) advice: String,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.path.display(), self.line, self.advice)
    }
}

/// Prints all findings. Returns true if there are none.
pub(crate) fn run(root: &Path) -> Outcome {
    let findings = inspect(root)?;
    for finding in &findings {
        println!("{finding}");
    }
    match findings.len() {
        0 => println!("tidy: nothing found"),
        count => println!("tidy: {count} found; CONTRIBUTING.md has the rules"),
    }
    Ok(findings.is_empty())
}

/// All findings in the workspace, sorted by file and line.
fn inspect(root: &Path) -> Result<Vec<Finding>, Box<dyn Error>> {
    let workspace = Workspace::load(root)?;
    let mut findings = workspace.unreadable.clone();
    findings.extend(dependencies::inspect(&workspace));
    findings.extend(forbidden_packages::inspect(&workspace)?);
    findings.extend(features::inspect(&workspace)?);
    findings.extend(crate::tiers::catalog::inspect(workspace.sources()));
    findings.extend(documents::inspect(&workspace));
    findings.extend(links::inspect(&workspace)?);
    for source in workspace.sources() {
        findings.extend(layers::inspect(source));
        findings.extend(lengths::inspect(source));
        findings.extend(names::inspect(source));
        findings.extend(forbidden_identifiers::inspect(source));
        findings.extend(text::inspect(&source.path, &source.text));
    }
    for (path, contents) in &workspace.protos {
        findings.extend(text::inspect(path, contents));
    }
    findings.sort();
    findings.dedup();
    Ok(findings)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_finding_is_printed_so_that_editors_can_follow_it() {
        let finding = Finding { path: "wal/src/lib.rs".into(), line: 7, advice: "shorten".into() };
        assert_eq!(finding.to_string(), "wal/src/lib.rs:7: shorten");
    }
}
