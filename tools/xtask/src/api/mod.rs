//! Checks that code written for a release still compiles: compares the public API of every
//! published crate with that release.
//!
//! The comparison follows importable paths, across crates and through type aliases, so an item can
//! move, get a new name or become `#[doc(hidden)]` as long as its old path resolves. The existing
//! tools do not cover this: cargo-semver-checks does not compare types, and neither it nor
//! cargo-public-api follows a re-export into another crate.
//!
//! - [`docs`] runs rustdoc and resolves re-exports;
//! - [`render`] prints types in a form that does not depend on how the source spells them;
//! - [`surface`] lists the public API of a workspace;
//! - [`compare`] finds the items that were removed or changed incompatibly;
//! - [`recorded`] stores the API of each release, so that the check need not compile it.

mod compare;
mod docs;
mod recorded;
mod render;
mod surface;
#[cfg(test)]
mod tests;

use std::error::Error;
use std::path::Path;

use cargo_metadata::MetadataCommand;

use self::docs::Docs;
use self::surface::Surface;
use crate::Outcome;
use crate::release::{self, RELEASES};

type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// What 0.1.1 broke of 0.1.0, and cannot be restored. No line may be added.
const FIRST_RELEASE_BREAKS: &str = include_str!("../../api/0.1.0-breaks.txt");

/// Whether the API of the releases is recorded for this toolchain, or can be built from Git.
pub(crate) fn can_check_releases(root: &Path) -> bool {
    release::resolve(root, release::LAST).is_ok()
        || !matches!(recorded::load(root, RELEASES[0].0), Ok(None))
}

pub(crate) fn check_releases(root: &Path) -> Outcome {
    let (current, mut is_compatible) = (build(root, None)?, true);
    for (version, commit) in RELEASES {
        let old = recorded::load(root, version)?.map_or_else(|| build(root, Some(commit)), Ok)?;
        let known = if version == "0.1.0" { FIRST_RELEASE_BREAKS } else { "" };
        let mut problems = compare::breaks(&old, &current, known);
        if commit == release::LAST {
            problems.extend(compare::new_exhaustive_types(&old, &current));
        }
        is_compatible &= report(version, &old, &problems);
    }
    Ok(is_compatible)
}

pub(crate) fn check_commit(root: &Path, revision: &str) -> Outcome {
    let (old, current) = (build(root, Some(revision))?, build(root, None)?);
    Ok(report(revision, &old, &compare::breaks(&old, &current, "")))
}

pub(crate) fn record_releases(root: &Path) -> Outcome {
    for (version, commit) in RELEASES {
        if recorded::load(root, version)?.is_none() {
            recorded::save(root, version, build(root, Some(commit))?)?;
        }
    }
    Ok(true)
}

/// Lists the API of a commit, or of the working tree.
fn build(root: &Path, revision: Option<&str>) -> Result<Surface> {
    let metadata = MetadataCommand::new().current_dir(root).no_deps().exec()?;
    let target = metadata.target_directory.as_std_path();
    let Some(revision) = revision else {
        return Surface::of(&Docs::build(root, target, &target.join("api/new"))?);
    };
    let sources = target.join("api/source");
    release::export(root, &release::resolve(root, revision)?, &sources)?;
    Surface::of(&Docs::build(&sources, target, &target.join("api/old"))?)
}

/// Prints the result of a comparison, and returns whether it has passed.
fn report(name: &str, old: &Surface, problems: &[String]) -> bool {
    problems.iter().for_each(|problem| println!("{problem}"));
    let items = old.len();
    match problems.len() {
        0 => println!("api: no new breaking change in the {items} public items of {name}"),
        count => println!(
            "api: {count} problems with the {items} public items of {name}. Keep the old API as \
             an adapter, and add a successor (CONTRIBUTING.md)."
        ),
    }
    problems.is_empty()
}
